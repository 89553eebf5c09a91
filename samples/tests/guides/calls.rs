//! The guide on calls and messages.

mod awakeables;
mod race;
mod until;

use std::error::Error;

use abide::prelude::*;
use abide::testing::World;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

#[object]
struct Stock {
    count: u32,
}

#[handlers]
impl Stock {
    fn add(&mut self, _cx: &mut Turn, count: u32) -> u32 {
        self.count += count;
        self.count
    }

    fn count(&self, _cx: &Read) -> u32 {
        self.count
    }

    async fn call_own_key(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        Ok(cx.object::<Self>(cx.key()).add(1).await?)
    }
}

#[service]
struct Shop;

#[handlers]
impl Shop {
    // ANCHOR: call
    async fn is_available(&self, cx: &mut Flow, item: String) -> Result<bool, Terminal> {
        let count = cx.object::<Stock>(item).count().await?;
        Ok(count > 0)
    }
    // ANCHOR_END: call

    // ANCHOR: send
    fn restock(&self, cx: &mut Turn, item: String) {
        cx.object::<Stock>(&item).add(10).send();
        cx.object::<Stock>(&item).add(90).send_after(7 * DAY);
    }
    // ANCHOR_END: send

    // ANCHOR: join
    async fn total(&self, cx: &mut Flow, items: Vec<String>) -> Result<u32, Terminal> {
        let calls = items.iter().map(|item| cx.object::<Stock>(item).count());
        let mut total = 0;
        for count in cx.join_all(calls).await {
            total += count?;
        }
        Ok(total)
    }
    // ANCHOR_END: join

    // ANCHOR: awakeable
    async fn await_payment(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        let (id, paid) = cx.awakeable::<u64>();
        cx.service::<Provider>().request_payment(id.to_string()).send();
        cx.timeout(DAY, paid).await?
    }
    // ANCHOR_END: awakeable

    // ANCHOR: signal
    async fn collect_bids(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        let first: u64 = cx.signal("bid").await?;
        let second: u64 = cx.signal("bid").await?;
        Ok(first.max(second))
    }
    // ANCHOR_END: signal
}

#[service]
struct Provider;

#[handlers]
impl Provider {
    fn request_payment(&self, cx: &mut Turn, id: String) {
        cx.object::<Requests>("all").push(id).send();
    }
}

#[object]
struct Requests {
    ids: Vec<String>,
}

#[handlers]
impl Requests {
    fn push(&mut self, _cx: &mut Turn, id: String) {
        self.ids.push(id);
    }
}

// ANCHOR: promise
#[workflow]
struct Approval;

#[handlers]
impl Approval {
    async fn run(&mut self, cx: &mut Flow) -> Result<bool, Terminal> {
        cx.promise("decision").await
    }

    async fn decide(&self, cx: &mut Flow, approved: bool) -> Result<(), Terminal> {
        cx.promise("decision").resolve(&approved).await
    }
}
// ANCHOR_END: promise

// ANCHOR: attach
async fn deliver(client: &Client, delivery: &str) -> Result<u32, Box<dyn Error>> {
    let accepted = client.object::<Stock>("lamp").add(5).idempotency_key(delivery).send().await?;
    Ok(client.invocation(accepted.id).attach().await?)
}
// ANCHOR_END: attach

#[abide::test(bind(Shop, Stock), crash_at_every_commit)]
async fn messages_over_crashes_arrive_once_and_on_time(world: World) {
    let shop = world.client().service::<Shop>();
    assert!(!shop.is_available("lamp".into()).await.unwrap());
    shop.restock("lamp".into()).await.unwrap();
    world.advance(6 * DAY).await;
    assert_eq!(world.state::<Stock>("lamp").count, 10);
    world.advance(2 * DAY).await;
    assert_eq!(world.state::<Stock>("lamp").count, 100);
}

#[abide::test(bind(Shop, Stock))]
async fn joined_calls_return_every_result(world: World) {
    let client = world.client();
    client.object::<Stock>("lamp").add(2).await.unwrap();
    client.object::<Stock>("desk").add(3).await.unwrap();
    assert_eq!(client.service::<Shop>().total(vec!["lamp".into(), "desk".into()]).await.unwrap(), 5);
}

#[abide::test(bind(Stock))]
async fn call_to_a_held_key_fails_with_508(world: World) {
    assert_eq!(world.client().object::<Stock>("lamp").call_own_key().await.unwrap_err().code(), 508);
}

#[abide::test(bind(Stock))]
async fn idempotency_key_deduplicates_for_a_day(world: World) {
    let client = world.client();
    assert_eq!(deliver(&client, "d1").await.unwrap(), 5);
    assert_eq!(deliver(&client, "d1").await.unwrap(), 5);
    world.advance(2 * DAY).await;
    assert_eq!(deliver(&client, "d1").await.unwrap(), 10);
}

#[abide::test(bind(Shop, Provider, Requests))]
async fn awakeable_yields_its_value_or_times_out(world: World) {
    let client = world.client();
    let waiting = client.service::<Shop>().await_payment().send().await.unwrap();
    world.settle().await;
    let id = world.state::<Requests>("all").ids[0].parse().unwrap();
    client.awakeable(id).resolve(&450).await.unwrap();
    assert_eq!(client.invocation(waiting.id).attach::<u64>().await.unwrap(), 450);

    assert_eq!(client.service::<Shop>().await_payment().await.unwrap_err().code(), 408);
}

#[abide::test(bind(Approval))]
async fn promise_resolved_before_the_run_keeps_its_first_value(world: World) {
    let approval = world.client().workflow::<Approval>("holidays");
    approval.decide(true).await.unwrap();
    assert_eq!(approval.decide(false).await.unwrap_err().code(), 409);
    assert!(approval.run().await.unwrap());
}

#[abide::test(bind(Shop))]
async fn signals_of_one_name_arrive_one_by_one(world: World) {
    let client = world.client();
    let auction = client.service::<Shop>().collect_bids().send().await.unwrap();
    let auction = client.invocation(auction.id);
    auction.signal("bid", &5).await.unwrap();
    auction.signal("bid", &7).await.unwrap();
    assert_eq!(auction.attach::<u64>().await.unwrap(), 7);
}
