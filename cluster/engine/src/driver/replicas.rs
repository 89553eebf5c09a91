//! Manages the local replicas. They are opened from disk, created when their group contacts them, and deleted when it removes
//! them.

use abide_host::{HostEvent, Refusal};
use abide_model::id::{NodeId, PartitionId, ReplicaId};
use abide_model::table::Applied;
use abide_model::view::View;
use abide_partition::{Input, Partition, PartitionSettings};
use abide_storage::{
    GENERATIONS, HardState, LogPosition, LogReset, LogStore, LogWrite, Overlay, Owner, RecoveredLog, StateStore,
    generations,
};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::Instant;

use super::answer::What;
use super::gauges::InvocationCounts;
use super::rounds::Rounds;
use super::snapshots::Exports;
use super::{Driver, Fatal, Slot};
use crate::clock;
use crate::cluster::node_of;

/// The node that founds a cluster: the first voter of every group.
pub const FOUNDER: NodeId = NodeId(1);

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Opens what the disk holds. The founding node has a replica of every group from the beginning.
    pub(super) fn open_replicas(&mut self) -> Result<(), Fatal> {
        let mut groups: Vec<PartitionId> = (0..self.settings.partitions).map(PartitionId).collect();
        groups.extend(self.settings.meta.then_some(PartitionId::META));
        let mut present = BTreeMap::new();
        for id in groups {
            let recovered = self.recover(id)?;
            present.insert(id, recovered.generation);
            let replica = match recovered.owner {
                Some(Owner { removed: true, replica }) => {
                    self.cluster.note_removed_replica(id, replica);
                    continue;
                }
                Some(Owner { replica, .. }) => ReplicaId::from_u64(replica),
                // This is the first start, or the folder predates replication.
                None if self.settings.node == FOUNDER => ReplicaId::first(FOUNDER),
                None => continue,
            };
            self.open_replica(id, replica, recovered)?;
        }
        self.sweep_rest(&present)
    }

    /// Removes what the last process left of snapshots that it was loading, and of rows that it was removing. `present` is the
    /// generation that the log of each partition names.
    fn sweep_rest(&mut self, present: &BTreeMap<PartitionId, u8>) -> Result<(), Fatal> {
        for (partition, generation) in generations(&*self.state)? {
            let id = PartitionId(partition);
            if present.get(&id).is_some_and(|present| *present != generation) {
                self.sweeper.sweep(id, generation);
            }
        }
        Ok(())
    }

    /// The log of a partition, without what its tables have already.
    fn recover(&mut self, id: PartitionId) -> Result<RecoveredLog, Fatal> {
        let state = Arc::clone(&self.state);
        Ok(self.log.store()?.recover_behind(id.0, &mut |generation| {
            let tables = Overlay::open(id.0, generation, Arc::clone(&state));
            // Why they cannot be read is said when the replica is opened.
            tables.get::<Applied>(&()).ok().flatten().map_or(0, |applied| applied.index)
        })?)
    }

    fn open_replica(&mut self, id: PartitionId, replica: ReplicaId, recovered: RecoveredLog) -> Result<(), Fatal> {
        let overlay = Overlay::open(id.0, recovered.generation, Arc::clone(&self.state));
        let settings = PartitionSettings {
            replica: replica.to_u64(),
            bootstrap_voters: vec![ReplicaId::first(FOUNDER).to_u64()],
            tail_bytes_max: self.settings.tail_bytes,
            election_ticks: self.settings.election_ticks,
            bounds: self.settings.bounds,
            finished_bytes: self.settings.finished_bytes / self.settings.partitions.max(1) as usize,
            ..PartitionSettings::single(id, self.settings.partitions)
        };
        let mut partition = Partition::open(settings, recovered, overlay)?;
        partition.handle(Input::Features(self.features), clock::now())?;
        partition.set_quotas(self.quotas());
        partition.handle(Input::Yield(!self.disk.is_healthy()), clock::now())?;
        let durable = partition.applied_index();
        self.cluster.note_applied(id, durable);
        self.cluster.note_cut(partition.last_cut());
        let slot = Slot {
            opened: Instant::now(),
            partition,
            dirty: true,
            proposed_at: None,
            last_checkpoint: Instant::now(),
            commands: 0,
            durable,
            rounds: Rounds::default(),
            exports: Exports::default(),
            leads_since: None,
            disputes: 0,
            copy_of: None,
            condemned: false,
            deposed: None,
            urged: None,
            invocations: InvocationCounts::default(),
        };
        self.slots.insert(id, slot);
        self.cluster.set_hosted(id, true);
        Ok(())
    }

    /// Makes sure that the replica a message is for exists, if it may: a group has taken it as a member and speaks to it
    /// for the first time. Whether it does.
    pub(super) fn host_replica(&mut self, id: PartitionId, replica: ReplicaId) -> Result<bool, Fatal> {
        let known = id == PartitionId::META || id.0 < self.settings.partitions;
        if !known || !self.settings.meta || replica.node != self.settings.node {
            return Ok(false);
        }
        if let Some(slot) = self.slots.get(&id) {
            let mine = ReplicaId::from_u64(slot.partition.replica());
            if mine.incarnation >= replica.incarnation {
                return Ok(mine == replica);
            }
            // The group has a newer one here, so it has let this one go.
            self.remove_replica(id)?;
        }
        let recovered = self.recover(id)?;
        if recovered.owner.is_some_and(|owner| ReplicaId::from_u64(owner.replica).incarnation >= replica.incarnation) {
            return Ok(false);
        }
        tracing::info!(partition = %id, %replica, "a replica begins");
        self.open_replica(id, replica, recovered)?;
        Ok(true)
    }

    /// Deletes the local replica after its group removed it. Its id stays recorded and is never reused (rule P9).
    pub(super) fn remove_replica(&mut self, id: PartitionId) -> Result<(), Fatal> {
        let Some(slot) = self.slots.remove(&id) else { return Ok(()) };
        self.cluster.set_hosted(id, false);
        let replica = slot.partition.replica();
        tracing::info!(partition = %id, replica = %ReplicaId::from_u64(replica), "a replica is removed");
        let before = slot.partition.generation();
        // The next generation may be being loaded for it.
        let reset = LogReset { start: LogPosition::default(), generation: (before + 2) % GENERATIONS };
        let write = LogWrite {
            partition: id.0,
            // Its votes end with its replica id. A later replica here starts with an empty log and nothing committed.
            hard_state: Some(HardState::default()),
            reset: Some(reset),
            owner: Some(Owner { replica, removed: true }),
            ..LogWrite::default()
        };
        // Drop the pending write of the removed replica.
        self.unwritten.writes.retain(|write| write.partition != id.0);
        self.log.commit(write)?;
        self.cluster.note_removed_replica(id, replica);
        self.lose(id, Refusal::Interrupted);
        self.forget_restore(id);
        self.sweeper.sweep(id, before);
        Ok(())
    }

    /// This node leads: requests for the partition are for it.
    pub(super) fn leading(&mut self, id: PartitionId, term: u64) -> Result<(), Fatal> {
        tracing::info!(partition = %id, term, "leading");
        if let Some(slot) = self.slots.get_mut(&id) {
            // An earlier leader's clock may have been ahead: what waits in the log was reckoned from it.
            clock::raise(slot.partition.log_time());
            slot.leads_since = Some(Instant::now());
            (slot.deposed, slot.urged) = (None, None);
            slot.rounds.void();
        }
        for shard in &mut self.outbox {
            shard.push(HostEvent::Leading { partition: id, leadership: term });
        }
        // Before requests come here: what threads do that have not heard of this leadership is refused.
        self.flush_host();
        self.cluster.leads(id, term, Some(self.settings.node));
        // Join a cut that began while the partition had no leader.
        self.handle(id, Input::Cut { number: self.cluster.cut() })
    }

    /// This node does not lead (any more).
    pub(super) fn following(&mut self, id: PartitionId, term: u64, leader: Option<u64>) -> Result<(), Fatal> {
        self.cluster.leads(id, term, leader.map(node_of));
        let led = self.slots.get_mut(&id).and_then(|slot| {
            slot.rounds.void();
            slot.proposed_at = None;
            (slot.deposed, slot.urged) = (None, None);
            slot.exports.clear();
            slot.leads_since.take()
        });
        if led.is_some() {
            tracing::info!(partition = %id, term, "no longer leading");
            self.cluster.leads_not(id, self.settings.node);
            self.lose(id, Refusal::Interrupted);
        }
        Ok(())
    }

    /// Hands leaderships over while the node is about to stop, as often as it gets them.
    pub(super) fn retire(&mut self) -> Result<(), Fatal> {
        if self.retiring.is_none() {
            return Ok(());
        }
        let statuses = self.cluster.statuses();
        // A node that stops as well would hand the leadership back.
        let stays =
            |replica| statuses.get(&node_of(replica)).is_none_or(|told| told.connected && !told.status.stopping);
        let mut left = false;
        for id in self.hosted() {
            let partition = &self.slots[&id].partition;
            if partition.leading().is_none() {
                continue;
            }
            let stats = partition.stats();
            let voters = &stats.members.voters;
            let heirs = stats.progress.iter().filter(|progress| progress.active && voters.contains(&progress.replica));
            let heirs = heirs.filter(|progress| stays(progress.replica));
            if let Some(heir) = heirs.max_by_key(|progress| progress.matched).copied() {
                left = true;
                self.handle(id, Input::Transfer { replica: heir.replica })?;
            }
        }
        if !left {
            for done in self.retiring.iter_mut().flat_map(std::mem::take) {
                let _ = done.send(());
            }
        }
        Ok(())
    }

    /// Drops all state that depends on leading the partition, and fails its waiting requests.
    pub(super) fn lose(&mut self, id: PartitionId, refusal: Refusal) {
        let partitions = self.settings.partitions;
        let of =
            |invocation: abide_model::id::InvocationId| PartitionId::of(invocation.partition_key, partitions) == id;
        self.waiters.lose(id, partitions, &refusal);
        for held in self.answers.lose(id) {
            match held.what {
                What::Answer { call, .. } => drop(call.responder.send(Err(Refusal::NotLeader))),
                What::Query(query) => query.refuse(Refusal::NotLeader),
                What::Activate(object) => self.not_leading(object),
            }
        }
        self.starts.retain(|invocation| !of(*invocation));
        self.loans.lose(of);
        self.carried.forget(of);
        let next = self.attempts.lose(of);
        self.starts.extend(next);
        for shard in &mut self.outbox {
            shard.push(HostEvent::Lost { partition: id });
        }
    }
}
