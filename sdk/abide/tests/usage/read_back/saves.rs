//! `cx.save()` creates an object whose fields all have their default values.

use abide::prelude::*;
use abide::testing::World;

/// Defines a build whose `price` has the given default. `$save` waits for a step with the name `save`.
macro_rules! build {
    ($module:ident, $default:literal, |$cx:ident| $save:expr) => {
        mod $module {
            use super::*;

            #[object(own_default, retry(max_attempts = 1, exhausted = "fail"))]
            pub(super) struct Contract {
                #[index(public)]
                pub(super) price: u32,
            }

            impl Default for Contract {
                fn default() -> Self {
                    Self { price: $default }
                }
            }

            #[handlers]
            impl Contract {
                pub(super) async fn sign(&mut self, $cx: &mut Flow, price: u32) -> Result<(), Terminal> {
                    self.price = price;
                    $save.await?;
                    $cx.signal("go").await
                }

                #[abide::unchecked]
                pub(super) async fn sign_in_method(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    self.save_in_method(cx).await
                }

                pub(super) async fn sign_in_helper(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    self.save_in_helper(cx).await
                }

                pub(super) async fn review(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    cx.run("review", || async { Ok(()) }).await
                }
            }

            impl Contract {
                async fn save_in_method(&mut self, cx: &Flow) -> Result<(), Terminal> {
                    cx.save().await
                }

                #[abide::helper]
                async fn save_in_helper(&mut self, cx: &Flow) -> Result<(), Terminal> {
                    cx.save().await
                }
            }
        }
    };
}

build!(saving, 0, |cx| cx.save());
build!(dearer, 1200, |cx| cx.save());
// This journal equals that of the releases whose save stored no defaults.
build!(released, 0, |cx| cx.run("save", || async { Ok(()) }));

async fn listed(world: &World) -> Vec<String> {
    let page = world.client().find(saving::Contract::by_price()).await.unwrap();
    page.hits.into_iter().map(|hit| hit.key).collect()
}

#[abide::test(bind(saving::Contract))]
async fn saved_default_is_indexed_and_survives_a_new_default(world: World) {
    let client = world.client();
    let sent = client.object::<saving::Contract>("flow").sign(0).send().await.unwrap();
    client.object::<saving::Contract>("helper").sign_in_helper().await.unwrap();
    client.object::<saving::Contract>("method").sign_in_method().await.unwrap();
    client.object::<saving::Contract>("unsaved").review().await.unwrap();
    world.settle().await;
    assert_eq!(listed(&world).await, ["flow", "helper", "method"]);

    world.deploy(World::builder().bind::<dearer::Contract>()).await;
    world.client().invocation(sent.id).signal("go", &()).await.unwrap();
    world.client().invocation(sent.id).attach::<()>().await.unwrap();
    for key in ["flow", "helper", "method"] {
        assert_eq!(world.state::<dearer::Contract>(key).price, 0, "{key}");
    }
}

#[abide::test(bind(released::Contract))]
async fn journal_whose_save_stored_nothing_replays_and_creates_the_object(world: World) {
    let sent = world.client().object::<released::Contract>("flow").sign(0).send().await.unwrap();
    world.settle().await;
    assert!(listed(&world).await.is_empty());

    world.deploy(World::builder().bind::<saving::Contract>()).await;
    world.client().invocation(sent.id).signal("go", &()).await.unwrap();
    world.client().invocation(sent.id).attach::<()>().await.unwrap();
    assert_eq!(listed(&world).await, ["flow"]);
}
