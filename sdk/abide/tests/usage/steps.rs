//! Steps that fail, alone or joined with others.

use std::sync::{Arc, Mutex};

use abide::prelude::*;
use abide::testing::World;
use futures_util::stream::{FuturesUnordered, StreamExt};

use crate::{SECOND, assert_fails};

/// A step: its name, its duration in seconds, the number of executions that fail, and its own limit of attempts.
type Plan = (char, u32, usize, Option<u32>);

#[service(retry(max_attempts = 3, exhausted = "fail"))]
struct Worker {
    /// The names of the steps, in the order in which they started.
    started: Arc<Mutex<String>>,
}

impl Worker {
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
