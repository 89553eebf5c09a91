//! Corrupts the state of snapshot transfers for the simulator's canaries.

use std::sync::atomic::Ordering;

use abide_model::id::PartitionId;
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::RestorePhase;
use crate::driver::replicas::Replicas;

impl Replicas {
    pub(crate) fn offers_export(&self, id: PartitionId) -> bool {
        self.open.get(&id).is_some_and(|local| local.exports.offered.is_some())
    }

    /// Resets the progress of outgoing snapshots, so that no extra log is kept for their receivers.
    pub(crate) fn hide_sent_bytes(&self) {
        for snapshot in self.open.values().flat_map(|local| &local.exports.in_flight) {
            snapshot.exported.bytes_read.store(0, Ordering::Relaxed);
        }
    }

    /// Makes interrupted loads appear to run forever.
    pub(crate) fn hide_interrupted_loads(&mut self) {
        for restore in self.restores.0.values_mut() {
            let RestorePhase::Loading(receiver) = &mut restore.phase else { continue };
            let (sender, replacement) = oneshot::channel();
            match receiver.try_recv() {
                Err(TryRecvError::Empty) => continue,
                Err(TryRecvError::Closed) => std::mem::forget(sender),
                Ok(loaded) => drop(sender.send(loaded)),
            }
            *receiver = replacement;
        }
    }
}
