//! The code changes while a part is prepared, or while a journal holds a transaction.

use std::collections::HashSet;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder};

use super::{MINUTE, Purse, assert_part_fails, bank, first, last, prepare};
use crate::SECOND;

mod old {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Delivery {
        pub(super) count: u32,
        pub(super) labels: HashSet<u32>,
    }

    pub(super) fn delivery() -> Delivery {
        Delivery { count: 1, labels: (0..8).collect() }
    }

    #[object]
    pub(super) struct Shelf {
        pub(super) count: u32,
    }

    #[handlers]
    impl Shelf {
        fn fill(&mut self, _cx: &mut Turn, delivery: Delivery) {
            self.count += delivery.count;
        }
    }

    #[service]
    pub(super) struct Supplier {
        pub(super) extra: u32,
        pub(super) key_prefix: &'static str,
    }

    #[handlers]
    impl Supplier {
        async fn supply(&self, cx: &mut Flow) -> Result<(), Terminal> {
            let fill = |key: &str| {
                let delivery = Delivery { count: 1 + self.extra, ..delivery() };
                cx.object::<Shelf>(format!("{}{key}", self.key_prefix)).fill(delivery)
            };
            cx.transaction((fill("a"), fill("b"))).send();
            cx.transaction((fill("a"), fill("b"))).await?;
            cx.sleep(MINUTE).await
        }
    }
}

/// The type, its handler and a member of the argument have new names. The argument and the result have grown.
mod new {
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Shipment {
        count: u32,
        #[serde(alias = "labels")]
        tags: HashSet<u32>,
        #[serde(default)]
        is_urgent: bool,
    }

    #[object(was = "Shelf")]
    pub(super) struct Rack {
        count: u32,
    }

    #[handlers]
    impl Rack {
        #[handler(was = "fill")]
        fn stock(&mut self, _cx: &mut Turn, shipment: Shipment) -> Option<u32> {
            self.count += shipment.count;
            Some(self.count)
        }
    }

    #[service]
    pub(super) struct Supplier;

    #[handlers]
    impl Supplier {
        async fn supply(&self, cx: &mut Flow) -> Result<(), Terminal> {
            let stock = |key: &str| {
                cx.object::<Rack>(key).stock(Shipment { count: 1, tags: (0..8).collect(), is_urgent: false })
            };
            cx.transaction((stock("a"), stock("b"))).send();
            cx.transaction((stock("a"), stock("b"))).await?;
            cx.sleep(MINUTE).await
        }
    }
}

#[object(name = "Shelf")]
struct SlowShelf {
    count: u32,
}

#[handlers]
impl SlowShelf {
    async fn fill(&mut self, _cx: &mut Flow, delivery: old::Delivery) {
        self.count += 100 * delivery.count;
    }
}

fn old_code(extra: u32, key_prefix: &'static str) -> WorldBuilder {
    bank().bind::<old::Shelf>().bind_with(move || old::Supplier { extra, key_prefix })
}

fn new_code() -> WorldBuilder {
    bank().bind::<new::Rack>().bind::<new::Supplier>()
}

#[abide::test(world = old_code(0, ""))]
async fn replay_with_renamed_types_and_changed_arguments_continues(world: World) {
    let client = world.client();
    let id = client.service::<old::Supplier>().supply().send().await.unwrap().id;
    world.advance(SECOND).await;
    world.deploy(new_code()).await;
    client.invocation(id).attach::<()>().await.unwrap();
    let fill = |key| client.object::<old::Shelf>(key).fill(old::delivery());
    assert_eq!(client.transaction((fill("a"), fill("b"))).await, Ok(((), ())));
    assert_eq!(["a", "b"].map(|key| world.state::<old::Shelf>(key).count), [3, 3]);
    let same_object = client.call_raw("Rack", Some("a"), "stock", &old::delivery());
    assert_part_fails(client.transaction((fill("a"), same_object)).await, 1, 400, "same object");
}

#[abide::test(world = old_code(0, ""), deploy_at_every_commit = new_code())]
async fn rename_and_rollback_at_every_commit_apply_each_part_once(world: World) {
    let client = world.client();
    let fill = |key| client.object::<old::Shelf>(key).fill(old::delivery());
    client.transaction((fill(first()), fill(last()))).await.unwrap();
    assert_eq!([first(), last()].map(|key| world.state::<old::Shelf>(&key).count), [1, 1]);
}

#[abide::test(world = old_code(0, ""))]
async fn replay_with_another_value_or_key_names_the_part(world: World) {
    for (code, finding) in [
        (old_code(1, ""), "part 0 (Shelf/a/fill), `count` is `1` in the journal"),
        (old_code(0, "x"), "is Shelf/a/fill in the journal, but Shelf/xa/fill"),
    ] {
        let id = world.client().service::<old::Supplier>().supply().send().await.unwrap().id;
        world.advance(SECOND).await;
        world.deploy(code).await;
        world.advance(MINUTE).await;
        let cause = world.invocation(id).unwrap().summary.last_failure.unwrap().to_string();
        assert!(cause.contains(finding), "{cause}");
        world.deploy(old_code(0, "")).await;
    }
}

#[test]
fn prepared_part_commits_although_its_handler_is_now_a_flow_or_gone() {
    for code in [bank().bind::<SlowShelf>(), bank()] {
        old_code(0, "").run(async |world| {
            let client = world.client();
            let parts =
                (client.object::<old::Shelf>(first()).fill(old::delivery()), client.object::<Purse>(last()).add(5));
            let id = prepare(&world, client.transaction(parts)).await;
            world.deploy(code).await;
            assert_eq!(client.invocation(id).attach::<((), i64)>().await, Ok(((), 5)));
            assert_eq!(world.state::<old::Shelf>(&first()).count, 1);
        });
    }
}

#[test]
fn sent_part_whose_handler_is_now_a_flow_or_gone_waits_for_the_rollback() {
    for (shelf, purse) in [(first(), last()), (last(), first())] {
        for code in [bank().bind::<SlowShelf>(), bank()] {
            old_code(0, "").run(async |world| {
                let client = world.client();
                let parts =
                    (client.object::<old::Shelf>(&shelf).fill(old::delivery()), client.object::<Purse>(&purse).add(5));
                let id = client.transaction(parts).send_after(SECOND).await.unwrap().id;
                world.deploy(code).await;
                world.advance(MINUTE).await;
                assert_eq!(client.object::<Purse>(&purse).add(0).await, Ok(0));
                assert_eq!(world.state::<old::Shelf>(&shelf).count, 0);
                world.deploy(old_code(0, "")).await;
                assert_eq!(client.invocation(id).attach::<((), i64)>().await, Ok(((), 5)));
                assert_eq!(world.state::<old::Shelf>(&shelf).count, 1);
            });
        }
    }
}
