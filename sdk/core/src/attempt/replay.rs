//! State shared by an attempt's operations: the journal left to replay, the issued commands and the awaited results.
//!
//! A step whose result has committed never runs again, because its effect may be a payment. A replay compares the
//! journaled values in the types of the current code.

mod acquires;
mod ascending;
mod borrows;
mod callees;
mod cancellation;
mod causes;
mod conversion;
mod cursor;
mod defaults;
mod eager;
mod entries;
mod errors;
mod failures;
mod foreign;
mod gates;
mod handled;
mod helpers;
mod history;
mod inner;
mod joined;
mod key_waits;
mod last_retries;
mod lost_steps;
mod mistakes;
mod observation;
mod operations;
mod outgoing;
mod permits;
#[cfg(feature = "sqlx")]
mod postgres;
mod postponed;
mod reads;
mod refusals;
mod removed;
mod restart;
mod results;
mod retries;
mod reveals;
mod shared;
mod state;
mod step_code;
mod steps;
mod surroundings;
mod unpolled;
mod wakes;
mod withdrawals;

use std::cell::RefCell;
use std::rc::Rc;
use std::task::Waker;

use abide_model::command::Next;
use abide_model::erasure::Removal;
use abide_model::id::{AwakeableToken, InvocationId, Millis};
use abide_model::level;
use abide_model::protocol::{
    Code, Failure, Header, Input, NotificationId, NotificationResult, Output, OutputResult, RawMessage, SIGNAL_CANCEL,
    SendSignal, SignalId, SignalResult, Sleep, Value, Void,
};
use abide_model::table::JournalRow;
use bytes::Bytes;

use super::compare::mismatch;
use super::stored::StoredJournal;
use super::{AttemptError, AttemptStart, Clock};
use crate::descriptor::{HandlerResult, Kind};
use crate::index::source::QuerySlot;
use crate::json::ValueType;
use crate::random::Random;
use crate::retry::RetryPolicy;
use borrows::ObjectBorrow;
use cancellation::Cancellations;
use cursor::{JournalCursor, RecordedCommand};
pub(crate) use defaults::JournaledValue;
pub(crate) use eager::StartCondition;
use entries::FlowEntries;
use failures::StepFailures;
use gates::Gates;
pub use gates::RehearsalReport;
use handled::HandledResults;
pub(crate) use helpers::ObjectAddress;
use inner::InnerCommands;
pub(crate) use joined::OuterOverlap;
pub use key_waits::FreedKey;
pub(crate) use key_waits::KeyProbe;
use key_waits::KeyWaits;
use mistakes::FlowMistakes;
use observation::Observation;
pub(crate) use operations::{OpId, OpResult};
use operations::{OpKind, Operations};
use outgoing::Outgoing;
use permits::StepPermits;
pub(crate) use postponed::Contest;
use postponed::{Postponements, Timer};
use restart::Repetition;
use results::{PendingResults, Place, ResultEvent};
pub use retries::RetryReport;
use retries::RetrySchedule;
pub(crate) use shared::entries_gone;
pub use state::MIGRATION_ENTRY;
pub(super) use state::ObjectHolder;
use state::StateTracker;
pub(crate) use step_code::StepExecution;
use step_code::StepOccurrences;
use steps::StepStarts;
pub(crate) use surroundings::Surroundings;
pub(super) use wakes::PollPurpose;
use wakes::Wakes;

/// Checks that a body decodes as the type that an awakeable expects.
pub(crate) type BodyCheck = fn(&[u8]) -> Result<(), String>;

/// The values that a flow's context returns without an operation.
pub(crate) struct FlowFacts {
    pub(crate) id: InvocationId,
    /// Distinguishes the uses of `id`.
    #[cfg_attr(not(feature = "sqlx"), allow(dead_code, reason = "only `Flow::transact` reads it"))]
    pub(crate) incarnation: u64,
    pub(crate) key: Option<String>,
    pub(crate) headers: Vec<Header>,
    /// The token embedded in this invocation's awakeable ids.
    pub(crate) awakeable_token: Option<AwakeableToken>,
    random_seed: u64,
    /// Created by the first draw.
    random: Option<Box<Random>>,
    /// Whether the journal is a copy without its secret, so that `random` yields other numbers than the flow drew.
    is_seed_withheld: bool,
    has_drawn: bool,
    /// Whether each step has its own generator. The steps of older flows share `random`.
    has_step_random: bool,
    /// See [`JournalRow::continues_woken_branches`].
    continues_woken_branches: bool,
    /// Whether promises are available.
    pub(crate) workflow: bool,
    /// Answers queries. An attempt outside of a host has none.
    pub(crate) queries: Option<Rc<QuerySlot>>,
    shared: bool,
    /// Whether [`level::KEY_WAITS`] is in force.
    may_free_key: bool,
    clock: Rc<dyn Clock>,
}

/// The cause that ends an attempt without a result.
#[derive(Clone)]
pub(super) struct AttemptFailure {
    pub(super) failure: Failure,
    /// The decision about the next attempt. `None` defers to the handler's retry policy.
    pub(super) next: Option<Next>,
}

/// The state of one attempt. Each component owns its data, and the methods of `Replay` order the work between them.
pub(crate) struct Replay {
    pub(crate) facts: FlowFacts,
    journal: JournalCursor,
    results: PendingResults,
    handled: HandledResults,
    ops: Operations,
    wakes: Wakes,
    outgoing: Outgoing,
    state: StateTracker,
    /// The value that the handler runs on.
    object: Option<ObjectAddress>,
    /// The latest borrow since the state was last seen.
    object_borrow: Option<ObjectBorrow>,
    entries: FlowEntries,
    key_waits: Option<Box<KeyWaits>>,
    errors: Option<Box<errors::ReceivedErrors>>,
    steps: StepStarts,
    postponed: Postponements,
    cancellations: Cancellations,
    /// The number of refused or changed values since [`Replay::allocate_completion`]. It tells them apart, because accepted
    /// entries and signals have no completion id.
    losses: u32,
    /// The service that warnings name.
    pub(crate) service: Option<std::sync::Arc<dyn crate::executable::Executable>>,
    occurrences: StepOccurrences,
    current_step: Option<StepExecution>,
    mistakes: FlowMistakes,
    inner: Option<Box<InnerCommands>>,
    failures: StepFailures,
    /// The handler's policy. See [`AttemptStart::retry`].
    retry_policy: Option<RetryPolicy>,
    retries: Option<Box<RetrySchedule>>,
    permits: StepPermits,
    #[cfg(feature = "sqlx")]
    postgres: postgres::PostgresSteps,
    gates: Gates,
    repetition: Repetition,
    observation: Observation,
    /// The next journal index and the number of operations at the latest [`Replay::probe_stuck_replay`].
    probed_at: Option<(u32, u64)>,
    /// Ends the attempt after the current poll. User code cannot be interrupted, so it runs on until it awaits.
    failure: Option<AttemptFailure>,
}

impl Replay {
    /// Also returns the handler's input. A replay has kilobytes, so it is built where it stays.
    pub(super) fn new(start: AttemptStart, kind: Kind) -> Result<(Rc<RefCell<Self>>, Bytes), AttemptError> {
        let id = start.id;
        let malformed = |reason: String| AttemptError::Journal { id, reason };
        let mut rows = start.journal.iter().map(JournalRow::message).zip(0u32..);
        let first = rows.next().ok_or_else(|| malformed("it is empty".to_owned()))?.0;
        if first.code != Code::INPUT {
            return Err(malformed(format!("entry 0 is {}, not Input", first.code)));
        }
        let input: Input = first.decode().map_err(|error| malformed(error.to_string()))?;
        let repetition = Repetition::of_input(&first.payload);
        let random_seed = repetition.origin.random_source(id).random_seed(input.random_secret);
        let facts = FlowFacts {
            id,
            incarnation: start.incarnation,
            key: start.key,
            headers: input.headers,
            awakeable_token: (&*input.awakeable_token).try_into().ok(),
            random_seed,
            random: None,
            is_seed_withheld: input.random_secret == Input::WITHHELD_SECRET,
            has_drawn: false,
            has_step_random: start.journal[0].has_step_random(),
            continues_woken_branches: start.journal[0].continues_woken_branches(),
            workflow: kind == Kind::Workflow,
            queries: start.queries,
            shared: start.shared,
            may_free_key: start.level.has(level::KEY_WAITS),
            clock: start.clock,
        };
        let shared = Rc::new(RefCell::new(Self {
            facts,
            journal: JournalCursor::default(),
            results: PendingResults::default(),
            handled: HandledResults::default(),
            ops: Operations::new(),
            wakes: Wakes::new(),
            outgoing: Outgoing::default(),
            state: StateTracker::new(start.fields, start.state_bytes_max),
            object: None,
            object_borrow: None,
            entries: FlowEntries::default(),
            key_waits: None,
            errors: None,
            steps: StepStarts::default(),
            postponed: Postponements::default(),
            cancellations: Cancellations::new(start.level, start.lost_len),
            losses: 0,
            service: None,
            occurrences: StepOccurrences::default(),
            current_step: None,
            mistakes: FlowMistakes::default(),
            inner: None,
            failures: StepFailures::new(start.failures),
            retry_policy: start.retry,
            retries: None,
            permits: StepPermits::default(),
            #[cfg(feature = "sqlx")]
            postgres: postgres::PostgresSteps::new(&start.journal),
            gates: Gates::new(input.random_secret != 0),
            repetition,
            observation: Observation::current(),
            probed_at: None,
            failure: None,
        }));

        let mut replay = shared.borrow_mut();
        for (message, index) in rows {
            if message.code.is_notification() {
                replay.queue_result(ResultEvent::decode(index, &message).map_err(malformed)?);
            } else {
                replay.read_mark(index, &message);
                replay.queue_command(RecordedCommand { index, message }).map_err(malformed)?;
            }
        }
        if let Some(stored) = start.stored {
            let from = u32::try_from(start.journal.len()).unwrap_or(u32::MAX);
            replay.scan_stored(stored, from).map_err(malformed)?;
        }
        replay.restore_state().map_err(malformed)?;
        replay.set_handled_len(start.handled_len);
        if let Some(previous) = &start.last_failure {
            replay.restore_failures(previous);
        }
        if let Some(earlier) = start.retries {
            replay.restore_retries(*earlier);
        }
        drop(replay);
        Ok((shared, input.value.map(|value| value.content).unwrap_or_default()))
    }

    fn queue_command(&mut self, command: RecordedCommand) -> Result<(), String> {
        match command.message.code {
            // Gates and reads stay out of the cursor, because new code may add or drop them without a mismatch.
            Code::GATE => self.restore_gate(&command)?,
            Code::ACQUIRE => {
                self.note_acquire(&command);
                self.journal.push(command);
            }
            Code::READ_ENTRIES => self.queue_entries(command),
            Code::WRITE_ENTRIES => {
                self.queue_entries(command.clone());
                self.journal.push(command);
            }
            Code::KEY_RELEASE => {
                self.journal.push(command);
                self.queue_segment();
            }
            _ => self.journal.push(command),
        }
        Ok(())
    }

    /// Queues the entries of a stored journal from index `from` on, without their large payloads.
    fn scan_stored(&mut self, stored: StoredJournal, from: u32) -> Result<(), String> {
        let entries = stored.entries();
        self.journal.attach_store(stored);
        for index in from..entries {
            let message = self.journal.store().read(index)?;
            if !message.code.is_notification() {
                self.read_mark(index, &message);
                let message = self.journal.store().unload(index, message);
                self.queue_command(RecordedCommand { index, message })?;
                continue;
            }
            let mut event = ResultEvent::decode(index, &message)?;
            // A large result stays in the store until `take_event` needs it, which bounds the memory of a replay.
            if message.payload.len() > StoredJournal::KEPT_BYTES_MAX {
                event.result = event.result.map(|_| NotificationResult::Void(Void {})).map_err(|_| Failure::default());
                event.is_unloaded = true;
            }
            self.queue_result(event);
        }
        Ok(())
    }

    /// Removes an event and loads its result. Fails the attempt if the result cannot be read.
    fn take_event(&mut self, place: Place) -> Option<ResultEvent> {
        let event = self.results.remove(place)?;
        if !event.is_unloaded {
            return Some(event);
        }
        let index = event.index;
        let loaded = self.journal.store().read(index).and_then(|message| ResultEvent::decode(index, &message));
        loaded.inspect_err(|reason| self.fail(mismatch::unreadable(index, reason), None)).ok()
    }

    pub(super) fn rehearse(&mut self) {
        self.observation = Observation::rehearsal();
    }

    /// Returns the check for awakeable number `signal`, if a rehearsal has reached it.
    pub(super) fn awakeable_check(&self, signal: u32) -> Option<BodyCheck> {
        self.observation.awakeable_check(signal)
    }

    /// Returns the check of the wait that takes the next signal `name`, if a rehearsal has begun that wait.
    pub(super) fn signal_check(&self, name: String) -> Option<BodyCheck> {
        self.observation.signal_check(self.ops.pending_on(&NotificationId::SignalName(name))?)
    }

    /// Returns whether the journal has commands that the code has not issued yet.
    pub(crate) fn is_replaying(&self) -> bool {
        self.journal.is_replaying()
    }

    pub(super) fn add_type(&mut self, json: &str, value_type: ValueType) {
        self.journal.add_type(json, value_type);
    }

    pub(crate) fn now(&self) -> Millis {
        self.facts.clock.now()
    }

    pub(crate) fn allocate_completion(&mut self) -> u32 {
        self.losses = 0;
        loop {
            let completion = self.ops.allocate_completion();
            // The id of a journaled request for a permit stays taken even if the code has dropped the request. Later
            // commands would otherwise get other ids than in the journal.
            if !self.skip_acquire(completion) && !self.skip_inner_completion(completion) {
                return completion;
            }
        }
    }

    /// Returns the signal number of a new awakeable.
    pub(crate) fn allocate_signal(&mut self, check: BodyCheck) -> u32 {
        let signal = self.ops.allocate_signal();
        self.note_awakeable(signal);
        self.observation.note_awakeable(signal, check);
        signal
    }

    /// Issues a command: it is compared or emitted at the next [`Replay::settle`].
    pub(crate) fn stage(&mut self, mut message: RawMessage) {
        if self.is_in_step() {
            self.report_command_in_step(&mut message);
        }
        self.outgoing.stage(message);
    }

    /// Compares staged commands with the remaining journal, and emits those past its end.
    pub(crate) fn settle(&mut self) {
        if self.outgoing.staged().is_empty() {
            return self.review_mark();
        }
        let mut staged = self.outgoing.take_staged();
        for message in staged.drain(..) {
            if self.has_failed() {
                return;
            }
            self.drop_passed_acquires();
            if !self.is_replaying() {
                // A shared flow that ends with its first command is never replayed, so it need not journal its state.
                if message.code != Code::OUTPUT {
                    self.introduce();
                }
                self.journal.reach(u32::MAX);
                self.outgoing.emit(message);
            } else if let Err(failure) = self.journal.advance(&message) {
                self.fail(failure, None);
            }
        }
        self.outgoing.return_buffer(staged);
        self.review_mark();
    }

    /// Takes the messages that are ready to propose.
    pub(super) fn flush(&mut self) -> Vec<RawMessage> {
        let messages = self.outgoing.flush();
        self.permits.live.flushed();
        if !messages.is_empty() {
            self.results.flushed(self.outgoing.last_flush());
        }
        messages
    }

    /// Marks the oldest flush as durable, which gives the results of its steps their positions.
    pub(super) fn committed(&mut self) {
        let flush = self.outgoing.commit();
        self.failures.progressed();
        self.results.committed(flush, &self.ops);
    }

    /// Returns the deletion and the erasures that take effect with the flow's result.
    pub(crate) fn removal_mut(&mut self) -> &mut Removal {
        self.outgoing.removal_mut()
    }

    /// Remembers a failure that the flow's code receives, in case the flow returns it.
    pub(crate) fn record_cause(&mut self, failure: &Failure) {
        self.outgoing.record_cause(failure);
    }

    /// Ends the journal. `still_waiting` describes the final state, so it follows all writes.
    pub(super) fn end(&mut self, result: HandlerResult, still_waiting: Option<RawMessage>) {
        let result = match result {
            Ok(content) => OutputResult::Value(Value { content }),
            Err(failure) => OutputResult::Failure(self.outgoing.inherit_metadata(failure)),
        };
        self.stage(RawMessage::new(Code::OUTPUT, &Output { name: String::new(), result: Some(result) }));
        self.settle();
        if self.failure.is_some() {
            return;
        }
        if let Some(failure) = self.journal.mismatch(mismatch::ended_early) {
            return self.fail(failure, None);
        }
        if let Some(message) = still_waiting {
            self.outgoing.emit(message);
        }
        self.outgoing.emit_end();
    }

    /// Ends the attempt after the current poll. The first failure wins.
    pub(crate) fn fail(&mut self, failure: Failure, next: Option<Next>) {
        let failure = self.explain(failure);
        self.failure.get_or_insert(AttemptFailure { failure, next });
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn take_failure(&mut self) -> Option<AttemptFailure> {
        self.failure.take()
    }

    /// Returns a jitter that depends only on the invocation and `failures`.
    pub(crate) fn jitter(&self, failures: u32) -> f64 {
        Random::new(self.facts.id.seed() ^ u64::from(failures)).fraction()
    }

    /// Returns whether to poll once more before [`Replay::stuck_in_replay`] judges the code.
    ///
    /// A flow without [`JournalRow::continues_woken_branches`] may have a woken branch left, which only a poll continues.
    pub(super) fn probe_stuck_replay(&mut self) -> bool {
        if !self.is_replaying() || !self.ops.is_blocked() {
            return false;
        }
        let position = (self.journal.next_index(), self.ops.begun());
        self.probed_at.replace(position) != Some(position)
    }

    /// Returns a mismatch if the code waits at a point where the journal continues.
    pub(super) fn stuck_in_replay(&mut self) -> Option<Failure> {
        if !self.is_replaying() || !self.ops.is_blocked() {
            return None;
        }
        self.drop_passed_acquires();
        self.journal.mismatch(mismatch::waits_instead).map(|failure| self.explain(failure))
    }

    fn begin(&mut self, on: NotificationId, kind: OpKind) -> OpId {
        if self.is_in_step() {
            self.report_wait_in_step(&on, kind);
        }
        if kind != OpKind::Step {
            self.outgoing.close_window();
        }
        self.results.recall(&on);
        self.ops.begin(on, kind, self.outgoing.staged_count())
    }

    /// Begins an operation whose command, staged just before, completes with `completion`.
    pub(crate) fn begin_completion(&mut self, completion: u32) -> OpId {
        let kind = match self.outgoing.staged().last().map(|command| command.code) {
            Some(Code::SLEEP | Code::GET_PROMISE) => OpKind::LongWait,
            _ => OpKind::Other,
        };
        self.begin(NotificationId::Completion(completion), kind)
    }

    /// Like [`Replay::begin_completion`], for a sleep that ends at `time`.
    pub(crate) fn begin_sleep(&mut self, completion: u32, time: Millis) -> OpId {
        let timer = self.timer(completion, time);
        let op = self.begin_completion(completion);
        self.ops.set_timer(op, timer);
        op
    }

    /// Like [`Replay::begin_sleep`], for a time that the code has chosen. No postponed step moves it.
    pub(crate) fn begin_sleep_until(&mut self, completion: u32, time: Millis) -> OpId {
        let timer = Timer { is_movable: false, ..self.timer(completion, time) };
        let op = self.begin_completion(completion);
        self.ops.set_timer(op, timer);
        op
    }

    /// Like [`Replay::begin_sleep`], for the sleep of a timeout.
    pub(crate) fn begin_timeout(&mut self, completion: u32, time: Millis) -> OpId {
        let timer = self.timer(completion, time);
        let op = self.begin(NotificationId::Completion(completion), OpKind::Timeout);
        self.ops.set_timer(op, timer);
        op
    }

    /// A replay computes a later `time` than the first attempt, so the journal's value wins.
    fn timer(&self, completion: u32, time: Millis) -> Timer {
        let place = self.journal.find_completion(completion);
        let recorded = place.and_then(|place| self.journal.peek(place)?.ok());
        let sleep = recorded.and_then(|command| command.message.decode::<Sleep>().ok());
        let due = sleep.map_or(time, |sleep| Millis(sleep.wake_up_time));
        Timer { due, is_movable: place.is_none(), is_raced: false, spare_until: None }
    }

    pub(crate) fn begin_signal(&mut self, signal: SignalId) -> OpId {
        let on = match signal {
            SignalId::Index(index) => NotificationId::SignalIndex(index),
            SignalId::Name(name) => NotificationId::SignalName(name),
        };
        self.begin(on, OpKind::LongWait)
    }

    pub(crate) fn begin_named_signal(&mut self, name: String, check: BodyCheck) -> OpId {
        let wait = self.begin_signal(SignalId::Name(name));
        self.observation.note_signal(wait, check);
        wait
    }

    /// Begins to wait for the id of the invocation that the command staged just before creates.
    pub(crate) fn begin_invocation_id(&mut self, completion: u32) -> OpId {
        self.begin(NotificationId::Completion(completion), OpKind::InvocationId)
    }

    /// Takes an operation's result and its position in the order of reveals, or registers `waker`.
    pub(crate) fn poll_op(&mut self, id: OpId, waker: &Waker) -> Option<(u64, OpResult)> {
        if self.object_borrow.is_some() {
            self.check_wait_in_borrow(id);
        }
        self.check_unseen_save(id);
        self.note_rival(id);
        let (order, result) = self.ops.poll(id, waker)?;
        self.mistakes.is_at_rest = false;
        self.permits.live.completed(id, result.is_ok());
        Some((order, result))
    }

    /// Forgets an operation whose future was dropped.
    pub(crate) fn abandon(&mut self, id: OpId) {
        if self.ops.notification_of(id).is_some() {
            self.outgoing.close_window();
            if std::thread::panicking() {
                self.note_unwound(id);
            }
        }
        self.check_abandoned(id);
        self.ops.abandon(id);
        self.forget_lost_step(id);
        self.end_key_wait(id);
        self.permits.live.completed(id, false);
    }

    fn resolve(&mut self, id: OpId, result: OpResult) {
        if let Err(failure) = &result {
            self.note_failure(id, failure);
        }
        if self.ops.resolve(id, result) {
            // The result may change which steps the code polls.
            self.failures.expire_probe();
            self.permits.polls.expire_probe();
            self.forget_lost_step(id);
            self.expire_key_probe();
            self.end_key_wait(id);
        }
        self.end_wait();
    }
}

pub(crate) fn cancel_message(target_invocation_id: String) -> RawMessage {
    RawMessage::new(Code::SEND_SIGNAL, &cancel_signal(target_invocation_id))
}

fn cancel_signal(target_invocation_id: String) -> SendSignal {
    SendSignal {
        target_invocation_id,
        signal_id: Some(SignalId::Index(SIGNAL_CANCEL)),
        result: Some(SignalResult::Void(Void {})),
        ..SendSignal::default()
    }
}
