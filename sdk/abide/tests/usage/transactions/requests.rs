//! The shapes, options and limits of a transaction.

use abide::Schedule;
use abide::prelude::*;
use abide::testing::World;
use serde_json::json;

use super::flows::Teller;
use super::{
    MINUTE, Mirror, Purse, assert_domain_errors, assert_moved, assert_part_fails, balances, bank, first, keys, last,
    transfer,
};
use crate::combined::ODD_TEXT;
use crate::{SECOND, assert_fails};

const PART_BYTES_MAX: usize = 1 << 20;

#[abide::test(world = bank(), crash_at_every_commit)]
async fn transaction_over_crashes_applies_all_parts_once_or_none(world: World) {
    let client = world.client();
    assert_eq!(transfer(&client, 30).await.unwrap(), (-30, 30));
    assert_domain_errors(&client).await;
    assert_moved(&world, 30).await;
}

#[abide::test(world = bank())]
async fn results_of_16_parts_follow_the_callers_order(world: World) {
    let client = world.client();
    let parts = keys().into_iter().rev().zip(0..).map(|(key, amount)| client.object::<Purse>(key).add(amount));
    assert_eq!(client.transaction(parts.collect::<Vec<_>>()).await.unwrap(), Vec::from_iter(0..16));
}

#[abide::test(world = bank())]
async fn parts_with_odd_keys_and_mixed_types_commit(world: World) {
    let client = world.client();
    let parts = (
        client.object::<Purse>(ODD_TEXT).add(i64::MAX),
        client.object::<Mirror>(ODD_TEXT).add(0),
        client.object::<Purse>("\"").pad(0),
    );
    assert_eq!(client.transaction(parts).await.unwrap(), (i64::MAX, (), String::new()));
}

#[abide::test(world = bank(), bind(Teller))]
async fn invalid_transaction_names_its_fault_and_changes_nothing(world: World) {
    let client = world.client();
    let purse = |key: &str| client.object::<Purse>(key);
    let debit = || purse(&first()).add(-1);
    for count in [0, 1, 17] {
        let parts: Vec<_> = (0..count).map(|number| purse(&format!("k{number}")).add(1)).collect();
        assert_fails(client.transaction(parts).await, &format!("2 to 16 parts, not {count} [400]"));
    }
    assert_part_fails(client.transaction((debit(), debit())).await, 1, 400, "same object");
    assert_part_fails(client.transaction((debit(), purse("b").hold(SECOND))).await, 1, 400, "a flow cannot");
    assert_part_fails(client.transaction((debit(), purse("").add(1))).await, 1, 400, "key");
    assert_part_fails(client.transaction((debit(), purse("b").scale(f64::NAN))).await, 1, 400, "does not encode");
    let service = client.service::<Teller>().order(last());
    assert_part_fails(client.transaction((debit(), service)).await, 1, 400, "only handlers of objects");
    assert_fails(client.transaction((debit(), purse("⟦eu⟧b").add(1))).await, "another scope");
    let untyped =
        |handler, input: &str| client.transaction((debit(), client.call_raw("Purse", Some(&last()), handler, &input)));
    assert_part_fails(untyped("missing", "").await, 1, 404, "missing");
    assert_part_fails(untyped("add", "one").await, 1, 400, "i64");
    assert_part_fails(untyped("add", &"x".repeat(PART_BYTES_MAX)).await, 1, 413, "argument");
    assert_moved(&world, 0).await;
}

#[abide::test(world = bank())]
async fn result_above_the_limit_aborts_the_prepared_part(world: World) {
    let client = world.client();
    let padded =
        |bytes| client.transaction((client.object::<Purse>(first()).add(1), client.object::<Purse>(last()).pad(bytes)));
    let longest = PART_BYTES_MAX - "\"\"".len();
    assert_part_fails(padded(longest + 1).await, 1, 413, "the result has");
    assert_moved(&world, 0).await;
    assert_eq!(padded(longest).await.unwrap().1.len(), longest);
}

#[abide::test(world = bank())]
async fn option_is_refused_on_a_part_and_reaches_all_parts_from_the_transaction(world: World) {
    let client = world.client();
    let tag = |key| client.object::<Purse>(key).tag();
    let parts = || [tag("b").idempotency_key("t"), tag("b").header("x-tag", "t"), tag("b").priority(Priority::High)];
    for (called, sent) in parts().into_iter().zip(parts()) {
        assert_part_fails(client.transaction((tag("a"), called)).await, 1, 400, "set it on the transaction");
        assert_part_fails(client.transaction((sent, tag("a"))).send().await, 0, 400, "set it on the transaction");
    }
    let tags = client.transaction(vec![tag("a"), tag("b"), tag("c")]).header("X-Tag", "t").await;
    assert_eq!(tags.unwrap(), vec![Some("t".to_owned()); 3]);
}

#[abide::test(world = bank().retention(MINUTE))]
async fn idempotency_key_deduplicates_until_the_result_expires(world: World) {
    let client = world.client();
    let keyed = || transfer(&client, 10).idempotency_key("t");
    assert_eq!(Some(keyed().send().await.unwrap().id), keyed().invocation_id());
    assert_eq!(keyed().await.unwrap(), (-10, 10));
    let reordered = (client.object::<Purse>(last()).add(10), client.object::<Purse>(first()).add(-10));
    let reordered = client.transaction(reordered).idempotency_key("t");
    assert_eq!(reordered.invocation_id(), keyed().invocation_id());
    assert_eq!(reordered.await.unwrap_err().code(), 422);
    assert_moved(&world, 10).await;
    world.advance(MINUTE * 2).await;
    assert_eq!(keyed().await.unwrap(), (-20, 20));
}

#[abide::test(world = bank())]
async fn delayed_transaction_holds_no_key_and_can_be_cancelled(world: World) {
    let client = world.client();
    transfer(&client, 1).send_after(MINUTE).await.unwrap();
    transfer(&client, 2).send_at(world.now().plus(1_000)).await.unwrap();
    let cancelled = transfer(&client, 4).send_after(MINUTE).await.unwrap().id;
    assert_eq!(balances(&client).await, (0, 0));
    client.invocation(cancelled).cancel().await.unwrap();
    world.advance(MINUTE).await;
    assert_moved(&world, 3).await;
}

fn standing_order() -> Schedule {
    let part = |key, amount| json!({ "service": "Purse", "key": key, "handler": "add", "input": amount });
    Schedule::every("rent", "1m").call("abide.transaction", "run").input(&[part(first(), 40), part(last(), -40)])
}

#[abide::test(world = bank().schedule(standing_order()))]
async fn scheduled_transaction_commits_until_a_part_fails(world: World) {
    world.advance(MINUTE * 4).await;
    assert_moved(&world, -80).await;
}

#[abide::test(world = bank().schedule(standing_order()))]
async fn erasure_of_any_part_removes_the_scheduled_transaction(world: World) {
    world.erase::<Purse>(&last()).await.unwrap();
    world.advance(MINUTE * 4).await;
    assert_moved(&world, 0).await;
}
