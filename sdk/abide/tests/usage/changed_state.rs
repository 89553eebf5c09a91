//! Stored state under builds whose structs differ.

use std::collections::BTreeMap;

use abide::prelude::*;
use abide::service::Fields;
use abide::testing::{World, WorldBuilder};
use abide::{Log, Map};
use serde_json::{Value, json};

use crate::SECOND;

async fn call(world: &World, service: &str, handler: &str, argument: Value) -> Value {
    let client = world.client();
    client.call_raw(service, Some("k"), handler, &argument).await.unwrap()
}

mod old {
    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(crate) struct Profile {
        pub(crate) name: String,
    }

    #[derive(Clone, Serialize, Deserialize)]
    pub(crate) struct Line {
        pub(crate) sku: String,
        pub(crate) legacy: bool,
    }

    #[object(retry(max_attempts = 1, exhausted = "pause"))]
    pub(crate) struct Shop {
        pub(crate) visits: u32,
        pub(crate) orders: Map<u32, String>,
        pub(crate) total: u32,
        pub(crate) profile: Profile,
        pub(crate) lines: Vec<Line>,
        pub(crate) remark: String,
    }

    #[handlers]
    impl Shop {
        pub(crate) fn visit(&mut self, _cx: &mut Turn) {
            self.visits += 1;
        }

        pub(crate) async fn visit_slowly(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            self.visits += 1;
            cx.sleep(SECOND).await
        }

        pub(crate) fn order(&mut self, _cx: &mut Turn, item: String) -> (u64, u32) {
            self.total += 1;
            self.orders.insert(self.total, item);
            (self.orders.len(), self.total)
        }

        pub(crate) fn rename(&mut self, _cx: &mut Turn, name: String) {
            self.lines.push(Line { sku: name.clone(), legacy: true });
            self.profile.name = name;
        }

        pub(crate) async fn checkout(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            self.remark = "started".to_owned();
            cx.sleep(SECOND).await?;
            self.total += 10;
            self.profile.name = "ada".to_owned();
            self.lines.push(Line { sku: "tea".to_owned(), legacy: false });
            cx.signal::<()>("first").await?;
            self.remark = "half".to_owned();
            self.total += 10;
            cx.signal::<()>("second").await?;
            self.total += 10;
            Ok(self.total)
        }
    }
}

/// Renames `orders` and `total`, adds a log and nested members, and drops `remark` and `legacy`.
mod new {
    use super::*;

    #[derive(Clone, Default, Serialize, Deserialize)]
    pub(crate) struct Profile {
        pub(crate) name: String,
        pub(crate) phone: Option<String>,
    }

    #[derive(Clone, Serialize, Deserialize)]
    pub(crate) struct Line {
        #[serde(alias = "sku")]
        pub(crate) article: String,
        pub(crate) note: Option<String>,
    }

    #[object(retry(max_attempts = 1, exhausted = "pause"))]
    #[serde(rename_all = "camelCase")]
    pub(crate) struct Shop {
        pub(crate) visits: u32,
        #[serde(alias = "orders")]
        pub(crate) all_purchases: Map<u32, String>,
        #[serde(alias = "total")]
        pub(crate) sum: u32,
        pub(crate) profile: Profile,
        pub(crate) lines: Vec<Line>,
        pub(crate) audit: Log<String>,
    }

    #[handlers]
    impl Shop {
        pub(crate) fn order(&mut self, _cx: &mut Turn, item: String) -> (u64, u32) {
            self.sum += 1;
            self.all_purchases.insert(self.sum, item.clone());
            self.audit.push(item);
            (self.all_purchases.len(), self.sum)
        }

        pub(crate) fn set_phone(&mut self, _cx: &mut Turn, phone: String) {
            self.profile.phone = Some(phone);
        }

        pub(crate) async fn checkout(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.sleep(SECOND).await?;
            self.sum += 10;
            self.profile.name = "ada".to_owned();
            self.lines.push(Line { article: "tea".to_owned(), note: None });
            cx.signal::<()>("first").await?;
            self.sum += 10;
            cx.signal::<()>("second").await?;
            self.sum += 10;
            Ok(self.sum)
        }
    }
}

/// Writes another value than the journal has.
mod other_value {
    use super::*;

    #[object(retry(max_attempts = 1, exhausted = "pause"))]
    pub(crate) struct Shop {
        #[serde(alias = "total")]
        sum: u32,
    }

    #[handlers]
    impl Shop {
        async fn checkout(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
            cx.sleep(SECOND).await?;
            self.sum += 11;
            cx.signal::<()>("first").await
        }
    }
}

mod without_orders {
    use super::*;

    #[object(removed = ["orders"])]
    pub(crate) struct Shop {
        visits: u32,
    }

    #[handlers]
    impl Shop {
        fn visit(&mut self, _cx: &mut Turn) {
            self.visits += 1;
        }
    }
}

fn old_build() -> WorldBuilder {
    World::builder().bind::<old::Shop>().accept_loss("Shop")
}

fn new_build() -> WorldBuilder {
    World::builder().bind::<new::Shop>().accept_loss("Shop")
}

#[test]
fn collection_of_new_build_written_by_old_build_is_kept() {
    for handler in ["visit", "visit_slowly"] {
        new_build().run(async |world| {
            call(&world, "Shop", "order", json!("tea")).await;
            world.deploy(old_build()).await;
            call(&world, "Shop", handler, Value::Null).await;
            world.deploy(new_build()).await;
            let shop = world.state::<new::Shop>("k");
            assert_eq!((shop.visits, shop.audit.len(), shop.all_purchases.len(), shop.sum), (1, 1, 1, 1), "{handler}");
        });
    }
}

#[test]
fn renamed_fields_written_by_both_builds_keep_one_value() {
    for builds in [[old_build, new_build], [new_build, old_build]] {
        builds[0]().run(async |world| {
            for round in 1..=4 {
                assert_eq!(call(&world, "Shop", "order", json!("tea")).await, json!([round, round]));
                world.deploy(builds[round % 2]()).await;
            }
        });
    }
}

#[test]
fn nested_member_of_new_build_written_by_old_build_is_kept() {
    new_build().run(async |world| {
        call(&world, "Shop", "set_phone", json!("123")).await;
        world.deploy(old_build()).await;
        call(&world, "Shop", "rename", json!("ada")).await;
        call(&world, "Shop", "rename", json!("bob")).await;
        world.deploy(new_build()).await;
        let profile = world.state::<new::Shop>("k").profile;
        assert_eq!((profile.name.as_str(), profile.phone.as_deref()), ("bob", Some("123")));
    });
}

#[test]
fn field_named_in_removed_is_deleted_and_others_are_kept() {
    old_build().run(async |world| {
        call(&world, "Shop", "order", json!("tea")).await;
        world.deploy(World::builder().bind::<without_orders::Shop>()).await;
        call(&world, "Shop", "visit", Value::Null).await;
        let shop = world.state::<old::Shop>("k");
        assert_eq!((shop.orders.len(), shop.total, shop.visits), (0, 1, 1));
    });
}

#[test]
fn flow_deployed_at_any_wait_continues_in_new_struct() {
    for deploy_at in 0..3 {
        old_build().run(async |world| {
            call(&world, "Shop", "order", json!("tea")).await;
            let sent = world.client().object::<old::Shop>("k").checkout().send().await.unwrap();
            let flow = world.client().invocation(sent.id);
            for (wait, signal) in [None, Some("first"), Some("second")].into_iter().enumerate() {
                world.settle().await;
                if wait >= deploy_at {
                    world.deploy(new_build()).await;
                }
                match signal {
                    Some(name) => flow.signal(name, &()).await.unwrap(),
                    None => world.advance(SECOND * 2).await,
                }
            }
            assert_eq!(flow.attach::<u32>().await.unwrap(), 31);
            let shop = world.state::<new::Shop>("k");
            assert_eq!((shop.sum, shop.lines.len(), shop.all_purchases.len()), (31, 1, 1));
        });
    }
}

#[test]
fn flow_that_writes_another_value_reports_both_values() {
    old_build().run(async |world| {
        let sent = world.client().object::<old::Shop>("k").checkout().send().await.unwrap();
        world.advance(SECOND * 2).await;
        world.deploy(World::builder().bind::<other_value::Shop>()).await;
        world.advance(SECOND).await;
        let details = format!("{:?}", world.invocation(sent.id).unwrap());
        assert!(["journal mismatch", "`sum`", "`10`", "`11`"].iter().all(|it| details.contains(it)), "{details}");
    });
}

mod in_euros {
    use super::*;

    #[object]
    pub(crate) struct Offer {
        price: u32,
        views: u32,
        seller: String,
    }

    #[handlers]
    impl Offer {
        fn set(&mut self, _cx: &mut Turn, price: u32) {
            self.price = price;
        }

        fn view(&mut self, _cx: &mut Turn) {
            self.views += 1;
        }
    }
}

mod in_cents {
    use super::*;

    /// Leaves `price` in place.
    fn to_cents(fields: &mut Fields) {
        if let Some(price) = fields.get("price") {
            let price: u32 = serde_json::from_slice(price).unwrap();
            fields.insert("cents".to_owned(), (price * 100).to_string().into());
        }
    }

    #[object(migrate = to_cents)]
    pub(crate) struct Offer {
        pub(crate) cents: u32,
        views: u32,
    }

    #[handlers]
    impl Offer {
        fn raise(&mut self, _cx: &mut Turn) {
            self.cents += 1;
        }
    }
}

#[test]
fn migrated_field_is_not_overridden_by_its_input_or_by_a_default_of_old_build() {
    let euros = || World::builder().bind::<in_euros::Offer>();
    euros().run(async |world| {
        call(&world, "Offer", "set", json!(7)).await;
        world.deploy(World::builder().bind::<in_cents::Offer>().accept_loss("Offer.seller")).await;
        call(&world, "Offer", "raise", Value::Null).await;
        assert_eq!(world.state::<in_cents::Offer>("k").cents, 701);
        world.deploy(euros()).await;
        crate::assert_fails(world.client().object::<in_euros::Offer>("k").view().await, "AB0572");
        assert_eq!(world.state::<in_cents::Offer>("k").cents, 701);
    });
}

#[object]
struct Tags {
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    #[serde(flatten)]
    counts: BTreeMap<String, u32>,
}

#[handlers]
impl Tags {
    fn fill(&mut self, _cx: &mut Turn) {
        self.owner = Some("ada".to_owned());
        self.counts.insert("red".to_owned(), 1);
    }

    fn empty(&mut self, _cx: &mut Turn) {
        *self = Self::default();
    }
}

#[abide::test(bind(Tags))]
async fn field_that_the_struct_stops_writing_is_deleted(world: World) {
    call(&world, "Tags", "fill", Value::Null).await;
    world.crash().await;
    call(&world, "Tags", "empty", Value::Null).await;
    let tags = world.state::<Tags>("k");
    assert_eq!((tags.owner, tags.counts.len()), (None, 0));
}
