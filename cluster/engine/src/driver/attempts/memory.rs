//! Bounds the memory that is loaded for attempts: arguments, state and journals.
//!
//! Each deployment has a budget for the bytes that it has not received yet. Native flows share one budget, and count
//! until they end or suspend. Further attempts wait here by id alone, and do not delay attempts of other budgets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use abide_host::StartAttempt;
use abide_model::command::Form;
use abide_model::id::InvocationId;
use abide_model::quota::FLOW_MEMORY;
use abide_sdk::Registry;
use abide_sdk::host::{StoredJournal, Weight};

use super::delegations;
use crate::driver::load::journal;

/// The budget of one deployment. A larger attempt runs alone.
const BYTES_SOFT_MAX: usize = 16 << 20;
/// Smaller attempts are not counted.
const COUNTED_BYTES_MIN: usize = 64 << 10;

/// Time between checks for free memory.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The budgets of all deployments and of native flows.
pub(super) struct AttemptMemory {
    registry: Registry,
    deployments: BTreeMap<String, MemoryBudget>,
    native: MemoryBudget,
}

struct MemoryBudget {
    bytes_max: usize,
    bytes: Arc<AtomicUsize>,
    waiting: VecDeque<InvocationId>,
    /// Set while attempts wait. Idle native flows then suspend early.
    contended: Arc<AtomicBool>,
}

impl MemoryBudget {
    fn new(bytes_max: usize) -> Self {
        Self { bytes_max, bytes: Arc::default(), waiting: VecDeque::new(), contended: Arc::default() }
    }

    fn publish_contention(&self) {
        self.contended.store(!self.waiting.is_empty(), Ordering::Relaxed);
    }

    fn is_free(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) < self.bytes_max
    }
}

impl AttemptMemory {
    pub(super) fn new(registry: &Registry) -> Self {
        let mut memory =
            Self { registry: registry.clone(), deployments: BTreeMap::new(), native: MemoryBudget::new(0) };
        memory.set_flow_memory(FLOW_MEMORY.number(None));
        memory.set_gauges();
        memory
    }

    /// Sets the budget of native flows, in bytes.
    pub(super) fn set_flow_memory(&mut self, bytes: u64) {
        self.native.bytes_max = usize::try_from(bytes).unwrap_or(usize::MAX);
    }

    /// Publishes the use of the budget of native flows.
    #[expect(clippy::cast_precision_loss, reason = "both numbers are far below 2^53")]
    pub(super) fn set_gauges(&self) {
        metrics::gauge!("abide_flow_memory_bytes").set(self.native.bytes.load(Ordering::Relaxed) as f64);
        metrics::gauge!("abide_flows_waiting_for_memory").set(self.native.waiting.len() as f64);
    }

    fn all(&mut self) -> impl Iterator<Item = &mut MemoryBudget> {
        self.deployments.values_mut().chain([&mut self.native])
    }

    /// Charges an attempt to its budget. If the budget is exhausted, queues the attempt's id and returns `false`.
    pub(super) fn admit(&mut self, attempt: &mut StartAttempt) -> bool {
        let invocation = attempt.work.id;
        // The attempt may be queued already, and must start only once.
        self.forget(|waiting| waiting == invocation);
        // Its argument is the first entry of its journal.
        let bytes = delegations::bytes(attempt).saturating_sub(attempt.work.input.len());
        // Replay of a stored journal keeps the small entries, and about one large one.
        let kept = |stored: &StoredJournal| {
            stored.entries() as usize * (StoredJournal::KEPT_BYTES_MAX + journal::ENTRY_BYTES)
                + journal::LOADED_BYTES_MAX
        };
        let bytes = bytes + attempt.stored.as_ref().map_or(0, kept);
        if bytes < COUNTED_BYTES_MIN || attempt.work.target.form() != Form::Flow {
            return true;
        }
        let service = &attempt.work.target.service;
        let code = match &attempt.version {
            Some(version) => self.registry.version(service, version),
            None => self.registry.get(service),
        };
        let Some(code) = code else { return true };
        let budget = match code.remote() {
            Some(_) => self
                .deployments
                .entry(code.descriptor().version.clone())
                .or_insert_with(|| MemoryBudget::new(BYTES_SOFT_MAX)),
            None => &mut self.native,
        };
        if !budget.is_free() {
            budget.waiting.push_back(invocation);
            budget.publish_contention();
            return false;
        }
        attempt.weight = Weight::with_contention(&budget.bytes, bytes, Some(Arc::clone(&budget.contended)));
        true
    }

    /// Dequeues the attempts that match `of`.
    pub(super) fn forget(&mut self, of: impl Fn(InvocationId) -> bool) {
        for budget in self.all() {
            budget.waiting.retain(|waiting| !of(*waiting));
            budget.publish_contention();
        }
    }

    /// Dequeues an invocation that matches `of` and whose budget has room. Its size is unknown until it is loaded.
    pub(super) fn next(&mut self, of: impl Fn(InvocationId) -> bool) -> Option<InvocationId> {
        let next = self.all().filter(|budget| budget.is_free()).find_map(|budget| {
            let place = budget.waiting.iter().position(|waiting| of(*waiting))?;
            budget.waiting.remove(place)
        });
        self.all().for_each(|budget| budget.publish_contention());
        if next.is_none() {
            self.deployments.retain(|_, budget| !budget.waiting.is_empty() || budget.bytes.load(Ordering::Relaxed) > 0);
        }
        next
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.deployments.values().chain([&self.native]).any(|budget| !budget.waiting.is_empty())
    }
}
