//! One attempt of a flow. It replays the journal and then continues the user's code, without any I/O of its own.
//!
//! After a crash the code runs again and must take the same path. This must hold even if it awaits several operations
//! at once. It must also hold whether a notification enters the journal just before or just after a command that was
//! already issued.
//!
//! The path depends on the order in which the code sees results. The attempt therefore reveals them one at a time, in
//! journal order, and only when the future is blocked. The result of a local step has no journal position until it
//! commits. It is revealed earlier only if no outstanding result could precede it.
//!
//! [`Attempt::poll`] polls the user's future, then compares its commands with the journal (replay) or emits them
//! (live). It then reveals the next result and repeats until none is left.

#[doc(hidden)]
pub mod blocking;
mod caller_check;
mod compare;
pub(crate) mod hash_order;
mod latest;
#[doc(hidden)]
pub mod monitor;
pub(crate) mod probe;
pub(crate) mod replay;
pub(crate) mod scope;
mod stored;
mod weight;

#[doc(hidden)]
pub use caller_check::CallerCheck;
pub(crate) use compare::other_type;
#[doc(hidden)]
pub use latest::{LatestState, ObjectVersion, StateSender};
#[doc(hidden)]
pub use probe::StepProbe;
#[doc(hidden)]
pub use replay::{FreedKey, RehearsalReport, RetryReport};
#[doc(hidden)]
pub use stored::StoredJournal;
pub use weight::Weight;

use std::cell::RefCell;
use std::fmt::Arguments;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use abide_model::collection::StoredCollections;
use abide_model::command::Next;
use abide_model::error::{JOURNAL_MISMATCH, STATE_MISMATCH, TOO_LARGE};
use abide_model::handover::{DrainMode, OpenSteps};
use abide_model::id::{InvocationId, Millis};
use abide_model::key_wait::WaitId;
use abide_model::level::FeatureLevel;
use abide_model::limits::RESULT_BYTES_MAX;
use abide_model::protocol::{Failure, RawMessage};
use abide_model::retries::StepRetries;
use abide_model::table::{Awaiting, JournalRow};
use bytes::Bytes;
use futures_util::FutureExt as _;
use tokio::task::coop;

use crate::collection::source::EntrySource;
use crate::condition::WaitCondition;
use crate::descriptor::HandlerResult;
use crate::executable::{Executable, FlowFuture, Instance};
use crate::fields::{Fields, StateError};
use crate::flow::Flow;
use crate::index::source::QuerySlot;
use crate::retry::RetryPolicy;
use crate::state::capture::capture_write;
use crate::state::readers::{READERS, needs_other_code};
use monitor::StepMonitor;
use replay::{AttemptFailure, PollPurpose, Replay};

/// Name of the metadata in which the failure of an attempt carries the failure counts of its steps.
#[doc(hidden)]
pub const STEP_FAILURES_METADATA: &str = "abide-step-failures";

/// The source of a flow's time. Values that the flow reads are journaled.
pub trait Clock {
    /// The current time.
    fn now(&self) -> Millis;
}

/// The inputs of an attempt.
pub struct AttemptStart {
    /// The invocation.
    pub id: InvocationId,
    /// Key of the object; `None` for services.
    pub key: Option<String>,
    /// Whether the handler is shared: it reads state and does not change it.
    pub shared: bool,
    /// State as applied now.
    pub fields: Fields,
    /// The journal from index 0, without gaps.
    pub journal: Vec<JournalRow>,
    /// Failed attempts since the last stored entry.
    pub failures: u32,
    /// The source of the current time.
    pub clock: Rc<dyn Clock>,
    /// The idempotency key of the request that made the invocation.
    pub idempotency_key: Option<String>,
    /// Accounts for the memory of these inputs until they are sent to a deployment.
    pub weight: Weight,
    /// The source of the entries that follow those in `journal`.
    pub stored: Option<StoredJournal>,
    /// The source of the entries of maps and logs.
    pub collections: Option<StoredCollections>,
    /// The later versions of the object, for a shared flow.
    pub latest: Option<LatestState>,
    /// The source that answers the flow's queries.
    pub queries: Option<Rc<QuerySlot>>,
    /// The number that distinguishes the uses of `id`.
    pub incarnation: u64,
    /// The length of the journal whose results an earlier attempt has handled. See [`crate::is_replaying`].
    pub handled_len: u32,
    /// See [`abide_model::table::InvocationRow::lost_len`].
    pub lost_len: u32,
    /// The feature level in force. It decides how the attempt extends the journal, and never how it replays.
    pub level: FeatureLevel,
    /// The failure of the last attempt. It carries the failure counts of its steps.
    pub last_failure: Option<Failure>,
    /// The handler's policy, which gives each failed step its own due time. Without it, a failed step ends the
    /// attempt, as in a deployment.
    pub retry: Option<RetryPolicy>,
    /// The due times from earlier attempts. They need `retry`, and overrule the counts in `last_failure`.
    pub retries: Option<Box<StepRetries>>,
    /// The size past which `cx.save()` refuses to grow the state.
    pub state_bytes_max: Option<u64>,
}

impl AttemptStart {
    /// Returns the inputs of a first attempt without a key, state or limits.
    #[must_use]
    pub fn new(id: InvocationId, journal: Vec<JournalRow>, clock: Rc<dyn Clock>) -> Self {
        Self {
            id,
            key: None,
            shared: false,
            fields: Fields::new(),
            journal,
            failures: 0,
            clock,
            idempotency_key: None,
            weight: Weight::default(),
            stored: None,
            collections: None,
            latest: None,
            queries: None,
            incarnation: 0,
            handled_len: 0,
            lost_len: 0,
            level: FeatureLevel(abide_model::codec::FLOOR.into()),
            last_failure: None,
            retry: None,
            retries: None,
            state_bytes_max: None,
        }
    }
}

/// The result of polling an attempt. `W` describes the notifications that it waits for.
pub enum Progress<W = Awaiting> {
    /// Not finished.
    Pending {
        /// The messages to propose, in order. May be empty.
        messages: Vec<RawMessage>,
        /// Set if only these notifications can wake the attempt, so it may be suspended.
        waiting: Option<W>,
    },
    /// Finished.
    Done {
        /// The messages to propose. They end with Output and End.
        messages: Vec<RawMessage>,
    },
    /// The attempt failed.
    Failed {
        /// The messages produced before the failure, which must still be proposed.
        messages: Vec<RawMessage>,
        /// The cause. Code 570 is a journal mismatch.
        failure: Failure,
        /// The decision of a step's retry policy. `None` defers to the handler's policy.
        next: Option<Next>,
    },
}

impl<W> Progress<W> {
    fn map_waiting<V>(self, convert: impl FnOnce(W) -> Option<V>) -> Progress<V> {
        match self {
            Self::Pending { messages, waiting } => Progress::Pending { messages, waiting: waiting.and_then(convert) },
            Self::Done { messages } => Progress::Done { messages },
            Self::Failed { messages, failure, next } => Progress::Failed { messages, failure, next },
        }
    }
}

/// The error for an attempt that cannot start.
#[derive(Debug, thiserror::Error)]
pub enum AttemptError {
    /// The stored state does not fit the struct.
    #[error(transparent)]
    State(#[from] StateError),
    /// The journal is malformed.
    #[error("journal of {id}: {reason}")]
    Journal {
        /// The invocation.
        id: InvocationId,
        /// A description of the problem.
        reason: String,
    },
}

impl AttemptError {
    /// The failure of the attempt.
    #[must_use]
    pub fn failure(&self) -> Failure {
        let code = match self {
            Self::State(_) => STATE_MISMATCH,
            Self::Journal { .. } => JOURNAL_MISMATCH,
        };
        Failure::new(u32::from(code.0), self.to_string())
    }
}

/// A running attempt, native or in a deployment.
pub trait Execution {
    /// Advances the attempt. Call this after the start, after [`Execution::notify`] and [`Execution::committed`], and
    /// when the waker fires. A panic of user code propagates; after that, only [`Execution::salvage`] may be called.
    fn poll(&mut self, cx: &mut Context<'_>) -> Progress;

    /// Like [`Execution::poll`], but leaves the list of awaited notifications to [`Execution::waiting`]. A join awaits
    /// thousands, so that list would cost more than the rest of the poll.
    fn advance(&mut self, cx: &mut Context<'_>) -> Progress<()> {
        self.poll(cx).map_waiting(|_| Some(()))
    }

    /// Returns the messages produced before a panic in [`Execution::poll`]. Propose them before the failure, or a
    /// finished step runs again.
    fn salvage(&mut self) -> Vec<RawMessage>;

    /// Delivers the notification at journal position `index`. Results of this attempt's own steps are delivered only on
    /// request ([`abide_model::protocol::ProposeRunCompletion::notify`]).
    fn notify(&mut self, index: u32, entry: JournalRow);

    /// Reports that the oldest flush is durable. Call it once per non-empty `messages`.
    fn committed(&mut self);

    /// Returns the results that the code awaits, if nothing else can wake it.
    fn waiting(&self) -> Option<Awaiting>;

    /// Returns whether a step may be in progress, which another attempt would repeat.
    fn runs_step(&self) -> bool {
        true
    }

    /// Returns the steps that another attempt would repeat.
    #[doc(hidden)]
    fn open_steps(&self) -> Option<OpenSteps> {
        None
    }

    /// Returns whether the code runs no step until it receives another notification.
    #[doc(hidden)]
    fn is_idle(&self) -> bool {
        false
    }

    /// Returns whether a poll right after the latest one would do nothing, because the attempt waits for a commit.
    #[doc(hidden)]
    fn awaits_commit(&self) -> bool {
        false
    }

    /// Like [`Execution::open_steps`], but returns `None` while a timeout of the flow is pending.
    #[doc(hidden)]
    fn steps_without_timeout(&self) -> Option<OpenSteps> {
        None
    }

    /// Restricts the start of further steps, so that the attempt can end. Call it before each poll from then on.
    #[doc(hidden)]
    fn wind_down(&mut self, _drain_mode: DrainMode) {}

    /// Reports the steps to `monitor`. Call it before the first poll.
    #[doc(hidden)]
    fn set_monitor(&mut self, _monitor: Rc<dyn StepMonitor>) {}

    /// Returns whether a step is postponed, or waits for a thread.
    #[doc(hidden)]
    fn has_waiting_steps(&self) -> bool {
        false
    }

    /// Makes the next poll decide anew on those steps. Call it at each [`monitor::REVIEW_INTERVAL`] while the attempt
    /// drains or the node stops.
    #[doc(hidden)]
    fn review_steps(&mut self) {}

    /// Returns whether code has started the invocation, which pins it to that version.
    fn has_begun(&self) -> bool {
        false
    }

    /// Returns how often the step that failed this attempt has failed, including this time.
    fn step_failures(&self) -> Option<u32> {
        None
    }

    /// Like [`Execution::advance`], and also detects futures that a suspension would lose. Returns `None` if the code
    /// does not run in this process.
    #[doc(hidden)]
    fn poll_before_suspension(&mut self, _cx: &mut Context<'_>) -> Option<Progress<()>> {
        None
    }

    /// Returns whether the latest [`Execution::poll_before_suspension`] could not rule out a foreign future.
    #[doc(hidden)]
    fn may_poll_foreign_future(&self) -> bool {
        false
    }

    /// Reports a foreign future that the host has found.
    #[doc(hidden)]
    fn report_foreign_future(&mut self) {}

    /// Returns whether the attempt should be suspended as soon as it only waits, because that frees its key.
    #[doc(hidden)]
    fn frees_key(&self) -> bool {
        false
    }

    /// Returns the messages that free the key, for an attempt that is being suspended.
    #[doc(hidden)]
    fn free_key(&mut self) -> Option<FreedKey> {
        None
    }

    /// Takes the retries of steps, after the attempt has failed or was salvaged.
    #[doc(hidden)]
    fn take_retries(&mut self) -> Option<RetryReport> {
        None
    }

    /// Takes the next description of code that would break in a replay.
    #[doc(hidden)]
    fn take_mistake(&mut self) -> Option<String> {
        None
    }

    /// Returns the number of journal entries that reached the code, if that can be fewer than the attempt received.
    fn seen(&self) -> Option<u32> {
        None
    }
}

/// One attempt of a flow. Not `Send`: it lives on the thread that polls it, and may be dropped at any time.
pub struct Attempt {
    replay: Rc<RefCell<Replay>>,
    /// `None` once finished or failed.
    future: Option<FlowFuture>,
}

impl Attempt {
    /// Prepares the handler at index `handler`. The only user code that runs is the struct's
    /// `Deserialize`.
    ///
    /// # Errors
    /// [`AttemptError`] when state or journal cannot be read.
    pub fn start(mut start: AttemptStart, service: &Arc<dyn Executable>, handler: usize) -> Result<Self, AttemptError> {
        debug_assert!(start.retry.is_some() || start.retries.is_none(), "due times need a retry policy");
        let collections = start.collections.take();
        let latest = start.latest.take();
        let applied = (start.shared && start.key.is_some()).then(|| start.fields.clone());
        let migrated = start.fields.contains_key(READERS).then(|| start.fields.clone());
        let (shared, input) = Replay::new(start, service.descriptor().kind)?;
        let mut replay = shared.borrow_mut();
        replay.service = Some(Arc::clone(service));
        replay.configure_steps(service.descriptor(), handler);
        // The object of a shared flow may gain collections, and its journal may refer to some that are gone.
        let source = collections.map(EntrySource::new).or_else(|| applied.is_some().then(EntrySource::default));
        let instance = EntrySource::attach(source.as_ref(), || service.instantiate(replay.initial_state()))?;
        // The journal restores the state of the flow's start, which may precede a migration.
        if let Some(migrated) = migrated.filter(|fields| fields.get(READERS) != replay.initial_state().get(READERS))
            && let Some(error) =
                instance.layout().load_and_save(service.as_ref(), &migrated).err().filter(needs_other_code)
        {
            return Err(error.into());
        }
        replay.set_source(source.clone());
        if replay.is_exclusive() {
            replay.saw_state(service, instance.as_ref())?;
        } else if let Some((fields, source)) = applied.zip(source) {
            replay.follow_collections(service, instance.as_ref(), fields, source);
        }
        replay.set_latest_state(latest);
        drop(replay);
        let future = instance.flow(handler, Flow::new(Rc::clone(&shared)), input);
        Ok(Self { replay: shared, future: Some(future) })
    }

    /// Makes the flow evaluate the `conditions` of its object's other waiters when it leaves the key.
    #[doc(hidden)]
    pub fn set_other_waits(&mut self, conditions: Vec<(WaitId, WaitCondition)>) {
        self.replay.borrow_mut().set_other_waits(conditions);
    }

    /// Makes the flow check its caller again whenever it gets its key back.
    #[doc(hidden)]
    pub fn set_caller_check(&mut self, check: CallerCheck) {
        self.replay.borrow_mut().set_caller_check(check);
    }

    /// Rehearses the flow and checks `body` against the type of its awakeable number `signal`. Returns `None` if the
    /// code does not reach that awakeable.
    #[doc(hidden)]
    #[must_use]
    pub fn check_awakeable(self, signal: u32, body: &[u8]) -> Option<Result<(), String>> {
        let replay = Rc::clone(&self.replay);
        self.rehearse().ok()?;
        let check = replay.borrow().awakeable_check(signal)?;
        Some(check(body))
    }

    /// Like [`Self::check_awakeable`], for the next signal `name`. Returns `None` if the code does not wait for it yet.
    #[doc(hidden)]
    #[must_use]
    pub fn check_signal(mut self, name: String, body: &[u8]) -> Option<Result<(), String>> {
        // Dropping the attempt would end its waits.
        self.rehearse_in_place().ok()?;
        let check = self.replay.borrow().signal_check(name)?;
        Some(check(body))
    }

    /// Replays the journal and stops, without starting a step or sending a message. Use it to test new code against
    /// existing journals.
    ///
    /// # Errors
    /// Returns the journal mismatch, or any other failure of the attempt.
    pub fn rehearse(mut self) -> Result<(), Failure> {
        self.rehearse_in_place()
    }

    fn rehearse_in_place(&mut self) -> Result<(), Failure> {
        self.replay.borrow_mut().rehearse();
        match self.poll(&mut Context::from_waker(std::task::Waker::noop())) {
            Progress::Failed { failure, .. } => Err(failure),
            Progress::Pending { .. } | Progress::Done { .. } => Ok(()),
        }
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if let Some(future) = self.future.take() {
            let _replayed = self.replay.borrow_mut().mark_drop();
            drop(future);
        }
    }
}

/// These methods work without importing [`Execution`].
impl Attempt {
    /// See [`Execution::poll`].
    pub fn poll(&mut self, cx: &mut Context<'_>) -> Progress {
        Execution::poll(self, cx)
    }

    /// See [`Execution::salvage`].
    pub fn salvage(&mut self) -> Vec<RawMessage> {
        Execution::salvage(self)
    }

    /// See [`Execution::notify`].
    pub fn notify(&mut self, index: u32, entry: JournalRow) {
        Execution::notify(self, index, entry);
    }

    /// See [`Execution::committed`].
    pub fn committed(&mut self) {
        Execution::committed(self);
    }
}

impl Execution for Attempt {
    fn poll(&mut self, cx: &mut Context<'_>) -> Progress {
        self.advance(cx).map_waiting(|()| self.waiting())
    }

    fn advance(&mut self, cx: &mut Context<'_>) -> Progress<()> {
        if self.replay.borrow().is_parked() {
            return Progress::Pending { messages: Vec::new(), waiting: None };
        }
        let Some(mut future) = self.future.take_if(|_| !self.replay.borrow().is_held()) else {
            return Progress::Pending { messages: self.replay.borrow_mut().flush_held(), waiting: None };
        };
        let waker = self.replay.borrow_mut().polled_by(cx.waker());
        loop {
            let polled = {
                let purpose = self.replay.borrow_mut().begin_poll();
                let _replayed = self.replay.borrow_mut().mark_poll();
                let _scope = crate::polling::enter(self.replay.clone());
                let cx = &mut Context::from_waker(&waker);
                match purpose {
                    PollPurpose::Code => coop::unconstrained(future.as_mut()).poll_unpin(cx),
                    PollPurpose::Actions => future.as_mut().poll(cx),
                }
            };
            let mut replay = self.replay.borrow_mut();
            if polled.is_pending() {
                replay.note_await();
                replay.settle();
            }
            if let Some(AttemptFailure { failure, next }) = replay.take_failure() {
                let messages = replay.flush();
                // The destructors of pending operations borrow the replay.
                drop(replay);
                drop(future);
                return Progress::Failed { messages, failure, next };
            }
            if polled.is_pending() {
                // One result per poll: two at once would let a combinator choose between them, and a replay might
                // choose differently.
                if replay.has_woken_branch() || replay.reveal_next() {
                    replay.continue_code();
                    continue;
                }
                replay.catch_up();
                if let Some(failure) = replay.outdated_awakeable() {
                    drop(replay);
                    drop(future);
                    // The restart is refused, so none of its own commands may reach the journal.
                    return Progress::Failed { messages: Vec::new(), failure, next: None };
                }
            }
            match polled {
                Poll::Ready((instance, result)) => return finish(&mut replay, instance.as_ref(), result),
                Poll::Pending if replay.wake_skipped_actions() => {}
                Poll::Pending if replay.hold_for_cancellation() => {
                    self.future = Some(future);
                    return Progress::Pending { messages: Vec::new(), waiting: None };
                }
                // The code has seen every result, so a step that it still polls is needed. These calls request another
                // poll.
                Poll::Pending if replay.start_steps() || replay.probe_running_steps() => {}
                Poll::Pending if replay.probe_limited_steps() || replay.review_for_new_rival() => {}
                Poll::Pending if replay.probe_key_wait() || replay.probe_stuck_replay() => replay.continue_code(),
                Poll::Pending => {
                    // The code is blocked until a notification, a commit or a running step wakes it.
                    let stuck = replay.stuck_in_replay().map(|failure| AttemptFailure { failure, next: None });
                    if let Some(AttemptFailure { failure, next }) = stuck.or_else(|| replay.step_failure()) {
                        let messages = replay.flush();
                        let continues = matches!(next, Some(Next::RetryAfter(_) | Next::Pause(_)));
                        let _replayed = if continues { replay.mark_drop() } else { None };
                        drop(replay);
                        drop(future);
                        return Progress::Failed { messages, failure, next };
                    }
                    replay.send_withdrawals();
                    replay.park_if_idle();
                    let messages = replay.flush();
                    let waiting = replay.only_waits().then_some(());
                    replay.come_to_rest(waiting.is_some());
                    drop(replay);
                    self.future = Some(future);
                    return Progress::Pending { messages, waiting };
                }
            }
        }
    }

    fn poll_before_suspension(&mut self, cx: &mut Context<'_>) -> Option<Progress<()>> {
        Some(self.poll_for_foreign_futures(cx.waker()))
    }

    fn may_poll_foreign_future(&self) -> bool {
        self.replay.borrow().may_poll_foreign_future()
    }

    fn report_foreign_future(&mut self) {
        self.replay.borrow_mut().report_foreign_future();
    }

    fn frees_key(&self) -> bool {
        self.replay.borrow().frees_key()
    }

    fn free_key(&mut self) -> Option<FreedKey> {
        self.replay.borrow_mut().free_key()
    }

    fn take_mistake(&mut self) -> Option<String> {
        self.replay.borrow_mut().take_mistake()
    }

    fn runs_step(&self) -> bool {
        let replay = self.replay.borrow();
        replay.runs_step() || replay.has_urgent_step()
    }

    fn open_steps(&self) -> Option<OpenSteps> {
        self.replay.borrow().open_steps()
    }

    fn is_idle(&self) -> bool {
        self.replay.borrow().is_idle()
    }

    fn awaits_commit(&self) -> bool {
        self.replay.borrow().awaits_commit()
    }

    fn steps_without_timeout(&self) -> Option<OpenSteps> {
        self.replay.borrow().steps_without_timeout()
    }

    fn wind_down(&mut self, drain_mode: DrainMode) {
        self.replay.borrow_mut().wind_down(drain_mode);
    }

    fn set_monitor(&mut self, monitor: Rc<dyn StepMonitor>) {
        self.replay.borrow_mut().set_monitor(monitor);
    }

    fn has_waiting_steps(&self) -> bool {
        self.replay.borrow().has_waiting_steps()
    }

    fn review_steps(&mut self) {
        self.replay.borrow_mut().review_steps();
    }

    fn salvage(&mut self) -> Vec<RawMessage> {
        let mut replay = self.replay.borrow_mut();
        replay.salvage_overlapped();
        replay.salvage_retries();
        replay.flush()
    }

    fn take_retries(&mut self) -> Option<RetryReport> {
        self.replay.borrow_mut().take_retry_report()
    }

    fn notify(&mut self, index: u32, entry: JournalRow) {
        self.replay.borrow_mut().notify(index, &entry);
    }

    fn waiting(&self) -> Option<Awaiting> {
        self.replay.borrow().waiting()
    }

    fn step_failures(&self) -> Option<u32> {
        self.replay.borrow().reported_failures()
    }

    fn committed(&mut self) {
        self.replay.borrow_mut().committed();
    }
}

/// Ends the journal with the final state, Output and End.
fn finish(replay: &mut Replay, instance: &dyn Instance, result: HandlerResult) -> Progress<()> {
    let result = bounded(format_args!("the result"), result);
    let commits_state = result.is_ok() || replay.prepare_error();
    let mut still_waiting = None;
    if commits_state && replay.is_exclusive() {
        let _offer = replay.offer_seen();
        let state = capture_write(replay.is_replaying(), || instance.fields());
        if let Ok((fields, _)) = &state {
            replay.check_borrow(fields);
        }
        let is_refused =
            result.is_err() && state.as_ref().is_ok_and(|(fields, report)| replay.has_refused(fields, report));
        if !is_refused {
            replay.stage_state(state);
            still_waiting = replay.still_waiting(instance);
        }
    }
    if !replay.has_failed() {
        replay.end(result, still_waiting);
    }
    let failed = replay.take_failure();
    let messages = replay.flush();
    match failed {
        Some(AttemptFailure { failure, next }) => Progress::Failed { messages, failure, next },
        None => Progress::Done { messages },
    }
}

/// Replaces a result that is too large for the journal with a failure of code 413.
pub(crate) fn bounded(what: Arguments<'_>, result: Result<Bytes, Failure>) -> Result<Bytes, Failure> {
    let bytes = match &result {
        Ok(value) => value.len(),
        Err(failure) => {
            failure.message.len() + failure.metadata.iter().map(|it| it.key.len() + it.value.len()).sum::<usize>()
        }
    };
    if bytes <= RESULT_BYTES_MAX {
        return result;
    }
    let text = format!(
        "{what} has {bytes} bytes, more than the limit of {RESULT_BYTES_MAX}: store it elsewhere and return a reference"
    );
    Err(Failure::coded(413, TOO_LARGE, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oversized_result_becomes_413() {
        let value = |bytes: usize| Ok(Bytes::from(vec![0; bytes]));
        assert_eq!(bounded(format_args!("it"), value(RESULT_BYTES_MAX)), value(RESULT_BYTES_MAX));
        let refused = bounded(format_args!("the result of step `a`"), value(RESULT_BYTES_MAX + 1)).unwrap_err();
        assert_eq!(refused.code, 413);
        assert!(refused.message.starts_with("the result of step `a` has 33554433 bytes"), "{}", refused.message);
        let long = Failure::new(500, "x".repeat(RESULT_BYTES_MAX + 1));
        assert_eq!(bounded(format_args!("it"), Err(long)).unwrap_err().code, 413);
    }
}
