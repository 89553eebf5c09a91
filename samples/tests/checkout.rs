//! Tests that an order either completes or is fully undone.

mod upgrade;

use std::path::Path;
use std::time::Instant;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder, crash_at_every_commit};
use abide::{AnyError, Running};
use samples::checkout::{Cart, CheckoutError, Confirmation, Delivery, Levels, Line, Order, Status, Stock};
use samples::checkout::{StockError, server};

use crate::common;

const LIMIT: u64 = 10_000;

fn cart(lines: &[(&str, u32)]) -> Cart {
    Cart { lines: lines.iter().map(|&(item, quantity)| Line { item: item.to_owned(), quantity }).collect() }
}

fn book(dir: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(dir.join("book")).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

async fn levels(client: &Client, item: &str) -> (u32, u32) {
    let Levels { available, reserved } = client.object::<Stock>(item).levels().await.unwrap();
    (available, reserved)
}

async fn status(client: &Client, order: &str) -> Status {
    client.object::<Order>(order).status().await.unwrap()
}

async fn await_payment(client: &Client, order: &str) {
    let begun = Instant::now();
    loop {
        match status(client, order).await {
            Status::Paid => return,
            other => assert!(begun.elapsed() < Duration::from_secs(60), "{other:?}"),
        }
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Decodes the order's error from an untyped call error.
fn ended_with(error: CallError<AnyError>) -> CheckoutError {
    error.typed::<CheckoutError>().into()
}

/// Cancels orders from within the program.
#[service]
struct Warehouse;

#[handlers]
impl Warehouse {
    async fn cancel(&self, cx: &mut Flow, invocation: String) -> Result<(), Terminal> {
        cx.cancel(invocation.parse().map_err(|_| Terminal::new(400, "no invocation"))?);
        Ok(())
    }
}

async fn start(dir: &Path) -> Running {
    let shop = common::start(server(dir.join("book"), LIMIT).bind::<Warehouse>(), dir).await;
    for (item, quantity, price) in [("lamp", 5, 2_000), ("chair", 3, 500)] {
        shop.client().object::<Stock>(item).restock(Delivery { quantity, price }).idempotency_key("d").await.unwrap();
    }
    shop
}

#[tokio::test]
async fn order_completes_across_restart() {
    let dir = tempfile::tempdir().unwrap();
    let shop = start(dir.path()).await;
    let client = shop.client();
    let placed = client.object::<Order>("o-1").place(cart(&[("lamp", 2), ("chair", 1)])).send().await.unwrap();
    await_payment(&client, "o-1").await;
    assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((3, 2), (2, 1)));
    assert_eq!(book(dir.path()), ["charge o-1 4500"]);
    shop.stop().await;

    let shop = start(dir.path()).await;
    let client = shop.client();
    client.object::<Order>("o-1").ship("parcel-7".to_owned()).await.unwrap();
    let confirmation: Confirmation = client.invocation(placed.id).attach().await.unwrap();
    assert_eq!(confirmation, Confirmation { charged: 4_500, tracking: "parcel-7".to_owned() });
    assert_eq!(status(&client, "o-1").await, Status::Shipped { tracking: "parcel-7".to_owned() });
    let begun = Instant::now();
    while (levels(&client, "lamp").await, levels(&client, "chair").await) != ((3, 0), (2, 0)) {
        assert!(begun.elapsed() < Duration::from_secs(60));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(book(dir.path()), ["charge o-1 4500"]);
    let again = client.object::<Order>("o-1").place(cart(&[("lamp", 1)])).await.unwrap_err();
    assert!(matches!(again, CallError::Domain(CheckoutError::PlacedBefore)), "{again:?}");
    shop.stop().await;
}

#[tokio::test]
async fn sold_out_item_releases_earlier_reservations() {
    let dir = tempfile::tempdir().unwrap();
    let shop = start(dir.path()).await;
    let client = shop.client();
    let refused = client.object::<Order>("o-2").place(cart(&[("lamp", 2), ("chair", 4)])).await.unwrap_err();
    let sold_out = StockError::SoldOut { item: "chair".to_owned(), available: 3, wanted: 4 };
    assert!(matches!(&refused, CallError::Domain(CheckoutError::Stock(error)) if *error == sold_out), "{refused:?}");
    assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((5, 0), (3, 0)));
    assert!(matches!(status(&client, "o-2").await, Status::Undone { .. }));
    assert!(book(dir.path()).is_empty());
    shop.stop().await;
}

#[tokio::test]
async fn declined_payment_releases_reservations() {
    let dir = tempfile::tempdir().unwrap();
    let shop = start(dir.path()).await;
    let client = shop.client();
    client.object::<Stock>("lamp").restock(Delivery { quantity: 5, price: 2_000 }).await.unwrap();
    let refused = client.object::<Order>("o-3").place(cart(&[("chair", 1), ("lamp", 6)])).await.unwrap_err();
    assert_eq!(refused.code(), 402, "{refused:?}");
    assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((10, 0), (3, 0)));
    assert!(book(dir.path()).is_empty());
    shop.stop().await;
}

#[tokio::test]
async fn packing_failure_refunds_the_order() {
    let dir = tempfile::tempdir().unwrap();
    let shop = start(dir.path()).await;
    let client = shop.client();
    let placed = client.object::<Order>("o-4").place(cart(&[("lamp", 2)])).send().await.unwrap();
    await_payment(&client, "o-4").await;
    let reason = "the lamp fell off the shelf".to_owned();
    client.object::<Order>("o-4").withdraw(reason.clone()).await.unwrap();
    let failed = client.invocation(placed.id).attach::<Confirmation>().await.unwrap_err();
    assert_eq!(ended_with(failed), CheckoutError::Withdrawn { reason });
    assert_eq!(levels(&client, "lamp").await, (5, 0));
    assert_eq!(book(dir.path()), ["charge o-4 4000", "refund o-4 4000"]);
    shop.stop().await;
}

#[tokio::test]
async fn cancelled_order_is_undone() {
    let dir = tempfile::tempdir().unwrap();
    let shop = start(dir.path()).await;
    let client = shop.client();
    let placed = client.object::<Order>("o-5").place(cart(&[("lamp", 2), ("chair", 2)])).send().await.unwrap();
    await_payment(&client, "o-5").await;
    client.service::<Warehouse>().cancel(placed.id.to_string()).await.unwrap();
    let cancelled = client.invocation(placed.id).attach::<Confirmation>().await.unwrap_err();
    assert_eq!(ended_with(cancelled), CheckoutError::Terminal(Terminal::cancelled()));
    assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((5, 0), (3, 0)));
    assert_eq!(book(dir.path()), ["charge o-5 5000", "refund o-5 5000"]);
    assert!(matches!(status(&client, "o-5").await, Status::Undone { .. }));
    shop.stop().await;
}

/// Builds the shop. Its payment book is a real file, so simulated crashes do not undo writes to it.
fn shop(dir: &Path) -> WorldBuilder {
    server(dir.join("book"), LIMIT).into_world()
}

/// Stocks a new world and clears the previous payment book.
async fn open(world: &World, dir: &Path) -> Client {
    let _ = std::fs::remove_file(dir.join("book"));
    let client = world.client();
    for (item, quantity, price) in [("lamp", 5, 2_000), ("chair", 3, 500)] {
        client.object::<Stock>(item).restock(Delivery { quantity, price }).await.unwrap();
    }
    client
}

/// Runs an order until it waits for the warehouse.
async fn run_until_paid(client: &Client, world: &World, order: &str) {
    world.advance(Duration::from_secs(60)).await;
    assert_eq!(status(client, order).await, Status::Paid);
}

#[test]
fn order_completes_despite_crashes() {
    let dir = tempfile::tempdir().unwrap();
    crash_at_every_commit(
        || shop(dir.path()),
        async |world| {
            let client = open(&world, dir.path()).await;
            let placed = client.object::<Order>("o-1").place(cart(&[("lamp", 2), ("chair", 1)])).send().await.unwrap();
            run_until_paid(&client, &world, "o-1").await;
            assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((3, 2), (2, 1)));
            client.object::<Order>("o-1").ship("parcel-7".to_owned()).await.unwrap();
            let confirmation: Confirmation = client.invocation(placed.id).attach().await.unwrap();
            assert_eq!(confirmation, Confirmation { charged: 4_500, tracking: "parcel-7".to_owned() });
            world.advance(Duration::from_secs(60)).await;
            assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((3, 0), (2, 0)));
            assert_eq!(book(dir.path()), ["charge o-1 4500"]);
        },
    );
}

#[test]
fn cancelled_order_is_undone_despite_crashes() {
    let dir = tempfile::tempdir().unwrap();
    crash_at_every_commit(
        || shop(dir.path()),
        async |world| {
            let client = open(&world, dir.path()).await;
            let placed = client.object::<Order>("o-2").place(cart(&[("lamp", 2), ("chair", 1)])).send().await.unwrap();
            run_until_paid(&client, &world, "o-2").await;
            client.invocation(placed.id).cancel().await.unwrap();
            let cancelled = client.invocation(placed.id).attach::<Confirmation>().await.unwrap_err();
            assert_eq!(ended_with(cancelled), CheckoutError::Terminal(Terminal::cancelled()));
            assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((5, 0), (3, 0)));
            assert_eq!(book(dir.path()), ["charge o-2 4500", "refund o-2 4500"]);
        },
    );
}

#[test]
fn order_that_is_shipped_and_withdrawn_follows_the_first_despite_crashes() {
    let dir = tempfile::tempdir().unwrap();
    crash_at_every_commit(
        || shop(dir.path()),
        async |world| {
            let client = open(&world, dir.path()).await;
            let [shipped, withdrawn] = ["o-1", "o-2"].map(|number| client.object::<Order>(number));
            shipped.place(cart(&[("lamp", 1)])).send().await.unwrap();
            shipped.ship("parcel-7".to_owned()).await.unwrap();
            assert_eq!(shipped.withdraw("too dear".to_owned()).await.unwrap_err().code(), 409);

            withdrawn.place(cart(&[("lamp", 1)])).send().await.unwrap();
            withdrawn.withdraw("too dear".to_owned()).await.unwrap();
            assert_eq!(withdrawn.ship("parcel-8".to_owned()).await.unwrap_err().code(), 409);

            world.advance(Duration::from_secs(60)).await;
            assert_eq!(levels(&client, "lamp").await, (4, 0));
            assert_eq!(book(dir.path()), ["charge o-1 2000", "charge o-2 2000", "refund o-2 2000"]);
        },
    );
}

/// Covers refused orders and the three-day packing timeout.
#[test]
fn failed_order_leaves_no_effects_despite_crashes() {
    let dir = tempfile::tempdir().unwrap();
    crash_at_every_commit(
        || shop(dir.path()),
        async |world| {
            let client = open(&world, dir.path()).await;
            let order = |number: &str| client.object::<Order>(number);
            let sold_out = order("o-3").place(cart(&[("lamp", 2), ("chair", 4)])).await.unwrap_err();
            assert_eq!(sold_out.code(), 409, "{sold_out:?}");
            client.object::<Stock>("lamp").restock(Delivery { quantity: 5, price: 2_000 }).await.unwrap();
            let declined = order("o-4").place(cart(&[("chair", 1), ("lamp", 6)])).await.unwrap_err();
            assert_eq!(declined.code(), 402, "{declined:?}");
            let forgotten = order("o-5").place(cart(&[("chair", 1)])).await.unwrap_err();
            assert!(matches!(forgotten, CallError::Domain(CheckoutError::NotPacked)), "{forgotten:?}");
            assert!(world.elapsed() >= Duration::from_secs(3 * 24 * 60 * 60));
            assert_eq!((levels(&client, "lamp").await, levels(&client, "chair").await), ((10, 0), (3, 0)));
            assert_eq!(book(dir.path()), ["charge o-5 500", "refund o-5 500"]);
            assert!(world.unfinished().is_empty(), "{:?}", world.unfinished());
        },
    );
}
