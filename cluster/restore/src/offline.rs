//! Applies commands to restored tables before any node runs.
//!
//! Effects are dropped as on a follower, because the first leader finds its work in the tables.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_model::codec;
use abide_model::command::{Body, Command, Deliver, Entry};
use abide_model::id::{Millis, PartitionId};
use abide_model::quota::Quotas;
use abide_model::table::{Direction, Outbox, Sequences, Table};
use abide_model::view::{ReadError, View as _};
use abide_partition::Replayer;
use abide_storage::{Overlay, StateStore};

use crate::rewrite::{PAGE_ROWS, checkpoint};
use crate::split::messages::quotas;
use crate::{RestoreError, error};

/// Bytes of messages or rows in memory after which they are written.
const BATCH_BYTES_SOFT_MAX: usize = 4 << 20;

/// The partitions of a filled store.
pub(crate) struct OfflineTables<'a> {
    pub(crate) store: &'a Arc<dyn StateStore>,
    count: u32,
    /// The feature level of the restored folder. Newer rules would rule out a rollback to the previous release.
    pub(crate) level: u32,
    /// The latest log time of any partition, so that no message arrives before it was sent.
    pub(crate) log_time: Millis,
    quotas: Quotas,
}

impl<'a> OfflineTables<'a> {
    /// The store must have the settings and the applied rows.
    pub(crate) fn open(
        store: &'a Arc<dyn StateStore>,
        count: u32,
        level: u32,
        log_time: Millis,
    ) -> Result<Self, RestoreError> {
        let meta = Overlay::new(PartitionId::META.0, Arc::clone(store));
        Ok(Self { store, count, level, log_time, quotas: quotas(&meta).map_err(error::rows(PartitionId::META))? })
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.count).map(PartitionId)
    }

    pub(crate) fn view(&self, partition: PartitionId) -> Overlay {
        Overlay::new(partition.0, Arc::clone(self.store))
    }

    pub(crate) fn apply(&self, partition: PartitionId, commands: Vec<Command>) -> Result<(), RestoreError> {
        let mut replayer =
            Replayer::open(partition, self.count, self.view(partition)).map_err(error::rows(partition))?;
        for command in commands {
            let entry = Entry {
                proposed_at: self.log_time.0,
                commands: vec![command],
                quotas: Some(self.quotas),
                ..Entry::default()
            };
            replayer.apply_unlogged(codec::entry_version(self.level), entry).map_err(error::rows(partition))?;
            if replayer.tables().bytes() >= BATCH_BYTES_SOFT_MAX {
                checkpoint(replayer.tables_mut())?;
            }
        }
        Ok(checkpoint(replayer.tables_mut())?)
    }

    /// Applies the messages in flight, and those that they cause.
    ///
    /// The outboxes keep their rows. Leaders send them again, and the receivers acknowledge them as duplicates.
    pub(crate) fn deliver_all(&self) -> Result<(), RestoreError> {
        let mut has_delivered = true;
        while std::mem::take(&mut has_delivered) {
            for sender in self.partitions() {
                for (receiver, sent) in self.sent(sender).map_err(error::rows(sender))? {
                    let next = || self.undelivered(sender, receiver, sent).map_err(error::rows(sender));
                    while let Some(deliveries) = Some(next()?).filter(|deliveries| !deliveries.is_empty()) {
                        self.apply(receiver, deliveries)?;
                        has_delivered = true;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the number of the last message to each receiver.
    fn sent(&self, sender: PartitionId) -> Result<BTreeMap<PartitionId, u64>, ReadError> {
        let rows = self.view(sender).all::<Sequences>()?;
        let sent = rows.into_iter().filter(|((direction, _), _)| *direction == Direction::Sent);
        Ok(sent.map(|((_, receiver), row)| (receiver, row.last)).collect())
    }

    /// Returns the deliveries of the next messages up to the number `sent`.
    fn undelivered(&self, sender: PartitionId, receiver: PartitionId, sent: u64) -> Result<Vec<Command>, ReadError> {
        let taken = self.view(receiver).get::<Sequences>(&(Direction::Taken, sender))?.unwrap_or_default().last;
        let mut deliveries = Vec::new();
        let mut bytes = 0;
        self.view(sender).scan::<Outbox>(
            &(receiver, taken.min(sent) + 1),
            &(receiver, sent + 1),
            &mut |(_, first), message| {
                bytes += Outbox::encode_value(&message).len();
                let delivery = Deliver { from: sender.0, first, messages: vec![message], cut: 0 };
                deliveries.push(Command::new(Body::Deliver(delivery)));
                let is_full = deliveries.len() == PAGE_ROWS || bytes >= BATCH_BYTES_SOFT_MAX;
                if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            },
        )?;
        Ok(deliveries)
    }
}
