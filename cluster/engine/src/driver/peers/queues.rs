//! Routes inputs from other nodes and drivers to the driver that they concern.

use std::sync::Arc;

use abide_model::id::PartitionId;
use crossbeam_channel::{Receiver, Sender};

use super::frames::PeerInput;
use crate::driver::index::owner_of;

/// Capacity of each driver's queue. Further inputs are dropped, and raft resends them.
const PEER_INPUTS_MAX: usize = 16_384;

/// The sending ends of the queues of peer inputs. Drivers also reach each other through them.
#[derive(Clone)]
pub(crate) struct PeerQueues(Arc<[Sender<PeerInput>]>);

impl PeerQueues {
    /// Creates a queue for each of `drivers`, and returns the receiving ends too.
    pub(crate) fn new(drivers: usize) -> (Self, Vec<Receiver<PeerInput>>) {
        let (senders, receivers): (Vec<_>, _) =
            (0..drivers).map(|_| crossbeam_channel::bounded(PEER_INPUTS_MAX)).unzip();
        (Self(senders.into()), receivers)
    }

    pub(crate) fn drivers(&self) -> usize {
        self.0.len()
    }

    /// Queues an input for the drivers that it concerns. Returns `false` if it was dropped.
    pub(crate) fn send(&self, input: PeerInput) -> bool {
        let partition = match &input {
            PeerInput::RaftMessage { partition, .. }
            | PeerInput::Propose { partition, .. }
            | PeerInput::BeginRestore { partition, .. } => *partition,
            PeerInput::GroupChange(change) => PartitionId(change.partition),
            // The other drivers learn of a cut from the shared view of the cluster.
            PeerInput::Status { .. } | PeerInput::Cut { .. } | PeerInput::Wake => PartitionId::META,
            PeerInput::Disconnected(node) => {
                let dropped = self.0.iter().filter(|queue| queue.try_send(PeerInput::Disconnected(*node)).is_err());
                return dropped.count() == 0;
            }
        };
        self.0[owner_of(partition, self.drivers())].try_send(input).is_ok()
    }

    /// Makes a driver run a pass.
    pub(crate) fn wake(&self, driver: usize) {
        // A driver with a full queue is about to run anyway.
        let _ = self.0[driver].try_send(PeerInput::Wake);
    }
}
