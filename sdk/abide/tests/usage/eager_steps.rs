//! Flows with `eager_steps` that meet crashes, operators, deploys, streams and limits.

use std::cell::RefCell;

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderDeployment, World, deploy_at_every_commit};
use abide::{Limit, Log};

use crate::ended_flows::restart_at;
use crate::{SECOND, assert_fails};

thread_local! {
    /// The names of the steps that have started. A test world runs its handlers on the test's thread.
    static STARTED: RefCell<String> = RefCell::default();
}

/// The step `z` takes a minute, and `!` panics once.
async fn act(name: char) -> Result<(), StepError> {
    let is_first = STARTED.with_borrow(|started| !started.contains(name));
    STARTED.with_borrow_mut(|started| started.push(name));
    assert!(name != '!' || !is_first, "a bug");
    if name == 'z' {
        tokio::time::sleep(60 * SECOND).await;
    }
    Ok(())
}

async fn perform(cx: &Flow, names: &str) -> Result<(), Terminal> {
    for name in names.chars() {
        cx.run(&name.to_string(), || act(name)).await?;
    }
    Ok(())
}

#[object]
struct Relay {
    finished: u32,
    words: Log<u64>,
}

#[handlers]
impl Relay {
    #[handler(eager_steps = true, retention = "1h", journal_retention = "1h")]
    async fn work(&mut self, cx: &mut Flow, names: String) -> Result<(), Terminal> {
        perform(cx, &names).await?;
        self.finished += 1;
        Ok(())
    }

    #[handler(eager_steps = true)]
    async fn shared(&self, cx: &mut Flow) -> Result<(), Terminal> {
        perform(cx, "ab").await
    }

    #[handler(eager_steps = true)]
    async fn stream(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        perform(cx, "a").await?;
        cx.run_streaming("b", &mut self.words, |count| count, |_| act('b')).await
    }

    #[handler(eager_steps = true)]
    async fn limited(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        perform(cx, "a").await?;
        cx.run("b", || act('b')).limit(Limit::concurrency("track", 1)).await
    }
}

#[object(name = "Relay")]
struct CarefulRelay {
    finished: u32,
}

#[handlers]
impl CarefulRelay {
    async fn work(&mut self, cx: &mut Flow, names: String) -> Result<(), Terminal> {
        perform(cx, &names).await?;
        self.finished += 1;
        Ok(())
    }
}

#[test]
fn three_quick_steps_take_two_commits() {
    let count = async |world: World| {
        world.settle().await;
        let before = world.commits();
        world.client().object::<Relay>("r").work("abc".into()).await.unwrap();
        world.commits() - before
    };
    assert_eq!(World::builder().bind::<Relay>().run(count), 2);
    assert_eq!(World::builder().bind::<CarefulRelay>().run(count), 4);
}

#[abide::test(bind(Relay))]
async fn first_streaming_and_limited_steps_wait_for_a_slow_log(world: World) {
    world.settle().await;
    let sync = SECOND / 10;
    world.faults().slow_log(sync);
    for handler in ["stream", "stream", "limited", "shared"] {
        STARTED.take();
        let client = world.client();
        let send = async { client.call_raw("Relay", Some("r"), handler, &()).send().await.unwrap() };
        let observe = async {
            tokio::time::sleep(sync / 2).await;
            assert_eq!(STARTED.take(), "", "{handler}");
            tokio::time::sleep(sync).await;
            assert_eq!(STARTED.take(), "a", "{handler}");
        };
        tokio::join!(send, observe);
        world.advance(5 * SECOND).await;
        assert_eq!(STARTED.take(), "b", "{handler}");
    }
}

#[abide::test(bind(Relay), crash_at_every_commit, cancel_at_every_await)]
async fn state_changes_once_through_crashes_and_cancellations(world: World) {
    STARTED.take();
    let result = world.client().object::<Relay>("r").work("abzcd".into()).await;
    assert_eq!(world.state::<Relay>("r").finished, u32::from(result.is_ok()));
    assert_eq!(STARTED.take().ends_with("cd"), result.is_ok());
}

#[abide::test(bind(Relay))]
async fn panic_keeps_earlier_results(world: World) {
    STARTED.take();
    world.client().object::<Relay>("r").work("ab!c".into()).await.unwrap();
    assert_eq!(STARTED.take(), "ab!!c");
}

#[abide::test(bind(Relay))]
async fn results_commit_during_a_long_step_and_survive_a_pause(world: World) {
    STARTED.take();
    let id = world.client().object::<Relay>("r").work("abzc".into()).send().await.unwrap().id;
    let resume = OperatorOrder::Resume { deployment: OrderDeployment::Latest };
    for order in [OperatorOrder::Pause, resume, OperatorOrder::Kill] {
        world.advance(SECOND).await;
        world.control(id, order).await.unwrap();
    }
    world.advance(120 * SECOND).await;
    assert_fails(world.client().invocation(id).attach::<()>().await, "killed");
    assert_eq!(STARTED.take(), "abzz");
}

#[abide::test(bind(Relay))]
async fn restart_at_a_step_repeats_the_later_ones_until_the_journal_expires(world: World) {
    STARTED.take();
    let id = world.client().object::<Relay>("r").work("a\0éb".into()).send().await.unwrap().id;
    world.advance(SECOND).await;
    restart_at(&world, id, "é").await.unwrap();
    world.advance(3_601 * SECOND).await;
    assert_eq!(STARTED.take(), "a\0ébéb");
    assert_eq!(world.state::<Relay>("r").finished, 2);
    assert_eq!(world.invocation(id), None);
}

#[abide::test(bind(Relay))]
async fn operator_sees_ended_steps_and_an_erasure_stops_the_later_ones(world: World) {
    STARTED.take();
    let id = world.client().object::<Relay>("r").work("abzc".into()).send().await.unwrap().id;
    world.advance(SECOND).await;
    let journal = world.invocation(id).unwrap().journal;
    let steps = journal.into_iter().filter(|entry| entry.kind == "Run").filter_map(|entry| entry.name);
    assert_eq!(steps.collect::<String>(), "ab", "a step is journaled when it ends");
    world.erase::<Relay>("r").await.unwrap();
    world.advance(120 * SECOND).await;
    assert_eq!(STARTED.take(), "abz");
    assert_eq!(world.state::<Relay>("r").finished, 0);
}

#[test]
fn option_can_be_added_and_removed_while_flows_run() {
    deploy_at_every_commit(
        || World::builder().bind::<CarefulRelay>(),
        || World::builder().bind::<Relay>(),
        async |world| {
            world.client().object::<Relay>("r").work("abzc".into()).await.unwrap();
            assert_eq!(world.state::<CarefulRelay>("r").finished, 1);
        },
    );
}
