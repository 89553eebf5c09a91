//! Changes that decode without an error, but lose a value.

use abide::Map;
use abide::prelude::*;
use abide::service::Fields;
use abide::testing::World;
use serde_json::json;

use super::{find, ids};
use crate::SECOND;

/// Declares a build of `Desk` whose notes have the member `$member`.
macro_rules! desk {
    ($module:ident, $member:ident, $signal:literal) => {
        mod $module {
            use super::*;

            #[derive(Serialize, Deserialize)]
            pub(super) struct Note {
                $member: Option<String>,
            }

            #[service]
            pub(super) struct Desk;

            #[handlers]
            impl Desk {
                fn remind(&self, _cx: &mut Turn, note: Note) -> Note {
                    note
                }

                async fn review(&self, cx: &mut Flow) -> Result<Note, Terminal> {
                    let note = cx.run("draft", || async { Ok(Note { $member: Some("ok".to_owned()) }) }).await?;
                    cx.signal::<()>($signal).await?;
                    Ok(note)
                }
            }
        }
    };
}

desk!(with_text, text, "decision");
desk!(with_body, body, "decision");
desk!(with_verdict, text, "verdict");

#[abide::test(bind(with_text::Desk))]
async fn renamed_optional_member_of_an_argument_or_result_is_lost(world: World) {
    let client = world.client();
    let note = json!({ "text": "due", "never_read": 1 });
    client.call_raw("Desk", None, "remind", &note).send_after(SECOND * 60).await.unwrap();
    client.call_raw("Desk", None, "review", &()).send().await.unwrap();
    world.settle().await;
    let report = world.check(World::builder().bind::<with_text::Desk>()).await;
    assert!(report.is_safe(), "{report}");
    let report = world.check(World::builder().bind::<with_body::Desk>()).await;
    assert_eq!(ids(&report.findings), ["lost:Desk.remind().text", "lost:Desk.review.text"], "{report}");
}

#[abide::test(bind(with_text::Desk))]
async fn renamed_signal_is_a_finding(world: World) {
    let report = world.check(World::builder().bind::<with_verdict::Desk>()).await;
    assert_eq!(ids(&report.findings), ["stuck:Desk.review.signal(decision)"], "{report}");
}

#[object]
struct Patron {
    euros: u32,
    cents: u32,
    fine: u32,
    ratings: Map<u32, u32>,
}

#[handlers]
impl Patron {
    fn fill(&mut self, _cx: &mut Turn, cents: u32) {
        self.euros = 1;
        self.cents = cents;
        self.fine = 7;
        self.ratings.insert(1, 5);
    }
}

fn number(json: &[u8]) -> u32 {
    serde_json::from_slice(json).unwrap()
}

fn to_cents(fields: &mut Fields) {
    if let Some(euros) = fields.remove("euros") {
        fields.insert("cents".to_owned(), (number(&euros) * 100).to_string().into());
    }
}

fn double_fine(fields: &mut Fields) {
    if let Some(fine) = fields.get_mut("fine") {
        *fine = (number(fine) * 2).to_string().into();
    }
}

#[object(name = "Patron", migrate = to_cents)]
struct InCents {
    cents: u32,
    fine: u32,
    ratings: Map<u32, u32>,
}

#[handlers]
impl InCents {
    fn touch(&mut self, _cx: &mut Turn) {}
}

#[object(name = "Patron", migrate = double_fine)]
struct Doubled {
    euros: u32,
    cents: u32,
    fine: u32,
    ratings: Map<u32, u32>,
}

#[handlers]
impl Doubled {
    fn touch(&mut self, _cx: &mut Turn) {}
}

#[object(name = "Patron")]
struct AsText {
    euros: String,
    cents: u32,
    fine: String,
    ratings: Map<u32, String>,
}

#[handlers]
impl AsText {
    fn touch(&mut self, _cx: &mut Turn) {}
}

#[abide::test(bind(Patron))]
async fn migration_that_overwrites_a_value_or_changes_its_result_is_a_finding(world: World) {
    world.client().object::<Patron>("ada").fill(800).await.unwrap();
    world.client().object::<Patron>("bob").fill(0).await.unwrap();
    let report = world.check(World::builder().bind::<InCents>()).await;
    assert_eq!(find(&report, "lost:Patron.cents").examples, ["ada"]);
    let report = world.check(World::builder().bind::<Doubled>()).await;
    assert_eq!(ids(&report.findings), ["lost:Patron.fine"], "{report}");
}

#[abide::test(bind(Patron))]
async fn unreadable_field_does_not_hide_other_findings(world: World) {
    world.client().object::<Patron>("ada").fill(0).await.unwrap();
    let report = world.check(World::builder().bind::<AsText>()).await;
    let expected = ["unreadable:Patron.euros", "unreadable:Patron.fine", "unreadable:Patron.ratings"];
    assert_eq!(ids(&report.findings), expected, "{report}");
}
