//! Uses of `cx` inside a step, and foreign futures outside of one.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::{Arc, Mutex};

use abide::Limit;
use abide::prelude::*;
use abide::testing::{World, crash_at_every_commit};
use futures_util::{FutureExt as _, StreamExt as _, stream};

use crate::SECOND;

/// Longer than the time after which a flow is suspended.
const MINUTE: Duration = Duration::from_secs(60);
const VAN: Limit = Limit::concurrency("van", 1);

/// The charges that a provider has received, with their idempotency keys.
type ChargeKeys = Arc<Mutex<BTreeSet<(u8, u128)>>>;

#[service]
struct Novice {
    keys: ChargeKeys,
}

impl Novice {
    /// Draws two keys in separate polls. The provider refuses a key when it first sees it.
    async fn charge(&self, cx: &Flow, charge: u8) -> Result<(), Terminal> {
        let request = || async {
            let is_new = self.keys.lock().unwrap().insert((charge, cx.random_u128()));
            tokio::time::sleep(SECOND).await;
            self.keys.lock().unwrap().insert((charge + 1, cx.random_u128()));
            if is_new { Err(StepError::retryable("busy")) } else { Ok(()) }
        };
        cx.run("charge", request).await
    }
}

#[handlers]
impl Novice {
    fn ping(&self, _cx: &mut Turn) {}

    async fn pay(&self, cx: &mut Flow) -> Result<(), Terminal> {
        self.charge(cx, 0).await?;
        self.keys.lock().unwrap().insert((2, cx.random_u128()));
        cx.sleep(MINUTE).await?;
        let (first, second) = cx.join(self.charge(cx, 3), self.charge(cx, 5)).await;
        first.and(second)
    }

    async fn stamp(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        let began = cx.run("stamp", || async { Ok(cx.now()) }).await?;
        cx.sleep(MINUTE).await?;
        Ok(cx.now().0 - began.0)
    }

    async fn in_step(&self, cx: &mut Flow, action: String) -> Result<(), Terminal> {
        let work = || async {
            match action.as_str() {
                "calls a handler" => cx.service::<Self>().ping().await?,
                "sends a message" => drop(cx.service::<Self>().ping().send()),
                "starts a sleep" => cx.sleep(SECOND).await?,
                "starts another step" => cx.run("inner", || ready(Ok(()))).await?,
                "creates an awakeable" => drop(cx.awakeable::<()>()),
                "waits for a signal" => drop(cx.signal::<()>("go")),
                "signals" => cx.send_signal(cx.id(), "go", &())?,
                "reads the result" => drop(cx.output::<()>(cx.id())),
                "acquires a permit" => cx.acquire(VAN).await?,
                _ => cx.release(VAN),
            }
            Ok(())
        };
        cx.run("work", work).await
    }

    /// Replays after a step that has used `cx`. A sibling takes completion ids between those of the step.
    async fn replayed(&self, cx: &mut Flow, ending: String) -> Result<(), Terminal> {
        let work = || async {
            cx.service::<Self>().ping().await?;
            cx.sleep(2 * SECOND).await?;
            cx.service::<Self>().count().send();
            match ending.as_str() {
                "fails" => return Err(StepError::retryable("down")),
                "awakeable" => drop(cx.awakeable::<()>()),
                _ => {}
            }
            Ok(())
        };
        let sibling = cx.sleep(SECOND).then(|_| cx.sleep(MINUTE));
        let (worked, slept) = cx.join(cx.run("work", work), sibling).await;
        worked.and(slept)?;
        cx.sleep(MINUTE).await
    }

    async fn signalled(&self, cx: &mut Flow) -> Result<u8, Terminal> {
        cx.run("work", || async { Ok(cx.send_signal(cx.id(), "go", &7)?) }).await?;
        cx.sleep(MINUTE).await?;
        cx.timeout(MINUTE, cx.signal("go")).await?
    }

    async fn unpolled(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let mut step = Box::pin(cx.run("work", || tokio::time::sleep(2 * SECOND).map(Ok)).limit(VAN));
        cx.race(&mut step, cx.sleep(SECOND)).await;
        cx.sleep(MINUTE).await?;
        step.await
    }

    async fn count(&self, cx: &mut Flow) {
        self.keys.lock().unwrap().insert((0, cx.random_u128()));
    }

    #[abide::unchecked]
    async fn nap(&self, _cx: &mut Flow) {
        tokio::time::sleep(SECOND).await;
    }

    #[abide::unchecked]
    async fn expires(&self, cx: &mut Flow, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, cx.sleep(2 * MINUTE)).await.is_err()
    }

    async fn correct(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let cx = &*cx;
        let branch = |seconds: u32| async move {
            cx.run("work", || tokio::time::sleep(seconds * SECOND).map(Ok)).await.unwrap();
            cx.timeout(MINUTE, cx.signal::<()>("never")).await.unwrap_err();
        };
        let group = |durations| stream::iter(durations).for_each_concurrent(2, branch);
        stream::iter([[0, 2, 4], [6, 8, 10]]).map(group).buffered(2).count().await;
        cx.race(cx.sleep(MINUTE), cx.sleep(2 * MINUTE)).await;
        Ok(cx.service::<Self>().ping().await?)
    }
}

#[track_caller]
fn assert_one_mistake(world: &World, expected: &str) {
    let trace = world.trace();
    let mistakes: Vec<_> = trace.lines().filter(|line| line.contains(" mistake ")).collect();
    assert!(matches!(mistakes[..], [only] if only.contains(expected)), "{expected}: {mistakes:?}");
}

#[test]
fn random_in_steps_differs_between_steps_and_repeats_in_retries() {
    let keys = ChargeKeys::default();
    let build = || {
        let keys = Arc::clone(&keys);
        World::builder().partitions(1).bind_with(move || Novice { keys: Arc::clone(&keys) })
    };
    crash_at_every_commit(build, async |world| {
        keys.lock().unwrap().clear();
        world.client().service::<Novice>().pay().await.unwrap();
        let keys = keys.lock().unwrap();
        assert!(keys.iter().map(|(charge, _)| *charge).eq(0..7), "a charge had two keys: {keys:?}");
        assert_eq!(keys.iter().map(|(_, key)| key).collect::<BTreeSet<_>>().len(), 7, "{keys:?}");
    });
}

#[abide::test(bind(Novice))]
async fn now_in_a_step_survives_a_replay(world: World) {
    assert_eq!(world.client().service::<Novice>().stamp().await.unwrap() / 1_000, MINUTE.as_secs());
}

#[test]
fn operation_in_a_step_runs_and_is_reported_without_a_replay() {
    for action in [
        "calls a handler",
        "sends a message",
        "starts a sleep",
        "starts another step",
        "creates an awakeable",
        "waits for a signal",
        "signals",
        "reads the result",
        "acquires a permit",
        "releases a permit",
    ] {
        World::builder().partitions(1).bind::<Novice>().run(async |world| {
            world.client().service::<Novice>().in_step(action.to_owned()).await.unwrap();
            assert_one_mistake(&world, &format!("step `work` {action}"));
        });
    }
}

#[test]
fn calls_and_sends_of_a_finished_step_survive_replays_and_run_once() {
    let keys = ChargeKeys::default();
    let shared = Arc::clone(&keys);
    World::builder().bind_with(move || Novice { keys: Arc::clone(&shared) }).run(async |world| {
        world.client().service::<Novice>().replayed(String::new()).await.unwrap();
    });
    assert_eq!(keys.lock().unwrap().len(), 1);
}

#[abide::test(bind(Novice))]
async fn flow_that_a_step_has_blocked_names_the_mistake_in_its_failure(world: World) {
    for (ending, action) in [("fails", "sends a message"), ("awakeable", "creates an awakeable")] {
        let id = world.client().service::<Novice>().replayed(ending.to_owned()).send().await.unwrap().id;
        world.advance(2 * MINUTE).await;
        let failure = world.invocation(id).unwrap().last_failure.clone().unwrap();
        assert!(failure.message.contains(&format!("step `work` {action}")), "{failure:?}");
    }
}

#[abide::test(bind(Novice))]
async fn signal_from_a_step_arrives(world: World) {
    assert_eq!(world.client().service::<Novice>().signalled().await.unwrap(), 7);
}

#[abide::test(bind(Novice))]
async fn suspension_with_a_running_step_is_reported(world: World) {
    world.client().service::<Novice>().unpolled().await.unwrap();
    assert_one_mistake(&world, "no longer polls");
}

#[abide::test(bind(Novice))]
async fn tokio_sleep_is_reported(world: World) {
    world.client().service::<Novice>().nap().await.unwrap();
    assert_one_mistake(&world, "awaits a foreign future");
}

#[abide::test(bind(Novice))]
async fn tokio_timeout_that_fires_is_reported(world: World) {
    assert!(world.client().service::<Novice>().expires(SECOND).await.unwrap());
    assert_one_mistake(&world, "has ended a wait");
}

#[abide::test(bind(Novice))]
async fn tokio_timeout_during_a_long_wait_fires_and_is_reported(world: World) {
    assert!(world.client().service::<Novice>().expires(MINUTE).await.unwrap());
    assert!(world.trace().contains("during a long wait"));
}

#[abide::test(bind(Novice))]
async fn combinators_over_operations_are_not_reported(world: World) {
    world.client().service::<Novice>().correct().await.unwrap();
    assert!(!world.trace().contains(" mistake "));
}
