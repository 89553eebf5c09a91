//! Delivers the messages that were in flight between the parents.
//!
//! A message does not name its sender, so it cannot move to the outbox of the right child. From another outbox, the
//! sender's later messages could overtake it. The machine therefore applies it to its target before any node runs.
//!
//! Messages that result from this wait in the children's outboxes, so they arrive after all earlier ones. Effects are
//! dropped as on a follower, because the first leader finds its work in the tables.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_machine::{Machine, SavedSender};
use abide_model::codec;
use abide_model::command::{Body, Command, Deliver, OutboxBody, OutboxMessage};
use abide_model::id::{Millis, PartitionId};
use abide_model::quota::Quotas;
use abide_model::table::{Applied, AppliedRow, Direction, Outbox, Sequences, Settings, Table};
use abide_model::view::{RawView, ReadError, View as _};
use abide_storage::{Overlay, StateStore};
use bytes::Bytes;

use super::{BATCH_BYTES_SOFT_MAX, PartitionSplit};
use crate::rewrite::{PAGE_ROWS, checkpoint, put};
use crate::{RestoreError, error};

/// The sender of all deliveries. The meta group sends no messages, so the children's own numbers are unaffected.
const SENDER: PartitionId = PartitionId::META;

pub(crate) struct OutboxDrain<'a> {
    pub(crate) store: &'a Arc<dyn StateStore>,
    pub(crate) split: PartitionSplit,
    /// The feature level of the restored folder. Newer rules would rule out a rollback to the previous release.
    pub(crate) level: u32,
    /// The latest log time of any parent, so that no message arrives before it was sent.
    pub(crate) log_time: Millis,
}

impl OutboxDrain<'_> {
    /// Delivers all messages. The store must have the settings and the children's applied rows.
    pub(crate) fn run(&self) -> Result<(), RestoreError> {
        let meta = Overlay::new(PartitionId::META.0, Arc::clone(self.store));
        let quotas = quotas(&meta).map_err(error::rows(PartitionId::META))?;
        for sender in self.split.parents() {
            let outbox = self.split.parent_view(self.store, sender);
            let mut from = Outbox::whole().0.to_vec();
            loop {
                let page = page(&outbox, &from).map_err(error::rows(sender))?;
                let Some((last, _)) = page.last() else { break };
                from = [&last[..], &[0]].concat();
                for (child, messages) in self.address(sender, page).map_err(error::rows(sender))? {
                    self.deliver(sender, child, messages, quotas)?;
                }
            }
        }
        Ok(())
    }

    /// Groups the messages by their child, without those that only waited for their acknowledgement.
    fn address(
        &self,
        sender: PartitionId,
        page: Vec<(Bytes, Bytes)>,
    ) -> Result<BTreeMap<PartitionId, Vec<OutboxMessage>>, ReadError> {
        let mut addressed: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, value) in page {
            let (receiver, seq) = Outbox::decode_key(&key)?;
            let taken = self.split.parent_view(self.store, receiver).get::<Sequences>(&(Direction::Taken, sender))?;
            if taken.is_some_and(|taken| seq <= taken.last) {
                continue;
            }
            let message = Outbox::decode_value(&value)?;
            if matches!(message.body, Some(OutboxBody::Erase(_))) {
                for child in self.split.children(receiver) {
                    addressed.entry(child).or_default().push(message.clone());
                }
            } else {
                let hash = message.partition_key();
                let hash = hash.ok_or_else(|| ReadError(format!("message {seq} for {receiver} has no target")))?;
                addressed.entry(self.split.child_with(receiver, hash)?).or_default().push(message);
            }
        }
        Ok(addressed)
    }

    fn deliver(
        &self,
        sender: PartitionId,
        child: PartitionId,
        messages: Vec<OutboxMessage>,
        quotas: Quotas,
    ) -> Result<(), RestoreError> {
        let mut view = Overlay::new(child.0, Arc::clone(self.store));
        let applied = view.get::<Applied>(&()).map_err(error::rows(child))?.unwrap_or_default();
        let mut machine = Machine::new(child, self.split.restored, &applied);
        machine.advance_time(self.log_time);
        machine.set_version(codec::entry_version(self.level));
        machine.set_quotas(quotas);
        machine.set_saved_sender(SavedSender { partition: sender, partitions: self.split.saved });
        let sequence = Sequences::encode_key(&(Direction::Taken, SENDER));
        for message in messages {
            let delivery = Deliver { from: SENDER.0, first: 1, messages: vec![message], ..Deliver::default() };
            let command = Command::new(Body::Deliver(delivery));
            let mut writes = machine.apply(&view, command).map_err(error::rows(child))?.writes;
            // The number is never stored, so each delivery counts as the first.
            writes.retain(|write| write.key != sequence);
            view.apply(writes);
            if view.bytes() >= BATCH_BYTES_SOFT_MAX {
                checkpoint(&mut view)?;
            }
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
}

/// Returns the next rows of an outbox.
fn page(outbox: &dyn RawView, from: &[u8]) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    outbox.scan_raw(from, &Outbox::whole().1, &mut |key, value| {
        rows.push((Bytes::copy_from_slice(key), value.clone()));
        bytes += value.len();
        let is_full = rows.len() == PAGE_ROWS || bytes >= BATCH_BYTES_SOFT_MAX;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(rows)
}

pub(crate) fn quotas(meta: &dyn RawView) -> Result<Quotas, ReadError> {
    let rows = BTreeMap::from_iter(meta.all::<Settings>()?);
    Ok(Quotas::from_settings(|setting| setting.number(rows.get(setting.name).map(|row| row.value.as_str()))))
}
