//! Named timers, reverted collections, bounded pages and the option `anonymous`.

use abide::prelude::*;
use abide::testing::World;
use abide::{Log, Map};

use crate::SECOND;

const REMINDER: &str = "reminder";

#[object(index(by_activity(reminders, total), public, anonymous))]
pub(super) struct Basket {
    #[index(public, anonymous)]
    total: u32,
    reminders: u32,
    prices: Map<u32, u32>,
    history: Log<u32>,
}

#[handlers]
impl Basket {
    fn add(&mut self, cx: &mut Turn, price: u32) {
        self.total += price;
        self.prices.insert(self.total, price);
        self.history.push(price);
        cx.object::<Self>(cx.key()).remind().set_timer(REMINDER, 60 * SECOND);
    }

    fn remind(&mut self, _cx: &mut Turn) {
        self.reminders += 1;
    }

    fn mute(&mut self, cx: &mut Turn) {
        cx.cancel_timer::<Self>(cx.key(), REMINDER);
    }

    fn change_and_revert(&mut self, _cx: &mut Turn) {
        self.prices.clear();
        self.history.push(0);
        let () = self.prices.revert();
        let () = self.history.revert();
    }

    #[handler(anonymous)]
    fn lengths(&self, _cx: &Read) -> [u64; 2] {
        [self.prices.len(), self.history.len()]
    }
}

#[abide::test(bind(Basket))]
async fn named_timer_replaced_or_cancelled_does_not_fire(world: World) {
    let client = world.client();
    for key in ["replaced", "replaced", "cancelled"] {
        client.object::<Basket>(key).add(1).await.unwrap();
    }
    client.object::<Basket>("cancelled").mute().await.unwrap();
    world.advance(120 * SECOND).await;
    assert_eq!(world.state::<Basket>("replaced").reminders, 1);
    assert_eq!(world.state::<Basket>("cancelled").reminders, 0);
}

#[abide::test(bind(Basket))]
async fn collections_reverted_keep_only_their_saved_entries(world: World) {
    let client = world.client();
    client.object::<Basket>("a").add(1).await.unwrap();
    client.object::<Basket>("a").change_and_revert().await.unwrap();
    assert_eq!(client.object::<Basket>("a").lengths().await, Ok([1, 1]));
}

#[abide::test(bind(Basket))]
async fn page_until_a_cursor_includes_new_hits_and_ends_there(world: World) {
    let client = world.client();
    client.object::<Basket>("b").add(2).await.unwrap();
    client.object::<Basket>("c").add(3).await.unwrap();
    let first = client.find(Basket::by_total().limit(1)).await.unwrap();
    client.object::<Basket>("a").add(1).await.unwrap();
    let grown = client.find(Basket::by_total().until(first.next)).await.unwrap();
    let keys: Vec<_> = grown.hits.into_iter().map(|hit| hit.key).collect();
    assert_eq!(keys, ["a", "b"]);
}
