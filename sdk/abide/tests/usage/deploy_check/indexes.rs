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
                $field: String,
            }

            #[handlers]
            impl Cart {
                pub(super) fn set(&mut self, _cx: &mut Turn, text: String) {
                    self.$field = text;
                }
            }
        }
    };
}

cart!(plain, (), owner);
cart!(indexed, (), owner, index);
cart!(counted, (), owner, index(counted));
cart!(migrated, (migrate = to_lower_case), owner, index);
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
