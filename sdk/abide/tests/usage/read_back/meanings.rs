//! Values that JSON confuses with others, on their ways between objects and clients.

use abide::prelude::*;
use abide::testing::World;
use abide::{IndexValue, Map};
use serde_json::json;

use crate::{SECOND, assert_fails};

#[derive(Debug, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Fare {
    Euros(u64),
    Cents(u64),
}

#[derive(Debug, PartialEq, PartialOrd, Serialize, Deserialize, IndexValue)]
#[serde(try_from = "String")]
struct Mailbox(String);

impl TryFrom<String> for Mailbox {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.contains('@') { Ok(Self(text.to_lowercase())) } else { Err("no address") }
    }
}

/// `None` is the limit of the plan, and `Some(None)` is no limit.
type RideLimit = Option<Option<u64>>;

#[object]
struct Rider {
    #[index(unique)]
    email: Option<Mailbox>,
    limit: RideLimit,
    limits: Map<u8, RideLimit>,
}

#[handlers]
impl Rider {
    fn register(&mut self, _cx: &mut Turn, email: String) {
        self.email = Some(Mailbox(email));
    }

    fn lift_limit(&mut self, cx: &mut Turn) {
        cx.object::<Self>(cx.key()).set_limit(Some(None)).send();
    }

    fn set_limit(&mut self, _cx: &mut Turn, limit: RideLimit) {
        self.limit = limit;
        self.limits.insert(1, limit);
    }

    fn limits(&self, _cx: &Read) -> [RideLimit; 2] {
        [self.limit, self.limits.get(&1).flatten()]
    }

    fn ratio(&self, _cx: &Read, divisor: f64) -> Option<f64> {
        Some(1.0 / divisor)
    }

    fn share(&mut self, _cx: &mut Turn) -> Option<f64> {
        Some(f64::NEG_INFINITY)
    }

    fn fares(&self, _cx: &Read, has_cents: bool) -> Vec<Fare> {
        vec![if has_cents { Fare::Cents(450) } else { Fare::Euros(450) }]
    }

    async fn ask(&self, cx: &mut Flow) -> Result<String, Terminal> {
        let ratio = cx.object::<Self>("other").ratio(0.0).await?;
        let fares = cx.object::<Self>("other").fares(true).await;
        let limit: RideLimit = cx.signal("limit").await?;
        cx.sleep(60 * SECOND).await?;
        Ok(format!("{ratio:?} {} {limit:?}", fares.is_err()))
    }
}

#[abide::test(bind(Rider))]
async fn some_none_in_a_message_is_stored_and_returned(world: World) {
    let rider = world.client().object::<Rider>("a");
    rider.lift_limit().await.unwrap();
    world.settle().await;
    world.crash().await;
    assert_eq!(rider.limits().await.unwrap(), [Some(None); 2]);
    assert_eq!(world.client().call_raw("Rider", Some("a"), "limits", &()).await.unwrap(), json!([null, null]));
}

#[abide::test(bind(Rider))]
async fn address_in_another_spelling_is_taken(world: World) {
    let client = world.client();
    client.object::<Rider>("a").register("Ada@example.com".to_owned()).await.unwrap();
    for email in ["ada@example.com", "ADA@example.com"] {
        assert_fails(client.object::<Rider>("b").register(email.to_owned()).await, "email");
    }
    let hits = client.find(Rider::by_email().eq(Mailbox("ada@example.com".to_owned()))).await.unwrap().hits;
    assert_eq!(Vec::from_iter(hits.into_iter().map(|hit| hit.key)), ["a"]);
}

#[abide::test(bind(Rider))]
async fn result_keeps_its_meaning_for_a_rust_caller_and_its_json_for_others(world: World) {
    let client = world.client();
    let rider = client.object::<Rider>("a");
    assert_eq!(rider.ratio(0.0).await.unwrap(), Some(f64::INFINITY));
    assert_eq!(
        client.transaction((rider.share(), client.object::<Rider>("b").share())).await.unwrap().1,
        Some(f64::NEG_INFINITY)
    );
    assert_eq!(rider.fares(false).await.unwrap(), [Fare::Euros(450)]);
    assert_fails(rider.fares(true).await, "untagged");
    assert_eq!(client.call_raw("Rider", Some("a"), "ratio", &0).await.unwrap(), json!(null));
    assert_eq!(client.call_raw("Rider", Some("a"), "fares", &true).await.unwrap(), json!([450]));
}

#[abide::test(bind(Rider), crash_at_every_commit)]
async fn results_and_signals_keep_their_meaning_in_a_flow(world: World) {
    let client = world.client();
    let sent = client.object::<Rider>("a").ask().send().await.unwrap();
    world.advance(SECOND).await;
    client.invocation(sent.id).signal("limit", &Some(None::<u64>)).await.unwrap();
    assert_eq!(client.invocation(sent.id).attach::<String>().await.unwrap(), "Some(inf) true Some(None)");
}
