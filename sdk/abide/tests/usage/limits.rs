//! Limits for the whole cluster.

use std::sync::{Arc, Mutex};

use abide::Limit;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use crate::{SECOND, assert_fails};

const PAIR: Limit = Limit::concurrency("provider", 2);
const SINGLE: Limit = Limit::concurrency("single", 1);
const RATE: Limit = Limit::rate("provider", 3, Duration::from_secs(10));

#[derive(Default)]
struct Calls {
    active: usize,
    peak: usize,
    starts: Vec<(u32, Instant)>,
}

#[derive(Clone, Default)]
pub(crate) struct Provider(Arc<Mutex<Calls>>);

struct ActiveCall(Provider);

impl Drop for ActiveCall {
    fn drop(&mut self) {
        self.0.0.lock().unwrap().active -= 1;
    }
}

impl Provider {
    /// Returns how often `job` has called.
    pub(crate) async fn call(&self, job: u32, takes: Duration) -> Result<usize, StepError> {
        let count = {
            let mut calls = self.0.lock().unwrap();
            calls.active += 1;
            calls.peak = calls.peak.max(calls.active);
            calls.starts.push((job, Instant::now()));
            calls.starts.iter().filter(|(other, _)| *other == job).count()
        };
        let _active = ActiveCall(self.clone());
        sleep(takes).await;
        Ok(count)
    }

    pub(crate) fn peak(&self) -> usize {
        self.0.lock().unwrap().peak
    }

    pub(crate) fn jobs(&self) -> Vec<u32> {
        self.0.lock().unwrap().starts.iter().map(|(job, _)| *job).collect()
    }

    fn world(&self) -> WorldBuilder {
        let provider = self.clone();
        World::builder().suspend_after(3 * SECOND).bind_with(move || Jobs { provider: provider.clone() })
    }
}

#[service(bound_with)]
struct Jobs {
    provider: Provider,
}

#[handlers]
impl Jobs {
    async fn call(&self, cx: &mut Flow, (job, tenant): (u32, String)) -> Result<usize, Terminal> {
        cx.run("call", || self.provider.call(job, 5 * SECOND)).limit(PAIR.tenant(tenant)).await
    }

    async fn fan_out(&self, cx: &mut Flow, jobs: u32) -> Result<usize, Terminal> {
        let limit = Limit::concurrency("wide", 100);
        let steps = (0..jobs).map(|job| cx.run("call", move || self.provider.call(job, SECOND)).limit(limit.clone()));
        cx.join_all(steps).await.into_iter().sum()
    }

    async fn flaky(&self, cx: &mut Flow, job: u32) -> Result<(), Terminal> {
        let call = || async {
            if self.provider.call(job, SECOND).await? < 2 { Err(StepError::retryable("busy")) } else { Ok(()) }
        };
        cx.run("call", call).limit(RATE).limit(PAIR).await
    }

    /// The late steps come first in a replay, but the early ones have the claims.
    async fn two_waves(&self, cx: &mut Flow, jobs: u32) -> Result<usize, Terminal> {
        let cx = &*cx;
        let wave =
            || cx.join_all((0..jobs).map(|job| cx.run("call", move || self.provider.call(job, SECOND)).limit(SINGLE)));
        let late = async {
            cx.sleep(SECOND).await?;
            Ok::<_, Terminal>(wave().await)
        };
        let (late, early) = futures_util::future::join(late, wave()).await;
        Ok(late?.len() + early.len())
    }

    async fn hopeless(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let call =
            || async { Err(StepError::retryable(format!("call {} failed", self.provider.call(0, SECOND).await?))) };
        cx.run("call", call).retry(RetryPolicy::attempts(3)).limit(Limit::rate("slow", 1, 60 * SECOND)).await
    }

    async fn impatient(&self, cx: &mut Flow, job: u32) -> Result<(), Terminal> {
        let _ = cx.timeout(SECOND, cx.run("call", || self.provider.call(job, SECOND)).limit(SINGLE)).await;
        cx.run("other work", || async {
            sleep(1_000 * SECOND).await;
            Ok(())
        })
        .await
    }

    async fn hold(&self, cx: &mut Flow, (job, seconds): (u32, u32)) -> Result<(), Terminal> {
        cx.acquire(SINGLE).await?;
        cx.run("call", || self.provider.call(job, SECOND)).await?;
        cx.sleep(seconds * SECOND).await
    }
}

#[test]
fn steps_beyond_the_limit_run_in_order_even_if_suspended() {
    let provider = Provider::default();
    provider.world().run(async |world| {
        for job in 0..9 {
            world.client().service::<Jobs>().call((job, String::new())).send().await.unwrap();
            world.advance(SECOND / 10).await;
        }
        world.advance(30 * SECOND).await;
        assert!(world.unfinished().is_empty());
    });
    assert_eq!((provider.peak(), provider.jobs()), (2, (0..9).collect()));
}

#[test]
fn limit_with_a_crash_at_every_commit_holds_and_loses_no_permit() {
    let provider = Provider::default();
    crash_at_every_commit(
        || provider.world().partitions(2),
        async |world| {
            let jobs = world.client().service::<Jobs>();
            try_join_all((0..4).map(|job| jobs.call((job, String::new())).call())).await.unwrap();
            try_join_all((0..2).map(|job| jobs.hold((job, 1)).call())).await.unwrap();
        },
    );
    assert_eq!(provider.peak(), 2);
}

#[test]
fn tenants_have_their_own_permits() {
    let provider = Provider::default();
    provider.world().run(async |world| {
        let jobs = world.client().service::<Jobs>();
        try_join_all((0..12).map(|job| jobs.call((job, (job % 3).to_string())).call())).await.unwrap();
    });
    assert_eq!(provider.peak(), 6);
}

#[test]
fn flow_with_more_steps_than_claims_finishes() {
    let provider = Provider::default();
    provider.world().run(async |world| assert_eq!(world.client().service::<Jobs>().fan_out(300).await.unwrap(), 300));
    assert_eq!(provider.peak(), 100);
}

#[test]
fn permit_granted_during_a_suspension_is_used_behind_many_other_steps() {
    Provider::default().world().run(async |world| {
        let jobs = world.client().service::<Jobs>();
        jobs.hold((0, 60)).send().await.unwrap();
        world.advance(SECOND).await;
        assert_eq!(jobs.two_waves(128).await.unwrap(), 256);
    });
}

#[test]
fn retries_that_suspend_for_their_permits_are_counted() {
    Provider::default().world().run(async |world| {
        assert_fails(world.client().service::<Jobs>().hopeless().await, "call 3 failed");
    });
}

#[test]
fn rate_limit_counts_each_retry() {
    let provider = Provider::default();
    provider.world().run(async |world| {
        let jobs = world.client().service::<Jobs>();
        try_join_all((0..6).map(|job| jobs.flaky(job).call())).await.unwrap();
        assert!(world.elapsed() < 40 * SECOND, "{:?}", world.elapsed());
    });
    let calls = provider.0.lock().unwrap();
    assert_eq!((calls.starts.len(), calls.peak), (12, 2));
    assert!(calls.starts.windows(4).all(|starts| starts[3].1 - starts[0].1 >= 10 * SECOND));
}

#[test]
fn permit_of_a_killed_or_timed_out_claimant_goes_to_the_next() {
    let provider = Provider::default();
    provider.world().run(async |world| {
        let (client, jobs) = (world.client(), world.client().service::<Jobs>());
        let holder = jobs.hold((0, 10_000)).send().await.unwrap().id;
        world.advance(SECOND).await;
        let waiter = jobs.hold((1, 0)).send().await.unwrap().id;
        jobs.impatient(2).send().await.unwrap();
        world.advance(2 * SECOND).await;
        jobs.hold((3, 0)).send().await.unwrap();
        world.advance(60 * SECOND).await;
        assert_eq!(provider.jobs(), [0]);

        client.invocation(waiter).cancel().await.unwrap();
        world.settle().await;
        client.invocation(holder).kill().await.unwrap();
        world.advance(SECOND).await;
        assert_eq!(provider.jobs(), [0, 3]);
    });
}
