//! Applies committed entries outside of a raft group, with the same writes and hashes as a replica.

use abide_machine::{Machine, Transition};
use abide_model::command::{Command, Entry};
use abide_model::id::{Millis, PartitionId};
use abide_model::quota::Quotas;
use abide_model::table::{Applied, AppliedRow, Table as _};
use abide_model::view::{RawView, ReadError, View as _, Write, WriteOp};
use abide_storage::Overlay;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::partition::put_hashed;

/// A command at the moment before its writes take effect.
pub struct AppliedCommand<'a> {
    pub command: &'a Command,
    /// The tables without its writes.
    pub before: &'a dyn RawView,
    pub transition: &'a Transition,
}

/// The tables and the machine of one partition.
pub struct Replayer {
    machine: Machine,
    tables: Overlay,
    applied: AppliedRow,
    transition: Transition,
    hashed: Vec<u8>,
}

impl Replayer {
    /// Continues at the position that `tables` store.
    pub fn open(partition: PartitionId, partitions: u32, tables: Overlay) -> Result<Self, ReadError> {
        let applied = tables.get::<Applied>(&())?.unwrap_or_default();
        let machine = Machine::new(partition, partitions, &applied);
        Ok(Self { machine, tables, applied, transition: Transition::default(), hashed: Vec::new() })
    }

    #[must_use]
    pub fn applied(&self) -> &AppliedRow {
        &self.applied
    }

    #[must_use]
    pub fn tables(&self) -> &Overlay {
        &self.tables
    }

    /// Returns the tables with their position, for a checkpoint or an export.
    pub fn tables_mut(&mut self) -> &mut Overlay {
        let position = Write { key: Applied::encode_key(&()), op: WriteOp::Put(Applied::encode_value(&self.applied)) };
        self.tables.apply([position]);
        &mut self.tables
    }

    /// Applies the next entry of the log. `level` is its first byte.
    pub fn apply(
        &mut self,
        term: u64,
        level: u8,
        entry: Entry,
        observer: Option<&mut dyn FnMut(AppliedCommand<'_>)>,
    ) -> Result<(), ReadError> {
        self.applied.index += 1;
        self.applied.term = term;
        self.applied.cut = self.applied.cut.max(entry.cut);
        if !entry.commands.is_empty() {
            self.applied.entry_version = self.applied.entry_version.max(level.into());
        }
        self.run(level, entry, observer)?;
        self.applied.state_hash = xxh3_64_with_seed(&self.hashed, self.applied.state_hash);
        Ok(())
    }

    /// Applies commands that no log has, and keeps the index and the hash.
    pub fn apply_unlogged(&mut self, level: u8, entry: Entry) -> Result<(), ReadError> {
        self.run(level, entry, None)
    }

    fn run(
        &mut self,
        level: u8,
        entry: Entry,
        mut observer: Option<&mut dyn FnMut(AppliedCommand<'_>)>,
    ) -> Result<(), ReadError> {
        let Self { machine, tables, applied, transition, hashed } = self;
        machine.advance_time(Millis(entry.proposed_at));
        machine.set_version(level);
        machine.set_quotas(entry.quotas.unwrap_or(Quotas::IMPLIED));
        hashed.clear();
        hashed.extend_from_slice(&applied.index.to_be_bytes());
        for command in entry.commands {
            if let Some(observer) = &mut observer {
                machine.apply_into(tables, command.clone(), transition)?;
                observer(AppliedCommand { command: &command, before: tables, transition });
            } else {
                machine.apply_into(tables, command, transition)?;
            }
            transition.writes.iter().for_each(|write| put_hashed(hashed, write));
            tables.apply(transition.writes.drain(..));
        }
        crate::partition::copy_position(machine, applied);
        Ok(())
    }
}
