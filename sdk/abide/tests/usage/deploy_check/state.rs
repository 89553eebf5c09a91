//! Stored fields and entries.

use abide::prelude::*;
use abide::testing::{Verdict, World};
use abide::{Log, Map, Registry};

use super::{find, ids};
use crate::rolling::Trio;

#[derive(Clone, Serialize, Deserialize)]
struct Line {
    item: String,
    note: String,
}

#[object]
struct Cart {
    coupon: String,
    total: i64,
    lines: Vec<Line>,
    saved: Map<String, Line>,
    events: Log<i64>,
}

#[handlers]
impl Cart {
    fn fill(&mut self, _cx: &mut Turn, total: i64) {
        let line = Line { item: "tea".into(), note: "green".into() };
        self.coupon = "x".repeat(if total < 0 { 2_000 } else { 1 });
        self.total = total;
        self.lines.push(line.clone());
        self.saved.insert("later".into(), line);
        self.events.push(total);
    }

    fn log(&mut self, _cx: &mut Turn, (count, last): (i64, i64)) {
        for event in (0..count).chain([last]) {
            self.events.push(event);
        }
    }
}

/// Declares a later `Cart` in a module of its own.
macro_rules! cart {
    ($module:ident, ($($option:tt)*), { $($field:tt)* }) => {
        mod $module {
            use super::*;

            #[object($($option)*)]
            pub(super) struct Cart { $($field)* }

            #[handlers]
            impl Cart {
                fn fill(&mut self, _cx: &mut Turn, _total: i64) {
                    self.lines.clear();
                }

                fn log(&mut self, _cx: &mut Turn, _range: (i64, i64)) {}
            }
        }
    };
}

#[derive(Serialize, Deserialize)]
struct ShortLine {
    item: String,
}

fn double_total(fields: &mut abide::service::Fields) {
    if let Some(total) = fields.remove("total") {
        fields.insert("cents".into(), format!("{}00", String::from_utf8_lossy(&total)).into());
    }
}

cart!(renamed, (), { code: String, total: i64, lines: Vec<ShortLine>, saved: Map<String, ShortLine>, events: Log<i64> });
cart!(aliased, (), {
    #[serde(alias = "coupon")]
    code: String,
    total: i64, lines: Vec<Line>, saved: Map<String, Line>, events: Log<i64>, added: Map<u8, u8>,
});
cart!(unsigned, (), { coupon: String, total: u64, lines: Vec<Line>, saved: Map<String, Line>, events: Log<i64> });
cart!(entries, (), { coupon: String, total: i64, lines: Vec<Line>, saved: Map<u32, Line>, events: Log<u64> });
cart!(kinds, (), { coupon: String, total: i64, lines: Vec<Line>, saved: serde_json::Value, events: Map<u64, i64> });
cart!(explicit, (removed = ["coupon"], migrate = double_total), {
    cents: i64, lines: Vec<Line>, saved: Map<String, Line>, events: Log<i64>,
});

async fn fill(client: &Client) {
    for (key, total) in [("a", 1), ("b", -2), ("c", 3), ("d\u{1b}[2J", -4)] {
        client.object::<Cart>(key).fill(total).await.unwrap();
    }
}

#[abide::test(bind(Cart))]
async fn same_or_aliased_code_has_no_findings(world: World) {
    fill(&world.client()).await;
    for builder in [World::builder().bind::<Cart>(), World::builder().bind::<aliased::Cart>()] {
        let report = world.check(builder).await;
        assert!(report.is_safe() && report.notes.is_empty(), "{report}");
        assert_eq!(report.rollback.verdict, Verdict::Safe, "{report}");
        assert_eq!((report.read.objects, report.read.entries), (4, 8));
    }
}

#[abide::test(bind(Cart))]
async fn unknown_types_fields_and_members_are_named(world: World) {
    fill(&world.client()).await;
    let mut report = world.check(World::builder().bind::<renamed::Cart>()).await;
    assert_eq!(ids(&report.findings), ["hidden:Cart.coupon", "lost:Cart.lines[].note", "lost:Cart.saved[].note"]);
    let hidden = find(&report, "hidden:Cart.coupon");
    assert_eq!((hidden.count, hidden.unit), (4, "object"));
    assert_eq!(hidden.examples, ["a", "b", "c"]);
    assert!(hidden.remedy.contains(r#"#[serde(alias = "coupon")]"#), "{report}");
    report.accept("hidden:Cart.coupon");
    assert_eq!((report.findings.len(), ids(&report.notes)), (2, vec!["hidden:Cart.coupon"]));

    let report = world.check(World::builder()).await;
    assert_eq!(ids(&report.findings), ["hidden:Cart"]);
    assert!(report.findings[0].remedy.contains(r#"was = "Cart""#), "{report}");
}

#[abide::test(bind(Cart))]
async fn only_values_that_do_not_decode_are_counted(world: World) {
    fill(&world.client()).await;
    let report = world.check(World::builder().bind::<unsigned::Cart>()).await;
    assert_eq!(ids(&report.findings), ["unreadable:Cart.total"]);
    assert_eq!(report.findings[0].examples, ["b", "d\u{1b}[2J"]);
    let text = report.to_string();
    assert!(text.contains("(2 objects)") && text.contains("found `-2`") && !text.contains('\u{1b}'), "{text}");

    let report = world.check(World::builder().bind::<entries::Cart>()).await;
    assert_eq!(ids(&report.findings), ["unreadable:Cart.events", "unreadable:Cart.saved"]);
    assert_eq!((report.findings[0].count, report.findings[1].count), (2, 4));
    assert_eq!(report.findings[1].examples[0], r#"a["later"]"#);

    let report = world.check(World::builder().bind::<kinds::Cart>()).await;
    assert!(find(&report, "unreadable:Cart.events").message.contains("between `Map` and `Log`"), "{report}");
    assert!(find(&report, "unreadable:Cart.saved").message.contains("refers to a collection"), "{report}");
}

#[abide::test(bind(Cart))]
async fn removed_and_migrated_fields_are_notes_and_rollback_risks(world: World) {
    fill(&world.client()).await;
    let report = world.check(World::builder().bind::<explicit::Cart>()).await;
    assert!(report.is_safe(), "{report}");
    assert_eq!(ids(&report.notes), ["removed:Cart.coupon", "removed:Cart.total", "migrated:Cart.cents"]);
    assert_eq!(ids(&report.rollback.risks), ["rollback:Cart.coupon", "rollback:Cart.total", "rollback:Cart.cents"]);
    assert_eq!(world.state::<Cart>("a").total, 1);
}

#[abide::test(bind(Cart))]
async fn entries_on_several_pages_are_each_checked_once(world: World) {
    world.client().object::<Cart>("a").log((9_000, -1)).await.unwrap();
    let report = world.check(World::builder().bind::<entries::Cart>()).await;
    assert_eq!(report.read.entries, 9_001);
    assert_eq!(find(&report, "unreadable:Cart.events").examples, ["a[9000]"]);
}

#[test]
fn follower_of_a_cluster_checks_all_partitions() {
    Trio::run(Registry::builder().bind::<Cart>().build(), async |trio| {
        fill(&trio.client(0).await).await;
        let new = Registry::builder().bind::<unsigned::Cart>().build();
        let report = abide_node::check_registry(&trio.engine(2).await, new).await.unwrap();
        assert_eq!((report.read.objects, find(&report, "unreadable:Cart.total").count), (4, 2));
    });
}

#[test]
fn rename_removal_or_migration_on_a_cluster_fails_without_stored_objects() {
    Trio::run(Registry::builder().bind::<Cart>().build(), async |trio| {
        let report = trio.check(0, Registry::builder().bind::<explicit::Cart>().build()).await;
        assert_eq!(ids(&report.findings), ["rollback:Cart.coupon", "rollback:Cart.total"]);
        assert!(ids(&report.rollback.risks).contains(&"unknown:Cart.migrate"), "{report}");
        let report = trio.check(0, Registry::builder().bind::<renamed::Cart>().build()).await;
        assert!(ids(&report.findings).contains(&"rollback:Cart.coupon"), "{report}");
        let report = trio.check(0, Registry::builder().bind::<aliased::Cart>().build()).await;
        assert!(report.is_safe(), "{report}");
    });
}

#[abide::test(bind(Cart))]
async fn migrated_object_is_unreadable_for_the_older_build(world: World) {
    fill(&world.client()).await;
    world.deploy(World::builder().bind::<explicit::Cart>()).await;
    world.client().call_raw("Cart", Some("a"), "fill", &1).call().await.unwrap();
    let report = world.check(World::builder().bind::<Cart>()).await;
    let refused = find(&report, "unreadable:Cart");
    assert!(refused.examples == ["a"] && refused.remedy.contains("has the migrated fields"), "{report}");
}
