//! The check and the operator's view when a deploy changes an index or its field.

use abide::Registry;
use abide::prelude::*;
use abide::service::Fields;
use abide::testing::{Finding, World};

use super::{find, ids};
use crate::SECOND;
use crate::rolling::{NODES, Trio};

fn to_lower_case(fields: &mut Fields) {
    if let Some(owner) = fields.get_mut("owner") {
        *owner = owner.to_ascii_lowercase().into();
    }
}

/// Declares a build whose `Cart` has these options and one text field.
macro_rules! cart {
    ($module:ident, ($($option:tt)*), $field:ident $(, $($attribute:tt)*)?) => {
        mod $module {
            use super::*;

            #[object($($option)*)]
            pub(super) struct Cart {
                $(#[$($attribute)*])?
                $field: Option<String>,
            }

            #[handlers]
            impl Cart {
                pub(super) fn set(&mut self, _cx: &mut Turn, text: String) {
                    self.$field = Some(text);
                }
            }
        }
    };
}

cart!(plain, (), owner);
cart!(indexed, (), owner, index);
cart!(counted, (), owner, index(counted));
cart!(migrated, (migrate = to_lower_case), owner, index);
cart!(unique, (), owner, index(unique));
cart!(merged, (migrate = to_lower_case), owner, index(unique));
cart!(public, (), owner, index(public));
cart!(anonymous, (), owner, index(public, anonymous));
cart!(restricted, (), owner, index(public, require = "agent"));
cart!(moved, (index(by_owner(buyer), public)), buyer);
cart!(renamed, (), buyer, serde(alias = "owner"));
cart!(removed, (removed = ["owner"]), buyer);

fn about_indexes(findings: &[Finding]) -> Vec<&str> {
    ids(findings).into_iter().filter_map(|id| id.strip_suffix(":Cart.index(by_owner)")).collect()
}

#[test]
fn check_of_a_changed_index_or_field_names_builds_and_risks() {
    let with_index = || World::builder().bind::<indexed::Cart>();
    World::builder().bind::<plain::Cart>().run(async |world| {
        let client = world.client();
        client.object::<plain::Cart>("a").set("Ada".to_owned()).await.unwrap();
        client.object::<plain::Cart>("b").set("bob".to_owned()).await.unwrap();
        let report = world.check(with_index()).await;
        assert!(find(&report, "indexed:Cart.index(by_owner)").message.contains("be built"));
        assert!(report.is_safe() && report.rollback.risks.is_empty(), "{report}");

        world.deploy(with_index()).await;
        assert_eq!(client.count(indexed::Cart::by_owner()).await.unwrap().count, 2);
        for (build, kinds) in [
            (with_index(), &[][..]),
            (World::builder().bind::<plain::Cart>(), &["unneeded"]),
            (World::builder().bind::<renamed::Cart>(), &["rollback", "unneeded"]),
            (World::builder().bind::<removed::Cart>(), &["rollback", "unneeded"]),
        ] {
            let report = world.check(build).await;
            assert!(report.is_safe(), "{report}");
            assert_eq!([about_indexes(&report.rollback.risks), about_indexes(&report.notes)].concat(), kinds);
        }
        let report = world.check(World::builder().bind::<counted::Cart>()).await;
        assert!(find(&report, "indexed:Cart.index(by_owner)").message.contains("rebuilt"));
        let report = world.check(World::builder().bind::<migrated::Cart>()).await;
        assert_eq!(about_indexes(&report.findings), ["misindexed"]);
        assert_eq!(report.findings[0].examples, ["a"]);

        world.deploy(World::builder().bind::<renamed::Cart>()).await;
        client.object::<renamed::Cart>("b").set("eve".to_owned()).await.unwrap();
        assert_eq!(find(&world.check(with_index()).await, "misindexed:Cart.index(by_owner)").examples, ["b"]);
    });
}

#[test]
fn index_of_an_unmigrated_object_is_a_problem_until_the_object_is_rewritten() {
    Trio::run(Registry::builder().bind::<indexed::Cart>().build(), async |trio| {
        let set = async |text: &str| trio.client(0).await.object::<indexed::Cart>("a").set(text.to_owned()).await;
        let actions = async || {
            let problems = trio.engine(0).await.overview().now().await.problems;
            problems.into_iter().filter_map(|problem| problem.action).collect::<Vec<_>>()
        };
        set("Ada").await.unwrap();
        assert!(actions().await.is_empty());
        for node in 0..NODES {
            trio.deploy(node, Registry::builder().bind::<migrated::Cart>().build()).await;
        }
        trio.advance(5 * SECOND).await;
        assert_eq!(actions().await, ["abide state migrate Cart"]);
        set("eve").await.unwrap();
        assert!(actions().await.is_empty());
    });
}

#[abide::test(bind(indexed::Cart))]
async fn answers_of_an_index_are_marked_until_its_last_object_is_migrated(world: World) {
    let client = world.client();
    let set = async |key: &str, text: &str| client.object::<indexed::Cart>(key).set(text.to_owned()).await.unwrap();
    set("a", "Ada").await;
    set("b", "bob").await;
    world.deploy(World::builder().bind::<migrated::Cart>()).await;
    let query = || migrated::Cart::by_owner().eq(Some("bob".to_owned()));
    let mut counts = client.count(query()).watch();
    for is_marked in [true, false] {
        assert_eq!(client.find(query()).await.unwrap().is_unmigrated, is_marked);
        assert_eq!(counts.next().await.unwrap().unwrap().is_unmigrated, is_marked);
        set("a", "eve").await;
    }
}

#[test]
fn index_during_deploys_is_a_problem_only_once_no_node_declares_it() {
    Trio::run(Registry::builder().bind::<indexed::Cart>().build(), async |trio| {
        let deploy = async |nodes: std::ops::Range<usize>, build: fn() -> Registry, usages: [&str; 2]| {
            for node in nodes {
                trio.deploy(node, build()).await;
            }
            trio.advance(5 * SECOND).await;
            let engine = trio.engine(0).await;
            let indexes = engine.overview().indexes().await.unwrap();
            assert_eq!(indexes.iter().map(|index| index.usage.word()).collect::<Vec<_>>(), usages);
            engine.overview().now().await.problems
        };
        let counted = || Registry::builder().bind::<counted::Cart>().build();
        let plain = || Registry::builder().bind::<plain::Cart>().build();
        trio.advance(5 * SECOND).await;
        assert_eq!(deploy(0..1, counted, ["declared", "declared"]).await, []);
        assert_eq!(deploy(1..NODES, counted, ["replaced", "declared"]).await, []);
        assert_eq!(deploy(0..1, plain, ["replaced", "declared"]).await, []);
        let problems = deploy(1..NODES, plain, ["unused", "unused"]).await;
        assert_eq!(problems.len(), 1, "{problems:?}");
        assert!(problems[0].action.as_ref().unwrap().contains("`abide indexes drop Cart by_owner`"));

        let engine = trio.engine(0).await;
        engine.indexes().remove("Cart", "by_owner").await.unwrap();
        assert_eq!(engine.overview().now().await.problems, []);
    });
}

#[test]
fn values_that_a_migration_merges_are_duplicates_of_a_new_or_running_unique_field() {
    for running in [World::builder().bind::<plain::Cart>(), World::builder().bind::<unique::Cart>()] {
        running.run(async |world| {
            for owner in ["Ada", "Bob", "ada"] {
                world.client().object::<plain::Cart>(owner).set(owner.to_owned()).await.unwrap();
            }
            let report = world.check(World::builder().bind::<merged::Cart>()).await;
            assert_eq!(find(&report, "duplicated:Cart.owner").examples, ["Ada", "ada"]);
        });
    }
}

#[abide::test(bind(indexed::Cart))]
async fn public_index_is_a_note_when_added_and_a_finding_when_changed(world: World) {
    let public = || World::builder().bind::<public::Cart>();
    let report = world.check(public()).await;
    assert!(report.is_safe() && ids(&report.notes) == ["indexed:Cart.public(by_owner)"], "{report}");
    world.deploy(public()).await;
    let report = world.check(public()).await;
    assert!(report.is_safe() && report.notes.is_empty(), "{report}");
    for (build, expected) in [
        (World::builder().bind::<indexed::Cart>(), "does not serve"),
        (World::builder().bind::<anonymous::Cart>(), "other callers"),
        (World::builder().bind::<restricted::Cart>(), "other callers"),
        (World::builder().bind::<moved::Cart>(), "from `owner` to `buyer`"),
    ] {
        let report = world.check(build).await;
        assert_eq!(ids(&report.findings), ["changed:Cart.public(by_owner)"]);
        assert!(report.findings[0].message.contains(expected), "{report}");
    }
}

#[test]
fn conversion_in_place_on_a_cluster_fails_for_the_field_and_its_index() {
    Trio::run(Registry::builder().bind::<indexed::Cart>().build(), async |trio| {
        let client = trio.client(0).await;
        client.object::<indexed::Cart>("a").set("Ada".to_owned()).await.unwrap();
        client.count(indexed::Cart::by_owner()).await.unwrap();
        let report = trio.check(0, Registry::builder().bind::<migrated::Cart>().build()).await;
        let expected = ["misindexed:Cart.index(by_owner)", "rollback:Cart.owner", "rollback:Cart.index(by_owner)"];
        assert_eq!(ids(&report.findings), expected);
    });
}

#[object(name = "Cart")]
struct VisitedCart {
    owner: Option<String>,
}

#[handlers]
impl VisitedCart {
    #[handler(anonymous)]
    fn owner(&self, _cx: &Read) -> Option<String> {
        self.owner.clone()
    }
}

#[abide::test(bind(plain::Cart))]
async fn anonymous_handler_is_a_finding_when_added_or_removed(world: World) {
    let visited = || World::builder().bind::<VisitedCart>();
    let id = "changed:Cart.anonymous(owner)";
    assert!(find(&world.check(visited()).await, id).message.contains("will read"));
    world.deploy(visited()).await;
    assert!(world.check(visited()).await.is_safe());
    assert!(find(&world.check(World::builder().bind::<plain::Cart>()).await, id).message.contains("401"));
}
