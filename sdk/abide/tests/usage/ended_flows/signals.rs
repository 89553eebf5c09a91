//! Signals to a flow that has not started.

use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

#[object]
struct Approval {
    votes: Vec<u32>,
}

#[handlers]
impl Approval {
    async fn collect(&mut self, cx: &mut Flow, count: u32) -> Result<(), Terminal> {
        for _ in 0..count {
            let vote = cx.signal::<u32>("vote").await?;
            self.votes.push(vote);
        }
        Ok(())
    }
}

/// A build in which the handler is a turn.
mod automatic {
    use super::*;

    #[object]
    pub(super) struct Approval {
        votes: Vec<u32>,
    }

    #[handlers]
    impl Approval {
        fn collect(&mut self, _cx: &mut Turn, _count: u32) {
            self.votes.push(0);
        }
    }
}

async fn vote(world: &World, id: InvocationId, vote: u32) {
    world.client().invocation(id).signal("vote", &vote).await.unwrap();
}

async fn votes_in_a_minute(world: &World) -> Vec<u32> {
    world.advance(60 * SECOND).await;
    world.state::<Approval>("a").votes
}

#[abide::test(bind(Approval))]
async fn signals_to_a_queued_flow_arrive_in_order_after_a_crash(world: World) {
    let approval = world.client().object::<Approval>("a");
    let first = approval.collect(1).send().await.unwrap().id;
    let second = approval.collect(2).send().await.unwrap().id;
    vote(&world, second, 2).await;
    vote(&world, second, 3).await;
    world.crash().await;
    vote(&world, first, 1).await;
    assert_eq!(votes_in_a_minute(&world).await, [1, 2, 3]);
    assert!(world.unfinished().is_empty());
}

#[abide::test(bind(Approval))]
async fn signal_to_a_delayed_flow_arrives_at_its_start(world: World) {
    let sent = world.client().object::<Approval>("a").collect(1).send_after(90 * SECOND).await.unwrap();
    vote(&world, sent.id, 7).await;
    assert!(votes_in_a_minute(&world).await.is_empty());
    assert_eq!(votes_in_a_minute(&world).await, [7]);
}

#[abide::test(bind(Approval))]
async fn signalled_flow_that_becomes_a_turn_before_its_start_runs(world: World) {
    let sent = world.client().object::<Approval>("a").collect(1).send_after(30 * SECOND).await.unwrap();
    vote(&world, sent.id, 7).await;
    world.deploy(World::builder().bind::<automatic::Approval>()).await;
    assert_eq!(votes_in_a_minute(&world).await, [0]);
}

#[abide::test(bind(automatic::Approval))]
async fn signalled_turn_that_becomes_a_flow_before_its_start_gets_the_signal(world: World) {
    let sent = world.client().object::<Approval>("a").collect(1).send_after(30 * SECOND).await.unwrap();
    world.deploy(World::builder().bind::<Approval>()).await;
    vote(&world, sent.id, 7).await;
    assert_eq!(votes_in_a_minute(&world).await, [7]);
}
