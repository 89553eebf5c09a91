//! Values that a load converts or computes, and the writes of other builds beside them.

mod edits;

use std::collections::BTreeMap;

use abide::Server;
use abide::prelude::*;
use abide::service::Fields;
use abide::testing::{World, WorldBuilder};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::changed_names::nodes::{admin, request, start};
use crate::migrated_state::OTHER_CODE;
use crate::{SECOND, assert_fails};

/// Sets the fields in `changes`, and returns all fields.
fn apply<T: Serialize + DeserializeOwned>(state: &mut T, changes: Value) -> Value {
    let changes: serde_json::Map<_, _> = serde_json::from_value(changes).unwrap();
    let mut fields = json!(state);
    fields.as_object_mut().unwrap().extend(changes);
    *state = serde_json::from_value(fields).unwrap();
    json!(state)
}

#[derive(Default, Serialize, Deserialize)]
struct RebateHolder<A> {
    name: String,
    #[serde(flatten)]
    address: A,
}

mod old {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct ZipAddress {
        zip: String,
    }

    #[object]
    pub(super) struct Rebate {
        visits: u64,
        pub(super) euros: u64,
        pub(super) bonus: u64,
        code: String,
        holder: RebateHolder<ZipAddress>,
        #[serde(flatten)]
        address: ZipAddress,
    }

    #[handlers]
    impl Rebate {
        pub(super) fn patch(&mut self, _cx: &mut Turn, changes: Value) -> Value {
            apply(self, changes)
        }

        pub(super) async fn issue(&mut self, cx: &mut Flow, code: String) -> Result<(), Terminal> {
            self.code = code;
            cx.sleep(SECOND * 60).await
        }
    }
}

/// Converts values with serde and `bind_prepared`, so no record stops the old build.
mod prepared {
    use super::*;

    #[derive(Default, Serialize, Deserialize)]
    #[serde(default)]
    struct PostcodeAddress {
        #[serde(alias = "zip")]
        postcode: String,
    }

    fn lowercase<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
        Ok(String::deserialize(deserializer)?.to_lowercase())
    }

    #[object]
    pub(super) struct Rebate {
        visits: u64,
        euros: u64,
        #[serde(skip_serializing)]
        bonus: u64,
        #[serde(deserialize_with = "lowercase")]
        code: String,
        holder: RebateHolder<PostcodeAddress>,
        #[serde(flatten)]
        address: PostcodeAddress,
        payments: Vec<u64>,
        #[serde(skip_deserializing)]
        spent: u64,
    }

    #[handlers]
    impl Rebate {
        pub(super) fn patch(&mut self, _cx: &mut Turn, changes: Value) -> Value {
            apply(self, changes)
        }

        pub(super) async fn issue(&mut self, cx: &mut Flow, code: String) -> Result<(), Terminal> {
            self.code = code;
            cx.sleep(SECOND * 60).await?;
            self.visits += 1;
            Ok(())
        }

        pub(super) fn pay(&mut self, _cx: &mut Turn, amount: u64) -> u64 {
            self.payments.push(amount);
            self.spent += amount;
            self.spent
        }
    }

    pub(super) fn build() -> WorldBuilder {
        World::builder().accept_loss("Rebate.bonus").bind_prepared::<Rebate>(|rebate| {
            rebate.euros += std::mem::take(&mut rebate.bonus);
            rebate.spent = rebate.payments.iter().sum();
        })
    }
}

mod in_any_unit {
    use super::*;

    #[object]
    pub(super) struct Rebate {
        visits: u64,
        #[serde(flatten)]
        amounts: BTreeMap<String, u64>,
    }

    #[handlers]
    impl Rebate {
        pub(super) fn patch(&mut self, _cx: &mut Turn, changes: Value) -> Value {
            apply(self, changes)
        }
    }
}

fn to_cents(fields: &mut Fields) {
    if let Some(json) = fields.remove("euros") {
        let euros: u64 = serde_json::from_slice(&json).unwrap();
        fields.insert("cents".to_owned(), (euros * 100).to_string().into());
    }
}

mod in_cents {
    use super::*;

    #[object(migrate = to_cents)]
    pub(super) struct Rebate {
        visits: u64,
        cents: u64,
    }

    #[handlers]
    impl Rebate {
        pub(super) fn patch(&mut self, _cx: &mut Turn, changes: Value) -> Value {
            apply(self, changes)
        }
    }
}

mod in_both_units {
    use super::*;

    #[object(migrate = to_cents)]
    pub(super) struct Rebate {
        cents: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        euros: Option<u64>,
    }

    #[handlers]
    impl Rebate {
        pub(super) fn patch(&mut self, _cx: &mut Turn, changes: Value) -> Value {
            apply(self, changes)
        }
    }
}

mod without_amount {
    use super::*;

    #[object(migrate = to_cents)]
    pub(super) struct Rebate {
        #[serde(skip_serializing_if = "Option::is_none")]
        visits: Option<u8>,
    }

    #[handlers]
    impl Rebate {
        pub(super) fn patch(&mut self, _cx: &mut Turn, changes: Value) -> Value {
            apply(self, changes)
        }
    }
}

async fn patch(world: &World, changes: Value) -> Value {
    world.client().object::<old::Rebate>("v").patch(changes).await.unwrap()
}

async fn fields(world: &World) -> Value {
    patch(world, json!({})).await
}

/// Deploys the old build for one write, and then `new` again.
async fn patch_during_rollback(world: &World, changes: Value, new: WorldBuilder) {
    world.deploy(World::builder().bind::<old::Rebate>().accept_loss("Rebate")).await;
    patch(world, changes).await;
    world.deploy(new).await;
}

#[abide::test(bind(old::Rebate))]
async fn value_computed_from_a_dropped_field_survives_a_crash(world: World) {
    patch(&world, json!({ "euros": 100, "bonus": 50 })).await;
    world.deploy(prepared::build()).await;
    assert_eq!(patch(&world, json!({ "visits": 1 })).await["euros"], 150);
    world.crash().await;
    assert_eq!(fields(&world).await["euros"], 150);
}

#[test]
fn value_moved_out_of_a_kept_field_counts_once() {
    let build = || World::builder().bind_prepared::<old::Rebate>(|it| it.euros += std::mem::take(&mut it.bonus));
    World::builder().bind::<old::Rebate>().run(async |world| {
        world.deploy(prepared::build()).await;
        patch(&world, json!({ "holder": { "name": "Ann", "postcode": "N1" } })).await;
        patch_during_rollback(&world, json!({ "euros": 100, "bonus": 50 }), build()).await;
        patch(&world, json!({ "euros": 151 })).await;
        world.crash().await;
        assert_eq!(fields(&world).await["euros"], 151);
        world.deploy(prepared::build()).await;
        assert_eq!(fields(&world).await["holder"]["postcode"], "N1");
    });
}

#[test]
fn unread_field_that_bind_prepared_restores_is_accepted() {
    prepared::build().run(async |world| {
        let rebate = world.client().object::<prepared::Rebate>("v");
        rebate.pay(2).await.unwrap();
        world.crash().await;
        assert_eq!(rebate.pay(3).await.unwrap(), 5);
    });
}

#[abide::test(bind(old::Rebate))]
async fn flow_with_a_lossy_value_from_before_the_deploy_finishes(world: World) {
    let rebate = world.client().object::<old::Rebate>("v");
    rebate.issue("Gift".into()).idempotency_key("once").send().await.unwrap();
    world.advance(SECOND).await;
    world.deploy(prepared::build()).await;
    rebate.issue("Gift".into()).idempotency_key("once").await.unwrap();
    assert_eq!(fields(&world).await["visits"], 1);
    rebate.issue("Gift".into()).await.unwrap();
    assert_eq!(fields(&world).await["code"], "gift");
}

#[test]
fn flattened_alias_after_a_write_of_old_code_keeps_its_value() {
    prepared::build().run(async |world| {
        patch(&world, json!({ "postcode": "N1" })).await;
        patch_during_rollback(&world, json!({ "visits": 1 }), prepared::build()).await;
        assert_eq!(fields(&world).await["postcode"], "N1");
    });
}

#[test]
fn unknown_flattened_member_beside_a_changed_string_is_kept() {
    prepared::build().run(async |world| {
        patch(&world, json!({ "holder": { "name": "Ann", "postcode": "N1" } })).await;
        patch_during_rollback(&world, json!({ "holder": { "name": "Anna" } }), prepared::build()).await;
        assert_eq!(fields(&world).await["holder"], json!({ "name": "Anna", "postcode": "N1" }));
    });
}

#[abide::test(bind(old::Rebate))]
async fn later_build_without_the_migrated_field_loads_the_object(world: World) {
    patch(&world, json!({ "euros": 1 })).await;
    world.deploy(World::builder().bind::<in_cents::Rebate>().accept_loss("Rebate")).await;
    patch(&world, json!({ "visits": 1 })).await;
    world.deploy(World::builder().bind::<without_amount::Rebate>()).await;
    assert_eq!(fields(&world).await, json!({ "visits": 1 }));
}

#[abide::test(bind(in_any_unit::Rebate))]
async fn flattened_map_on_migrated_state_waits_for_the_new_code(world: World) {
    patch(&world, json!({ "euros": 10 })).await;
    world.deploy(World::builder().bind::<in_cents::Rebate>()).await;
    patch(&world, json!({ "visits": 1 })).await;
    world.deploy(World::builder().bind::<in_any_unit::Rebate>()).await;
    assert_fails(world.client().object::<old::Rebate>("v").patch(json!({ "euros": 1 })).await, OTHER_CODE);
    world.deploy(World::builder().bind::<in_cents::Rebate>()).await;
    assert_eq!(fields(&world).await, json!({ "visits": 1, "cents": 1_000 }));
}

#[abide::test(bind(in_both_units::Rebate))]
async fn omitted_field_does_not_reach_migrate(world: World) {
    patch(&world, json!({ "cents": 250 })).await;
    world.crash().await;
    assert_eq!(fields(&world).await, json!({ "cents": 250 }));
}

#[tokio::test]
async fn object_with_migrate_that_omits_every_field_disappears() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<without_amount::Rebate>()).await;
    for visits in [Some(1), None] {
        node.client().object::<old::Rebate>("v").patch(json!({ "visits": visits })).await.unwrap();
    }
    assert_eq!(admin(&node, "GET /services/Rebate/keys").await.body["keys"], json!([]));
    node.stop().await;
}

#[tokio::test]
async fn edit_that_migrate_would_overwrite_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let node = start(dir.path(), Server::builder().bind::<in_cents::Rebate>()).await;
    let edit = async |body| request(node.admin(), "PATCH /services/Rebate/state/v", body).await;
    assert_eq!(edit(r#"{"set":{"euros":1}}"#).await.status, 200);
    let refusal = edit(r#"{"set":{"cents":900}}"#).await.body;
    assert!(refusal.to_string().contains("`migrate` would overwrite"), "{refusal}");
    admin(&node, "POST /services/Rebate/migrate").await;
    assert_eq!(edit(r#"{"set":{"cents":900}}"#).await.status, 200);
    node.stop().await;
}
