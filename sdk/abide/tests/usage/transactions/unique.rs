//! Unique fields.

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderDeployment, World, WorldBuilder};
use futures_util::future::{join, join_all};

use super::{DAY, HOLD, MINUTE, Mirror, Purse, assert_moved, assert_part_fails, bank, first, last, prepare};
use crate::combined::{Ending, ODD_TEXT, order};
use crate::{SECOND, assert_fails};

#[object(state_ttl = "1d", journal_retention = "1d")]
pub(super) struct Member {
    #[index(unique)]
    email: Option<String>,
    #[index(unique)]
    #[serde(rename = "no", skip_serializing_if = "Option::is_none")]
    number: Option<u128>,
}

#[handlers]
impl Member {
    fn set(&mut self, cx: &mut Turn, email: String) {
        self.email = Some(email);
        cx.object::<Mirror>(cx.key()).add(1).send();
    }

    fn replace(&mut self, _cx: &mut Turn, member: Member) {
        *self = member;
    }

    fn remove(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    async fn set_in_flow(&mut self, cx: &mut Flow, email: Option<String>) -> Result<(), Terminal> {
        self.email = email;
        cx.sleep(SECOND).await
    }

    pub(super) async fn set_and_pay(&self, cx: &mut Flow, email: String) -> Result<(), Terminal> {
        cx.transaction((cx.object::<Purse>("a").add(1), cx.object::<Member>("payer").set(email))).await?;
        Ok(())
    }

    /// Returns the taken field after a replay.
    async fn set_by_call(&self, cx: &mut Flow, email: String) -> Result<Option<String>, Terminal> {
        let result = cx.object::<Member>(cx.key()).set(email).await;
        cx.sleep(MINUTE).await?;
        Ok(result.err().and_then(|error| error.taken_field().map(str::to_owned)))
    }
}

/// A build that allows duplicates.
#[object(name = "Member")]
pub(super) struct LaxMember {
    #[index]
    email: Option<String>,
}

#[handlers]
impl LaxMember {
    fn set(&mut self, _cx: &mut Turn, email: String) {
        self.email = Some(email);
    }
}

/// A build with a new name, and with another version of the index.
#[object(was = "Member")]
struct Patron {
    #[index(unique, counted)]
    email: Option<String>,
}

#[handlers]
impl Patron {
    fn set(&mut self, _cx: &mut Turn, email: String) {
        self.email = Some(email);
    }
}

fn club() -> WorldBuilder {
    bank().bind::<Member>()
}

/// Returns whether the member received the address.
pub(super) async fn claim(client: &Client, key: &str, email: &str) -> bool {
    let result = client.object::<Member>(key).set(email.to_owned()).await;
    result.inspect_err(|error| assert_eq!(error.taken_field(), Some("email"), "{error}")).is_ok()
}

#[abide::test(world = club(), partitions = 2, crash_at_every_commit)]
async fn taken_value_over_crashes_is_refused_until_its_holder_changes(world: World) {
    let client = world.client();
    assert!(claim(&client, "a", "x").await);
    assert!(!claim(&client, "b", "x").await);
    assert!(claim(&client, "a", "y").await);
    world.advance(SECOND).await;
    assert_eq!(world.state::<Member>("b").email, None);
    assert_eq!(["a", "b"].map(|key| world.state::<Mirror>(key).balance), [2, 0]);
    assert!(claim(&client, "b", "x").await);
}

#[abide::test(world = club())]
async fn one_of_100_rivals_gets_the_value_despite_lost_messages(world: World) {
    world.faults().lose_messages(0.2);
    let client = world.client();
    let keys: Vec<_> = (0..100).map(|number| format!("m{number}")).collect();
    let outcomes = join_all(keys.iter().map(|key| claim(&client, key, "x"))).await;
    let winners: Vec<_> = keys.iter().zip(outcomes).filter_map(|(key, has_won)| has_won.then_some(key)).collect();
    world.advance(MINUTE).await;
    let hits = client.find(Member::by_email().eq("x")).await.unwrap().hits;
    assert_eq!(hits.len(), 1);
    assert_eq!(winners, [&hits[0].key]);
}

#[abide::test(world = club())]
async fn unusual_values_are_compared_exactly_within_a_scope(world: World) {
    let client = world.client();
    let long = "x".repeat(1_000);
    for (number, email) in ["", "null", "a", "A", ODD_TEXT, &long, &format!("{long}y")].into_iter().enumerate() {
        for key in [format!("m{number}"), format!("m{number}"), format!("⟦eu⟧m{number}")] {
            assert!(claim(&client, &key, email).await, "{key}");
        }
        assert!(!claim(&client, "rival", email).await);
        assert!(!claim(&client, "⟦eu⟧rival", email).await);
    }
}

#[abide::test(world = club())]
async fn turn_with_one_taken_field_of_two_keeps_neither(world: World) {
    let client = world.client();
    let replace = |key, email: &str, number| {
        client.object::<Member>(key).replace(Member { email: Some(email.to_owned()), number: Some(number) })
    };
    replace("a", "x", u128::MAX).await.unwrap();
    assert_eq!(replace("b", "y", u128::MAX).await.unwrap_err().taken_field(), Some("no"));
    assert_eq!(replace("b", "x", u128::MAX - 1).await.unwrap_err().taken_field(), Some("email"));
    world.advance(SECOND).await;
    replace("c", "y", u128::MAX - 1).await.unwrap();
}

#[abide::test(world = club())]
async fn clearing_deletion_erasure_and_expiry_free_the_value(world: World) {
    let client = world.client();
    let pass_to = async |key: &str| {
        world.advance(MINUTE * 2).await;
        assert!(claim(&client, key, "x").await, "{key}");
    };
    pass_to("a").await;
    client.object::<Member>("a").replace(Member::default()).await.unwrap();
    pass_to("b").await;
    client.object::<Member>("b").set_in_flow(None).await.unwrap();
    pass_to("c").await;
    client.object::<Member>("c").remove().await.unwrap();
    pass_to("d").await;
    world.erase::<Member>("d").await.unwrap();
    pass_to("e").await;
    world.advance(DAY - MINUTE).await;
    assert!(!claim(&client, "c", "x").await);
    pass_to("c").await;
}

#[abide::test(world = club())]
async fn flow_sets_a_value_only_through_a_turn(world: World) {
    let member = |key| world.client().object::<Member>(key);
    assert_fails(member("a").set_in_flow(Some("x".to_owned())).await, "set it in a turn");
    assert_eq!(member("b").set_by_call("x".to_owned()).await, Ok(None));
    assert_eq!(member("a").set_by_call("x".to_owned()).await, Ok(Some("email".to_owned())));
}

#[abide::test(world = club())]
async fn taken_value_in_any_part_aborts_the_transaction(world: World) {
    let client = world.client();
    let set = |key: String, email: &str| client.object::<Member>(key).set(email.to_owned());
    assert!(claim(&client, "holder", "x").await);
    for (purse, member) in [(first(), last()), (last(), first())] {
        let error = client.transaction((client.object::<Purse>(purse).add(1), set(member, "x"))).await.unwrap_err();
        assert_eq!((error.part(), error.taken_field()), (Some(1), Some("email")));
    }
    assert_part_fails(client.transaction((set(first(), "y"), set(last(), "y"))).await, 1, 409, "unique");
    assert_moved(&world, 0).await;
    client.transaction((set(first(), "z"), set(last(), "y"))).await.unwrap();
    assert_part_fails(client.transaction((set(first(), "w"), set(last(), "z"))).await, 1, 409, "unique");
}

#[test]
fn value_of_a_prepared_part_stays_taken_only_after_a_commit() {
    for ending in Ending::ALL {
        club().run(async |world| {
            let client = world.client();
            let parts =
                (client.object::<Member>(first()).set("x".to_owned()), client.object::<Purse>(last()).end(ending));
            let id = prepare(&world, client.transaction(parts)).await;
            assert!(!claim(&client, "rival", "x").await);
            ending.interrupt(&world, id).await;
            world.advance(HOLD + SECOND).await;
            assert_eq!(claim(&client, "rival", "x").await, ending != Ending::Success, "{ending:?}");
        });
    }
}

#[test]
fn send_that_meets_a_reservation_follows_its_outcome_and_keeps_its_order() {
    for ending in Ending::ALL {
        club().run(async |world| {
            let client = world.client();
            let set = |key: &str, email: &str| client.object::<Member>(key).set(email.to_owned());
            let parts = (set(&first(), "x"), client.object::<Purse>(last()).end(ending));
            let id = prepare(&world, client.transaction(parts)).await;
            let rival = set("rival", "x").send().await.unwrap().id;
            set("rival", "y").send().await.unwrap();
            world.advance(SECOND).await;
            ending.interrupt(&world, id).await;
            world.advance(MINUTE).await;
            assert_eq!(client.invocation(rival).attach::<()>().await.is_ok(), ending != Ending::Success, "{ending:?}");
            assert_eq!(world.state::<Member>("rival").email.as_deref(), Some("y"));
        });
    }
}

#[abide::test(world = club())]
async fn sent_transaction_with_one_value_in_two_parts_fails(world: World) {
    let client = world.client();
    let set = |key| client.object::<Member>(key).set("x".to_owned());
    let id = client.transaction((set(first()), set(last()))).send().await.unwrap().id;
    assert_fails(client.invocation(id).attach::<()>().await, "unique");
}

#[abide::test(bind(LaxMember), partitions = 2)]
async fn values_during_the_build_wait_for_the_claims_of_all_partitions(world: World) {
    let client = world.client();
    // Each partition needs two portions.
    let keys: Vec<_> = (0..640).map(|number| format!("m{number:03}")).collect();
    join_all(keys.iter().map(|key| claim(&client, key, key))).await;
    world.faults().lose_messages(0.5);
    let rivals = async {
        tokio::time::sleep(Duration::from_millis(10)).await;
        let try_value = async |value: &String| claim(&client, &format!("rival of {value}"), value).await;
        assert_eq!(join_all(keys.iter().rev().take(16).map(&try_value)).await, [false; 16]);
        assert!(claim(&client, "newcomer", "free").await);
    };
    join(world.deploy(club()), rivals).await;
}

#[abide::test(world = club())]
async fn kill_or_erasure_at_any_moment_leaves_the_value_stored_or_free(world: World) {
    let client = world.client();
    let latency = Duration::from_millis(10);
    world.faults().slow_log(latency);
    for round in 0..12 {
        let name = format!("m{round}");
        let id = client.object::<Member>(&name).set(name.clone()).send().await.unwrap().id;
        tokio::time::sleep(latency * (round / 2)).await;
        match round % 2 {
            0 => Ending::Kill.interrupt(&world, id).await,
            _ => world.erase::<Member>(&name).await.unwrap(),
        }
        world.advance(SECOND).await;
        assert_eq!(claim(&client, "rival", &name).await, world.state::<Member>(&name).email.is_none(), "{name}");
    }
}

#[abide::test(world = club())]
async fn restart_of_a_turn_checks_its_value_again(world: World) {
    let client = world.client();
    assert!(claim(&client, "a", "x").await);
    let id = client.object::<Member>("b").set("x".to_owned()).send().await.unwrap().id;
    for (held, expected) in [("x", None), ("y", Some("x"))] {
        assert!(claim(&client, "a", held).await);
        world.advance(SECOND).await;
        order(&world, id, OperatorOrder::Restart { from: 0, deployment: OrderDeployment::Latest }).await;
        assert_eq!(world.state::<Member>("b").email.as_deref(), expected);
    }
}

#[abide::test(bind(LaxMember))]
async fn stored_duplicates_stay_when_unique_is_added_removed_and_added_again(world: World) {
    let client = world.client();
    assert!(claim(&client, "a", "x").await);
    for duplicate in ["b", "c"] {
        world.deploy(bank().bind::<LaxMember>()).await;
        assert!(claim(&client, duplicate, "x").await);
        world.deploy(club()).await;
        world.advance(SECOND).await;
        assert!(!claim(&client, "rival", "x").await);
        assert!(claim(&client, duplicate, "x").await);
    }
    for holder in ["a", "b", "c"] {
        assert!(!claim(&client, "rival", "x").await);
        client.object::<Member>(holder).remove().await.unwrap();
        world.advance(SECOND).await;
    }
    assert!(claim(&client, "rival", "x").await);
}

#[abide::test(world = club(), partitions = 2, deploy_at_every_commit = bank().bind::<Patron>())]
async fn value_stays_taken_through_a_rename_and_a_new_version_of_the_index(world: World) {
    world.advance(SECOND).await;
    assert!(claim(&world.client(), &first(), "x").await);
    assert!(!claim(&world.client(), &last(), "x").await);
}

#[object]
struct Guest {
    #[index(unique)]
    name: Option<String>,
}

impl Default for Guest {
    fn default() -> Self {
        Self { name: Some("guest".to_owned()) }
    }
}

#[handlers]
impl Guest {
    fn visit(&self, _cx: &Read) {}
}

#[test]
#[should_panic(expected = "whose default is `None`")]
fn unique_field_with_another_default_stops_the_start() {
    World::builder().bind::<Guest>().run(async |_| {});
}
