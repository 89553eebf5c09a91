//! Requests for permits in flows that end early, run again or meet a changed period.

use abide::Limit;
use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, Status, World, WorldBuilder};

use super::{Ending, HOUR, MINUTE, RESUME, order};
use crate::SECOND;

const VAN: Limit = Limit::concurrency("van", 1);
const HOURLY: Limit = Limit::rate("mails", 2, HOUR);

#[service(bound_with, journal_retention = "1d")]
struct Depot {
    /// The limit that the release configures.
    limit: Limit,
}

#[handlers]
impl Depot {
    async fn hold(&self, cx: &mut Flow, span: Duration) -> Result<(), Terminal> {
        cx.acquire(self.limit.clone()).await?;
        cx.sleep(span).await
    }

    /// Keeps the rate of the first release beside the configured one.
    async fn mail(&self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("mail", || async { Ok(()) }).limit(HOURLY).limit(self.limit.clone()).await
    }

    /// Ends while its request is still in the queue.
    #[handler(retry(max_attempts = 2, exhausted = "fail"))]
    async fn give_up(&self, cx: &mut Flow, ending: Ending) -> Result<(), Terminal> {
        let mut request = cx.acquire(VAN);
        let _ = cx.timeout(2 * SECOND, &mut request).await;
        ending.result()
    }

    /// Panics with a request in the queue, and retries until it is paused.
    #[handler(retry(initial = "1m", max_interval = "1m", max_attempts = 3, exhausted = "pause"))]
    async fn stumble(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let mut request = cx.acquire(VAN);
        let _ = cx.timeout(SECOND, &mut request).await;
        assert!(self.limit != VAN, "a bug");
        request.await
    }
}

fn release(limit: Limit) -> WorldBuilder {
    World::builder().bind_with(move || Depot { limit: limit.clone() })
}

async fn hold(world: &World, span: Duration) -> InvocationId {
    let id = world.client().service::<Depot>().hold(span).send().await.unwrap().id;
    world.settle().await;
    id
}

fn status(world: &World, id: InvocationId) -> Status {
    world.invocation(id).unwrap().status
}

#[test]
fn pending_acquire_after_any_end_of_its_flow_leaves_the_queue() {
    for ending in Ending::ALL {
        release(VAN).run(async |world| {
            hold(&world, MINUTE).await;
            let id = world.client().service::<Depot>().give_up(ending).send().await.unwrap().id;
            world.advance(SECOND).await;
            hold(&world, SECOND).await;
            ending.interrupt(&world, id).await;
            world.advance(2 * MINUTE).await;
            assert_eq!(world.unfinished().len(), 0, "{ending:?}");
        });
    }
}

#[test]
fn pending_acquire_of_a_flow_paused_by_panics_blocks_no_other_flow() {
    release(VAN).run(async |world| {
        hold(&world, HOUR).await;
        let id = world.client().service::<Depot>().stumble().send().await.unwrap().id;
        world.advance(SECOND).await;
        let next = hold(&world, SECOND).await;
        world.advance(HOUR + MINUTE).await;
        assert_eq!((status(&world, id), status(&world, next)), (Status::Paused, Status::Completed));

        world.deploy(release(Limit::concurrency("fixed", 1))).await;
        order(&world, id, RESUME).await;
        world.client().invocation(id).attach::<()>().await.unwrap();
    });
}

#[test]
fn pending_acquire_granted_between_panics_stays_with_its_flow_until_a_kill() {
    release(VAN).run(async |world| {
        hold(&world, 10 * SECOND).await;
        let id = world.client().service::<Depot>().stumble().send().await.unwrap().id;
        world.advance(SECOND).await;
        let next = hold(&world, SECOND).await;
        world.advance(HOUR).await;
        assert_eq!((status(&world, id), status(&world, next)), (Status::Paused, Status::Suspended));
        order(&world, id, OperatorOrder::Kill).await;
        world.advance(MINUTE).await;
        assert_eq!(world.unfinished().len(), 0);
    });
}

#[test]
fn restart_of_a_flow_with_a_permit_is_refused_or_waits_for_a_new_one() {
    release(VAN).run(async |world| {
        let first = hold(&world, SECOND).await;
        hold(&world, HOUR).await;
        world.advance(MINUTE).await;
        let restart = async |from| {
            world.control(first, OperatorOrder::Restart { from, deployment: OrderDeployment::Latest }).await.unwrap()
        };
        let kept = restart(1).await;
        assert!(
            matches!(&kept, OrderAnswer::Refused(failure) if failure.message.contains("took a permit")),
            "{kept:?}"
        );
        let OrderAnswer::Created(second) = restart(0).await else { panic!("the restart is refused") };
        world.advance(MINUTE).await;
        assert_eq!(status(&world, second), Status::Suspended);
        world.advance(HOUR).await;
        assert_eq!(world.unfinished().len(), 0);
    });
}

/// Without a backlog, no flow moves the used permits to the new period.
#[test]
fn changed_period_requested_by_a_new_flow_counts_from_the_deploy() {
    release(Limit::rate("mails", 2, HOUR)).run(async |world| {
        for _ in 0..2 {
            hold(&world, SECOND).await;
        }
        world.advance(MINUTE).await;
        world.deploy(release(Limit::rate("mails", 2, 2 * HOUR))).await;
        for _ in 0..5 {
            hold(&world, SECOND).await;
        }
        for (span, waiting) in [(MINUTE, 3), (HOUR, 3), (HOUR, 1), (2 * HOUR, 0)] {
            world.advance(span).await;
            assert_eq!(world.unfinished().len(), waiting, "after {:?}", world.elapsed());
        }
    });
}

#[test]
fn changed_period_beside_the_old_rate_keeps_both_rates() {
    release(HOURLY).run(async |world| {
        for _ in 0..2 {
            world.client().service::<Depot>().mail().await.unwrap();
        }
        world.advance(MINUTE).await;
        world.deploy(release(Limit::rate("mails", 2, 2 * HOUR))).await;
        for _ in 0..3 {
            world.client().service::<Depot>().mail().send().await.unwrap();
        }
        for (span, waiting) in [(MINUTE, 3), (HOUR, 1), (HOUR, 1), (HOUR, 0)] {
            world.advance(span).await;
            assert_eq!(world.unfinished().len(), waiting, "after {:?}", world.elapsed());
        }
    });
}
