//! Turns a filled store into a copy for tests. See [`CopyMark`].

use std::ops::ControlFlow;
use std::sync::Arc;

use abide_machine::Machine;
use abide_model::command::{Body, Command, Deliver, OutboxMessage};
use abide_model::hold::CopyMark;
use abide_model::id::{Millis, PartitionId};
use abide_model::quota::Quotas;
use abide_model::table::{AccessTokens, Applied, AppliedRow, Direction, Holds, Outbox, Sequences, Table};
use abide_model::view::{ReadError, View as _, Write, WriteOp};
use abide_model::{codec, level};
use abide_storage::{Overlay, StateStore};

use crate::rewrite::{PAGE_ROWS, checkpoint, put, update};
use crate::split::messages::quotas;
use crate::{Filled, RestoreError, applied, error, meta};

/// Bytes of messages or rows in memory after which they are written.
const BATCH_BYTES_SOFT_MAX: usize = 4 << 20;

/// Holds all stored work, and removes the tokens. The access policy stays, so a protected cluster remains closed.
pub(crate) fn mark_as_copy(store: &Arc<dyn StateStore>, filled: &mut Filled) -> Result<(), RestoreError> {
    let log_time = filled.report.partitions.iter().map(|restored| restored.log_time).max().unwrap_or_default();
    let mut meta_view = view(store, PartitionId::META);
    let quotas = quotas(&meta_view).map_err(error::rows(PartitionId::META))?;
    let copy = CopiedTables { store, count: filled.report.partition_count, level: filled.level, log_time, quotas };
    copy.deliver_all()?;
    let last_incarnation = copy.align_incarnations()?;

    let mut holds = meta_view.get::<Holds>(&()).map_err(error::rows(PartitionId::META))?.unwrap_or_default();
    let source = filled.report.from.clone();
    holds.copy = Some(CopyMark { source, as_of: log_time.0, last_incarnation, ..CopyMark::default() });
    holds.version += 1;
    meta_view.apply(vec![put::<Holds>(&(), &holds)]);
    checkpoint(&mut meta_view)?;
    update::<AccessTokens>(store, PartitionId::META, |_, name, _| {
        Ok(vec![Write { key: AccessTokens::encode_key(&name), op: WriteOp::Delete }])
    })?;
    filled.report.tokens.clear();
    // A meta group without restored rows has no log yet.
    if filled.log.iter().all(|write| write.partition != PartitionId::META.0) {
        applied::write(&**store, PartitionId::META, &applied::alone(AppliedRow::default(), meta::START))?;
        filled.log.push(applied::log(PartitionId::META, meta::START));
    }
    // An older build would ignore the mark, so it must refuse the folder.
    filled.level = filled.level.max(level::HOLDS.into());
    Ok(())
}

fn view(store: &Arc<dyn StateStore>, partition: PartitionId) -> Overlay {
    Overlay::new(partition.0, Arc::clone(store))
}

struct CopiedTables<'a> {
    store: &'a Arc<dyn StateStore>,
    count: u32,
    /// The feature level of the snapshots.
    level: u32,
    log_time: Millis,
    quotas: Quotas,
}

impl CopiedTables<'_> {
    fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.count).map(PartitionId)
    }

    /// Applies the messages in flight and those that they cause, because a later arrival would count as a new call.
    ///
    /// The outboxes keep their rows. Leaders send them again, and the receivers acknowledge them as duplicates.
    fn deliver_all(&self) -> Result<(), RestoreError> {
        let mut has_delivered = true;
        while std::mem::take(&mut has_delivered) {
            for sender in self.partitions() {
                for receiver in self.partitions() {
                    while let Some(delivery) = self.next_delivery(sender, receiver).map_err(error::rows(sender))? {
                        self.deliver(receiver, delivery)?;
                        has_delivered = true;
                    }
                }
            }
        }
        Ok(())
    }

    fn next_delivery(&self, sender: PartitionId, receiver: PartitionId) -> Result<Option<Deliver>, ReadError> {
        let taken = view(self.store, receiver).get::<Sequences>(&(Direction::Taken, sender))?.unwrap_or_default();
        let first = taken.last + 1;
        let mut messages: Vec<OutboxMessage> = Vec::new();
        let mut bytes = 0;
        let from = Outbox::encode_key(&(receiver, first));
        let to = Outbox::encode_key(&(receiver, u64::MAX));
        view(self.store, sender).scan_bytes::<Outbox>(&from, &to, &mut |_, message| {
            bytes += Outbox::encode_value(&message).len();
            messages.push(message);
            let is_full = messages.len() == PAGE_ROWS || bytes >= BATCH_BYTES_SOFT_MAX;
            if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        Ok((!messages.is_empty()).then_some(Deliver { from: sender.0, first, messages, cut: 0 }))
    }

    /// Drops the effects like a follower, because the first leader finds its work in the tables.
    fn deliver(&self, receiver: PartitionId, delivery: Deliver) -> Result<(), RestoreError> {
        let mut view = view(self.store, receiver);
        let applied = view.get::<Applied>(&()).map_err(error::rows(receiver))?.unwrap_or_default();
        let mut machine = Machine::new(receiver, self.count, &applied);
        machine.advance_time(self.log_time);
        machine.set_version(codec::entry_version(self.level));
        machine.set_quotas(self.quotas);
        for (first, message) in (delivery.first..).zip(delivery.messages) {
            let single = Deliver { from: delivery.from, first, messages: vec![message], cut: 0 };
            let outcome = machine.apply(&view, Command::new(Body::Deliver(single))).map_err(error::rows(receiver))?;
            view.apply(outcome.writes);
        }
        let applied = AppliedRow {
            log_time: machine.log_time().0,
            last_incarnation: machine.last_incarnation(),
            forgotten_version: machine.forgotten_version(),
            listed: machine.listed(),
            ..applied
        };
        view.apply(vec![put::<Applied>(&(), &applied)]);
        Ok(checkpoint(&mut view)?)
    }

    /// Lets all partitions continue after the highest incarnation of any, and returns that.
    fn align_incarnations(&self) -> Result<u64, RestoreError> {
        let mut rows = Vec::new();
        for partition in self.partitions() {
            rows.push(
                view(self.store, partition).get::<Applied>(&()).map_err(error::rows(partition))?.unwrap_or_default(),
            );
        }
        let last_incarnation = rows.iter().map(|row| row.last_incarnation).max().unwrap_or_default();
        for (partition, row) in self.partitions().zip(rows) {
            applied::write(&**self.store, partition, &AppliedRow { last_incarnation, ..row })?;
        }
        Ok(last_incarnation)
    }
}
