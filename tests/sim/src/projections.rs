//! Projects services into faulty sinks, and compares the sinks with the model (invariants I43 and L12).

mod sink;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_engine::shutdown::Stop;
use abide_engine::sink::{FolderLineage, Projection};
use abide_model::command::Body;
use abide_model::feed::FeedCommand;
use abide_model::id::PartitionId;
use abide_model::limits::{FEED_MARK_RETENTION_MS, FEED_PAGE_CHANGES_MAX};
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use self::sink::FaultySink;
use crate::app::meter::Meter;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Check, Invariant, check};

/// Flows, edits, streaming steps and expiry change the last two.
const SERVICES: [&str; 3] = ["Meter", "Cart", "Feed"];
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const START_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct ProjectionLoad<'a> {
    scenario: Scenario,
    cluster: &'a SimulatedCluster,
    monitor: &'a Monitor,
    sinks: BTreeMap<&'static str, Arc<FaultySink>>,
}

impl<'a> ProjectionLoad<'a> {
    pub(crate) fn new(scenario: Scenario, cluster: &'a SimulatedCluster, monitor: &'a Arc<Monitor>) -> Self {
        let sink = |service| (service, Arc::new(FaultySink::new(scenario, service, Arc::clone(monitor))));
        let sinks = SERVICES.into_iter().filter(|_| scenario.projects).map(sink).collect();
        Self { scenario, cluster, monitor, sinks }
    }

    /// Writes until the calm, and keeps the projections running forever.
    pub(crate) async fn run(&self) -> Check {
        if self.scenario.projects {
            let nodes = join_all((0..self.scenario.node_count).map(|place| self.project_on(place)));
            if self.scenario.skew_ms >= FEED_MARK_RETENTION_MS {
                self.expire_mark().await;
                nodes.await;
            } else {
                tokio::join!(biased; self.write(), nodes);
            }
        }
        pending().await
    }

    /// Lets a mark expire that follows more than a page of older changes.
    async fn expire_mark(&self) {
        let create = || self.cluster.with_engine(0, |engine| async move { engine.feeds().create("Meter").await });
        while !matches!(create().await, Ok(Ok(()))) {
            sleep(START_INTERVAL).await;
        }
        let mark = self.cluster.ask(0, |client| async move {
            client.object::<Meter>("old").fill(FEED_PAGE_CHANGES_MAX as u64 + 10).await?;
            client.object::<Meter>("old").vacate(0).await
        });
        assert!(matches!(mark.await, Ok(Ok(()))), "the node of this scenario has no faults");
        self.cluster.set_clock(0, Duration::from_millis(FEED_MARK_RETENTION_MS));
        sleep(START_INTERVAL).await;
    }

    /// Starts the projections in each process of a machine.
    async fn project_on(&self, place: usize) {
        loop {
            if place < self.cluster.len() {
                let sinks = self.sinks.clone().into_iter();
                let all = sinks.map(|(service, sink)| Projection { service: service.into(), sink }).collect();
                let lineage = FolderLineage { folder: place.to_string(), ..FolderLineage::default() };
                let _ = self
                    .cluster
                    .with_engine(place, |engine| engine.projections().run(all, &lineage, Stop::default()))
                    .await;
            }
            sleep(START_INTERVAL).await;
        }
    }

    async fn write(&self) {
        let mut rng = Rng::stream(self.scenario.seed, "meters");
        while !self.monitor.lock().is_calm {
            let place = rng.index(self.cluster.len());
            let key = rng.below(3).to_string();
            let tick = self.cluster.ask(place, |client| async move { client.object::<Meter>(key).tick().await });
            let _ = timeout(REQUEST_TIMEOUT, tick).await;
            if rng.chance(500) {
                // The leader then creates the feed again, and needs a new pass.
                let partition = PartitionId(rng.below(self.scenario.partition_count.into()) as u32);
                let body = Body::Feed(FeedCommand {
                    service: rng.pick(&SERVICES).into(),
                    drops: true,
                    ..FeedCommand::default()
                });
                let command =
                    self.cluster.with_engine(place, |engine| async move { engine.propose_in(partition, body).await });
                let _ = timeout(REQUEST_TIMEOUT, command).await;
            }
            sleep(rng.millis(1, 2 * self.scenario.think_ms)).await;
        }
    }

    /// Checks that each sink equals the objects and entries of its service.
    pub(crate) fn check_current(&self) -> Check {
        let seen = self.monitor.lock();
        self.sinks.iter().try_for_each(|(service, sink)| {
            let mut objects = BTreeMap::new();
            let mut entries = BTreeMap::new();
            for (id, object) in seen.history.model.parts.iter().flat_map(|part| &part.objects) {
                if id.service == *service && !object.fields.is_empty() {
                    objects.insert(id.key.clone(), object.fields.clone());
                    for (collection, key, value) in object.entries() {
                        entries.insert((id.key.clone(), collection, key.clone()), value.clone());
                    }
                }
            }
            let found = sink.stored.contents();
            let is_equal = found.objects.iter().map(|(key, row)| (key, &row.value)).eq(&objects)
                && found.entries.iter().map(|(key, row)| (key, &row.value)).eq(&entries);
            check(is_equal, Invariant::L12Projections, || {
                format!("the sink of {service} has {found:?} instead of {objects:?} and {entries:?}")
            })
        })
    }
}
