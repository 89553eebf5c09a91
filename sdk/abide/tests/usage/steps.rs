//! Steps that fail, alone or joined with others.

use std::sync::{Arc, Mutex};

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderDeployment, World};
use abide::{Exhausted, Limit};
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::{SECOND, assert_fails};

const HOUR: Duration = Duration::from_secs(60 * 60);

/// A step: its name, its duration in seconds, the number of executions that fail, and its own limit of attempts.
type Plan = (char, u32, usize, Option<u32>);

#[service(retry(max_attempts = 3, exhausted = "fail"))]
struct Worker {
    /// The names of the steps, in the order in which they started.
    started: Arc<Mutex<String>>,
}

impl Worker {
    fn note(&self, name: char) -> std::future::Ready<Result<(), StepError>> {
        self.started.lock().unwrap().push(name);
        std::future::ready(Ok(()))
    }

    /// Fails once an hour, and pauses the flow after `attempts`.
    async fn fail_hourly(&self, cx: &Flow, attempts: u32) -> Result<(), Terminal> {
        let policy = RetryPolicy::attempts(attempts).initial(HOUR).max_interval(HOUR).exhausted(Exhausted::Pause);
        cx.run("h", || async { self.note('h').await.and(Err(StepError::retryable("down"))) }).retry(policy).await
    }

    async fn perform(&self, cx: &Flow, chain: Vec<Plan>) -> Result<(), Terminal> {
        for (name, seconds, failures, attempts) in chain {
            let step = cx.run(&name.to_string(), move || async move {
                self.started.lock().unwrap().push(name);
                tokio::time::sleep(seconds * SECOND).await;
                let executions = self.started.lock().unwrap().matches(name).count();
                if executions <= failures { Err(StepError::retryable("down")) } else { Ok(()) }
            });
            match attempts {
                Some(attempts) => step.retry(RetryPolicy::attempts(attempts)).await?,
                None => step.await?,
            }
        }
        Ok(())
    }
}

#[handlers]
impl Worker {
    async fn join(&self, cx: &mut Flow, chains: Vec<Vec<Plan>>) -> Result<(), Terminal> {
        let all = cx.join_all(chains.into_iter().map(|chain| self.perform(cx, chain)));
        cx.timeout(600 * SECOND, all).await?.into_iter().collect()
    }

    async fn timed(&self, cx: &mut Flow, attempts: u32) -> Result<(), Terminal> {
        cx.timeout(2 * SECOND, self.fail_hourly(cx, attempts)).await?
    }

    #[handler(retry(max_attempts = 1, exhausted = "pause"))]
    async fn timed_panic(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.timeout(2 * SECOND, cx.run("p", || async { panic!("on request") })).await?
    }

    /// Races a failing step against a branch that needs each kind of wake.
    async fn beside(&self, cx: &mut Flow, attempts: u32) {
        let branch = async {
            cx.sleep(SECOND).await?;
            self.perform(cx, vec![('a', 0, 2, None)]).await?;
            for _ in 0..2 {
                cx.run("l", || self.note('l')).limit(Limit::rate("slow", 1, 10 * SECOND)).await?;
            }
            cx.service::<Self>().join(vec![vec![('c', 1, 0, None)]]).await?;
            cx.signal::<()>("go").await?;
            cx.run("z", || self.note('z')).await
        };
        cx.race(self.fail_hourly(cx, attempts), branch).await;
    }

    /// Races a failing step against steps that follow each other without a wait.
    async fn busy(&self, cx: &mut Flow, attempts: u32) {
        cx.race(self.fail_hourly(cx, attempts), self.perform(cx, vec![('a', 40, 0, None); 4])).await;
    }

    /// Races a failing step against a loop that sleeps while its other steps run.
    async fn looping(&self, cx: &mut Flow) {
        let branch = async {
            cx.sleep(SECOND).await.unwrap();
            let start = |(name, seconds)| self.perform(cx, vec![(name, seconds, 0, None)]);
            let mut steps: FuturesUnordered<_> = [('a', 2), ('b', 4), ('c', 6)].into_iter().map(start).collect();
            while steps.next().await.is_some() {
                cx.sleep(SECOND).await.unwrap();
            }
        };
        cx.race(self.fail_hourly(cx, 5), branch).await;
    }

    /// Has more failing steps than a flow stores. The first one has a short delay.
    async fn crowded(&self, cx: &mut Flow) {
        let hourly = cx.join_all((0..1_000).map(|_| self.fail_hourly(cx, 5)));
        cx.race(self.perform(cx, vec![('a', 0, 2, None)]), hourly).await;
    }

    /// Gives each of `count` failing steps a timeout of its own. Those that come later have fewer attempts.
    async fn each_timed(&self, cx: &mut Flow, count: u32) {
        let cx = &*cx;
        // Each timeout begins at the first poll, directly before its step.
        let timed = async |number| {
            let plan = if number < 2_000 { ('a', 0, usize::MAX, Some(3)) } else { ('b', 0, usize::MAX, Some(2)) };
            cx.timeout(600 * SECOND, self.perform(cx, vec![plan])).await
        };
        cx.join_all((0..count).map(timed)).await;
    }

    async fn unordered(&self, cx: &mut Flow, steps: Vec<Plan>) -> Result<(), Terminal> {
        let all: FuturesUnordered<_> = steps.into_iter().map(|step| self.perform(cx, vec![step])).collect();
        cx.timeout(600 * SECOND, all.collect::<Vec<_>>()).await?.into_iter().collect()
    }
}

fn join(chains: &[&[Plan]]) -> (String, Result<(), Terminal>) {
    let started = Arc::<Mutex<String>>::default();
    let shared = Arc::clone(&started);
    let result = World::builder().bind_with(move || Worker { started: Arc::clone(&shared) }).run(async |world| {
        world.client().service::<Worker>().join(chains.iter().map(|chain| chain.to_vec()).collect()).await
    });
    (started.lock().unwrap().clone(), result.or_terminal())
}

#[test]
fn failed_step_lets_running_steps_finish_and_starts_no_new_ones() {
    let ran = join(&[&[('a', 1, 2, None)], &[('b', 5, 0, None), ('c', 5, 0, None)], &[('d', 9, 0, None)]]);
    assert_eq!(ran, ("abdaca".to_owned(), Ok(())));
}

#[test]
fn progress_of_other_steps_does_not_reset_the_failure_count() {
    for attempts in [Some(3), None] {
        let others = ['b', 'c', 'd', 'e', 'f', 'g'].map(|name| (name, 2, 0, None));
        let (started, result) = join(&[&[('a', 3, 99, attempts)], &others]);
        assert_eq!(started.matches('a').count(), 3, "{started}");
        assert_fails(result, "step `a`: down");
    }
}

#[test]
fn joined_steps_each_get_their_own_attempts() {
    let (started, _) = join(&[&[('a', 1, 99, Some(2))], &[('b', 2, 99, Some(4))]]);
    assert_eq!(started, "ababbb");
}

#[test]
fn timeout_interrupts_the_wait_for_running_steps() {
    let (started, result) = join(&[&[('a', 1, 99, None)], &[('b', 9_999, 0, None)]]);
    assert_eq!((started.as_str(), result.unwrap_err().code), ("ab", 408));
}

#[test]
fn failed_step_in_futures_unordered_lets_running_steps_finish() {
    let started = Arc::<Mutex<String>>::default();
    let shared = Arc::clone(&started);
    let result = World::builder().bind_with(move || Worker { started: Arc::clone(&shared) }).run(async |world| {
        world
            .client()
            .service::<Worker>()
            .unordered(vec![('a', 1, 1, None), ('b', 5, 0, None), ('c', 9, 0, None)])
            .await
    });
    assert_eq!(result.or_terminal(), Ok(()));
    assert_eq!(*started.lock().unwrap(), "abca");
}

/// Returns the steps that start during `test`.
fn started_during(test: impl AsyncFnOnce(World)) -> String {
    let started = Arc::<Mutex<String>>::default();
    let shared = Arc::clone(&started);
    World::builder().bind_with(move || Worker { started: Arc::clone(&shared) }).run(test);
    started.lock().unwrap().clone()
}

#[test]
fn timeout_around_a_paused_or_waiting_step_fires_on_time() {
    for attempts in [1, 5] {
        let started = started_during(async |world| {
            assert_eq!(world.client().service::<Worker>().timed(attempts).await.unwrap_err().code(), 408);
            assert_eq!(world.elapsed().as_secs(), 2);
        });
        assert_eq!(started, "h");
    }
}

#[test]
fn timeout_around_a_panicking_step_fires_on_time() {
    started_during(async |world| {
        assert_eq!(world.client().service::<Worker>().timed_panic().await.unwrap_err().code(), 408);
        assert_eq!(world.elapsed().as_secs(), 2);
    });
}

#[test]
fn branch_beside_a_paused_or_waiting_step_continues_without_running_it() {
    for attempts in [1, 5] {
        let started = started_during(async |world| {
            let id = world.client().service::<Worker>().beside(attempts).send().await.unwrap().id;
            world.advance(30 * SECOND).await;
            assert_eq!(world.invocation(id).unwrap().last_failure.clone().unwrap().message, "step `h`: down");
            world.crash().await;
            world.client().invocation(id).signal("go", &()).await.unwrap();
            world.advance(SECOND).await;
            assert!(world.unfinished().is_empty());
        });
        assert_eq!(started, "haaallcz");
    }
}

#[test]
fn failure_beside_a_chain_of_steps_is_stored_before_the_chain_ends() {
    for attempts in [1, 5] {
        let started = started_during(async |world| {
            let id = world.client().service::<Worker>().busy(attempts).send().await.unwrap().id;
            world.advance(90 * SECOND).await;
            assert!(world.invocation(id).unwrap().last_failure.is_some());
            world.advance(75 * SECOND).await;
            assert!(world.unfinished().is_empty());
        });
        assert_eq!(started, "haaaa");
    }
}

#[test]
fn unpolled_steps_beside_a_waiting_step_run_once() {
    let started = started_during(async |world| world.client().service::<Worker>().looping().await.unwrap());
    assert_eq!(started, "habc");
}

#[test]
fn step_beyond_the_stored_ones_keeps_its_delay() {
    let started = started_during(async |world| {
        world.client().service::<Worker>().crowded().send().await.unwrap();
        world.advance(5 * SECOND).await;
    });
    assert_eq!([started.matches('a').count(), started.matches('h').count()], [3, 1_000]);
}

#[test]
fn steps_beyond_the_stored_ones_keep_their_counts() {
    let chain: &[Plan] = &[('a', 0, usize::MAX, Some(3))];
    let (started, result) = join(&[chain; 1_010]);
    assert_eq!(started.len(), 3 * 1_010);
    assert_fails(result, "step `a`: down");
}

#[test]
fn steps_with_timeouts_between_them_keep_their_counts() {
    let started = started_during(async |world| world.client().service::<Worker>().each_timed(2_010).await.unwrap());
    assert_eq!([started.matches('a').count(), started.matches('b').count()], [3 * 2_000, 2 * 10]);
}

#[test]
fn step_beyond_the_stored_ones_inherits_no_failure() {
    let mut chains: Vec<&[Plan]> = vec![&[('a', 0, usize::MAX, Some(9))]; 1_001];
    // Step `c` begins one attempt later than its neighbours.
    chains.push(&[('b', 0, 1, None), ('c', 0, 2, Some(3))]);
    let (started, result) = join(&chains);
    assert_eq!(started.matches('c').count(), 3);
    assert_fails(result, "step `a`: down");
}

#[test]
fn pause_by_an_operator_holds_a_timeout_until_the_resume() {
    let started = started_during(async |world| {
        let id = world.client().service::<Worker>().timed(1).send().await.unwrap().id;
        world.advance(SECOND).await;
        world.control(id, OperatorOrder::Pause).await.unwrap();
        world.advance(5 * SECOND).await;
        assert_eq!(world.unfinished().len(), 1);
        world.control(id, OperatorOrder::Resume { deployment: OrderDeployment::Keep }).await.unwrap();
        assert_eq!(world.client().invocation(id).attach::<()>().await.unwrap_err().code(), 408);
    });
    assert_eq!(started, "h");
}

#[test]
fn retry_that_becomes_due_starts_beside_a_running_one() {
    let started = started_during(async |world| {
        world.client().service::<Worker>().unordered(vec![('a', 9, 1, None), ('b', 10, 1, None)]).await.unwrap();
        assert_eq!(world.elapsed().as_secs(), 20);
    });
    assert_eq!(started, "abab");
}

#[service(retry(max_attempts = 1, exhausted = "fail"))]
struct Sms;

#[handlers]
impl Sms {
    #[handler(retry(initial = "10ms"))]
    async fn send(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("send", || async { Err(StepError::retryable("down")) }).await
    }
}

#[abide::test(bind(Sms))]
async fn handler_with_its_own_delay_keeps_the_attempts_of_its_type(world: World) {
    let start = world.now();
    assert_fails(world.client().service::<Sms>().send().await, "down");
    assert!(world.now() < start.plus(10), "the step waited for a retry");
}
