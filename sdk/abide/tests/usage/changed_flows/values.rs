//! Journaled values whose types change.

use abide::prelude::*;
use abide::testing::{World, WorldBuilder};
use abide::{Log, Map};

use super::outcome;
use crate::assert_fails;

/// Defines a build around the type `Item`. `$item` is the value that its flow journals.
macro_rules! build {
    ($module:ident, $item:expr, $($types:item)*) => {
        mod $module {
            use super::*;

            $($types)*

            #[workflow(retry(max_attempts = 1, exhausted = "fail"))]
            pub(crate) struct Order {
                items: Map<String, Item>,
                history: Log<Item>,
            }

            #[handlers]
            impl Order {
                async fn run(&mut self, cx: &mut Flow, place: String) -> Result<(), Terminal> {
                    let item: Item = $item;
                    match place.as_str() {
                        "entry" => drop(self.items.insert("tea".to_owned(), item)),
                        "log" => self.history.extend([item]),
                        "send" => drop(cx.service::<Store>().take(item).send()),
                        "call" => cx.service::<Store>().take(item).await?,
                        "signal" => cx.send_signal(cx.id(), "item", &item)?,
                        "awakeable" => cx.resolve_awakeable(cx.awakeable::<Item>().0, &item)?,
                        _ => cx.promise("item").resolve(&item).await?,
                    }
                    cx.signal("go").await
                }
            }

            #[service]
            struct Store;

            #[handlers]
            impl Store {
                fn take(&self, _cx: &mut Turn, _item: Item) {}
            }

            pub(crate) fn build() -> WorldBuilder {
                World::builder().bind::<Order>().bind::<Store>()
            }
        }
    };
}

build! {
    original,
    Item { qty: 5, gift: true },
    #[derive(Serialize, Deserialize)]
    struct Item {
        #[serde(alias = "quantity")]
        qty: u32,
        #[serde(default = "yes")]
        gift: bool,
    }
    fn yes() -> bool {
        true
    }
}

build! {
    added,
    Item { qty: 5, gift: true, currency: euro() },
    #[derive(Serialize, Deserialize)]
    struct Item {
        qty: u32,
        gift: bool,
        #[serde(default = "euro")]
        currency: String,
    }
    fn euro() -> String {
        "EUR".to_owned()
    }
}

build! {
    renamed_and_removed,
    Item { quantity: 5 },
    #[derive(Serialize, Deserialize)]
    struct Item {
        #[serde(alias = "qty")]
        quantity: u32,
    }
}

build! {
    other_value,
    Item { qty: 6, note: None },
    #[derive(Serialize, Deserialize)]
    struct Item {
        qty: u32,
        note: Option<String>,
    }
}

const PLACES: [&str; 7] = ["entry", "log", "send", "call", "signal", "awakeable", "promise"];

/// Starts a flow for each of [`PLACES`] on one build, and returns their outcomes on the other.
///
/// An error has the message, and then the values that only the role `read` sees.
fn across(from: WorldBuilder, to: WorldBuilder) -> Vec<Result<(), String>> {
    from.run(async |world| {
        let mut ids = Vec::new();
        for place in PLACES {
            let run = world.client().call_raw("Order", Some(place), "run", &place);
            ids.push(run.send().await.unwrap().id);
        }
        world.settle().await;
        world.deploy(to.accept_loss("Order")).await;
        let mut outcomes = Vec::new();
        for id in ids {
            // A flow with a mismatch has ended already.
            let _ = world.client().invocation(id).signal("go", &()).await;
            outcomes.push(outcome(&world, id).await.map_err(|message| {
                assert!(["`5`", "`6`", "qty", "tea\""].iter().all(|value| !message.contains(value)), "{message}");
                let details = serde_json::to_value(world.invocation(id).unwrap()).unwrap();
                format!(
                    "{message} {}",
                    details["outcome"]["failure"]["metadata"]["abide.values"].as_str().unwrap_or("")
                )
            }));
        }
        outcomes
    })
}

#[test]
fn added_removed_and_renamed_fields_replay_after_deploy_and_rollback() {
    for changed in [added::build, renamed_and_removed::build] {
        assert_eq!(across(original::build(), changed()), vec![Ok(()); PLACES.len()]);
        assert_eq!(across(changed(), original::build()), vec![Ok(()); PLACES.len()]);
    }
}

#[test]
fn changed_value_is_a_mismatch_with_path_values_and_remedy() {
    let outcomes = across(original::build(), other_value::build());
    assert_fails(outcomes[0].clone(), "in the written entry `\"tea\"` of `items`, `qty` is");
    assert_fails(outcomes[2].clone(), "in the argument of the send to Store/take, `qty` is");
    for outcome in outcomes {
        assert_fails(outcome.clone(), "differs from the journal. To let this invocation finish, deploy");
        assert_fails(outcome, "`qty` is `5` in the journal, but `6` in this code");
    }
}
