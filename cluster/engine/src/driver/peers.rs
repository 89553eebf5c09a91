//! Communicates with other nodes: frames, status reports, cuts and the handover before a shutdown.

mod cuts;
mod frames;

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::{Body, Command};
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_partition::{Dropped, Message};
use abide_storage::{LogStore, StateStore};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::disk::Disk;
use super::fatal::Fatal;
use super::periodic::Periodic;
use super::replicas::Replicas;
use super::settings::DriverSettings;
use crate::clock;
use crate::cluster::wire::NodeStatus;
use crate::cluster::{Cluster, FrameSender};
use crate::metrics::DriverMetrics;
pub use cuts::Unsaved;
use frames::OutgoingFrames;
pub(crate) use frames::{PeerInput, decode_frame};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);

pub(super) struct Peers {
    node: NodeId,
    /// See [`DriverSettings::start`].
    start: u64,
    outgoing: OutgoingFrames,
    /// `None` on a node that cannot have peers.
    status: Option<Periodic>,
    unsaved: Option<Unsaved>,
    /// Set permanently when the node begins to stop. The senders are notified once no leadership is left to hand over.
    retiring: Option<Vec<oneshot::Sender<()>>>,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

impl Peers {
    pub(super) fn new(
        settings: &DriverSettings,
        sender: Option<Arc<dyn FrameSender>>,
        unsaved: Option<Unsaved>,
        cluster: &Cluster,
        metrics: &Arc<DriverMetrics>,
        now: Instant,
    ) -> Self {
        Self {
            node: settings.node,
            start: settings.start,
            outgoing: OutgoingFrames::new(sender, settings.bounds.window),
            status: settings.meta.then(|| Periodic::new(STATUS_INTERVAL, now)),
            unsaved,
            retiring: None,
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn is_alone(&self) -> bool {
        self.cluster.is_alone()
    }

    /// Queues a raft message for the next [`Peers::flush`].
    pub(super) fn send(&mut self, partition: PartitionId, message: Message) {
        self.outgoing.raft_message(partition, message);
    }

    /// Proposes a command at the partition's leader, on any node. The command may be lost.
    pub(super) fn propose(
        &mut self,
        partition: PartitionId,
        body: Body,
        replicas: &mut Replicas<impl StateStore>,
    ) -> Result<(), Fatal> {
        if replicas.leads(partition) {
            return replicas.propose(partition, Command::new(body));
        }
        self.outgoing.propose(&self.cluster, partition, body);
        Ok(())
    }

    pub(super) fn flush(&mut self) {
        self.outgoing.flush();
    }

    pub(super) fn count_dropped(&self, dropped: Dropped) {
        self.metrics.message_dropped(dropped);
    }

    pub(super) fn on_status(
        &mut self,
        from: NodeId,
        status: NodeStatus,
        replicas: &mut Replicas<impl StateStore>,
    ) -> Result<(), Fatal> {
        let cut = status.cut;
        self.cluster.record_status(from, status);
        self.join_cut(cut, replicas)
    }

    pub(super) fn make_status_due(&mut self) {
        if let Some(status) = &mut self.status {
            status.make_due();
        }
    }

    /// Sends this node's status to all nodes if a report is due.
    pub(super) fn report_status(
        &mut self,
        stopping: bool,
        disk: &Disk<impl LogStore>,
        replicas: &mut Replicas<impl StateStore>,
        attempts: &Attempts,
    ) -> Result<(), Fatal> {
        if !self.status.as_mut().is_some_and(|status| status.take(Instant::now())) {
            return Ok(());
        }
        replicas.expire_exports()?;
        clock::follow(&self.cluster.clocks(), replicas.leads_any());
        let status = NodeStatus {
            boot: self.start,
            replicas: replicas.statuses(),
            stopping: stopping || self.retiring.is_some(),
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
            backup: Some(self.cluster.backup().clone()),
        };
        for node in self.cluster.contacts() {
            self.outgoing.status(node, status.clone());
        }
        self.cluster.record_status(self.node, status);
        Ok(())
    }

    pub(super) fn begin_retirement(&mut self, done: oneshot::Sender<()>) {
        self.retiring.get_or_insert_default().push(done);
        // Report it at once, so that other nodes do not pick this one as a leader.
        self.make_status_due();
    }

    /// Hands over the leaderships of a retiring node, including those that it gains meanwhile.
    pub(super) fn continue_retirement(&mut self, replicas: &mut Replicas<impl StateStore>) -> Result<(), Fatal> {
        if let Some(waiting) = &mut self.retiring
            && !replicas.transfer_all()?
        {
            for done in waiting.drain(..) {
                let _ = done.send(());
            }
        }
        Ok(())
    }
}
