//! Opens replicas from disk, creates them when their group addresses them, and deletes them when it removes them.

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_model::id::{PartitionId, ReplicaId};
use abide_model::table::Applied;
use abide_model::view::View as _;
use abide_partition::{Input, Partition, PartitionSettings};
use abide_storage::{
    GENERATIONS, HardState, LogPosition, LogReset, LogWrite, Overlay, Owner, RecoveredLog, generations,
};
use tokio::time::Instant;

use super::rounds::Rounds;
use super::snapshots::Exports;
use super::{LocalReplica, Replicas};
use crate::clock;
use crate::driver::disk::Disk;
use crate::driver::fatal::Fatal;
use crate::driver::settings::FOUNDER;

/// The local state of the replica that a message addresses.
pub(crate) enum Presence {
    Open,
    /// This node has no replica of the partition, or an older incarnation.
    Missing,
    /// The replica is outdated or cannot exist on this node.
    Invalid,
}

impl Replicas {
    pub(crate) fn open_all(&mut self, disk: &mut Disk) -> Result<(), Fatal> {
        let mut groups: Vec<PartitionId> = self.assigned().collect();
        groups.extend((self.settings.meta && self.driver.is_first()).then_some(PartitionId::META));
        let mut present = BTreeMap::new();
        for id in groups {
            let recovered = self.recover(id, disk)?;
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
            self.open_replica(id, replica, recovered, disk)?;
        }
        self.sweep_leftovers(&present)
    }

    /// Sweeps the rows of loads and sweeps that the previous process did not finish. `present` holds the current
    /// generation of each partition.
    fn sweep_leftovers(&mut self, present: &BTreeMap<PartitionId, u8>) -> Result<(), Fatal> {
        for (partition, generation) in generations(&*self.state)? {
            let id = PartitionId(partition);
            if present.get(&id).is_some_and(|present| *present != generation) {
                self.sweeper.sweep(id, generation);
            }
        }
        Ok(())
    }

    /// Reads the entries of a partition that its tables do not reflect yet.
    fn recover(&self, id: PartitionId, disk: &mut Disk) -> Result<RecoveredLog, Fatal> {
        let state = Arc::clone(&self.state);
        Ok(disk.store()?.recover_behind(id.0, &mut |generation| {
            let tables = Overlay::open(id.0, generation, Arc::clone(&state));
            // Opening the replica reports a read error.
            tables.get::<Applied>(&()).ok().flatten().map_or(0, |applied| applied.index)
        })?)
    }

    fn open_replica(
        &mut self,
        id: PartitionId,
        replica: ReplicaId,
        recovered: RecoveredLog,
        disk: &Disk,
    ) -> Result<(), Fatal> {
        let overlay = Overlay::open(id.0, recovered.generation, Arc::clone(&self.state));
        let settings = PartitionSettings {
            replica: replica.to_u64(),
            bootstrap_voters: vec![ReplicaId::first(FOUNDER).to_u64()],
            tail_bytes_max: self.settings.tail_bytes,
            election_ticks: self.settings.election_ticks,
            bounds: self.settings.bounds,
            build: self.settings.build,
            finished_bytes: self.settings.finished_bytes / self.settings.partitions.max(1) as usize,
            expiry_pause_ms: self.settings.expiry_pause_ms,
            ..PartitionSettings::single(id, self.settings.partitions)
        };
        let mut partition = Partition::open(settings, recovered, overlay)?;
        partition.handle(Input::Features(self.features), clock::now())?;
        partition.set_quotas(self.quotas());
        partition.handle(Input::Yield(!disk.is_healthy()), clock::now())?;
        let durable = partition.applied_index();
        self.cluster.note_applied(id, durable);
        self.cluster.note_cut(partition.last_cut());
        let local = LocalReplica {
            opened: Instant::now(),
            stored_log_start: partition.log_start(),
            partition,
            dirty: true,
            proposed_at: None,
            last_checkpoint: Instant::now(),
            commands: 0,
            durable,
            checkpoint_goal: 0,
            rounds: Rounds::default(),
            exports: Exports::default(),
            leads_since: None,
            disputes: 0,
            copy_of: None,
            condemned: false,
            deposed: None,
            handover_at: None,
            offered_term: None,
            stalled_ticks: 0,
        };
        let replaced = self.open.insert(id, local);
        // Only `remove` records that an id is used up, so it must have ended the previous replica.
        assert!(replaced.is_none(), "P9: a replica of {id} is replaced without its removal");
        self.cluster.set_hosted(id, true);
        Ok(())
    }

    pub(crate) fn presence(&self, id: PartitionId, replica: ReplicaId) -> Presence {
        let known = id == PartitionId::META || id.0 < self.settings.partitions;
        if !known || !self.settings.meta || replica.node != self.settings.node {
            return Presence::Invalid;
        }
        match self.get(id).map(|partition| ReplicaId::from_u64(partition.replica())) {
            Some(own) if own == replica => Presence::Open,
            Some(own) if own.incarnation >= replica.incarnation => Presence::Invalid,
            _ => Presence::Missing,
        }
    }

    /// Creates a replica. Returns `false` if this node has already used its incarnation.
    pub(crate) fn create(&mut self, id: PartitionId, replica: ReplicaId, disk: &mut Disk) -> Result<bool, Fatal> {
        let recovered = self.recover(id, disk)?;
        if recovered.owner.is_some_and(|owner| ReplicaId::from_u64(owner.replica).incarnation >= replica.incarnation) {
            return Ok(false);
        }
        tracing::info!(partition = %id, %replica, "replica created");
        self.open_replica(id, replica, recovered, disk)?;
        Ok(true)
    }

    /// Deletes the local replica after its group removed it. Its id stays recorded and is never reused (rule P9).
    ///
    /// Returns the generation of its rows for [`Replicas::sweep_removed`], or `None` if there was no replica.
    pub(crate) fn remove(&mut self, id: PartitionId, disk: &mut Disk) -> Result<Option<u8>, Fatal> {
        let Some(local) = self.open.remove(&id) else { return Ok(None) };
        self.cluster.set_hosted(id, false);
        let replica = local.partition.replica();
        tracing::info!(partition = %id, replica = %ReplicaId::from_u64(replica), "replica removed");
        let before = local.partition.generation();
        // Skip a generation, because a snapshot may be loading into the next one.
        let reset = LogReset { start: LogPosition::default(), generation: (before + 2) % GENERATIONS };
        let write = LogWrite {
            partition: id.0,
            // Its votes end with its replica id. A later replica here starts with an empty log and nothing committed.
            hard_state: Some(HardState::default()),
            reset: Some(reset),
            owner: Some(Owner { replica, removed: true }),
            ..LogWrite::default()
        };
        disk.overwrite(write)?;
        self.cluster.note_removed_replica(id, replica);
        Ok(Some(before))
    }

    /// Deletes the rows of a removed replica and of the snapshot that it was installing.
    pub(crate) fn sweep_removed(&mut self, id: PartitionId, generation: u8) {
        self.cancel_install(id);
        self.sweeper.sweep(id, generation);
    }
}
