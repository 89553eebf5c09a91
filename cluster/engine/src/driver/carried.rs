//! Bounds the memory that is loaded for attempts: arguments, state and journals.
//!
//! Each deployment has a budget for the bytes that it has not received yet. Native flows share one budget, and count until
//! they end or suspend. Further attempts wait here by id alone, and do not delay attempts of other budgets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use abide_host::StartAttempt;
use abide_model::command::Form;
use abide_model::id::InvocationId;
use abide_model::quota::FLOW_MEMORY;
use abide_sdk::Registry;
use abide_sdk::attempt::{StoredJournal, Weight};

use super::load::journal;
use super::loans;

/// Bytes for one deployment. One attempt with more goes alone.
const BYTES_SOFT_MAX: usize = 16 << 20;
/// Attempts with fewer are not counted.
const COUNTED_BYTES_MIN: usize = 64 << 10;

/// How soon it is looked again whether there is room.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(2);

/// The budgets of all deployments and of native flows.
pub(super) struct Carried {
    registry: Registry,
    ways: BTreeMap<String, CarriedSender>,
    native: CarriedSender,
}

struct CarriedSender {
    bytes_max: usize,
    bytes: Arc<AtomicUsize>,
    waiting: VecDeque<InvocationId>,
    /// Set while attempts wait. Idle native flows then suspend early.
    contended: Arc<AtomicBool>,
}

impl CarriedSender {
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

impl Carried {
    pub(super) fn new(registry: &Registry) -> Self {
        let mut carried = Self { registry: registry.clone(), ways: BTreeMap::new(), native: CarriedSender::new(0) };
        carried.set_flow_memory(FLOW_MEMORY.number(None));
        carried.set_gauges();
        carried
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

    fn all(&mut self) -> impl Iterator<Item = &mut CarriedSender> {
        self.ways.values_mut().chain([&mut self.native])
    }

    /// Whether an attempt may go now; then it counts. Otherwise it is remembered, and may be dropped.
    pub(super) fn admit(&mut self, attempt: &mut StartAttempt) -> bool {
        let invocation = attempt.work.id;
        // It is started once, whichever way it came.
        self.forget(|waiting| waiting == invocation);
        // Its argument is the first entry of its journal.
        let bytes = loans::bytes(attempt).saturating_sub(attempt.work.input.len());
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
        let way = match code.remote() {
            Some(_) => {
                self.ways.entry(code.descriptor().version.clone()).or_insert_with(|| CarriedSender::new(BYTES_SOFT_MAX))
            }
            None => &mut self.native,
        };
        if !way.is_free() {
            way.waiting.push_back(invocation);
            way.publish_contention();
            return false;
        }
        attempt.weight = Weight::with_contention(&way.bytes, bytes, Some(Arc::clone(&way.contended)));
        true
    }

    /// Those attempts are over, or for another node to run.
    pub(super) fn forget(&mut self, of: impl Fn(InvocationId) -> bool) {
        for way in self.all() {
            way.waiting.retain(|waiting| !of(*waiting));
            way.publish_contention();
        }
    }

    /// Dequeues an invocation whose budget has room. Its size is unknown until it is loaded.
    pub(super) fn next(&mut self) -> Option<InvocationId> {
        let next = self.all().find_map(|way| way.is_free().then(|| way.waiting.pop_front()).flatten());
        self.all().for_each(|way| way.publish_contention());
        if next.is_none() {
            self.ways.retain(|_, way| !way.waiting.is_empty() || way.bytes.load(Ordering::Relaxed) > 0);
        }
        next
    }

    /// Whether any waits.
    pub(super) fn is_waited_for(&self) -> bool {
        self.ways.values().chain([&self.native]).any(|way| !way.waiting.is_empty())
    }
}
