//! The renamed members of arguments, which stored work would decode without their values.

use super::*;
use crate::SECOND;

/// Returns a server with a service. Its flow `ship` takes an `Order` with these members, and then sleeps for a minute.
macro_rules! shipping {
    ($($member:tt)*) => {{
        #[derive(Serialize, Deserialize)]
        struct Order {
            $($member)*
        }

        #[service]
        struct Shipping;

        #[handlers]
        impl Shipping {
            async fn ship(&self, cx: &mut Flow, _order: Order) -> Result<(), Terminal> {
                cx.sleep(SECOND * 60).await
            }
        }

        Server::builder().bind::<Shipping>()
    }};
}

fn noted() -> ServerBuilder {
    shipping!(item: String, note: Option<String>)
}

fn remarked() -> ServerBuilder {
    shipping!(item: String, remark: Option<String>)
}

async fn ship(world: &World, order: Value, delay: Duration) {
    world.client().call_raw("Shipping", None, "ship", &order).send_after(delay).await.unwrap();
    world.settle().await;
}

#[test]
fn renamed_optional_member_is_refused_while_a_message_or_flow_has_it() {
    for delay in [Duration::ZERO, SECOND * 60] {
        noted().into_world().run(async |world| {
            ship(&world, json!({"item": "lamp", "note": null}), delay).await;
            assert!(refused(&world, remarked()).is_empty());

            ship(&world, json!({"item": "lamp", "note": "fragile"}), delay).await;
            assert_eq!(refused(&world, remarked()), ["Shipping.ship().note"]);
            assert!(refused(&world, remarked().accept_loss("Shipping.ship().note")).is_empty());

            world.deploy(shipping!(item: String, #[serde(alias = "note")] remark: Option<String>).into_world()).await;
            assert_eq!(refused(&world, remarked()), ["Shipping.ship().note"]);
            tokio::time::sleep(SECOND * 180).await;
            world.deploy(remarked().into_world()).await;
        });
    }
}

#[test]
fn change_that_loses_no_renamed_member_starts() {
    noted().into_world().run(async |world| {
        ship(&world, json!({"item": "lamp", "note": "fragile", "remark": "unread"}), SECOND * 60).await;
        let removed = shipping!(item: String);
        let added = shipping!(item: String, note: Option<String>, floor: Option<u8>);
        let removed_beside_an_alias = shipping!(#[serde(alias = "item")] article: String);
        // The message waits for code that can decode it.
        let required = shipping!(article: String, note: Option<String>);
        for release in [removed, added, removed_beside_an_alias, required] {
            assert!(refused(&world, release).is_empty());
        }
    });
}

#[test]
fn rollback_over_a_renamed_member_starts() {
    noted().into_world().run(async |world| {
        world.deploy(remarked().into_world()).await;
        ship(&world, json!({"item": "lamp", "remark": "fragile"}), SECOND * 60).await;
        world.deploy(noted().into_world()).await;
    });
}
