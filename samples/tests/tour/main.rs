//! Tests of the tour sample. The tutorial's pages show some of them.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

#[path = "../common/mod.rs"]
mod common;
mod pages;

use std::sync::Arc;

use abide::Server;
use abide::client::HttpTransport;
use abide::prelude::*;
use abide::testing::World;
use samples::tour::collections::Loyalty;
use samples::tour::limits::Bakery;
use samples::tour::streams::{Output, Printer, Recipe};
use samples::tour::watching::Kitchen;

#[abide::test(bind(Loyalty), crash_at_every_commit)]
async fn redeem_after_any_crash_pays_the_points_once(world: World) {
    let soho = world.client().object::<Loyalty>("soho");
    soho.earn(("ada".into(), 30)).await.unwrap();
    assert!(soho.redeem("ada".into()).await.unwrap().ends_with("for 30 points"));
    assert_eq!(soho.redeem("ada".into()).await.unwrap_err().code(), 404);
    assert_eq!(soho.latest().await.unwrap(), ["ada"]);
}

mod plain {
    use std::collections::BTreeMap;

    use abide::prelude::*;

    #[object]
    pub(crate) struct Loyalty {
        points: BTreeMap<String, u64>,
        visits: Vec<String>,
    }

    #[handlers]
    impl Loyalty {
        fn earn(&mut self, _cx: &mut Turn, (guest, points): (String, u64)) {
            self.visits.push(guest.clone());
            self.points.insert(guest, points);
        }
    }
}

#[tokio::test]
async fn plain_fields_after_a_change_of_type_keep_their_entries() {
    let dir = tempfile::tempdir().unwrap();
    let node = common::start(Server::builder().bind::<plain::Loyalty>(), dir.path()).await;
    for guest in ["ada", "bob"] {
        node.client().object::<plain::Loyalty>("soho").earn((guest.into(), 30)).await.unwrap();
    }
    node.stop().await;

    let node = common::start(Server::builder().bind::<Loyalty>(), dir.path()).await;
    let soho = node.client().object::<Loyalty>("soho");
    assert_eq!(soho.earn(("ada".into(), 5)).await.unwrap(), 35);
    assert_eq!(soho.guests(String::new()).await.unwrap(), [("ada".into(), 35), ("bob".into(), 30)]);
    assert_eq!(soho.latest().await.unwrap(), ["ada", "bob", "ada"]);
    node.stop().await;
}

async fn wait_until_idle(url: &str) -> Result<(), Box<dyn std::error::Error>> {
    let client = Client::new(Arc::new(HttpTransport::new(url)?));
    let mut open = client.object::<Kitchen>("soho").open().watch();
    while let Some(count) = open.next().await {
        if count? == 0 {
            return Ok(());
        }
    }
    Err("the watch has ended".into())
}

#[tokio::test]
async fn watch_over_http_waits_for_the_last_order() {
    let dir = tempfile::tempdir().unwrap();
    let node = common::start(Server::builder().bind::<Kitchen>(), dir.path()).await;
    let (kitchen, url) = (node.client().object::<Kitchen>("soho"), node.ingress_url());
    kitchen.order((7, "soup".into())).await.unwrap();
    let mut idle = std::pin::pin!(wait_until_idle(&url));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut idle).await.is_err());
    kitchen.serve(7).await.unwrap();
    idle.await.unwrap();
    node.stop().await;
}

#[abide::test(bind(Kitchen), crash_at_every_commit)]
async fn dish_watch_after_an_error_continues(world: World) {
    let kitchen = world.client().object::<Kitchen>("soho");
    let mut dish = kitchen.dish(7).watch();
    assert_eq!(dish.next().await.unwrap().unwrap_err().code(), 404);
    kitchen.order((7, "soup".into())).await.unwrap();
    assert_eq!(dish.next().await.unwrap().unwrap(), "soup");
}

#[abide::test(bind(Printer))]
async fn page_below_the_trim_starts_at_the_oldest_ticket(world: World) {
    let printer = world.client().object::<Printer>("soho");
    printer.print("soup".into()).await.unwrap();
    printer.print("tea".into()).await.unwrap();
    printer.trim(1).await.unwrap();
    let page = printer.tickets(0).await.unwrap();
    assert_eq!((page.start, page.entries, page.end), (1, vec!["tea".into()], 2));
}

#[abide::test(bind(Recipe))]
async fn output_after_a_crash_marks_the_retry(world: World) {
    let recipe = world.client().workflow::<Recipe>("r-1");
    recipe.run("pie".into()).send().await.unwrap();
    world.advance(Duration::from_millis(600)).await;
    world.crash().await;
    world.advance(Duration::from_secs(60)).await;
    let word = |text: &str| Output::Word(text.into());
    let expected = [word("Bake"), word("the"), Output::Discard(2), word("Bake"), word("the"), word("pie")];
    assert_eq!(recipe.output(0).await.unwrap().entries, expected);
}

#[abide::test(bind(Bakery))]
async fn bake_over_the_rate_delays_only_that_cafe(world: World) {
    let bakery = world.client().service::<Bakery>();
    for cafe in ["soho", "soho", "soho", "camden"] {
        bakery.bake(cafe.into()).await.unwrap();
    }
    assert!(world.elapsed() < Duration::from_secs(10));
    bakery.bake("soho".into()).await.unwrap();
    assert!(world.elapsed() >= Duration::from_secs(60));
}

#[abide::test(bind(Bakery))]
async fn bake_with_two_busy_ovens_waits(world: World) {
    let bakery = world.client().service::<Bakery>();
    for cafe in ["soho", "camden", "angel"] {
        bakery.bake(cafe.into()).send().await.unwrap();
    }
    world.advance(Duration::from_millis(1_500)).await;
    assert_eq!(world.unfinished().len(), 1);
    world.advance(Duration::from_secs(1)).await;
    assert!(world.unfinished().is_empty());
}
