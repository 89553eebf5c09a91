//! The replicas of one driver: their inputs and outputs, leadership, checkpoints and snapshots.
//!
//! Other components read a [`Partition`] directly, but change it only through [`Replicas`], which tracks pending
//! outputs.

mod backup_log;
mod changes;
mod checkpoint;
mod compaction;
mod evidence;
mod leadership;
mod lifecycle;
mod meta;
mod review;
mod rounds;
mod snapshots;
mod status;
mod successor;
mod sweeper;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use abide_model::command::Command;
use abide_model::id::{NodeId, PartitionId, PartitionKey};
use abide_partition::{ChangedRows, FeedRequest, Input, Output, Partition, PartitionError};
use abide_storage::{Overlay, StateStore};
use tokio::time::Instant;

use super::disk::{Disk, LogFetch};
use super::fatal::Fatal;
use super::index::DriverIndex;
use super::periodic::Periodic;
use super::settings::DriverSettings;
use super::shared::Shared;
use crate::clock;
use crate::cluster::{Cluster, node_of};
use crate::deployments::DeploymentPublisher;
use crate::metrics::DriverMetrics;
pub(crate) use backup_log::LogPage;
use changes::ChangeReporter;
use checkpoint::Checkpoints;
use compaction::Rewrite;
pub(crate) use compaction::{RewriteError, RewriteResponder, TrimDelay, TrimRequest};
pub(super) use leadership::REPORT_AGE_MAX;
pub(super) use lifecycle::Presence;
pub(super) use review::Review;
use rounds::{ReadNames, Rounds};
use snapshots::{Exports, Restores};
pub(crate) use snapshots::{FinishedExport, Load, Loaded, Sending, SnapshotSender};
pub(super) use successor::BEHIND_MAX;
use sweeper::Sweeper;
#[cfg(test)]
pub(super) use sweeper::tests::GatedState;

pub(super) struct Replicas {
    open: BTreeMap<PartitionId, LocalReplica>,
    state: Arc<dyn StateStore>,
    driver: DriverIndex,
    /// The node's settings, with this driver's share of [`DriverSettings::overlay_bytes`].
    settings: DriverSettings,
    checkpoints: Checkpoints,
    /// The partition and generation of each checkpoint in flight.
    checkpointing: Vec<(PartitionId, u8)>,
    sweeper: Sweeper,
    /// Only the first driver rewrites the stores.
    rewrite: Option<Rewrite>,
    snapshot_sender: Option<SnapshotSender>,
    restores: Restores,
    read_names: ReadNames,
    changes: ChangeReporter,
    review: Periodic,
    /// Commands proposed since the last batch began.
    proposed: usize,
    /// Whether the meta tables changed since they were last published.
    meta_changed: bool,
    /// The revision of the cluster's settings that the replicas have received.
    meta_revision: u64,
    /// The latest cut that the replicas have received.
    cut: u64,
    /// The feature level of new entries. It is never below the floor.
    features: u32,
    deployments: Option<DeploymentPublisher>,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

struct LocalReplica {
    partition: Partition,
    opened: Instant,
    /// Whether the partition may have outputs.
    dirty: bool,
    /// The time of the first proposal since the last apply.
    proposed_at: Option<Instant>,
    last_checkpoint: Instant,
    /// Commands applied since the last checkpoint.
    commands: usize,
    /// Applied index that is synced in the state store.
    durable: u64,
    /// A compaction waits for a checkpoint that reaches this index.
    checkpoint_goal: u64,
    /// The last index that was trimmed from the log store.
    stored_log_start: u64,
    rounds: Rounds,
    exports: Exports,
    leads_since: Option<Instant>,
    /// Consecutive comparisons in which its hash differed and no hash had a majority.
    disputes: u32,
    /// See [`crate::cluster::wire::ReplicaStatus::copy_of`].
    copy_of: Option<u64>,
    /// The replica has diverged and no longer answers requests.
    condemned: bool,
    /// The term of a newer leader, which the partition learns only after its write is durable.
    deposed: Option<u64>,
    /// The start of the last leadership transfer that the disk caused.
    handover_at: Option<Instant>,
    /// The term for which a leader last asked this replica to succeed it.
    offered_term: Option<u64>,
    /// The ticks that the write in flight has lasted.
    stalled_ticks: u32,
}

impl LocalReplica {
    fn handle(&mut self, input: Input) -> Result<(), Fatal> {
        self.dirty = true;
        let (now, date) = clock::now_and_wall();
        self.partition.set_date(date);
        Ok(self.partition.handle(input, now)?)
    }

    fn leadership(&self) -> Option<u64> {
        self.partition.leading().filter(|_| !self.condemned && self.deposed.is_none())
    }
}

impl Replicas {
    pub(super) fn new(
        shared: &Shared,
        driver: DriverIndex,
        state: &Arc<dyn StateStore>,
        snapshot_sender: Option<SnapshotSender>,
        deployments: Option<DeploymentPublisher>,
        now: Instant,
    ) -> Self {
        let Shared { settings, cluster, metrics, .. } = shared;
        // Drivers without a partition get no share of the memory.
        let busy_drivers = driver.count.min(settings.partitions.max(1) as usize);
        let settings = DriverSettings { overlay_bytes: settings.overlay_bytes / busy_drivers, ..settings.clone() };
        Self {
            open: BTreeMap::new(),
            state: Arc::clone(state),
            driver,
            checkpoints: Checkpoints::start(Arc::clone(state), cluster.clone(), settings.writers),
            sweeper: Sweeper::start(Arc::clone(state), settings.writers),
            checkpointing: Vec::new(),
            rewrite: None,
            snapshot_sender,
            restores: Restores::default(),
            read_names: ReadNames::new(settings.node, settings.start),
            changes: ChangeReporter::new(cluster),
            review: Periodic::new(review::INTERVAL, now),
            proposed: 0,
            meta_changed: true,
            meta_revision: 0,
            cut: 0,
            // Without a meta group no other build shares the log.
            features: if settings.meta { abide_model::codec::FLOOR.into() } else { abide_model::codec::features() },
            settings,
            deployments,
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    pub(super) fn partition_of(&self, key: PartitionKey) -> PartitionId {
        PartitionId::of(key, self.settings.partitions)
    }

    #[cfg(test)]
    pub(super) fn features(&self) -> u32 {
        self.features
    }

    /// Returns the partitions that this driver runs if the node has them, without meta.
    pub(super) fn assigned(&self) -> impl Iterator<Item = PartitionId> + use<> {
        let driver = self.driver;
        (0..self.settings.partitions).map(PartitionId).filter(move |id| driver.owns(*id))
    }

    /// Returns the number of partitions in the cluster.
    pub(super) fn partition_count(&self) -> u32 {
        self.settings.partitions
    }

    pub(super) fn ids(&self) -> Vec<PartitionId> {
        self.open.keys().copied().collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PartitionId, &Partition)> {
        self.open.iter().map(|(id, local)| (*id, &local.partition))
    }

    pub(super) fn get(&self, id: PartitionId) -> Option<&Partition> {
        self.open.get(&id).map(|local| &local.partition)
    }

    /// Panics unless this node has a replica of the partition.
    pub(super) fn partition(&self, id: PartitionId) -> &Partition {
        &self.open[&id].partition
    }

    /// Returns the applied tables. Panics unless this node has a replica of the partition.
    pub(super) fn view(&self, id: PartitionId) -> &Overlay {
        self.partition(id).view()
    }

    /// Returns whether a replica exists here and has not diverged.
    pub(super) fn is_readable(&self, id: PartitionId) -> bool {
        self.open.get(&id).is_some_and(|local| !local.condemned)
    }

    /// Returns the term in which this node leads the partition with complete tables.
    pub(super) fn leadership(&self, id: PartitionId) -> Option<u64> {
        self.open.get(&id)?.leadership()
    }

    pub(super) fn leads(&self, id: PartitionId) -> bool {
        self.leadership(id).is_some()
    }

    /// Passes an input to the partition's replica, if there is one.
    pub(super) fn handle(&mut self, id: PartitionId, input: Input) -> Result<(), Fatal> {
        let Some(local) = self.open.get_mut(&id) else { return Ok(()) };
        local.handle(input)
    }

    pub(super) fn feed(&mut self, id: PartitionId, request: FeedRequest) -> Option<ChangedRows> {
        self.open.get_mut(&id)?.partition.feed(request)
    }

    pub(super) fn broadcast(&mut self, input: impl Fn() -> Input) -> Result<(), Fatal> {
        self.open.values_mut().try_for_each(|local| local.handle(input()))
    }

    /// Proposes a command if this node leads the partition, and drops it otherwise.
    pub(super) fn propose(&mut self, id: PartitionId, command: Command) -> Result<(), Fatal> {
        self.follow_node()?;
        let Some(local) = self.open.get_mut(&id).filter(|local| local.partition.leading().is_some()) else {
            return Ok(());
        };
        local.proposed_at.get_or_insert_with(Instant::now);
        self.proposed += 1;
        local.handle(Input::Propose(command))
    }

    /// Passes a new cut and new settings of the cluster to the replicas. Another driver may have received them, and a
    /// command may already depend on them, so this runs before every proposal.
    pub(super) fn follow_node(&mut self) -> Result<(), Fatal> {
        let number = self.cluster.cut();
        if number > self.cut {
            self.cut = number;
            self.broadcast(|| Input::Cut { number })?;
        }
        if self.cluster.wanted_revision() == self.meta_revision { Ok(()) } else { self.follow_meta() }
    }

    /// Returns the number of commands proposed since the last call.
    pub(super) fn take_proposed(&mut self) -> usize {
        std::mem::take(&mut self.proposed)
    }

    /// Advances raft's time.
    pub(super) fn tick(&mut self) -> Result<(), Fatal> {
        let has_peers = self.cluster.wanted().nodes.len() > 1;
        if has_peers {
            self.follow_remote_watchers();
        }
        for local in self.open.values_mut() {
            // A replica with a write in flight skips ticks, because it would otherwise process them all at once.
            if local.partition.is_writing() {
                local.postpone_election()?;
            } else {
                local.handle(Input::Tick)?;
            }
            // Other nodes forward requests even before they have replicas.
            if has_peers {
                local.partition.remember();
            }
        }
        Ok(())
    }

    /// Makes each group probe its replicas on `node`, because messages to them are being lost.
    pub(super) fn on_disconnect(&mut self, node: NodeId) -> Result<(), Fatal> {
        for local in self.open.values_mut() {
            let members = local.partition.members();
            for replica in members.all().into_iter().filter(|replica| node_of(*replica) == node) {
                local.handle(Input::Unreachable { replica })?;
                local.handle(Input::LeaderGone { replica })?;
            }
        }
        Ok(())
    }

    pub(super) fn fetch(&mut self, fetch: LogFetch, disk: &mut Disk) -> Result<(), Fatal> {
        let Some(entries) = disk.fetch(fetch)? else { return Ok(()) };
        self.handle(fetch.partition, Input::Fetched { low: fetch.low, entries })
    }

    pub(super) fn retry_fetches(&mut self, disk: &mut Disk) -> Result<(), Fatal> {
        disk.take_deferred().into_iter().try_for_each(|fetch| self.fetch(fetch, disk))
    }

    pub(super) fn on_written(&mut self, id: PartitionId) -> Result<(), Fatal> {
        let Some(local) = self.open.get_mut(&id) else { return Ok(()) };
        if local.partition.is_writing() {
            let log_start = local.partition.log_start();
            self.metrics.trimmed(log_start.saturating_sub(local.stored_log_start));
            local.stored_log_start = log_start;
            local.stalled_ticks = 0;
        }
        local.handle(Input::Persisted)
    }

    pub(super) fn on_applied(&mut self, id: PartitionId, index: u64, commands: usize) {
        self.metrics.applied(commands);
        self.meta_changed |= id == PartitionId::META;
        self.cluster.note_applied(id, index);
        let Some(local) = self.open.get_mut(&id) else { return };
        local.commands += commands;
        // A replay may contain cuts that the stored tables lack. A new cut with such a number would save nothing.
        if local.partition.last_cut() > self.cut {
            self.cluster.note_cut(local.partition.last_cut());
        }
        if local.partition.leading().is_some() {
            self.metrics.entry_proposed(commands);
            if let Some(at) = local.proposed_at.take() {
                self.metrics.committed(at.elapsed());
            }
        }
    }

    pub(super) fn has_work(&self, now: Instant) -> bool {
        self.open.values().any(|local| local.dirty || local.rounds.is_due(now))
    }

    pub(super) fn any_dirty(&self) -> bool {
        self.open.values().any(|local| local.dirty)
    }

    pub(super) fn is_dirty(&self, id: PartitionId) -> bool {
        self.open.get(&id).is_some_and(|local| local.dirty)
    }

    pub(super) fn mark_dirty(&mut self, id: PartitionId) {
        self.open.entry(id).and_modify(|local| local.dirty = true);
    }

    pub(super) fn mark_clean(&mut self, id: PartitionId) {
        self.open.entry(id).and_modify(|local| local.dirty = false);
    }

    /// Returns the first partition after `previous` that may have outputs.
    pub(super) fn next_dirty(&self, previous: Option<PartitionId>) -> Option<PartitionId> {
        let start = previous.map_or(Bound::Unbounded, Bound::Excluded);
        self.open.range((start, Bound::Unbounded)).find(|(_, local)| local.dirty).map(|(id, _)| *id)
    }

    /// Returns the next output, and turns waiting proposals into entries.
    pub(super) fn poll_output(&mut self, id: PartitionId) -> Result<Option<Output>, PartitionError> {
        let Some(local) = self.open.get_mut(&id) else { return Ok(None) };
        local.partition.poll_output()
    }

    /// Returns the next output without creating entries.
    pub(super) fn take_output(&mut self, id: PartitionId) -> Option<Output> {
        self.open.get_mut(&id)?.partition.take_output()
    }

    /// Returns whether a leader waits for the disk, so that new requests could only queue.
    pub(super) fn is_stalled(&self, disk: &Disk) -> bool {
        disk.is_writing()
            && self.open.values().any(|local| local.partition.is_writing() && local.leadership().is_some())
    }

    /// Returns whether a command from another partition may queue. A busy disk is nearly always writing, so a stall alone
    /// is no reason to drop it.
    pub(super) fn has_room_for_proposal(&self, id: PartitionId, disk: &Disk) -> bool {
        let is_full = self.is_stalled(disk) && self.get(id).is_some_and(Partition::has_full_write);
        !is_full && !self.is_flooded()
    }

    /// Returns whether checkpoints are so far behind that new work must wait.
    pub(super) fn is_over_budget(&self) -> bool {
        self.overlay_bytes() > 2 * self.settings.overlay_bytes
    }

    /// Returns whether checkpoints are so far behind that entries and deliveries from other nodes are dropped. The
    /// limit is above that for requests, because dropped messages have to be sent again.
    fn is_flooded(&self) -> bool {
        self.overlay_bytes() > 3 * self.settings.overlay_bytes
    }

    fn overlay_bytes(&self) -> usize {
        self.open.values().map(|local| local.partition.view().bytes()).sum()
    }

    /// Returns whether this node has room for more entries of a partition that it follows. Meta is small and always has
    /// room.
    pub(super) fn has_room_for_entries(&self, partition: PartitionId) -> bool {
        // A replica that the quorum needs goes on, so that purges commit. New invocations are refused meanwhile.
        let saves_space = self.cluster.space().is_critical()
            && self.cluster.full_voter(&self.open[&partition].partition.members()).is_none();
        partition == PartitionId::META || !(saves_space || self.is_flooded())
    }

    /// Stops the background threads and writes the tables, so that the next start replays nothing.
    pub(super) fn close(&mut self) -> Result<(), Fatal> {
        self.rewrite = None;
        self.sweeper.finish();
        self.checkpoints.finish(&mut self.open)
    }
}

#[cfg(test)]
impl Replicas {
    pub(super) fn partition_mut(&mut self, id: PartitionId) -> &mut Partition {
        &mut self.open.get_mut(&id).unwrap().partition
    }

    pub(super) fn set_overlay_bytes(&mut self, bytes: usize) {
        self.settings.overlay_bytes = bytes;
    }

    pub(super) fn make_review_due(&mut self) {
        self.review.make_due();
    }
}
