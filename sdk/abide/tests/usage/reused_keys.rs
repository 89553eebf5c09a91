//! Idempotency keys and workflow keys that arrive a second time.

use std::fmt::Debug;

use abide::prelude::*;
use abide::testing::World;
use abide::{CallError, Registry};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::rolling::{NODES, Trio};
use crate::{SECOND, assert_fails};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Serialize, Deserialize)]
struct Parcel {
    street: String,
    grams: f64,
}

fn parcel(street: &str) -> Parcel {
    Parcel { street: street.to_owned(), grams: 100.0 }
}

#[object]
struct Office {
    shipped: u32,
}

#[handlers]
impl Office {
    fn ship(&mut self, _cx: &mut Turn, parcel: Parcel) -> String {
        self.shipped += 1;
        parcel.street
    }

    async fn ship_slowly(&mut self, cx: &mut Flow, parcel: Parcel) -> Result<String, Terminal> {
        cx.sleep(MINUTE).await?;
        self.shipped += 1;
        Ok(parcel.street)
    }
}

#[derive(Serialize, Deserialize)]
struct GiftParcel {
    street: String,
    grams: f64,
    #[serde(default)]
    is_gift: bool,
}

#[object(name = "Office")]
struct GiftOffice {
    shipped: u32,
}

#[handlers]
impl GiftOffice {
    fn ship(&mut self, _cx: &mut Turn, parcel: GiftParcel) -> String {
        self.shipped += 1;
        parcel.street
    }
}

#[workflow(retention = "1h")]
struct Approval;

#[handlers]
impl Approval {
    async fn run(&mut self, cx: &mut Flow) -> Result<Option<bool>, Terminal> {
        cx.promise("decision").peek().await
    }

    async fn decide(&self, cx: &mut Flow, approved: bool) -> Result<(), Terminal> {
        cx.promise("decision").resolve(&approved).await
    }

    async fn decision(&self, cx: &mut Flow) -> Result<bool, Terminal> {
        cx.promise("decision").await
    }
}

#[track_caller]
fn assert_reused<T: Debug, E: Debug>(result: Result<T, CallError<E>>) {
    let Err(CallError::Rejected { code: 422, message }) = &result else { panic!("{result:?}") };
    assert!(message.contains("another argument") && !message.contains("Elm"), "{message}");
}

#[abide::test(bind(Office), crash_at_every_commit)]
async fn other_argument_is_refused_while_the_first_request_runs_and_afterwards(world: World) {
    let client = world.client();
    let office = client.object::<Office>("a");
    let flow = |street| office.ship_slowly(parcel(street)).idempotency_key("k");
    let turn = |street| office.ship(parcel(street)).idempotency_key("k");
    flow("Elm").send().await.unwrap();
    turn("Elm").send().await.unwrap();
    for _ in 0..2 {
        assert_reused(flow("Oak").send().await);
        assert_reused(turn("Oak").send().await);
        assert_reused(flow("Oak").await);
        assert_reused(turn("Oak").await);
        assert_eq!(flow("Elm").await.unwrap(), "Elm");
        assert_eq!(turn("Elm").await.unwrap(), "Elm");
    }

    let (other, retry) = client.batch((turn("Oak"), turn("Elm"))).await;
    assert_reused(other);
    assert_eq!(retry.unwrap(), "Elm");
    let respelled = json!({ "grams": 100, "street": "Elm" });
    client.call_raw("Office", Some("a"), "ship", &respelled).idempotency_key("k").await.unwrap();
    assert_eq!(world.state::<Office>("a").shipped, 2);
}

#[abide::test(bind(Office))]
async fn transaction_with_another_argument_in_any_part_is_refused(world: World) {
    let client = world.client();
    let ship = |key, street| client.object::<Office>(key).ship(parcel(street));
    let both = |first, second| client.transaction((ship("a", first), ship("b", second))).idempotency_key("k");
    both("Elm", "Ash").await.unwrap();
    assert_eq!(both("Elm", "Oak").await.unwrap_err().code(), 422);
    assert_eq!(both("Oak", "Ash").send().await.unwrap_err().code(), 422);
    assert_eq!(both("Elm", "Ash").await.unwrap(), ("Elm".to_owned(), "Ash".to_owned()));
}

#[test]
fn other_argument_is_refused_through_every_node() {
    Trio::run(Registry::builder().bind::<Office>().build(), async |trio| {
        let first = trio.client(0).await.object::<Office>("a");
        first.ship_slowly(parcel("Elm")).idempotency_key("k").send().await.unwrap();
        first.ship(parcel("Elm")).idempotency_key("k").send().await.unwrap();
        for leader in [0, 1] {
            trio.lead(leader).await;
            for node in 0..NODES {
                let office = trio.client(node).await.object::<Office>("a");
                assert_reused(office.ship_slowly(parcel("Oak")).idempotency_key("k").await);
                assert_reused(office.ship(parcel("Oak")).idempotency_key("k").await);
                assert_reused(office.ship(parcel("Oak")).idempotency_key("k").send().await);
                office.ship(parcel("Elm")).idempotency_key("k").send().await.unwrap();
            }
            trio.advance(MINUTE * 2).await;
        }

        let clients = [trio.client(0).await, trio.client(2).await];
        let ship = |node: usize, street| clients[node].object::<Office>("b").ship(parcel(street)).idempotency_key("k");
        match tokio::join!(ship(0, "Ash"), ship(1, "Oak")) {
            (Ok(street), refused) => assert_eq!((&*street, refused.unwrap_err().code()), ("Ash", 422)),
            (refused, street) => assert_eq!((&*street.unwrap(), refused.unwrap_err().code()), ("Oak", 422)),
        }
    });
}

#[abide::test(bind(Office))]
async fn retry_after_a_deploy_that_adds_a_default_gets_the_first_result(world: World) {
    let client = world.client();
    client.object::<Office>("a").ship(parcel("Elm")).idempotency_key("k").await.unwrap();
    world.advance(SECOND).await;
    world.deploy(World::builder().bind::<GiftOffice>()).await;
    let ship = |is_gift| {
        let parcel = GiftParcel { street: "Elm".to_owned(), grams: 100.0, is_gift };
        client.object::<GiftOffice>("a").ship(parcel).idempotency_key("k")
    };
    assert_eq!(ship(false).await.unwrap(), "Elm");
    assert_reused(ship(true).await);
    assert_eq!(world.state::<GiftOffice>("a").shipped, 1);
}

#[abide::test(bind(Office), crash_at_every_commit)]
async fn result_stays_with_its_verified_caller(world: World) {
    let office = |name: &str, claims: &[&str]| world.client_as(name, claims).object::<Office>("a");
    let sent = office("ada", &[]).ship_slowly(parcel("Elm")).idempotency_key("k").send().await.unwrap();
    let bob = office("bob", &[]);
    assert_reused(bob.ship_slowly(parcel("Oak")).idempotency_key("k").await);
    for _ in 0..2 {
        assert!(bob.ship_slowly(parcel("Elm")).idempotency_key("k").await.unwrap_err().is_withheld());
    }
    let foreign = world.client_as("bob", &[]).invocation(sent.id);
    assert_eq!(foreign.attach::<String>().await.unwrap_err().code(), 403);
    assert_eq!(foreign.output::<String>().await.unwrap_err().code(), 403);

    // A refreshed token names the same caller, although its claims may differ.
    assert_eq!(office("ada", &["new"]).ship_slowly(parcel("Elm")).idempotency_key("k").await.unwrap(), "Elm");
    assert_eq!(world.client().invocation(sent.id).attach::<String>().await.unwrap(), "Elm");
    assert_eq!(world.state::<Office>("a").shipped, 1);
}

#[abide::test(bind(Office))]
async fn result_of_a_send_without_a_key_is_shared_by_its_id(world: World) {
    let sent = world.client_as("ada", &[]).object::<Office>("a").ship(parcel("Elm")).send().await.unwrap();
    assert_eq!(world.client_as("bob", &[]).invocation(sent.id).attach::<String>().await.unwrap(), "Elm");
}

#[abide::test(bind(Office), crash_at_every_commit)]
async fn retry_of_a_cancelled_send_does_not_run_it(world: World) {
    let client = world.client();
    let ship = || client.object::<Office>("a").ship(parcel("Elm")).idempotency_key("k");
    let sent = ship().send_after(MINUTE * 10).await.unwrap();
    client.invocation(sent.id).cancel().await.unwrap();
    ship().send_after(MINUTE * 10).await.unwrap();
    world.advance(MINUTE * 20).await;
    assert_eq!(ship().await.unwrap_err().code(), 409);
    client.object::<Office>("a").ship(parcel("Oak")).await.unwrap();
    assert_eq!(world.state::<Office>("a").shipped, 1);
}

#[abide::test(bind(Approval), crash_at_every_commit)]
async fn decision_reaches_only_a_run_that_starts_within_the_retention(world: World) {
    let approval = world.client().workflow::<Approval>("invoice");
    let handle = world.client().workflow_handle::<Approval>("invoice");
    approval.decide(true).await.unwrap();
    world.advance(MINUTE * 50).await;
    approval.run().send().await.unwrap();
    assert_eq!(handle.attach::<Option<bool>>().await.unwrap(), Some(true));

    world.advance(MINUTE * 70).await;
    approval.decide(true).await.unwrap();
    world.advance(MINUTE * 70).await;
    approval.run().send().await.unwrap();
    assert_eq!(handle.attach::<Option<bool>>().await.unwrap(), None);
}

#[abide::test(bind(Approval))]
async fn waiter_of_a_key_without_a_run_fails_after_the_retention(world: World) {
    let client = world.client();
    let waiter = client.workflow::<Approval>("invoice").decision().send().await.unwrap();
    world.advance(MINUTE * 61).await;
    assert_fails(client.invocation(waiter.id).attach::<bool>().await, "did not start within its retention");
}

#[abide::test(bind(Approval))]
async fn erasure_removes_an_early_decision(world: World) {
    let approval = world.client().workflow::<Approval>("invoice");
    approval.decide(true).await.unwrap();
    world.erase::<Approval>("invoice").await.unwrap();
    assert_eq!(approval.run().await.unwrap(), None);
}
