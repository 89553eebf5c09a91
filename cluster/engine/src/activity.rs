//! Handler statistics for the last 6 hours and a record of recent calls. Both are in memory and need no Prometheus.
//!
//! Each node counts the invocations that end where it leads, so the sum over all nodes covers the cluster. The log's
//! times give the latency, in whole milliseconds. A turn whose client waits may take less or never enter the log, so
//! the node that receives the call measures it.
//!
//! The same code feeds the handlers' metrics, so Prometheus, the UI and the command agree.

mod calls;
mod erased;
mod habits;
mod latency;
mod requests;
mod saved;
mod signals;
mod slots;
mod streak;
mod unfinished;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use abide_api::Activity as Document;
use abide_inspect::RecentCall;
use abide_model::command::{Form, Outcome, OutcomeKind, Target};
use abide_model::effect::Origin;
use abide_model::id::{InvocationId, Millis, PartitionId};
use abide_model::wording::is_unreadable_argument;
use abide_partition::ErasedShare;
use parking_lot::RwLock;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::clock;
use crate::config::PROBLEM_AFTER;
use calls::{CallLog, Sampler};
use erased::ErasedBacklog;
pub(crate) use habits::{Habits, HabitsReport};
use latency::Latencies;
pub use requests::RejectedStatus;
pub(crate) use requests::{RecentRequests, RequestReport};
use signals::HandlerSignals;
pub use signals::{DURATION_BUCKETS, UNKNOWN};
use slots::Timeline;
pub(crate) use slots::{FINE_MS, HISTORY, SlotCounts, SlotRange};
pub(crate) use streak::Streak;
use unfinished::UnfinishedBoard;
pub(crate) use unfinished::{DriverShare, GROWTH_PERIODS, Unfinished, UnfinishedByHandler, UnfinishedReport};

/// Bucket bounds of the duration histograms. A single step takes about 100 µs, a request under load a few ms.
pub const SECONDS_BUCKETS: &[f64] =
    &[50e-6, 100e-6, 200e-6, 500e-6, 1e-3, 2e-3, 5e-3, 10e-3, 20e-3, 50e-3, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0];

/// The slots of a [`HandlerActivity`].
const REPORT_SLOTS: u64 = 30;
/// The number of handlers from which handlers without code on this node are no longer added.
const HANDLERS_SOFT_MAX: usize = 4_096;
const FAILURE_BYTES_MAX: usize = 300;
/// A wait of this fraction of `handlers.problem_after` explains the slow calls of its handler.
const EXPLAINING_WAIT_DIVISOR: u32 = 5;

/// Recent statistics of all handlers of a node. Clones share them.
#[derive(Clone)]
pub struct Activity {
    handlers: Arc<Mutex<RecentByHandler>>,
    /// The handlers whose code is on this node, by service and handler. Each call of a turn reads it.
    bound: Arc<RwLock<BTreeMap<String, ServiceHandlers>>>,
    /// The metrics of all other handlers.
    unknown: Arc<HandlerSignals>,
    requests: Arc<Mutex<BTreeMap<HandlerName, Arc<RecentRequests>>>>,
    unfinished: Arc<Mutex<UnfinishedBoard>>,
    calls: Arc<CallLog>,
    forgettings: Arc<AtomicU64>,
    /// The setting `handlers.problem_after`, in ms.
    patience_ms: Arc<AtomicU64>,
    erased: Arc<ErasedBacklog>,
    pass_time: Arc<PassTime>,
    /// The steady time at which counting began.
    started: Millis,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HandlerName {
    pub(crate) service: String,
    pub(crate) handler: String,
}

impl HandlerName {
    pub(crate) fn new(service: &str, handler: &str) -> Self {
        Self { service: service.to_owned(), handler: handler.to_owned() }
    }
}

/// The steady time at which a driver's latest pass began. It is exact enough for slots, and spares each call a read of
/// the clock.
struct PassTime(AtomicU64);

impl PassTime {
    fn get(&self) -> Millis {
        Millis(self.0.load(Ordering::Relaxed))
    }
}

type ServiceHandlers = BTreeMap<String, Arc<Recent>>;

/// Keyed by service and handler.
type RecentByHandler = BTreeMap<(String, String), Arc<Recent>>;

/// Recent statistics of one handler.
pub struct Recent {
    state: Mutex<RecentState>,
    calls: Arc<CallLog>,
    /// Set once this node has the handler's code.
    signals: OnceLock<HandlerSignals>,
    pass_time: Arc<PassTime>,
    unknown: Arc<HandlerSignals>,
}

#[derive(Default)]
struct RecentState {
    timeline: Timeline,
    sampler: Sampler,
    /// Its times are steady.
    habits: Habits,
    /// The handler's option `overdue_after`.
    declared: Option<Duration>,
    last_failure: String,
    last_failure_at: u64,
    last_refusal: String,
}

/// The last 5 minutes of one handler, as sent between nodes. Tag 5 is reserved.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct HandlerActivity {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) handler: String,
    /// Invocations that ended in each slot, the oldest first.
    #[prost(uint32, repeated, tag = "3")]
    pub(crate) ended: Vec<u32>,
    /// Failed invocations in each slot.
    #[prost(uint32, repeated, tag = "4")]
    pub(crate) failed: Vec<u32>,
    /// Invocations per latency class.
    #[prost(uint32, repeated, tag = "6")]
    pub(crate) latencies: Vec<u32>,
    /// The start of the latest fault's message.
    #[prost(string, tag = "7")]
    pub(crate) last_failure: String,
    #[prost(uint64, tag = "8")]
    pub(crate) last_failure_at: u64,
    /// The failures in each slot that were faults.
    #[prost(uint32, repeated, tag = "9")]
    pub(crate) faulted: Vec<u32>,
    #[prost(uint32, repeated, tag = "10")]
    pub(crate) failed_attempts: Vec<u32>,
    /// The start of the message of a recent failure that was no fault.
    #[prost(string, tag = "11")]
    pub(crate) last_refusal: String,
    /// Cancelled invocations in each slot.
    #[prost(uint32, repeated, tag = "12")]
    pub(crate) cancelled: Vec<u32>,
    /// The failures in each slot whose argument did not decode.
    #[prost(uint32, repeated, tag = "13")]
    pub(crate) undecoded: Vec<u32>,
}

/// A node's share of a [`SlotRange`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct NodeHistory {
    /// The time of day at which counting began.
    pub(crate) started: Millis,
    /// The slots of each active handler, by service and handler.
    pub(crate) handlers: Vec<((String, String), Vec<SlotCounts>)>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Default for Activity {
    fn default() -> Self {
        requests::register_metric();
        Self {
            handlers: Arc::default(),
            bound: Arc::default(),
            unknown: Arc::new(HandlerSignals::new(UNKNOWN, UNKNOWN)),
            requests: Arc::default(),
            unfinished: Arc::default(),
            calls: Arc::default(),
            forgettings: Arc::default(),
            patience_ms: Arc::new(Millis::of(PROBLEM_AFTER).into()),
            erased: Arc::default(),
            pass_time: Arc::new(PassTime(clock::steady().0.into())),
            started: clock::steady(),
        }
    }
}

impl Activity {
    /// Returns the statistics of a handler whose code is on this node.
    pub fn of(&self, service: &str, handler: &str) -> Arc<Recent> {
        if let Some(recent) = self.of_bound(service, handler) {
            return recent;
        }
        let recent = self.entry(service, handler);
        recent.signals.get_or_init(|| HandlerSignals::new(service, handler));
        self.bound.write().entry(service.to_owned()).or_default().insert(handler.to_owned(), Arc::clone(&recent));
        recent
    }

    pub(crate) fn of_bound(&self, service: &str, handler: &str) -> Option<Arc<Recent>> {
        self.bound.read().get(service)?.get(handler).cloned()
    }

    fn entry(&self, service: &str, handler: &str) -> Arc<Recent> {
        let new = || {
            Arc::new(Recent {
                state: Mutex::default(),
                calls: Arc::clone(&self.calls),
                signals: OnceLock::new(),
                pass_time: Arc::clone(&self.pass_time),
                unknown: Arc::clone(&self.unknown),
            })
        };
        Arc::clone(lock(&self.handlers).entry((service.to_owned(), handler.to_owned())).or_insert_with(new))
    }

    /// Like [`Activity::of`], for a handler whose code may be on other nodes. User code chooses such names, so they
    /// are limited.
    pub(crate) fn of_unbound(&self, service: &str, handler: &str) -> Option<Arc<Recent>> {
        let has_room = lock(&self.handlers).len() < HANDLERS_SOFT_MAX;
        if has_room { Some(self.entry(service, handler)) } else { self.of_bound(service, handler) }
    }

    pub(crate) fn requests_of(&self, service: &str, handler: &str) -> Arc<RecentRequests> {
        let name = HandlerName::new(service, handler);
        Arc::clone(lock(&self.requests).entry(name.clone()).or_insert_with(|| Arc::new(RecentRequests::new(name))))
    }

    /// Returns the requests of a handler that has admitted some, even if the program no longer has it.
    pub(crate) fn admitted_requests(&self, service: &str, handler: &str) -> Option<Arc<RecentRequests>> {
        let requests = lock(&self.requests).get(&HandlerName::new(service, handler)).cloned()?;
        (requests.habits().admissions.passes > 0).then_some(requests)
    }

    pub(crate) fn report_requests(&self) -> Vec<RequestReport> {
        lock(&self.requests).values().filter_map(|requests| requests.report()).collect()
    }

    /// Replaces the counts of the driver with this number, and sets the gauges.
    pub(crate) fn publish_unfinished(&self, driver: usize, share: DriverShare) {
        // The lock keeps another driver from setting older values.
        let mut board = lock(&self.unfinished);
        let now = clock::now();
        let mut unknown = Unfinished::default();
        for (name, counts) in board.publish(driver, share, clock::steady(), self.patience_ms()) {
            let Some(recent) = self.of_bound(&name.service, &name.handler) else {
                unknown.add(&counts);
                continue;
            };
            let gauges = counts.gauges(now);
            // The judgement of its queue decides whether that is a problem.
            let is_paced = counts.limit_period_ms > 0;
            if is_paced || Millis::of(gauges.longest_wait * EXPLAINING_WAIT_DIVISOR) > self.patience_ms() {
                lock(&recent.state).habits.pace.length = 0;
            }
            recent.signals().set(gauges);
        }
        self.unknown.set(unknown.gauges(now));
    }

    pub(crate) fn report_unfinished(&self) -> Vec<UnfinishedReport> {
        lock(&self.unfinished).report(clock::steady(), self.patience_ms())
    }

    /// Returns whether the counts of [`Self::report_unfinished`] include all of `partition`.
    pub(crate) fn has_counted(&self, partition: PartitionId) -> bool {
        lock(&self.unfinished).has_counted(partition)
    }

    /// Applies the setting `handlers.problem_after`.
    pub fn set_patience(&self, patience: Duration) {
        self.patience_ms.store(Millis::of(patience), Ordering::Relaxed);
    }

    pub(crate) fn patience_ms(&self) -> u64 {
        self.patience_ms.load(Ordering::Relaxed)
    }

    pub(crate) fn begin_pass(&self) {
        let now = clock::steady();
        // Most passes only read, so that the drivers do not contend.
        if self.pass_time.get() < now {
            self.pass_time.0.store(now.0, Ordering::Relaxed);
        }
    }

    /// Sets the memory for recent calls. 0 records none.
    pub fn set_call_bytes(&self, bytes: usize) {
        self.calls.set_bytes_max(bytes);
    }

    pub(crate) fn calls(&self) -> Vec<Arc<RecentCall>> {
        self.calls.all()
    }

    /// Drops the calls of erased keys. The service's last failure messages go too, because their keys are unknown.
    pub(crate) fn forget_keys(&self, share: &ErasedShare) {
        self.erased.push(share);
        self.forget(Some(&share.keys.service), |call| share.keys.contains_target(call.target()));
    }

    pub(crate) fn erased(&self) -> &ErasedBacklog {
        &self.erased
    }

    /// Drops the calls of a partition whose erasures this node may miss, and all last failure messages.
    pub(crate) fn forget_partition(&self, owns: impl Fn(InvocationId) -> bool) {
        self.forget(None, |call| owns(call.id));
    }

    fn forget(&self, service: Option<&str>, is_forgotten: impl Fn(&RecentCall) -> bool) {
        self.calls.remove(is_forgotten);
        for ((name, _), recent) in &*lock(&self.handlers) {
            if service.is_none_or(|service| service == name) {
                let mut state = lock(&recent.state);
                state.last_failure = String::new();
                state.last_failure_at = 0;
                state.last_refusal = String::new();
            }
        }
        lock(&self.requests).values().for_each(|requests| requests.forget_reasons());
        self.forgettings.fetch_add(1, Ordering::SeqCst);
    }

    /// Returns a number that grows whenever a replica of this node has applied an erasure, or may have skipped one.
    pub(crate) fn forgettings(&self) -> u64 {
        self.forgettings.load(Ordering::SeqCst)
    }

    /// Returns the statistics of all handlers with activity in the last 5 minutes.
    pub(crate) fn report(&self) -> Vec<HandlerActivity> {
        let first = (clock::steady().0 / FINE_MS + 1).saturating_sub(REPORT_SLOTS);
        let range = SlotRange { from: first * FINE_MS, slot_ms: FINE_MS, slots: REPORT_SLOTS };
        let handlers = lock(&self.handlers).clone();
        let reports = handlers.into_iter().filter_map(|((service, handler), recent)| {
            let mut state = lock(&recent.state);
            let slots = state.timeline.read(range, 0)?;
            let narrow = |count: u64| u32::try_from(count).unwrap_or(u32::MAX);
            Some(HandlerActivity {
                service,
                handler,
                ended: slots.iter().map(|slot| narrow(slot.ended)).collect(),
                cancelled: slots.iter().map(|slot| narrow(slot.cancelled)).collect(),
                failed: slots.iter().map(|slot| narrow(slot.failed)).collect(),
                faulted: slots.iter().map(|slot| narrow(slot.faults())).collect(),
                undecoded: slots.iter().map(|slot| narrow(slot.undecoded)).collect(),
                failed_attempts: slots.iter().map(|slot| narrow(slot.failed_attempts)).collect(),
                latencies: SlotCounts::sum(&slots).latencies.by_class(),
                last_failure: state.last_failure.clone(),
                last_failure_at: state.last_failure_at,
                last_refusal: state.last_refusal.clone(),
            })
        });
        reports.collect()
    }

    /// Returns the slots of a range in the time of day, optionally for one service or handler.
    pub(crate) fn history(&self, range: SlotRange, service: Option<&str>, handler: Option<&str>) -> NodeHistory {
        let offset = clock::ahead_of_steady(clock::wall());
        let mut handlers = lock(&self.handlers).clone();
        handlers.retain(|name, _| service.is_none_or(|it| it == name.0) && handler.is_none_or(|it| it == name.1));
        let handlers = handlers
            .into_iter()
            .filter_map(|(name, recent)| Some((name, lock(&recent.state).timeline.read(range, offset)?)));
        NodeHistory { started: Millis(self.started.0.saturating_add_signed(offset)), handlers: handlers.collect() }
    }
}

impl Recent {
    pub(crate) fn signals(&self) -> &HandlerSignals {
        self.signals.get().unwrap_or(&self.unknown)
    }

    pub(crate) fn declare(&self, overdue_after: Option<Duration>) {
        lock(&self.state).declared = overdue_after;
    }

    pub(crate) fn long_step_ended(&self, took_ms: u32) {
        lock(&self.state).habits.record_long_step(took_ms);
    }

    pub(crate) fn attempt_failed(&self) {
        self.signals().failed_attempts.increment(1);
        lock(&self.state).timeline.slot(self.pass_time.get()).failed_attempts += 1;
    }

    /// Counts an invocation that ended in the log.
    pub(crate) fn ended(&self, id: InvocationId, target: &Target, outcome: &Outcome, origin: &Origin) {
        // A timer that moves often would otherwise hide the failures of its handler.
        if origin.withdrawn && outcome.is_cancellation() {
            return;
        }
        let is_turn = target.form() == Form::Turn;
        let has_client = !origin.one_way && origin.invoked_by.is_empty() && origin.schedule.is_empty();
        let is_measured = !(origin.withdrawn || (is_turn && has_client));
        let due = origin.created_at.max(origin.execute_at);
        let ms = origin.completed_at.saturating_sub(due);
        let queued = Duration::from_millis(origin.started_at.saturating_sub(due));
        // Equal times mean less than a millisecond.
        let latency = is_measured.then(|| Duration::from_millis(ms).max(Duration::from_micros(500)));
        if self.count(outcome, latency, queued, is_turn && !origin.withdrawn) {
            self.calls.add(target, outcome.is_failure(), RecentCall::new(id, target, outcome, origin));
        }
    }

    /// Counts a turn that needed no log entry. `origin` is called only if the turn is recorded.
    pub(crate) fn ended_unlogged(
        &self,
        id: InvocationId,
        target: &Target,
        outcome: &Outcome,
        origin: impl FnOnce() -> Origin,
    ) {
        if self.count(outcome, None, Duration::ZERO, true) {
            self.calls.add(target, outcome.is_failure(), RecentCall::new(id, target, outcome, &origin()));
        }
    }

    /// Counts a read of a deployment. It keeps neither the call nor its failure, because the key may have been erased
    /// while the read ran.
    pub(crate) fn count_read(&self, outcome: &Outcome) {
        self.count_outcome(&mut lock(&self.state), outcome, self.pass_time.get());
    }

    /// Records the time that a client waited for a turn.
    pub fn answered(&self, took: Duration) {
        let now = self.pass_time.get();
        let state = &mut *lock(&self.state);
        self.record_duration(state.timeline.slot(now), took);
        state.habits.record_duration(took, state.declared, now);
    }

    fn record_duration(&self, slot: &mut SlotCounts, took: Duration) {
        slot.latencies.record(took);
        self.signals().duration.record(took.as_secs_f64());
    }

    fn count_outcome(&self, state: &mut RecentState, outcome: &Outcome, now: Millis) {
        let slot = state.timeline.slot(now);
        slot.ended += 1;
        let Some(OutcomeKind::Failure(failure)) = &outcome.kind else { return state.habits.outcomes.pass(now) };
        if outcome.is_cancellation() {
            slot.cancelled += 1;
            return;
        }

        slot.failed += 1;
        state.habits.outcomes.miss(now, outcome.is_fault());
        if outcome.is_fault() {
            self.signals().faults.increment(1);
        } else {
            slot.refused += 1;
        }
        if is_unreadable_argument(failure) {
            slot.undecoded += 1;
            self.signals().undecoded.increment(1);
        }
    }

    /// Returns whether to record the call. `queued` is the part of `latency` before the first attempt.
    fn count(&self, outcome: &Outcome, latency: Option<Duration>, queued: Duration, is_recordable: bool) -> bool {
        let now = self.pass_time.get();
        let state = &mut *lock(&self.state);
        self.count_outcome(state, outcome, now);
        if let Some(latency) = latency {
            self.record_duration(state.timeline.slot(now), latency);
            // A quick refusal or a late cancellation says nothing about the time of the work.
            if !outcome.is_failure() {
                // A long batch on one key would otherwise excuse a holder that hangs on another.
                let took = if state.declared.is_some() { latency } else { latency.saturating_sub(queued) };
                state.habits.record_duration(took, state.declared, now);
            }
        }
        if let Some(OutcomeKind::Failure(failure)) = &outcome.kind
            && !outcome.is_cancellation()
        {
            let message = &failure.message[..failure.message.floor_char_boundary(FAILURE_BYTES_MAX)];
            if outcome.is_fault() {
                message.clone_into(&mut state.last_failure);
                state.last_failure_at = clock::wall().0;
            } else {
                message.clone_into(&mut state.last_refusal);
            }
        }
        is_recordable && self.calls.is_on() && state.sampler.admits(outcome.is_failure(), now)
    }
}

impl HandlerActivity {
    /// Adds another node's statistics. Other builds may report lists of different lengths.
    pub(crate) fn add(&mut self, other: &Self) {
        let sum = |all: &mut Vec<u32>, more: &[u32]| {
            all.resize(all.len().max(more.len()), 0);
            all.iter_mut().zip(more).for_each(|(all, more)| *all = all.saturating_add(*more));
        };
        sum(&mut self.faulted, &other.faulted);
        sum(&mut self.undecoded, &other.undecoded);
        sum(&mut self.failed_attempts, &other.failed_attempts);
        sum(&mut self.ended, &other.ended);
        sum(&mut self.cancelled, &other.cancelled);
        sum(&mut self.failed, &other.failed);
        sum(&mut self.latencies, &other.latencies);
        if self.last_refusal.is_empty() {
            self.last_refusal.clone_from(&other.last_refusal);
        }
        if other.last_failure_at > self.last_failure_at {
            self.last_failure.clone_from(&other.last_failure);
            self.last_failure_at = other.last_failure_at;
        }
    }

    pub(crate) fn document(self) -> Document {
        let latencies = Latencies::from_classes(self.latencies);
        Document {
            slot_ms: FINE_MS,
            answered_p50_ms: latencies.quantile_ms(0.5),
            answered_p99_ms: latencies.quantile_ms(0.99),
            ended: self.ended,
            failed: self.failed,
            faults: self.faulted,
            failed_attempts: self.failed_attempts,
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::PartitionKey;
    use abide_model::protocol::Failure;

    use super::*;

    fn end(activity: &Activity, handler: &str, outcome: &Outcome, origin: &Origin) {
        let target = Target { service: "S".into(), handler: handler.into(), ..Target::default() };
        let id = InvocationId { partition_key: PartitionKey::of(handler), unique: 1 };
        activity.of("S", handler).ended(id, &target, outcome, origin);
    }

    #[test]
    fn latency_of_a_delayed_message_starts_at_its_due_time() {
        let activity = Activity::default();
        let origin = Origin { execute_at: 60_000, completed_at: 62_000, one_way: true, ..Origin::default() };
        end(&activity, "h", &Outcome::failure(Failure::new(500, "no")), &origin);
        let report = activity.report().remove(0);
        assert_eq!((report.failed.iter().sum::<u32>(), report.last_failure.as_str()), (1, "no"));
        assert!((1_750.0..2_250.0).contains(&report.document().answered_p50_ms.unwrap()));
    }

    #[test]
    fn faults_exclude_refusals_timeouts_and_cancellations() {
        let activity = Activity::default();
        for (code, message) in [(500, "broken"), (408, "timed out"), (422, "no funds"), (409, "cancelled")] {
            end(&activity, "h", &Outcome::failure(Failure::new(code, message)), &Origin::default());
        }
        let report = activity.report().remove(0);
        let sum = |slots: &[u32]| slots.iter().sum::<u32>();
        assert_eq!([sum(&report.ended), sum(&report.failed), sum(&report.faulted)], [4, 3, 1]);
        assert_eq!(report.last_failure, "broken");
        assert_eq!(sum(&report.cancelled), 1);

        let later = clock::wall().plus(FINE_MS);
        let range = SlotRange::covering(Duration::from_secs(300), later, later);
        let (_, slots) = activity.history(range, None, None).handlers.remove(0);
        assert_eq!(SlotCounts::sum(&slots).document().cancelled, 1);
    }

    #[test]
    fn busy_handler_stays_in_the_budget_and_evicts_no_rare_failure() {
        let activity = Activity::default();
        let failure = Outcome::failure(Failure::new(500, "no"));
        activity.set_call_bytes(0);
        end(&activity, "rare", &failure, &Origin::default());
        assert!(activity.calls().is_empty());
        activity.set_call_bytes(20_000);
        end(&activity, "rare", &failure, &Origin::default());
        (0..1_000).for_each(|_| end(&activity, "busy", &failure, &Origin::default()));
        let calls = activity.calls();
        assert!((18_000..=20_000).contains(&calls.iter().map(|call| call.bytes()).sum::<usize>()));
        assert!(calls.iter().any(|call| call.id.partition_key == PartitionKey::of("rare")));
    }
}
