//! Watches of handlers that read the time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use abide::Registry;
use abide::prelude::*;
use abide::testing::World;
use futures_util::future::join_all;
use tokio::time::timeout;

use crate::SECOND;
use crate::rolling::{NODES, Trio};

#[object]
struct Auction {
    ends_at: Option<Millis>,
    #[serde(skip)]
    reads: Arc<AtomicU32>,
}

#[handlers]
impl Auction {
    fn open_for(&mut self, cx: &mut Turn, span: Duration) {
        self.ends_at = Some(cx.now() + span);
    }

    /// Reads the time only once the auction has an end.
    #[handler]
    fn is_open(&self, cx: &Read) -> bool {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.ends_at.is_some_and(|end| cx.now() < end)
    }

    fn price(&self, cx: &Read) -> Result<u32, Terminal> {
        if self.is_open(cx) { Err(Terminal::new(409, "the auction is open")) } else { Ok(7) }
    }
}

/// Runs `test` with the number of evaluations of `is_open`.
fn with_reads(test: impl AsyncFnOnce(World, Arc<AtomicU32>)) {
    let reads = Arc::new(AtomicU32::new(0));
    let counted = Arc::clone(&reads);
    let builder = World::builder().bind_prepared::<Auction>(move |auction| auction.reads = Arc::clone(&counted));
    builder.run(async move |world| test(world, reads).await);
}

#[abide::test(bind(Auction))]
async fn watch_that_reads_the_time_changes_without_a_commit(world: World) {
    let auction = world.client().object::<Auction>("a");
    auction.open_for(10 * SECOND).await.unwrap();
    let mut is_open = auction.is_open().watch();
    assert!(is_open.next().await.unwrap().unwrap());
    assert!(!is_open.next().await.unwrap().unwrap());
    assert!((10 * SECOND..12 * SECOND).contains(&world.elapsed()), "{:?}", world.elapsed());
}

#[abide::test(bind(Auction))]
async fn failure_that_depends_on_the_time_ends_without_a_commit(world: World) {
    let auction = world.client().object::<Auction>("a");
    auction.open_for(10 * SECOND).await.unwrap();
    let mut prices = auction.price().watch();
    assert!(prices.next().await.unwrap().is_err());
    assert_eq!(prices.next().await.unwrap().unwrap(), 7);
}

#[test]
fn equal_watches_that_read_the_time_share_one_evaluation_per_second() {
    with_reads(async |world, reads| {
        let auction = world.client().object::<Auction>("a");
        auction.open_for(10 * SECOND).await.unwrap();
        let mut watches: Vec<_> = (0..50).map(|_| auction.is_open().watch()).collect();
        for expected in [true, false] {
            reads.store(0, Ordering::Relaxed);
            for is_open in join_all(watches.iter_mut().map(|watch| watch.next())).await {
                assert_eq!(is_open.unwrap().unwrap(), expected);
            }
        }
        let count = reads.load(Ordering::Relaxed);
        assert!((9..=12).contains(&count), "{count} evaluations");
    });
}

#[test]
fn evaluation_that_skips_the_time_is_not_repeated() {
    with_reads(async |world, reads| {
        let mut is_open = world.client().object::<Auction>("a").is_open().watch();
        assert!(!is_open.next().await.unwrap().unwrap());
        reads.store(0, Ordering::Relaxed);
        assert!(timeout(60 * SECOND, is_open.next()).await.is_err());
        assert_eq!(reads.load(Ordering::Relaxed), 0);
    });
}

#[test]
#[should_panic(expected = "the test waits for something that never comes")]
fn world_that_awaits_an_unchanging_result_reports_a_stuck_test() {
    World::builder().bind::<Auction>().run(async |world| {
        let auction = world.client().object::<Auction>("a");
        auction.open_for(Duration::ZERO).await.unwrap();
        let mut is_open = auction.is_open().watch();
        is_open.next().await;
        is_open.next().await;
    });
}

#[test]
fn watch_that_reads_the_time_changes_on_every_node() {
    Trio::run(Registry::builder().bind::<Auction>().build(), async |trio| {
        // Each partition has three replicas, so one of four nodes asks the leader.
        let fourth = trio.cluster().add(Duration::ZERO);
        while trio.cluster().known(fourth).is_none() {
            trio.advance(SECOND / 10).await;
        }
        trio.advance(5 * SECOND).await;

        for node in 0..=NODES {
            let auction = trio.client(node).await.object::<Auction>("a");
            auction.open_for(3 * SECOND).await.unwrap();
            let mut is_open = auction.is_open().watch();
            assert!(is_open.next().await.unwrap().unwrap(), "node {node}");
            assert!(!is_open.next().await.unwrap().unwrap(), "node {node}");
        }
    });
}
