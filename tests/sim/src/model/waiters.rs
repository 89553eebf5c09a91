//! The chunks in which a new leader wakes the work that waits for permits, for code, or for a condition of another build.

use abide_model::id::{InvocationId, PartitionKey};
use abide_model::permit::{LimitId, PermitClaim};
use abide_model::table::Expiry;

use super::timer::Timer;
use super::{InvocationModel, ModelStatus, PartitionModel};

const READ_MAX: usize = 1_024;
const WOKEN_MAX: usize = 128;
const PAUSE_MS: u64 = 100;

pub(super) struct WaiterChunk {
    waiting: Vec<InvocationId>,
    /// The first invocation of the next chunk.
    next: Option<InvocationId>,
}

impl PartitionModel {
    pub(super) fn wake_first_waiters(&mut self) {
        let rests =
            |inv: &InvocationModel| matches!(inv.status, ModelStatus::Suspended(_) | ModelStatus::BackingOff(_));
        let has_resting = self.invocations.values().any(rests);
        if let Some(first) = self.invocations.keys().next().filter(|_| has_resting) {
            let chunk = self.read_chunk(*first);
            self.wake_chunk(chunk);
        }
    }

    pub(super) fn rescan_if_dropped(&mut self, id: InvocationId, is_dropped: impl Fn(&PermitClaim) -> bool) {
        let build = &mut self.started_build;
        let Some(inv) = self.invocations.get(&id).filter(|inv| inv.waiting_build == build.mark()) else { return };
        if build.may_rescan && inv.claims.iter().any(|claim| !claim.granted && is_dropped(claim)) {
            build.may_rescan = false;
            build.salt += 1;
            let lowest = InvocationId { partition_key: PartitionKey(0), unique: 0 };
            self.wakes.insert((self.log_time + PAUSE_MS, lowest));
        }
    }

    /// Removes the due chunks and reads them. A command reads them before any of its own changes.
    pub(super) fn take_due_waiters(&mut self) -> Vec<WaiterChunk> {
        let mut chunks = Vec::new();
        while let Some(&(due, first)) = self.wakes.first()
            && self.is_swept(due, || Expiry::Waiters(first))
        {
            self.wakes.pop_first();
            self.counts.count("later chunks of waiters");
            chunks.push(self.read_chunk(first));
        }
        chunks
    }

    pub(super) fn wake_chunk(&mut self, chunk: WaiterChunk) {
        for id in chunk.waiting {
            let Some(inv) =
                self.invocations.get(&id).filter(|inv| is_waiter(inv, self.started_build.mark(), &mut Vec::new()))
            else {
                continue;
            };
            if let ModelStatus::BackingOff(due) = inv.status {
                self.counts.count("wakes for code");
                self.timers.remove(&Timer::retry(due, id));
                self.retry(id);
            } else {
                self.start(id);
            }
        }
        if let Some(next) = chunk.next {
            self.wakes.insert((self.log_time + PAUSE_MS, next));
        }
    }

    fn read_chunk(&self, first: InvocationId) -> WaiterChunk {
        let mut waiting = Vec::new();
        let mut asked = Vec::new();
        for (read, (id, inv)) in self.invocations.range(first..).enumerate() {
            if read == READ_MAX || waiting.len() == WOKEN_MAX {
                return WaiterChunk { waiting, next: Some(*id) };
            }
            if is_waiter(inv, self.started_build.mark(), &mut asked) {
                waiting.push(*id);
            }
        }
        WaiterChunk { waiting, next: None }
    }
}

fn is_waiter(inv: &InvocationModel, build: u64, asked: &mut Vec<LimitId>) -> bool {
    match inv.status {
        ModelStatus::Suspended(_) if inv.is_key_waiter && inv.seq.is_none() && inv.waiting_build != build => true,
        ModelStatus::Suspended(_) => inv.claims.iter().filter(|claim| !claim.granted).any(|claim| {
            let limit = &claim.request.limit;
            if build == 0 || inv.waiting_build != build || limit.max == 0 {
                return true;
            }
            let is_first = !asked.contains(&limit.id());
            asked.push(limit.id());
            is_first
        }),
        ModelStatus::BackingOff(_) => inv.awaits_code,
        _ => false,
    }
}
