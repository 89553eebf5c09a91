//! The records of invocations that operators have run again. No run lasts until their receipts expire.

use abide_model::id::InvocationId;
use abide_model::repeat::Repeat;
use bytes::Bytes;

use super::{PartitionModel, binary};

impl PartitionModel {
    /// Returns whether the order has confirmed each earlier repeat.
    pub(super) fn may_repeat(&self, repeat: &Repeat) -> bool {
        repeat.invocations().all(|ended| {
            let Some(id) = InvocationId::from_bytes(&ended.id) else { return true };
            let recorded = match self.kept.get(&id).filter(|kept| kept.ended_at == ended.ended_at) {
                Some(kept) => kept.repeated_as.clone(),
                None => self.repeats.get(&(id, ended.ended_at)).cloned().unwrap_or_default(),
            };
            recorded.is_empty() || recorded == ended.repeated_as
        })
    }

    /// Returns whether the repeat has removed a letter. The model searches for it, so it checks the proposer's search.
    pub(super) fn record_repeat(&mut self, repeat: &Repeat, new: InvocationId) -> bool {
        let letters = self.letters.len();
        for ended in repeat.invocations() {
            self.mark_repeated(&ended.id, ended.ended_at, new);
            self.letters.retain(|_, letter| {
                letter.invocation != ended.id || letter.failed_at != ended.ended_at || letter.was_cancelled
            });
        }
        self.letters.len() < letters
    }

    pub(super) fn mark_repeated(&mut self, id: &Bytes, ended_at: u64, new: InvocationId) {
        let Some(id) = InvocationId::from_bytes(id) else { return };
        if let Some(kept) = self.kept.get_mut(&id).filter(|kept| kept.ended_at == ended_at) {
            kept.repeated_as = binary(new);
        }
        self.repeats.insert((id, ended_at), binary(new));
    }
}
