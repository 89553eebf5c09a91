//! Queues the erasures that this node has applied, until their keys are removed from the holds.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use abide_partition::ErasedShare;

use super::lock;

/// Size from which the oldest shares are dropped. The queue lasts only while the meta group has no quorum.
const QUEUE_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(crate) struct ErasedBacklog(Mutex<ShareQueue>);

#[derive(Default)]
struct ShareQueue {
    shares: VecDeque<Arc<ErasedShare>>,
    bytes: usize,
}

impl ErasedBacklog {
    pub(super) fn push(&self, share: &ErasedShare) {
        let mut queue = lock(&self.0);
        queue.bytes += size(share);
        queue.shares.push_back(Arc::new(share.clone()));
        while queue.bytes > QUEUE_BYTES_MAX {
            queue.pop();
        }
    }

    /// Returns the shares, oldest first. They stay queued, so a failed or cancelled reader loses none.
    pub(crate) fn all(&self) -> Vec<Arc<ErasedShare>> {
        lock(&self.0).shares.iter().cloned().collect()
    }

    /// Removes `share`, unless another reader was faster. Call it in the order of [`Self::all`].
    pub(crate) fn finish(&self, share: &Arc<ErasedShare>) {
        let mut queue = lock(&self.0);
        if queue.shares.front().is_some_and(|oldest| Arc::ptr_eq(oldest, share)) {
            queue.pop();
        }
    }
}

impl ShareQueue {
    fn pop(&mut self) {
        self.bytes -= self.shares.pop_front().map_or(0, |share| size(&share));
    }
}

fn size(share: &ErasedShare) -> usize {
    size_of::<ErasedShare>() + share.keys.service.len() + share.keys.key.len()
}
