//! Permits that meet timeouts, operators and code that stops polling.

use abide::Limit;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};
use abide_node::engine::{Deployment, Order};
use futures_util::{StreamExt, stream};

use crate::limits::Provider;
use crate::{SECOND, assert_fails};

const HOUR: Duration = Duration::from_secs(3_600);
const SUSPEND_AFTER: Duration = Duration::from_secs(30);
const VAN: Limit = Limit::concurrency("van", 1);
const HOURLY: Limit = Limit::rate("vendor", 6, HOUR);
const BURST: Limit = Limit::rate("vendor", 4, SECOND);
/// The job that a compensation reports to the provider.
const UNDO: u32 = 999;

#[service(bound_with)]
struct Depot {
    provider: Provider,
    /// The limit that the release configures.
    limit: Limit,
}

#[handlers]
impl Depot {
    async fn hold(&self, cx: &mut Flow, seconds: u32) -> Result<(), Terminal> {
        cx.acquire(self.limit.clone()).await?;
        cx.sleep(seconds * SECOND).await
    }

    async fn quick(&self, cx: &mut Flow, job: u32) -> Result<usize, Terminal> {
        cx.run("call", || self.provider.call(job, SECOND)).limit(self.limit.clone()).await
    }

    /// Fetches three items at a time, and stores each one as it arrives.
    async fn pipeline(&self, cx: &mut Flow, (items, pause): (u32, u32)) -> Result<usize, Terminal> {
        let cx = &*cx;
        let call = |job: u32| {
            cx.run("call", move || self.provider.call(job, (1 + job % 3) * SECOND)).limit(self.limit.clone())
        };
        let mut fetched = stream::iter(0..items).map(call).buffered(3);
        let mut stored = 0;
        while let Some(item) = fetched.next().await {
            item?;
            cx.sleep(pause * SECOND).await?;
            call(100 + stored).await?;
            stored += 1;
        }
        Ok(stored as usize)
    }

    /// Stops polling a step that has started, and then needs its permit.
    async fn interrupted(&self, cx: &mut Flow) -> Result<usize, Terminal> {
        let mut slow = cx.run("slow", || self.provider.call(0, 5 * SECOND)).limit(VAN);
        let _ = cx.timeout(SECOND, &mut slow).await;
        cx.run("urgent", || self.provider.call(1, SECOND)).limit(VAN).await?;
        slow.await
    }

    /// Leaves more steps waiting than may claim permits, and then needs another limit.
    async fn crowded(&self, cx: &mut Flow) -> Result<usize, Terminal> {
        let mut waiting = cx.join_all((0..200).map(|job| cx.run("call", move || async move { Ok(job) }).limit(VAN)));
        let _ = cx.timeout(SECOND, &mut waiting).await;
        cx.run("other", || self.provider.call(0, SECOND)).limit(BURST).await
    }

    async fn patient(&self, cx: &mut Flow) -> Result<(), Terminal> {
        while cx.timeout(SECOND, cx.acquire(VAN)).await.is_err() {}
        Ok(())
    }

    async fn impatient(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let _ = cx.timeout(SECOND, cx.acquire(VAN)).await;
        cx.sleep(HOUR).await
    }

    async fn never_polls(&self, cx: &mut Flow) -> Result<(), Terminal> {
        drop(cx.acquire(VAN));
        cx.sleep(HOUR).await
    }

    async fn compensates(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let _ = cx.acquire(VAN).await;
        cx.sleep(HOUR).await
    }

    async fn rounds(&self, cx: &mut Flow, rest: u32) -> Result<(), Terminal> {
        for job in 0..3 {
            cx.acquire(VAN).await?;
            cx.run("call", || self.provider.call(job, SECOND)).await?;
            cx.release(VAN);
        }
        // The flow holds no permit any more.
        cx.release(VAN);
        cx.sleep(rest * SECOND).await
    }

    async fn two_rates(&self, cx: &mut Flow, job: u32) -> Result<usize, Terminal> {
        let step = cx.run("call", || self.provider.call(job, Duration::ZERO));
        match job % 3 {
            0 => step.limit(HOURLY).limit(BURST).await,
            1 => step.limit(BURST).limit(HOURLY).await,
            _ => {
                cx.acquire(HOURLY).await?;
                cx.acquire(BURST).await?;
                step.await
            }
        }
    }

    async fn saga(&self, cx: &mut Flow, (held, limits): (u32, u32)) -> Result<usize, Terminal> {
        let wide = Limit::concurrency("wide", 2_000);
        let acquired: Result<Vec<_>, _> =
            cx.join_all((0..held).map(|_| cx.acquire(wide.clone()))).await.into_iter().collect();
        let mut step = cx.run("call", || self.provider.call(0, SECOND)).limit(self.limit.clone());
        for tenant in 1..limits {
            step = step.limit(VAN.tenant(tenant.to_string()));
        }
        let result = match acquired {
            Ok(_) => step.await,
            Err(error) => Err(error),
        };
        if result.is_err() {
            cx.run("undo", || self.provider.call(UNDO, SECOND)).await?;
        }
        result
    }
}

fn release(provider: &Provider, limit: &Limit) -> WorldBuilder {
    let provider = provider.clone();
    let limit = limit.clone();
    World::builder()
        .suspend_after(SUSPEND_AFTER)
        .bind_with(move || Depot { provider: provider.clone(), limit: limit.clone() })
}

fn is_unfinished(world: &World, id: InvocationId) -> bool {
    world.unfinished().iter().any(|found| found.summary.id == id.to_string())
}

/// Asserts that a new flow gets the permit at once.
async fn assert_free(world: &World) {
    let other = world.client().service::<Depot>().quick(7).send().await.unwrap().id;
    world.advance(2 * SECOND).await;
    assert!(!is_unfinished(world, other), "{:?}", world.invocation(other).map(|found| found.summary.why));
}

#[test]
fn buffered_steps_with_a_limited_body_finish_within_the_limit() {
    for (permits, flows) in [(1, 1), (2, 1), (2, 3)] {
        let provider = Provider::default();
        release(&provider, &Limit::concurrency("van", permits)).run(async |world| {
            for _ in 0..flows {
                world.client().service::<Depot>().pipeline((6, 0)).send().await.unwrap();
            }
            world.advance(flows * 25 * SECOND).await;
            assert_eq!(world.unfinished().len(), 0, "{permits} permits");
        });
        assert_eq!((provider.peak(), provider.jobs().len()), (permits as usize, 12 * flows as usize));
    }
}

#[test]
fn buffered_steps_with_a_crash_at_every_commit_keep_the_limit() {
    let provider = Provider::default();
    crash_at_every_commit(
        || release(&provider, &VAN).partitions(2),
        async |world| assert_eq!(world.client().service::<Depot>().pipeline((3, 0)).await.unwrap(), 3),
    );
    assert_eq!(provider.peak(), 1);
}

#[test]
fn buffered_steps_of_a_sleeping_flow_leave_the_permit_to_others() {
    release(&Provider::default(), &VAN).run(async |world| {
        world.client().service::<Depot>().pipeline((3, 3_600)).send().await.unwrap();
        for _ in 0..2 {
            world.advance(2 * SECOND).await;
            assert_free(&world).await;
            world.advance(2 * SUSPEND_AFTER).await;
        }
    });
}

#[test]
fn buffered_steps_waste_no_permit_of_a_rate() {
    let provider = Provider::default();
    release(&provider, &Limit::rate("van", 1, 10 * SECOND)).run(async |world| {
        world.client().service::<Depot>().pipeline((3, 12)).send().await.unwrap();
        // Each item takes its fetch, the pause and one period after its store.
        world.advance(68 * SECOND).await;
        assert_eq!(provider.jobs().len(), 6);
    });
}

#[test]
fn running_step_that_is_not_polled_returns_its_permit_at_the_suspension() {
    let provider = Provider::default();
    release(&provider, &VAN).run(async |world| {
        world.client().service::<Depot>().interrupted().send().await.unwrap();
        world.advance(2 * SUSPEND_AFTER).await;
        assert_eq!(world.unfinished().len(), 0);
    });
    assert_eq!((provider.peak(), provider.jobs()), (1, vec![0, 1, 0]));
}

#[test]
fn many_steps_that_are_not_polled_leave_room_for_another_limit() {
    release(&Provider::default(), &VAN).run(async |world| {
        let depot = world.client().service::<Depot>();
        depot.hold(3_600).send().await.unwrap();
        world.advance(SECOND).await;
        let crowded = depot.crowded().send().await.unwrap().id;
        world.advance(5 * SECOND).await;
        assert!(!is_unfinished(&world, crowded));
    });
}

#[test]
fn acquire_that_is_timed_out_dropped_or_cancelled_takes_no_permit() {
    for (case, holder_seconds) in (0..4).flat_map(|case| [(case, 5), (case, 100)]) {
        release(&Provider::default(), &VAN).run(async |world| {
            let depot = world.client().service::<Depot>();
            depot.hold(holder_seconds).send().await.unwrap();
            world.advance(SECOND / 2).await;
            let request = match case {
                0 => depot.impatient(),
                1 => depot.patient(),
                2 => depot.never_polls(),
                _ => depot.compensates(),
            };
            let waiter = request.send().await.unwrap().id;
            world.advance(2 * SECOND).await;
            if case == 3 {
                world.client().invocation(waiter).cancel().await.unwrap();
                world.advance(SECOND).await;
            }
            world.crash().await;
            world.advance(holder_seconds * SECOND).await;
            assert_free(&world).await;
            assert_eq!(is_unfinished(&world, waiter), case != 1, "case {case}");
        });
    }
}

#[test]
fn released_permit_goes_to_others_while_the_flow_continues() {
    release(&Provider::default(), &VAN).run(async |world| {
        let flow = world.client().service::<Depot>().rounds(3_600).send().await.unwrap().id;
        world.advance(4 * SECOND).await;
        assert_free(&world).await;
        assert!(is_unfinished(&world, flow));
    });
}

#[test]
fn released_permits_with_a_crash_at_every_commit_keep_the_limit() {
    let provider = Provider::default();
    crash_at_every_commit(
        || release(&provider, &VAN).partitions(2),
        async |world| {
            let depot = world.client().service::<Depot>();
            let (first, second) = tokio::join!(depot.rounds(1).call(), depot.rounds(1).call());
            first.and(second).unwrap();
        },
    );
    assert_eq!(provider.peak(), 1);
}

#[test]
fn paused_flow_gets_no_permit_until_it_is_resumed() {
    for waited in [SECOND, 2 * SUSPEND_AFTER] {
        release(&Provider::default(), &VAN).run(async |world| {
            let depot = world.client().service::<Depot>();
            depot.hold(100).send().await.unwrap();
            world.advance(SECOND).await;
            let paused = depot.hold(0).send().await.unwrap().id;
            world.advance(waited).await;
            world.control(paused, Order::Pause).await.unwrap();
            world.advance(100 * SECOND).await;
            assert_free(&world).await;

            // The resumed flow waits for a permit again.
            depot.hold(10).send().await.unwrap();
            world.advance(SECOND).await;
            world.control(paused, Order::Resume { deployment: Deployment::Keep }).await.unwrap();
            world.advance(SECOND).await;
            assert!(is_unfinished(&world, paused));
            world.advance(10 * SECOND).await;
            assert!(!is_unfinished(&world, paused));
        });
    }
}

#[test]
fn two_rates_with_one_name_both_hold() {
    let provider = Provider::default();
    release(&provider, &VAN).run(async |world| {
        for job in 0..9 {
            world.client().service::<Depot>().two_rates(job).send().await.unwrap();
        }
        world.advance(SECOND / 2).await;
        assert!((1..=4).contains(&provider.jobs().len()), "{:?}", provider.jobs());
        world.advance(HOUR / 2).await;
        world.crash().await;
        world.advance(60 * SECOND).await;
        assert_eq!(provider.jobs().len(), 6);
        world.advance(HOUR).await;
        assert_eq!(provider.jobs().len(), 9);
    });
}

#[test]
fn limit_of_zero_holds_work_until_a_release_raises_it() {
    for closed in [Limit::concurrency("van", 0), Limit::rate("van", 0, SECOND)] {
        let provider = Provider::default();
        release(&provider, &closed).run(async |world| {
            let depot = world.client().service::<Depot>();
            depot.saga((0, 1)).send().await.unwrap();
            depot.hold(0).send().await.unwrap();
            world.advance(HOUR).await;
            assert_eq!((world.unfinished().len(), provider.jobs()), (2, vec![]));
            world.deploy(release(&provider, &VAN)).await;
            world.advance(10 * SECOND).await;
            assert_eq!((world.unfinished().len(), provider.jobs()), (0, vec![0]));
        });
    }
}

#[test]
fn release_with_a_limit_of_zero_stops_the_backlog() {
    let provider = Provider::default();
    release(&provider, &VAN).run(async |world| {
        let depot = world.client().service::<Depot>();
        depot.hold(100).send().await.unwrap();
        world.advance(SECOND).await;
        depot.quick(0).send().await.unwrap();
        depot.hold(0).send().await.unwrap();
        world.advance(2 * SUSPEND_AFTER).await;
        world.deploy(release(&provider, &Limit::concurrency("van", 0))).await;
        world.advance(HOUR).await;
        assert_eq!((world.unfinished().len(), provider.jobs()), (2, vec![]));
    });
}

#[test]
fn refused_limit_lets_the_saga_compensate() {
    for (limit, held, limits, error) in [
        (VAN.tenant("x".repeat(5_000)), 0, 1, "the tenant of a limit has 5000 bytes"),
        (Limit::concurrency("van", u32::MAX), 0, 1, "has 4294967295 permits"),
        (VAN, 0, 5, "at most 4 limits"),
        (VAN, 1_024, 1, "at most 1024 permits"),
        (VAN, 1_025, 1, "at most 1024 permits"),
    ] {
        let provider = Provider::default();
        release(&provider, &limit).run(async |world| {
            assert_fails(world.client().service::<Depot>().saga((held, limits)).await, error);
        });
        assert_eq!(provider.jobs(), [UNDO], "{error}");
    }
}
