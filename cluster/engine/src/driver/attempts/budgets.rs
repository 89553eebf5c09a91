//! The limits on attempts that hold for the whole node. All drivers share them behind one lock.

use std::sync::Arc;

use abide_model::id::{InvocationId, PartitionId};
use abide_sdk::Registry;
use parking_lot::Mutex;

use super::limits::ConcurrencyLimits;
use super::memory::AttemptMemory;
use crate::driver::index::{DriverIndex, owner_of};
use crate::driver::settings::DriverSettings;

pub(crate) type SharedBudgets = Arc<Mutex<AttemptBudgets>>;

pub(crate) struct AttemptBudgets {
    pub(super) limits: ConcurrencyLimits,
    pub(super) memory: AttemptMemory,
    /// By driver: the attempts that received a slot from another driver. The slots bound these lists.
    pub(super) granted: Vec<Vec<InvocationId>>,
    /// By driver: the number of accepted attempts.
    pub(super) accepted: Vec<usize>,
    partitions: u32,
    wake: Box<dyn Fn(usize) + Send>,
}

impl AttemptBudgets {
    /// `wake` makes the driver with that number run a pass.
    pub(crate) fn shared(
        settings: &DriverSettings,
        registry: &Registry,
        drivers: usize,
        wake: impl Fn(usize) + Send + 'static,
    ) -> SharedBudgets {
        metrics::gauge!("abide_flows_waiting_for_slots").set(0);
        Arc::new(Mutex::new(Self {
            limits: ConcurrencyLimits::new(settings.attempts, registry),
            memory: AttemptMemory::new(registry),
            granted: vec![Vec::new(); drivers],
            accepted: vec![0; drivers],
            partitions: settings.partitions,
            wake: Box::new(wake),
        }))
    }

    /// Changes the limits, and updates `own`, the calling driver's count of running and queued attempts. The whole
    /// difference is that driver's, because it adds and removes only attempts of its own partitions.
    pub(super) fn change_limits<T>(&mut self, own: &mut usize, change: impl FnOnce(&mut ConcurrencyLimits) -> T) -> T {
        let before = self.limits.count();
        let result = change(&mut self.limits);
        *own = (*own + self.limits.count()).saturating_sub(before);
        result
    }

    /// Passes attempts that received a slot to their drivers, and returns those of `own`.
    pub(super) fn distribute(&mut self, mut started: Vec<InvocationId>, own: DriverIndex) -> Vec<InvocationId> {
        started.retain(|invocation| {
            let driver = owner_of(PartitionId::of(invocation.partition_key, self.partitions), own.count);
            if driver == own.number {
                return true;
            }
            if self.granted[driver].is_empty() {
                (self.wake)(driver);
            }
            self.granted[driver].push(*invocation);
            false
        });
        started
    }
}
