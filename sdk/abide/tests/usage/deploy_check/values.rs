//! Stored values, compared with their encoding by the new build.

use std::sync::atomic::{AtomicU64, Ordering};

use abide::Log;
use abide::prelude::*;
use abide::testing::World;
use serde_json::{Value, json};

use super::ids;
use crate::SECOND;

/// Stores any JSON.
#[object]
struct Parcel {
    facts: Value,
    history: Log<Value>,
}

#[handlers]
impl Parcel {
    fn record(&mut self, _cx: &mut Turn, facts: Value) {
        self.history.push(facts.clone());
        self.facts = facts;
    }

    async fn track(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.signal::<Value>("notice").await?;
        cx.sleep(SECOND * 60).await
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Facts {
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    gift: bool,
    #[serde(alias = "name")]
    title: String,
    #[serde(skip_serializing)]
    pin: u32,
    weight: f32,
    payment: Option<Payment>,
    events: Vec<Event>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Payment {
    Paid,
    #[serde(other)]
    Other,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Event {
    Shipped {
        code: Option<u32>,
    },
    Scanned {
        #[serde(default = "next_scan")]
        id: u64,
    },
}

fn next_scan() -> u64 {
    static SCANS: AtomicU64 = AtomicU64::new(0);
    SCANS.fetch_add(1, Ordering::Relaxed)
}

#[derive(Deserialize)]
#[serde(tag = "type")]
enum Notice {
    Late,
}

#[object(name = "Parcel")]
struct TypedParcel {
    facts: Facts,
    history: Log<Facts>,
}

#[handlers]
impl TypedParcel {
    fn record(&mut self, _cx: &mut Turn, facts: Facts) -> u32 {
        facts.pin
    }

    async fn track(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.signal::<Notice>("notice").await?;
        cx.sleep(SECOND * 60).await
    }
}

/// Checks `facts` as a field, an entry and a delayed argument.
#[track_caller]
fn assert_findings(facts: &Value, expected: &[&str]) {
    let report = World::builder().bind::<Parcel>().run(async |world| {
        let parcel = world.client().object::<Parcel>("a");
        parcel.record(facts.clone()).await.unwrap();
        parcel.record(facts.clone()).send_after(SECOND * 60).await.unwrap();
        world.check(World::builder().bind::<TypedParcel>()).await
    });
    let found: Vec<_> = report.findings.iter().map(|finding| finding.id.replace("Parcel.", "")).collect();
    assert_eq!(found, expected, "{report}");
}

#[test]
fn omitted_false_or_alias_is_no_loss() {
    assert_findings(&json!({ "gift": false, "name": "tea", "payment": "paid", "weight": 2 }), &[]);
}

#[test]
fn unknown_member_is_hidden_only_where_it_is_kept() {
    assert_findings(&json!({ "note": 1 }), &["hidden:facts.note", "lost:history[].note", "lost:record().note"]);
}

#[test]
fn variant_that_becomes_the_fallback_is_lost() {
    assert_findings(
        &json!({ "payment": "Paid" }),
        &["lost:facts.payment", "lost:history[].payment", "lost:record().payment"],
    );
}

#[test]
fn unwritten_state_and_any_changed_value_are_lost() {
    assert_findings(&json!({ "pin": 7 }), &["lost:facts.pin", "lost:history[].pin"]);
    assert_findings(
        &json!({ "weight": 16_777_217 }),
        &["lost:facts.weight", "lost:history[].weight", "lost:record().weight"],
    );
}

#[test]
fn buffered_member_at_the_end_of_a_long_list_is_lost() {
    let mut events: Vec<_> = (0..100).map(|code| json!({ "type": "Shipped", "code": code })).collect();
    events.push(json!({ "type": "Shipped", "by": "air" }));
    let expected = ["lost:facts.events[].by", "lost:history[].events[].by", "lost:record().events[].by"];
    assert_findings(&json!({ "events": events }), &expected);
}

#[test]
fn random_default_is_a_finding_only_where_state_lacks_its_member() {
    assert_findings(&json!({ "events": [{ "type": "Scanned", "id": 1 }] }), &[]);
    let expected = ["random:facts.events[].id", "random:history[].events[].id"];
    assert_findings(&json!({ "events": [{ "type": "Scanned" }] }), &expected);
}

#[derive(Default, Serialize, Deserialize)]
#[serde(from = "String")]
struct Trimmed(String);

impl From<String> for Trimmed {
    fn from(text: String) -> Self {
        Self(text.trim().to_owned())
    }
}

#[object]
struct Badge {
    name: Trimmed,
    earlier: Log<Trimmed>,
}

#[handlers]
impl Badge {
    async fn print(&mut self, cx: &mut Flow, name: String) -> Result<(), Terminal> {
        self.name = Trimmed(name.clone());
        self.earlier.push(Trimmed(name.clone()));
        cx.run("print", || async { Ok(Trimmed(name)) }).await?;
        cx.sleep(SECOND * 60).await
    }
}

#[abide::test(bind(Badge))]
async fn value_that_an_unchanged_decoder_trims_is_a_note(world: World) {
    world.client().object::<Badge>("a").print("Ada ".to_owned()).send().await.unwrap();
    world.advance(SECOND).await;
    let report = world.check(World::builder().bind::<Badge>()).await;
    assert!(report.is_safe(), "{report}");
    assert!(ids(&report.notes).contains(&"unknown:Badge.name"), "{report}");
}

#[abide::test(bind(Parcel))]
async fn buffered_member_of_a_signal_without_serialize_is_a_note(world: World) {
    let notice = json!({ "type": "Late", "days": 2 });
    let flow = world.client().object::<Parcel>("a").track().send().await.unwrap();
    world.client().invocation(flow.id).signal("notice", &notice).await.unwrap();
    world.advance(SECOND).await;
    let report = world.check(World::builder().bind::<TypedParcel>()).await;
    assert!(report.is_safe(), "{report}");
    assert_eq!(ids(&report.notes), ["unknown:Parcel.track.days"], "{report}");
}
