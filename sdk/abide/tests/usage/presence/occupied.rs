//! The `occupied` turn, through crashes, failovers and deletions.

use abide::Registry;
use abide::prelude::*;
use abide::testing::{World, crash_at_every_commit};

use super::{Board, Cursor, GRACE, await_end, await_viewers, enter};
use crate::SECOND;
use crate::rolling::Trio;

/// A time in which every departure takes effect, even after the grace of a new leader.
const SETTLED: Duration = Duration::from_secs(15);

async fn visits(client: &Client) -> Vec<bool> {
    client.object::<Board>("7").visits().await.unwrap()
}

/// Lets time pass, and returns the arguments of all `occupied` turns.
async fn settled_visits(world: &World) -> Vec<bool> {
    world.advance(SETTLED).await;
    visits(&world.client()).await
}

#[abide::test(bind(Board))]
async fn only_the_first_arrival_and_the_last_departure_run_the_turn(world: World) {
    let ada = enter(&world.client(), "ada").await;
    let bob = enter(&world.client(), "bob").await;
    drop(ada);
    assert_eq!(settled_visits(&world).await, [true]);

    // Bob reloads his page.
    drop(bob);
    world.advance(GRACE / 2).await;
    let bob = enter(&world.client(), "bob").await;
    assert_eq!(settled_visits(&world).await, [true]);

    drop(bob);
    assert_eq!(settled_visits(&world).await, [true, false]);
}

#[test]
fn turns_with_a_crash_at_every_commit_alternate() {
    crash_at_every_commit(
        || World::builder().bind::<Board>(),
        async |world| {
            let ada = enter(&world.client(), "ada").await;
            assert_eq!(settled_visits(&world).await, [true]);
            drop(ada);
            assert_eq!(settled_visits(&world).await, [true, false]);

            let _ada = enter(&world.client(), "ada").await;
            assert_eq!(settled_visits(&world).await, [true, false, true]);
        },
    );
}

#[abide::test(bind(Board))]
async fn member_that_outlives_a_crash_keeps_its_id_and_value(world: World) {
    let mut ada = enter(&world.client(), "ada").await;
    ada.set(&Cursor { line: 2 }).unwrap();
    assert_eq!(settled_visits(&world).await, [true]);

    world.crash().await;
    assert_eq!(settled_visits(&world).await, [true]);

    let _bob = enter(&world.client(), "bob").await;
    let members = await_viewers(&mut ada, &[("ada", 2), ("bob", 1)]).await;
    assert_eq!(members[0].id, ada.id());
}

#[test]
fn members_outlive_their_leader_but_not_their_own_node() {
    Trio::run(Registry::builder().bind::<Board>().build(), async |trio| {
        let mut ada = enter(&trio.client(1).await, "ada").await;
        let bob = enter(&trio.client(2).await, "bob").await;
        await_viewers(&mut ada, &[("ada", 1), ("bob", 1)]).await;

        // The leader moves to Bob's node.
        trio.lead(2).await;
        bob.set(&Cursor { line: 2 }).unwrap();
        trio.advance(SETTLED).await;
        await_viewers(&mut ada, &[("ada", 1), ("bob", 2)]).await;

        // That node dies, with Bob and the leader's list.
        trio.cluster().kill(2);
        await_viewers(&mut ada, &[("ada", 1)]).await;
        let client = trio.client(0).await;
        assert_eq!(visits(&client).await, [true]);

        // The cluster needs that node again for its quorum.
        trio.cluster().start(2);
        trio.advance(5 * SECOND).await;
        trio.lead(0).await;
        assert_eq!(visits(&client).await, [true]);

        // Ada's node dies, which runs no cleanup.
        trio.cluster().kill(1);
        trio.advance(SETTLED).await;
        assert_eq!(visits(&client).await, [true, false]);
    });
}

#[abide::test(bind(Board))]
async fn key_without_state_is_occupied_once_it_has_state(world: World) {
    let board = world.client().object::<Board>("7");
    let _visitor = board.lobby().join(()).await.unwrap();
    assert!(settled_visits(&world).await.is_empty());

    board.invite("ada".into()).await.unwrap();
    assert_eq!(settled_visits(&world).await, [true]);
}

#[abide::test(bind(Board))]
async fn deleted_object_stays_deleted_and_its_successor_starts_with_true(world: World) {
    let board = world.client().object::<Board>("7");
    board.invite("ada".into()).await.unwrap();
    let visitor = board.lobby().join(()).await.unwrap();
    assert_eq!(settled_visits(&world).await, [true]);

    board.discard().await.unwrap();
    assert!(settled_visits(&world).await.is_empty());
    board.invite("ada".into()).await.unwrap();
    assert_eq!(settled_visits(&world).await, [true]);

    board.discard().await.unwrap();
    drop(visitor);
    assert!(settled_visits(&world).await.is_empty());
}

#[abide::test(bind(Board))]
async fn erasure_removes_the_members_without_a_turn(world: World) {
    let mut ada = enter(&world.client(), "ada").await;
    assert_eq!(settled_visits(&world).await, [true]);

    world.erase::<Board>("7").await.unwrap();
    await_end(&mut ada).await;
    assert!(settled_visits(&world).await.is_empty());

    let mut bob = enter(&world.client(), "bob").await;
    assert_eq!(bob.next().await.unwrap().unwrap().len(), 1);
    assert_eq!(settled_visits(&world).await, [true]);
}
