//! The portions in which a new leader wakes the flows that wait for permits.

use abide_model::id::InvocationId;

use super::{InvocationModel, ModelStatus, PartitionModel};

const READ_MAX: usize = 1_024;
const WOKEN_MAX: usize = 128;
const PAUSE_MS: u64 = 100;

pub(super) struct WaiterPortion {
    waiting: Vec<InvocationId>,
    /// The first invocation of the next portion.
    next: Option<InvocationId>,
}

impl PartitionModel {
    pub(super) fn wake_first_waiters(&mut self) {
        let has_suspended = self.invocations.values().any(|inv| matches!(inv.status, ModelStatus::Suspended(_)));
        if let Some(first) = self.invocations.keys().next().filter(|_| has_suspended) {
            let portion = self.read_portion(*first);
            self.wake_portion(portion);
        }
    }

    /// Removes the due portions and reads them. A command reads them before any of its own changes.
    pub(super) fn take_due_waiters(&mut self) -> Vec<WaiterPortion> {
        let mut portions = Vec::new();
        while let Some((_, first)) = self.wakes.first().copied().filter(|(due, _)| *due <= self.log_time) {
            self.wakes.pop_first();
            self.counts.count("later portions of waiters");
            portions.push(self.read_portion(first));
        }
        portions
    }

    pub(super) fn wake_portion(&mut self, portion: WaiterPortion) {
        for id in portion.waiting {
            if self.invocations.get(&id).is_some_and(waits_for_permit) {
                self.start(id);
            }
        }
        if let Some(next) = portion.next {
            self.wakes.insert((self.log_time + PAUSE_MS, next));
        }
    }

    fn read_portion(&self, first: InvocationId) -> WaiterPortion {
        let mut waiting = Vec::new();
        for (read, (id, inv)) in self.invocations.range(first..).enumerate() {
            if read == READ_MAX || waiting.len() == WOKEN_MAX {
                return WaiterPortion { waiting, next: Some(*id) };
            }
            if waits_for_permit(inv) {
                waiting.push(*id);
            }
        }
        WaiterPortion { waiting, next: None }
    }
}

fn waits_for_permit(inv: &InvocationModel) -> bool {
    matches!(inv.status, ModelStatus::Suspended(_)) && inv.claims.iter().any(|claim| !claim.granted)
}
