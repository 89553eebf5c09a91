//! Changes of types that the running build cannot follow. None of these types has a JSON Schema.

use std::collections::BTreeMap;
use std::marker::PhantomData;

use abide::prelude::*;
use abide::testing::{Verdict, World};
use abide::{Log, Map, Registry};

use super::ids;
use crate::rolling::Trio;

#[derive(Default, Serialize, Deserialize)]
struct Plain {
    name: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Extended {
    name: String,
    note: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Commented {
    name: String,
    comment: Option<String>,
}

#[derive(Default, Serialize, Deserialize)]
struct Renamed {
    #[serde(alias = "name")]
    title: String,
}

#[derive(Default, Serialize, Deserialize)]
struct Prepared {
    #[serde(rename = "name", alias = "title")]
    title: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Strict {
    name: String,
}

#[derive(Default, Serialize, Deserialize)]
enum Two {
    #[default]
    Open,
    Paid {
        cents: u32,
    },
}

#[derive(Default, Serialize, Deserialize)]
enum Three {
    #[default]
    Open,
    Paid {
        cents: u64,
    },
    Refunded(String),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(tag = "type")]
enum Tagged {
    #[default]
    Open,
}

#[derive(Default, Serialize, Deserialize)]
struct Tree<T> {
    value: T,
    children: Vec<Tree<T>>,
    #[serde(skip)]
    unused: PhantomData<T>,
}

/// Declares two builds that differ in the types of their fields, and lists the expected risks.
macro_rules! changes {
    ($($field:ident: $old:ty => $new:ty: [$($risk:literal),*];)*) => {
        mod old {
            use super::*;

            #[object]
            pub(super) struct Shop { $($field: $old,)* cache: u8 }

            #[handlers]
            impl Shop {
                fn order(&mut self, _cx: &mut Turn, _order: Plain) {}

                fn close(&mut self, _cx: &mut Turn) {}
            }
        }

        mod new {
            use super::*;

            #[object]
            pub(super) struct Shop { $($field: $new,)* added: Vec<Three>, #[serde(skip_serializing)] cache: u8 }

            #[handlers]
            impl Shop {
                fn order(&mut self, _cx: &mut Turn, _order: Extended) {}

                fn open(&mut self, _cx: &mut Turn) -> u8 {
                    self.cache
                }
            }
        }

        const FIELD_RISKS: &[&str] = &[$($($risk,)*)* "rollback:Shop.cache"];
    };
}

changes! {
    same: BTreeMap<u8, (Plain, Two)> => BTreeMap<u8, (Plain, Two)>: [];
    json: serde_json::Value => serde_json::Value: [];
    tree: Tree<u8> => Tree<u8>: [];
    fixed: Plain => Extended: [];
    prepared: Vec<Plain> => Vec<Prepared>: [];
    listed: Vec<Plain> => Vec<Extended>: ["rollback:Shop.listed[].note"];
    shortened: Vec<Extended> => Vec<Plain>: ["rollback:Shop.shortened[].note"];
    kept: Extended => Plain: [];
    superseded: Extended => Commented: ["rollback:Shop.superseded.note"];
    mapped: BTreeMap<String, Plain> => BTreeMap<String, Extended>: ["rollback:Shop.mapped[].note"];
    optional: Option<Plain> => Option<Extended>: ["rollback:Shop.optional.note"];
    entries: Map<u8, Plain> => Map<u16, Extended>: ["rollback:Shop.entries[key]", "rollback:Shop.entries[].note"];
    nested: Tree<Plain> => Tree<Extended>: ["rollback:Shop.nested.value.note"];
    strict: Strict => Extended: ["rollback:Shop.strict.note"];
    renamed: Plain => Renamed: ["rollback:Shop.renamed.title", "rollback:Shop.renamed.name"];
    status: Two => Three: ["rollback:Shop.status::Paid.cents", "rollback:Shop.status::Refunded"];
    wider: u32 => i64: ["rollback:Shop.wider"];
    narrower: u64 => u32: ["rollback:Shop.narrower"];
    nullable: String => Option<String>: ["rollback:Shop.nullable"];
    history: Vec<u8> => Log<u8>: ["rollback:Shop.history"];
    tagged: Tagged => Tagged: ["unknown:Shop.tagged"];
}

#[service]
struct Till;

#[handlers]
impl Till {
    fn ring(&self, _cx: &mut Turn) {}
}

#[abide::test(bind(old::Shop))]
async fn each_change_that_the_running_build_cannot_follow_is_named(world: World) {
    let report = world.check(World::builder().bind::<new::Shop>().bind::<Till>()).await;
    let others = ["rollback:Shop.order().note", "rollback:Shop.open", "rollback:Shop.close", "rollback:Till"];
    let mut expected = [FIELD_RISKS, &others].concat();
    let mut found = ids(&report.rollback.risks);
    expected.sort_unstable();
    found.sort_unstable();
    assert_eq!(found, expected, "{report}");
    assert!(report.is_safe() && report.rollback.verdict == Verdict::Unsafe, "{report}");

    let mut report = world.check(World::builder().bind::<old::Shop>()).await;
    assert_eq!((report.rollback.verdict, ids(&report.rollback.risks)), (Verdict::Unknown, vec!["unknown:Shop.tagged"]));
    report.accept("unknown:Shop.tagged");
    assert_eq!(report.rollback.verdict, Verdict::Safe);
}

#[test]
fn risks_on_a_cluster_fail_the_deploy_unless_they_are_unknown_or_only_add_code() {
    Trio::run(Registry::builder().bind::<old::Shop>().build(), async |trio| {
        let mut report = trio.check(0, Registry::builder().bind::<new::Shop>().bind::<Till>().build()).await;
        let mut expected = [FIELD_RISKS, &["rollback:Shop.order().note", "rollback:Shop.close"]].concat();
        expected.retain(|id| *id != "unknown:Shop.tagged");
        for id in &expected {
            assert!(ids(&report.findings).contains(id), "{id}: {report}");
            assert_eq!(report.to_string().lines().filter(|line| line.trim() == *id).count(), 1, "{report}");
            report.accept(id);
        }
        assert!(report.is_safe(), "{report}");
        assert_eq!(ids(&report.notes), expected);
        assert_eq!(ids(&report.rollback.risks), ["unknown:Shop.tagged", "rollback:Shop.open", "rollback:Till"]);
        let unchanged = trio.check(0, Registry::builder().bind::<old::Shop>().build()).await;
        assert!(unchanged.is_safe() && unchanged.rollback.verdict == Verdict::Unknown, "{unchanged}");
        assert_eq!(ids(&trio.check(0, Registry::builder().build()).await.findings), ["rollback:Shop"]);
    });
}
