//! Waits while leaders move and die.

use abide::Registry;
use abide_model::command::{FieldChange, StateEdit};
use abide_model::id::ObjectId;

use super::{Shelf, send_take};
use crate::SECOND;
use crate::rolling::{NODES, Trio};

#[test]
fn waiters_see_every_change_of_changing_leaders() {
    Trio::run(Registry::builder().bind::<Shelf>().build(), async |trio| {
        let client = trio.client(0).await;
        let followed = client.object::<Shelf>("a").follow(6).idempotency_key("once").send().await.unwrap();
        send_take(&client, "ada", 100).await;
        for round in 0..NODES {
            trio.lead(round).await;
            let shelf = trio.client(round).await.object::<Shelf>("a");
            shelf.set(7).await.unwrap();
            shelf.set(0).await.unwrap();
        }

        trio.cluster().kill(NODES - 1);
        trio.advance(5 * SECOND).await;
        let seen: Vec<u32> = client.invocation(followed.id).attach().await.unwrap();
        assert_eq!(seen, [0, 7, 0, 7, 0, 7, 0]);
        client.object::<Shelf>("a").set(101).await.unwrap();
        assert_eq!(client.object::<Shelf>("a").set(0).await.unwrap(), 1);
    });
}

async fn edit_stock(trio: &Trio, json: &'static str) {
    let object = ObjectId { service: "Shelf".to_owned(), key: "a".to_owned() };
    let changes = vec![FieldChange { field: "stock".to_owned(), value: Some(json.into()) }];
    let (_, edited) = trio.engine(0).await.edit(object, &StateEdit { changes, ..StateEdit::default() }).unwrap();
    edited.await.unwrap().unwrap();
}

#[test]
fn waiter_on_unreadable_state_lets_the_repairing_edit_pass() {
    Trio::run(Registry::builder().bind::<Shelf>().build(), async |trio| {
        let client = trio.client(0).await;
        send_take(&client, "ada", 5).await;
        edit_stock(&trio, r#""many""#).await;
        trio.advance(SECOND).await;
        edit_stock(&trio, "6").await;
        assert_eq!(client.object::<Shelf>("a").set(0).await.unwrap(), 1);
    });
}

#[test]
fn holder_that_awaits_a_waiter_is_reported_as_a_deadlock() {
    Trio::run(Registry::builder().bind::<Shelf>().build(), async |trio| {
        let client = trio.client(0).await;
        let waiter = send_take(&client, "ada", 5).await;
        client.object::<Shelf>("a").cancel_and_await(waiter.to_string()).send().await.unwrap();
        trio.advance(5 * SECOND).await;
        let problems = format!("{:?}", trio.engine(0).await.overview().now().await.problems);
        assert!(problems.contains("Deadlock"), "{problems}");
    });
}

#[test]
fn edit_of_an_operator_wakes_the_waiter() {
    Trio::run(Registry::builder().bind::<Shelf>().build(), async |trio| {
        let client = trio.client(0).await;
        send_take(&client, "ada", 5).await;
        edit_stock(&trio, "6").await;
        assert_eq!(client.object::<Shelf>("a").set(0).await.unwrap(), 1);
    });
}

#[test]
fn operator_sees_the_place_of_the_wait_and_then_the_holder() {
    Trio::run(Registry::builder().bind::<Shelf>().build(), async |trio| {
        let shelf = trio.client(0).await.object::<Shelf>("a");
        let waiter = shelf.await_ten(2 * SECOND).send().await.unwrap();
        shelf.add_slowly(1).send().await.unwrap();
        let engine = trio.engine(0).await;
        for expected in ["waits for the condition at sdk/abide/tests/usage/until.rs:", "Shelf/a/add_slowly"] {
            trio.advance(3 * SECOND / 2).await;
            let why = engine.inspection().why(waiter.id).await.unwrap();
            assert!(why.text.contains(expected), "{}", why.text);
        }
    });
}
