//! Communicates with other nodes and drivers: frames, status reports and cuts.

mod board;
mod cuts;
mod frames;
mod queues;

use std::sync::Arc;
use std::time::Duration;

use abide_host::HostHandle;
use abide_model::command::{Body, Command};
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_partition::{Dropped, Message};
use tokio::time::Instant;

use super::attempts::Attempts;
use super::disk::Disk;
use super::fatal::Fatal;
use super::index::DriverIndex;
use super::periodic::Periodic;
use super::replicas::Replicas;
use super::shared::Shared;
use crate::clock;
use crate::cluster::wire::NodeStatus;
use crate::cluster::{Cluster, FrameSender, Route};
use crate::metrics::DriverMetrics;
pub(super) use board::StatusBoard;
use board::StatusPart;
pub use cuts::Unsaved;
use frames::OutgoingFrames;
pub(crate) use frames::{PeerInput, decode_frame};
pub(super) use queues::PeerQueues;

const STATUS_INTERVAL: Duration = Duration::from_millis(200);
/// The other drivers post their parts more often than the first one sends, so that the parts are recent.
const POST_INTERVAL: Duration = Duration::from_millis(40);
/// Maximum holds, and maximum slow calls, in one status.
const REPORTED_MAX: usize = 64;

pub(super) struct Peers {
    node: NodeId,
    /// See [`super::DriverSettings::start`].
    start: u64,
    /// See [`super::DriverSettings::build`].
    build: u64,
    partitions: u32,
    driver: DriverIndex,
    siblings: PeerQueues,
    board: StatusBoard,
    outgoing: OutgoingFrames,
    /// `None` on a node that cannot have peers.
    status: Option<Periodic>,
    unsaved: Option<Unsaved>,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

impl Peers {
    pub(super) fn new(
        shared: &Shared,
        driver: DriverIndex,
        sender: Option<Arc<dyn FrameSender>>,
        unsaved: Option<Unsaved>,
        now: Instant,
    ) -> Self {
        let Shared { settings, cluster, metrics, siblings, board, .. } = shared;
        let interval = if driver.is_first() { STATUS_INTERVAL } else { POST_INTERVAL };
        Self {
            node: settings.node,
            start: settings.start,
            build: settings.build,
            partitions: settings.partitions,
            driver,
            siblings: siblings.clone(),
            board: board.clone(),
            outgoing: OutgoingFrames::new(sender, settings.bounds.window),
            status: settings.meta.then(|| Periodic::new(interval, now)),
            unsaved,
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn driver(&self) -> DriverIndex {
        self.driver
    }

    pub(super) fn is_alone(&self) -> bool {
        self.cluster.is_alone()
    }

    /// Queues a raft message for the next [`Peers::flush`].
    pub(super) fn send(&mut self, partition: PartitionId, message: Message) {
        self.outgoing.raft_message(partition, message);
    }

    /// Proposes a command at the partition's leader, on any node. The command may be lost.
    pub(super) fn propose(&mut self, partition: PartitionId, body: Body, replicas: &mut Replicas) -> Result<(), Fatal> {
        if replicas.leads(partition) {
            return replicas.propose(partition, Command::new(body));
        }
        let is_led_by_sibling = !self.driver.owns(partition) && self.cluster.route(partition) == Route::Here;
        if is_led_by_sibling {
            self.siblings.send(PeerInput::Propose { partition, command: Box::new(Command::new(body)) });
        } else {
            self.outgoing.propose(&self.cluster, partition, body);
        }
        Ok(())
    }

    pub(super) fn flush(&mut self) {
        self.outgoing.flush();
    }

    pub(super) fn count_dropped(&self, dropped: Dropped) {
        self.metrics.message_dropped(dropped);
    }

    pub(super) fn on_status(&mut self, from: NodeId, status: NodeStatus, replicas: &mut Replicas) -> Result<(), Fatal> {
        let cut = status.cut;
        self.cluster.record_status(from, status);
        self.join_cut(cut, replicas)
    }

    pub(super) fn make_status_due(&mut self) {
        if let Some(status) = &mut self.status {
            status.make_due();
        }
    }

    /// Keeps the first driver from reporting a leadership of this driver that has changed.
    pub(super) fn on_leader_change(&mut self) {
        if !self.driver.is_first() {
            self.make_status_due();
        }
    }

    /// Sends this node's status to all nodes if a report is due. Drivers other than the first only post their part.
    pub(super) fn report_status(
        &mut self,
        stopping: bool,
        disk: &Disk,
        replicas: &mut Replicas,
        attempts: &Attempts,
        host: &HostHandle,
    ) -> Result<(), Fatal> {
        let now = Instant::now();
        if !self.status.as_mut().is_some_and(|status| status.take(now)) {
            return Ok(());
        }
        replicas.expire_exports()?;
        let own = StatusPart {
            replicas: replicas.statuses(&attempts.draining_partitions()),
            leads_any: replicas.leads_any(),
        };
        if !self.driver.is_first() {
            self.board.post(self.driver, own, now);
            return Ok(());
        }
        let Some(all) = self.board.complete(own, now) else {
            // Retry in the next pass, which is at most a tick away.
            self.make_status_due();
            return Ok(());
        };
        clock::follow(&self.cluster.clocks(), all.leads_any);
        let locality = host.locality();
        let containment = host.containment();
        let status = NodeStatus {
            boot: self.start,
            replicas: all.replicas,
            stopping,
            code: attempts.code(),
            disk_delay_ms: Millis::of(disk.delay()),
            addresses: self.cluster.unrecorded_addresses(),
            clock: clock::system().0,
            logs_ahead_ms: clock::ahead(),
            tokens_required_version: self.cluster.tokens_required_version(),
            tokens_configured: self.cluster.has_tokens_configured(),
            cut: self.cluster.cut(),
            quotas: self.cluster.exchange_quota_usage(),
            full: self.outgoing.full(),
            disk_low: self.cluster.space().is_low(),
            disk_free: self.cluster.space().free,
            disk_total: self.cluster.space().total,
            certificates: self.cluster.certificates().clone(),
            features: abide_model::codec::features(),
            watched: self.cluster.watched().partitions(),
            names: self.cluster.own_names().hashes(),
            backup: self.cluster.review_backup(),
            driver_loads: locality.take_peaks(),
            holds: containment.holds().own().into_iter().take(REPORTED_MAX).collect(),
            slow_calls: containment.slow_calls().into_iter().take(REPORTED_MAX).collect(),
            build: containment.crashes().facts().map_or(0, |facts| facts.build),
            access_rules: self.cluster.own_names().access_rules(),
            handlers_build: self.build,
            held_level: self.cluster.held_level(),
            lifted_level: self.cluster.lifted_level(),
            since_restart_ms: self.cluster.since_restart().map(Millis::of),
            awaits_steps: self.cluster.awaits_steps(),
            is_leaving: self.cluster.is_leaving(),
            awaits_admission: containment.holds().awaits_admission(),
            has_just_restarted: self.cluster.has_just_restarted(),
            symptom_ages_ms: self.cluster.symptom_ages_ms(),
            links: Some(self.cluster.review_links()),
        };
        locality.set_plan(super::locality::plan(&self.cluster, &status, self.partitions));
        for node in self.cluster.contacts() {
            self.outgoing.status(node, status.clone());
        }
        self.cluster.record_status(self.node, status);
        host.cluster_rules().set_peer_rules(self.cluster.rules_only_elsewhere());
        Ok(())
    }
}
