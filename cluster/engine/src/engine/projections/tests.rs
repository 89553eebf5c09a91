//! Feeds and projections on simulated clusters.

use std::collections::BTreeMap;

use abide_api::{FEED_START, FeedPage, ProjectionStatus, ProjectionSummary};
use abide_model::feed::{FeedScan, FeedScanEnd};
use abide_model::id::PartitionKey;
use abide_sdk::Registry;
use serde_json::json;

use self::old::Shelf;
use super::*;
use crate::engine::Engine;
use crate::sink::memory::MemorySink;
use crate::testing::cluster::{ClusterPlan, SimulatedCluster};

/// Simulated time that covers an election, and the longest pause of a copier.
const SETTLE: Duration = Duration::from_secs(12);

mod old {
    use abide_sdk::Map;
    use abide_sdk::prelude::*;

    #[object]
    pub(super) struct Shelf {
        count: u64,
        items: Map<u64, Option<u64>>,
    }

    #[handlers]
    impl Shelf {
        fn add(&mut self, _cx: &mut Turn, items: u64) {
            for item in self.count..self.count + items {
                self.items.insert(item, None);
            }
            self.count += items;
        }

        fn take(&mut self, _cx: &mut Turn, item: u64) {
            self.items.remove(&item);
        }

        fn discard(&mut self, cx: &mut Turn) {
            cx.delete();
        }

        fn wipe(&mut self, cx: &mut Turn) {
            cx.erase();
        }
    }
}

mod new {
    use abide_sdk::prelude::*;

    #[object(was = "Shelf")]
    pub(super) struct Rack {
        count: u64,
    }

    #[handlers]
    impl Rack {
        fn double(&mut self, _cx: &mut Turn) {
            self.count *= 2;
        }
    }
}

/// Calls a handler of a shelf through the first node.
macro_rules! call {
    ($nodes:expr, $key:expr, $handler:ident($($argument:expr)?)) => {{
        let key = $key.to_string();
        let call = $nodes.0.ask(0, |client| async move { client.object::<Shelf>(key).$handler($($argument)?).await });
        call.await.unwrap().unwrap()
    }};
}

struct ShelfNodes(SimulatedCluster);

fn registry() -> Registry {
    Registry::builder().bind::<Shelf>().build()
}

fn with_nodes<T>(count: usize, test: impl AsyncFnOnce(ShelfNodes) -> T) -> T {
    let mut plan = ClusterPlan::new(registry(), 1);
    plan.partitions = 3;
    SimulatedCluster::run(plan, async |cluster| {
        for _ in 0..count {
            cluster.add(Duration::ZERO);
        }
        while !cluster.is_whole() {
            sleep(Duration::from_secs(1)).await;
        }
        sleep(SETTLE).await;
        test(ShelfNodes(cluster)).await
    })
}

impl ShelfNodes {
    async fn on<F: Future<Output: Send> + Send + 'static>(
        &self,
        place: usize,
        run: impl FnOnce(Engine) -> F,
    ) -> F::Output {
        self.0.with_engine(place, run).await.unwrap()
    }

    async fn project(&self, place: usize, service: &str, sink: &Arc<MemorySink>) -> Stop {
        self.project_as(place, service, sink, 0).await
    }

    /// Different tokens stand for different copies of the node's folder.
    async fn project_as(&self, place: usize, service: &str, sink: &Arc<MemorySink>, token: i64) -> Stop {
        let lineage = FolderLineage { folder: place.to_string(), token, earlier_tokens: Vec::new() };
        let projections = vec![Projection { service: service.into(), sink: sink.clone() }];
        let stop = Stop::default();
        let run = self.on(place, |engine| engine.projections().run(projections, &lineage, stop.clone()));
        assert!(timeout(Duration::from_secs(1), run).await.is_err(), "the projection runs until it is stopped");
        stop
    }

    async fn settled(&self) -> ProjectionSummary {
        sleep(SETTLE).await;
        self.on(0, |engine| async move { engine.projections().list().await }).await.projections.remove(0)
    }

    async fn reset(&self) -> Result<(), u32> {
        self.on(0, |engine| async move { engine.projections().reset("Shelf").await }).await.map_err(status)
    }

    async fn create_feed(&self) {
        self.on(0, |engine| async move { engine.feeds().create("Shelf").await }).await.unwrap();
    }

    async fn drop_feed(&self) -> Result<(), u32> {
        self.on(0, |engine| async move { engine.feeds().remove("Shelf").await }).await.map_err(status)
    }

    async fn read(&self, place: usize, after: &str, limit: usize) -> Result<FeedPage, u32> {
        let after = after.to_owned();
        let read = self.on(place, |engine| async move { engine.feeds().read("Shelf", &after, limit, SETTLE).await });
        read.await.map_err(status)
    }
}

fn status(error: EngineError) -> u32 {
    match error {
        EngineError::Refused(Refusal::Invalid(failure)) => failure.code,
        EngineError::Invalid { .. } => 400,
        other => panic!("{other}"),
    }
}

/// Returns the field `count` and the number of entries of each key.
fn rows(sink: &MemorySink) -> serde_json::Value {
    let contents = sink.contents();
    let mut rows = BTreeMap::<_, [u64; 2]>::new();
    for (key, row) in &contents.objects {
        rows.entry(key).or_default()[0] = serde_json::from_slice(&row.value["count"]).unwrap();
    }
    for (key, ..) in contents.entries.keys() {
        rows.entry(key).or_default()[1] += 1;
    }
    json!(rows)
}

#[test]
fn projection_of_a_large_map_copies_it_once_and_then_single_entries() {
    with_nodes(1, async |nodes| {
        let sink = Arc::default();
        call!(nodes, "a", add(2_500));
        nodes.create_feed().await;
        sleep(SETTLE).await;
        nodes.project(0, "Shelf", &sink).await;
        assert_eq!(nodes.settled().await.copied, 2_501);
        call!(nodes, "a", take(7));
        let summary = nodes.settled().await;
        assert_eq!((summary.status, summary.copied, summary.last_error), (ProjectionStatus::Current, 2_502, None));
        assert_eq!(rows(&sink), json!({"a": [2_500, 2_499]}));
    });
}

#[test]
fn outage_is_reported_and_its_deletions_erasures_and_reused_keys_arrive_afterwards() {
    with_nodes(1, async |nodes| {
        let sink = Arc::default();
        let long = "ä".repeat(2_048);
        nodes.project(0, "Shelf", &sink).await;
        for key in ["deleted", "reused", "a\0", &long] {
            call!(nodes, key, add(3));
        }
        assert_eq!(nodes.settled().await.current_partitions, 3);
        sink.fail(Some("down"));
        call!(nodes, "deleted", discard());
        call!(nodes, "reused", discard());
        call!(nodes, "reused", add(1));
        call!(nodes, long, wipe());
        call!(nodes, "a\0", wipe());
        call!(nodes, "a\0", add(2));
        let failing = nodes.settled().await;
        assert_eq!((failing.status, failing.last_error.as_deref()), (ProjectionStatus::Failing, Some("down")));
        assert_eq!(nodes.reset().await, Err(503));
        sink.fail(None);
        assert!(failing.lag_ms > 10_000 && nodes.settled().await.lag_ms < 100);
        assert_eq!(rows(&sink), json!({"reused": [1, 1], "a\0": [2, 2]}));
    });
}

#[test]
fn sink_that_loses_commits_while_idle_receives_them_again() {
    with_nodes(1, async |nodes| {
        let sink = Arc::default();
        nodes.project(0, "Shelf", &sink).await;
        let backup = sink.contents().clone();
        call!(nodes, "a", add(1));
        nodes.settled().await;
        *sink.contents() = backup;
        nodes.settled().await;
        assert_eq!(rows(&sink), json!({"a": [1, 1]}));
    });
}

#[test]
fn idle_projection_makes_no_calls_until_a_reset_on_any_node_or_the_next_hour() {
    with_nodes(3, async |nodes| {
        let sink = Arc::default();
        for place in 0..3 {
            nodes.project(place, "Shelf", &sink).await;
        }
        sleep(Duration::from_secs(140)).await;
        sink.fail(Some("asleep"));
        let idle = nodes.settled().await;
        assert_eq!((idle.status, idle.last_error), (ProjectionStatus::Current, None));
        sink.fail(None);
        nodes.reset().await.unwrap();
        nodes.settled().await;
        assert_eq!(sink.contents().positions.len(), 3);
    });
    with_nodes(1, async |nodes| {
        let sink = Arc::default();
        nodes.project(0, "Shelf", &sink).await;
        sleep(Duration::from_secs(70)).await;
        sink.contents().positions.clear();
        nodes.0.set_clock(0, Duration::from_secs(3_600));
        nodes.settled().await;
        assert_eq!(sink.contents().positions.len(), 3);
    });
}

#[test]
fn sink_of_another_origin_or_a_later_state_stays_unchanged_until_a_reset() {
    for has_other_origin in [true, false] {
        let sink = Arc::default();
        with_nodes(1, async |nodes| {
            nodes.create_feed().await;
            call!(nodes, "a", add(5));
            call!(nodes, "lost", add(1));
            nodes.project(0, "Shelf", &sink).await;
        });
        // An equal seed founds a cluster with the same origin, like an old copy of the data folder.
        if has_other_origin {
            sink.contents().owner = Some("before the restore".into());
        }
        with_nodes(1, async |nodes| {
            nodes.create_feed().await;
            nodes.project(0, "Shelf", &sink).await;
            call!(nodes, "a", add(20));
            let stopped = nodes.settled().await;
            assert_eq!(stopped.status, ProjectionStatus::Stopped);
            assert_eq!(stopped.last_error.unwrap().contains("another cluster"), has_other_origin);
            assert_eq!(rows(&sink), json!({"a": [5, 5], "lost": [1, 1]}));
            nodes.reset().await.unwrap();
            assert_eq!(nodes.settled().await.status, ProjectionStatus::Current);
            assert_eq!(rows(&sink), json!({"a": [20, 20]}));
        });
    }
}

#[test]
fn copied_folders_of_a_cluster_write_nothing_until_one_reset_admits_them_all() {
    with_nodes(4, async |nodes| {
        let sink = Arc::default();
        for place in 0..4 {
            nodes.project(place, "Shelf", &sink).await.request();
        }
        assert_eq!(sink.contents().tokens.len(), 4, "the node that leads nothing has a token too");
        for place in 0..4 {
            nodes.project_as(place, "Shelf", &sink, 1).await;
        }
        call!(nodes, "a", add(1));
        assert_eq!(nodes.settled().await.status, ProjectionStatus::Stopped);
        assert_eq!(rows(&sink), json!({}));
        nodes.reset().await.unwrap();
        assert!(sink.contents().tokens.values().eq(&[1; 4]));
        assert_eq!(nodes.settled().await.status, ProjectionStatus::Current);
        assert_eq!(rows(&sink), json!({"a": [1, 1]}));
    });
}

#[test]
fn pages_of_a_backlog_share_one_snapshot_and_a_new_read_follows() {
    with_nodes(1, async |nodes| {
        nodes.create_feed().await;
        call!(nodes, "a", add(499));
        let partition = PartitionId::of(PartitionKey::of("a"), 3).0;
        let mut scan = FeedScan { partition, service: "Shelf".into(), limit: 200, ..FeedScan::default() };
        let mut kept = None;
        for (page, changes) in (0..).zip([200, 200, 100, 3]) {
            let next = scan.clone();
            let read = |engine: Engine| async move { (engine.feeds().continue_scan(next, &mut kept).await, kept) };
            let (slice, snapshot) = nodes.on(0, read).await;
            let slice = slice.unwrap();
            assert_eq!(slice.items.len(), changes);
            assert_eq!(slice.end() == FeedScanEnd::CaughtUp, page == 3);
            kept = snapshot;
            scan.after = slice.next;
            call!(nodes, "a", take(page));
        }
    });
}

#[test]
fn projection_whose_feed_was_dropped_removes_the_objects_that_it_missed() {
    with_nodes(1, async |nodes| {
        let sink = Arc::default();
        call!(nodes, "a", add(1));
        call!(nodes, "b", add(1));
        let stop = nodes.project(0, "Shelf", &sink).await;
        assert_eq!(sink.contents().objects.len(), 2);
        stop.request();
        call!(nodes, "a", discard());
        assert_eq!(nodes.reset().await, Err(404));
        nodes.drop_feed().await.unwrap();
        nodes.project(0, "Shelf", &sink).await;
        assert_eq!(rows(&sink), json!({"b": [1, 1]}));
    });
}

#[test]
fn projection_of_a_renamed_type_continues_and_one_of_an_unknown_type_is_reported() {
    with_nodes(1, async |nodes| {
        let sink = Arc::default();
        call!(nodes, "a", add(2));
        nodes.project(0, "Shelf", &sink).await;
        nodes.0.deploy(0, Registry::builder().bind::<new::Rack>().build());
        sleep(SETTLE).await;
        nodes.project(0, "Rack", &sink).await;
        nodes.0.ask(0, |client| async move { client.object::<new::Rack>("a").double().await }).await.unwrap().unwrap();
        assert_eq!(nodes.settled().await.copied, 1);
        assert_eq!(rows(&sink), json!({"a": [4, 2]}));
        nodes.project(0, "Absent", &Arc::default()).await;
        assert!(nodes.settled().await.last_error.unwrap().contains("Absent"));
    });
}

#[test]
fn leader_without_the_projection_is_reported_and_a_failover_continues_it() {
    with_nodes(3, async |nodes| {
        let sink = Arc::default();
        nodes.project(1, "Shelf", &sink).await;
        assert_eq!(nodes.settled().await.status, ProjectionStatus::Unattended);
        assert_eq!(nodes.drop_feed().await, Err(409));
        nodes.reset().await.unwrap();
        nodes.project(0, "Shelf", &sink).await;
        nodes.project(2, "Shelf", &sink).await;
        nodes.0.kill(1);
        sleep(SETTLE).await;
        for key in 0..9 {
            call!(nodes, key, add(1));
        }
        assert_eq!(nodes.settled().await.current_partitions, 3);
        assert_eq!(sink.contents().objects.len(), 9);
    });
}

#[test]
fn pages_from_changing_nodes_list_each_change_once_and_wait_for_the_next() {
    with_nodes(4, async |nodes| {
        for key in 0..9 {
            call!(nodes, key, add(1));
        }
        nodes.create_feed().await;
        let mut page = FeedPage { next: FEED_START.into(), ..FeedPage::default() };
        let mut changes = Vec::new();
        for place in 0..4 {
            assert!(!page.caught_up);
            page = nodes.read(place, &page.next, 5).await.unwrap();
            let positions = abide_model::feed::FeedCursor::parse(&page.next).unwrap().positions;
            assert!(positions.iter().filter(|position| !position.walk_key.is_empty()).count() <= 1);
            changes.append(&mut page.changes);
        }
        assert_eq!((changes.len(), page.caught_up), (18, true));
        let entry = changes.iter().find(|it| it.key.as_deref() == Some("0") && it.entry.is_some()).unwrap();
        assert_eq!(json!(entry), json!({"key": "0", "collection": entry.collection, "entry": 0, "value": null}));

        let take = async {
            sleep(Duration::from_secs(1)).await;
            call!(nodes, "0", take(0));
        };
        let waited = tokio::join!(biased; nodes.read(3, &page.next, 5), take).0.unwrap();
        let removal = json!({"key": "0", "collection": entry.collection, "entry": 0, "removed": true});
        assert_eq!(json!(waited.changes), json!([removal]));

        call!(nodes, "0", wipe());
        sleep(SETTLE).await;
        let erased =
            json!({"erased": "5feceb66ffc86f38d952786c6d696c79c2dbc239dd4e91b46729d73a27fb57e9", "removed": true});
        assert_eq!(json!(nodes.read(2, &page.next, 5).await.unwrap().changes), json!([erased]));
    });
}

#[test]
fn read_without_a_feed_or_with_a_bad_position_is_refused() {
    with_nodes(1, async |nodes| {
        let refusal = async |after: &str, limit| nodes.read(0, after, limit).await.unwrap_err();
        assert_eq!(refusal(FEED_START, 1).await, 404);
        nodes.create_feed().await;
        let next = nodes.read(0, FEED_START, 1).await.unwrap().next;
        for (after, limit) in [("", 1), ("?", 1), (FEED_START, 0), (FEED_START, 1_001)] {
            assert_eq!(refusal(after, limit).await, 400);
        }
        let mut restored = abide_model::feed::FeedCursor::parse(&next).unwrap();
        restored.origin.push('0');
        assert_eq!(refusal(&restored.to_string(), 1).await, 409);
        nodes.drop_feed().await.unwrap();
        nodes.create_feed().await;
        assert_eq!(refusal(&next, 1).await, 410);
    });
}
