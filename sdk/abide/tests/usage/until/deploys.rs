//! Waits while the code changes.

use abide::prelude::*;
use abide::testing::World;
use abide::testing::cluster::ClusterPlan;
use abide::{Registry, Server};
use serde_json::json;
use tokio::time::{sleep, timeout};

use crate::SECOND;
use crate::changed_names::nodes::{admin, config, start};
use crate::rolling::{NODES, Trio};

macro_rules! release {
    ($name:ident, [$($option:tt)*], $(#[$rename:meta])* $price:ident, $stages:pat) => {
        mod $name {
            use super::*;

            #[object($($option)*)]
            pub(super) struct Quote {
                $(#[$rename])*
                $price: u64,
                stage: u8,
            }

            #[handlers]
            impl Quote {
                pub(super) fn set(&mut self, _cx: &mut Turn, (price, stage): (u64, u8)) {
                    self.$price = price;
                    self.stage = stage;
                }

                pub(super) fn discard(&mut self, cx: &mut Turn) {
                    cx.delete();
                }

                /// Returns the price from between its waits.
                pub(super) async fn agree(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
                    cx.until(self, |quote| quote.$price > 0).await?;
                    let agreed = self.$price;
                    cx.until(self, |quote| matches!(quote.stage, $stages)).await?;
                    Ok(agreed)
                }
            }
        }
    };
}

release!(first, [], price, 1);
release!(mended, [], price, 1 | 2);
release!(
    aliased,
    [],
    #[serde(alias = "price")]
    cents,
    1
);
release!(migrating, [migrate = price_to_cents], cents, 1);
release!(cleaned, [], cents, 1);

fn price_to_cents(fields: &mut abide::service::Fields) {
    if let Some(price) = fields.remove("price") {
        fields.insert("cents".to_owned(), price);
    }
}

#[test]
fn deploy_of_a_mended_condition_ends_the_wait_without_a_change() {
    let mut plan = ClusterPlan::new(Registry::builder().bind::<first::Quote>().build(), 1);
    plan.build = 1;
    Trio::run_planned(plan, async |trio| {
        let quote = trio.client(0).await.object::<first::Quote>("a");
        quote.set((25, 0)).await.unwrap();
        let flow = quote.agree().send().await.unwrap();
        quote.set((30, 2)).await.unwrap();

        for node in 0..NODES {
            trio.cluster().set_build(node, 2);
            trio.deploy(node, Registry::builder().bind::<mended::Quote>().build()).await;
            trio.advance(SECOND * 2).await;
        }
        let client = trio.client(0).await;
        let agreed = timeout(SECOND * 60, client.invocation(flow.id).attach::<u64>()).await;
        assert_eq!(agreed.expect("the wait ends").unwrap(), 25);
    });
}

#[tokio::test]
async fn conversion_stays_needed_until_the_flow_with_the_old_form_ends() {
    let conversions = [|| Server::builder().bind::<aliased::Quote>(), || Server::builder().bind::<migrating::Quote>()];
    for converting in conversions {
        let dir = tempfile::tempdir().unwrap();
        let node = start(dir.path(), Server::builder().bind::<first::Quote>()).await;
        let quote = node.client().object::<first::Quote>("a");
        let flow = quote.agree().send().await.unwrap();
        quote.set((25, 0)).await.unwrap();
        quote.set((30, 0)).await.unwrap();
        node.stop().await;

        let node = start(dir.path(), converting()).await;
        // The flow may have the key at first.
        let names_flow = async {
            let skipped = async || admin(&node, "POST /services/Quote/migrate").await.body["skipped"].to_string();
            while !skipped().await.contains(&flow.id.to_string()) {
                sleep(SECOND / 20).await;
            }
        };
        timeout(SECOND * 60, names_flow).await.expect("the migration names the flow");
        node.stop().await;

        let too_early = Server::builder().bind::<cleaned::Quote>().config(config(dir.path())).start().await;
        let refusal = too_early.err().expect("the build would read a price of 0").to_string();
        assert!(refusal.contains("abide state migrate Quote"), "{refusal}");

        // A flow that waits on the new form needs no conversion.
        let node = start(dir.path(), converting()).await;
        let quote = node.client().object::<cleaned::Quote>("a");
        quote.set((30, 1)).await.unwrap();
        assert_eq!(node.client().invocation(flow.id).attach::<u64>().await.unwrap(), 25);
        quote.set((40, 0)).await.unwrap();
        let later = quote.agree().send().await.unwrap();
        quote.set((50, 0)).await.unwrap();
        assert_eq!(admin(&node, "POST /services/Quote/migrate").await.body["skipped"], json!([]));
        node.stop().await;

        let node = start(dir.path(), Server::builder().bind::<cleaned::Quote>()).await;
        node.client().object::<cleaned::Quote>("a").set((50, 1)).await.unwrap();
        assert_eq!(node.client().invocation(later.id).attach::<u64>().await.unwrap(), 40);
        node.stop().await;
    }
}

#[abide::test(bind(first::Quote))]
async fn check_with_a_deleted_object_reports_the_form_of_its_waiter(world: World) {
    let quote = world.client().object::<first::Quote>("a");
    quote.set((25, 0)).await.unwrap();
    let flow = quote.agree().send().await.unwrap();
    quote.discard().await.unwrap();

    let report = world.check(World::builder().bind::<cleaned::Quote>()).await;
    let hidden = report.findings.iter().find(|finding| finding.id == "hidden:Quote.price");
    assert_eq!(hidden.map(|finding| finding.examples.clone()), Some(vec![flow.id.to_string()]), "{report}");
    let report = world.check(World::builder().bind::<aliased::Quote>()).await;
    assert!(report.findings.is_empty(), "{report}");
}
