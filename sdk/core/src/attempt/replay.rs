//! State shared by an attempt's operations: the journal left to replay, the issued commands and the awaited results.

mod entries;
mod failures;
mod permits;
mod reveals;
mod state;
mod steps;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::task::Waker;

use abide_model::command::Next;
use abide_model::id::{AwakeableId, AwakeableToken, InvocationId, Millis};
use abide_model::protocol::{
    Code, End, Failure, Header, Input, Notification, NotificationId, NotificationResult, Output, OutputResult,
    RawMessage, SIGNAL_CANCEL, SendSignal, SignalId, SignalResult, Value, Void,
};
use abide_model::table::JournalRow;
use bytes::Bytes;

use super::stored::{StoredJournal, UnloadedEntries};
use super::{AttemptError, AttemptStart, Clock, compare};
use crate::json::Sets;
use crate::observer::{self, Observer};
use crate::random::Random;
use crate::service::{Fields, HandlerResult, Kind};
use crate::state::capture::StateReport;
use entries::FlowEntries;
use failures::StepFailures;
use permits::StepPermits;

/// Number of an operation, in the order in which the code began them.
pub(crate) type OpId = u64;

/// The result of an operation, or the failure that its notification carries.
pub(crate) type OpResult = Result<NotificationResult, Failure>;

/// Checks that a body decodes as the type that an awakeable expects.
pub(crate) type BodyCheck = fn(&[u8]) -> Result<(), String>;

struct Op {
    on: NotificationId,
    kind: OpKind,
    /// The position of its command in staging order. Zero for signals, which have no command.
    staged_at: u64,
    /// The result and its position in the order of reveals.
    result: Option<(u64, OpResult)>,
    /// Whether the code polled it while it was pending. Cancellation interrupts only such
    /// operations.
    awaited: bool,
    waker: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OpKind {
    Step,
    /// Kept for the whole attempt, because the code may read it repeatedly.
    InvocationId,
    /// The sleep of a timeout. Cancellation interrupts the guarded future but not this sleep.
    Timeout,
    Other,
}

/// A result to be revealed, in journal order.
struct ResultEvent {
    on: NotificationId,
    code: Code,
    result: OpResult,
    /// The index of its entry, if the result was left in the store. See [`Replay::take_event`].
    unloaded: Option<u32>,
}

/// A step that this attempt ran and whose result is not revealed yet.
struct LocalStep {
    op: OpId,
    staged_at: u64,
    /// Number of the flush that carries it.
    flush: Option<u64>,
    event: ResultEvent,
}

pub(crate) struct Replay {
    pub(crate) id: InvocationId,
    pub(crate) key: Option<String>,
    pub(crate) headers: Vec<Header>,
    /// The token embedded in this invocation's awakeable ids.
    pub(crate) awakeable_token: Option<AwakeableToken>,
    pub(crate) random: Random,
    /// Whether promises are available.
    pub(crate) workflow: bool,
    shared: bool,
    clock: Rc<dyn Clock>,
    failures: StepFailures,
    /// The test world, if the flow runs in one.
    observer: Option<Rc<dyn Observer>>,
    /// The observer holds the flow until its cancellation arrives.
    held: bool,
    cancelled: bool,
    /// The hash sets in the values that were encoded during replay.
    sets: Sets,
    /// The types of the awakeables, by signal number; collected in rehearsals only.
    pub(super) awakeables: BTreeMap<u32, BodyCheck>,

    initial: Fields,
    seen: Fields,
    /// The findings in `seen`.
    seen_report: StateReport,
    /// Whether stored fields are missing from the struct or have another form there.
    outdated: bool,
    /// Fields whose initial value is in the journal. A shared flow records all of them at once and
    /// sets `introduced`.
    recorded: BTreeSet<String>,
    introduced: bool,
    entries: FlowEntries,
    permits: StepPermits,

    /// Commands of the journal that the code has not issued yet.
    remaining: VecDeque<(u32, RawMessage)>,
    events: VecDeque<ResultEvent>,
    unloaded: UnloadedEntries,
    local: VecDeque<LocalStep>,
    ops: BTreeMap<OpId, Op>,
    /// Pending operations, by the notification that completes them.
    waiting_for: BTreeMap<NotificationId, VecDeque<OpId>>,
    /// Operations without a result that are not steps.
    outstanding: usize,
    /// Pending calls. Maps the result's completion id to the operation that yields the callee's id.
    children: BTreeMap<u32, OpId>,
    next_op: OpId,
    next_completion: u32,
    next_signal: u32,
    reveals: u64,
    /// Whether a step is waiting to start.
    step_blocked: bool,
    /// Whether steps may start in this poll.
    starting: bool,
    /// Whether this is a rehearsal, in which no step starts.
    rehearsing: bool,
    steps_running: usize,

    staged: Vec<RawMessage>,
    staged_count: u64,
    /// `staged_count` and `next_op` when the state was seen last.
    seen_at: (u64, OpId),
    out: Vec<RawMessage>,
    flushed: u64,
    committed: u64,
    failure: Option<(Failure, Option<Next>)>,
    top: Option<Waker>,
}

impl Replay {
    /// Also returns the handler's input.
    pub(super) fn new(
        start: AttemptStart,
        stored: Option<StoredJournal>,
        kind: Kind,
    ) -> Result<(Self, Bytes), AttemptError> {
        let malformed = |reason: String| AttemptError::Journal { id: start.id, reason };
        let mut rows = start.journal.iter().map(JournalRow::message).zip(0u32..);
        let first = rows.next().ok_or_else(|| malformed("it is empty".to_owned()))?.0;
        if first.code != Code::INPUT {
            return Err(malformed(format!("entry 0 is {}, not Input", first.code)));
        }
        let input: Input = first.decode().map_err(|error| malformed(error.to_string()))?;
        let mut remaining = VecDeque::new();
        let mut events = VecDeque::new();
        let mut entries = FlowEntries::default();
        for (message, index) in rows {
            if message.code.is_notification() {
                events.push_back(ResultEvent::decode(&message).map_err(malformed)?);
            } else if message.code == Code::READ_ENTRIES {
                entries.recorded.push_back((index, message));
            } else {
                remaining.push_back((index, message));
            }
        }
        let mut replay = Self {
            id: start.id,
            key: start.key,
            headers: input.headers,
            awakeable_token: (&*input.awakeable_token).try_into().ok(),
            random: Random::new(start.id.seed()),
            workflow: kind == Kind::Workflow,
            shared: start.shared,
            clock: start.clock,
            failures: StepFailures::new(start.failures),
            observer: observer::current(),
            held: false,
            cancelled: false,
            sets: Sets::default(),
            awakeables: BTreeMap::new(),
            initial: start.fields,
            seen: Fields::new(),
            seen_report: StateReport::default(),
            outdated: false,
            recorded: BTreeSet::new(),
            introduced: false,
            entries,
            permits: StepPermits::default(),
            remaining,
            events,
            unloaded: UnloadedEntries::default(),
            local: VecDeque::new(),
            ops: BTreeMap::new(),
            waiting_for: BTreeMap::new(),
            outstanding: 0,
            children: BTreeMap::new(),
            next_op: 0,
            next_completion: 1,
            next_signal: AwakeableId::FIRST_SIGNAL,
            reveals: 0,
            step_blocked: false,
            starting: false,
            rehearsing: false,
            steps_running: 0,
            staged: Vec::new(),
            staged_count: 0,
            seen_at: (0, 0),
            out: Vec::new(),
            flushed: 0,
            committed: 0,
            failure: None,
            top: None,
        };
        if let Some(stored) = stored {
            let from = u32::try_from(start.journal.len()).unwrap_or(u32::MAX);
            replay.scan_stored(stored, from).map_err(|reason| AttemptError::Journal { id: replay.id, reason })?;
        }
        replay.restore_state().map_err(|reason| AttemptError::Journal { id: replay.id, reason })?;
        Ok((replay, input.value.map(|value| value.content).unwrap_or_default()))
    }

    /// Queues the entries of a stored journal from index `from` on, without their large payloads.
    fn scan_stored(&mut self, stored: StoredJournal, from: u32) -> Result<(), String> {
        let entries = stored.entries();
        self.unloaded = UnloadedEntries::new(stored);
        for index in from..entries {
            let message = self.unloaded.read(index)?;
            if !message.code.is_notification() {
                let is_read = message.code == Code::READ_ENTRIES;
                let queue = if is_read { &mut self.entries.recorded } else { &mut self.remaining };
                queue.push_back((index, self.unloaded.unload(index, message)));
                continue;
            }
            let mut event = ResultEvent::decode(&message)?;
            if message.payload.len() > StoredJournal::KEPT_BYTES_MAX {
                (event.result, event.unloaded) = (Ok(NotificationResult::Void(Void {})), Some(index));
            }
            self.events.push_back(event);
        }
        Ok(())
    }

    /// Removes an event and loads its result. Fails the attempt if the result cannot be read.
    fn take_event(&mut self, place: usize) -> Option<ResultEvent> {
        let event = self.events.remove(place)?;
        let Some(index) = event.unloaded else { return Some(event) };
        let loaded = self.unloaded.read(index).and_then(|message| ResultEvent::decode(&message));
        loaded.inspect_err(|reason| self.fail(compare::unreadable(index, reason), None)).ok()
    }

    pub(super) fn rehearse(&mut self) {
        self.rehearsing = true;
        self.observer = None;
    }

    /// Returns whether the journal has commands that the code has not issued yet.
    pub(super) fn is_replaying(&self) -> bool {
        !self.remaining.is_empty()
    }

    pub(crate) fn now(&self) -> Millis {
        self.clock.now()
    }

    pub(crate) fn allocate_completion(&mut self) -> u32 {
        let id = self.next_completion;
        self.next_completion += 1;
        id
    }

    /// Returns the signal number of a new awakeable.
    pub(crate) fn allocate_signal(&mut self, check: BodyCheck) -> u32 {
        let index = self.next_signal;
        self.next_signal += 1;
        if self.rehearsing {
            self.awakeables.insert(index, check);
        }
        index
    }

    /// Issues a command: it is compared or emitted at the next [`Replay::settle`].
    pub(crate) fn stage(&mut self, message: RawMessage) {
        self.staged_count += 1;
        self.staged.push(message);
    }

    /// Compares staged commands with the remaining journal, and emits those past its end.
    pub(crate) fn settle(&mut self) {
        for message in std::mem::take(&mut self.staged) {
            if self.failure.is_some() {
                return;
            }
            let Some((index, recorded)) = self.remaining.pop_front() else {
                if message.code != Code::OUTPUT {
                    self.introduce();
                }
                self.out.push(message);
                continue;
            };
            if let Some(failure) = self.unloaded.difference(index, &recorded, &message, &self.sets) {
                self.fail(failure, None);
            }
        }
    }

    /// Takes the messages that are ready to propose.
    pub(super) fn flush(&mut self) -> Vec<RawMessage> {
        let mut messages = std::mem::take(&mut self.out);
        if !self.permits.outgoing.is_empty() {
            // They go first, because the machine ignores everything after End.
            messages.splice(0..0, self.permits.outgoing.drain(..));
        }
        if !messages.is_empty() {
            self.flushed += 1;
            for step in &mut self.local {
                step.flush.get_or_insert(self.flushed);
            }
        }
        messages
    }

    /// Marks the oldest flush as durable, and inserts the results of its steps into `events`.
    pub(super) fn committed(&mut self) {
        self.committed = (self.committed + 1).min(self.flushed);
        self.failures.progressed();
        while self.local.front().is_some_and(|step| step.flush.is_some_and(|flush| flush <= self.committed)) {
            let Some(step) = self.local.pop_front() else { return };
            let later = |event: &ResultEvent| self.staged_at(&event.on).is_some_and(|at| at > step.staged_at);
            let place = self.events.iter().position(later).unwrap_or(self.events.len());
            self.events.insert(place, step.event);
        }
    }

    /// Ends the journal.
    pub(super) fn end(&mut self, result: HandlerResult) {
        let result = match result {
            Ok(content) => OutputResult::Value(Value { content }),
            Err(failure) => OutputResult::Failure(failure),
        };
        self.stage(RawMessage::new(Code::OUTPUT, &Output { name: String::new(), result: Some(result) }));
        self.settle();
        if self.failure.is_some() {
            return;
        }
        if let Some((index, recorded)) = self.remaining.front()
            && let Some(failure) =
                self.unloaded.check(*index, recorded, |whole| Some(compare::ended_early(*index, whole)))
        {
            self.fail(failure, None);
            return;
        }
        self.out.push(RawMessage::new(Code::END, &End {}));
    }

    /// Ends the attempt after the current poll. The first failure wins.
    pub(crate) fn fail(&mut self, failure: Failure, next: Option<Next>) {
        self.failure.get_or_insert((failure, next));
    }

    pub(super) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    pub(super) fn take_failure(&mut self) -> Option<(Failure, Option<Next>)> {
        self.failure.take()
    }

    /// Returns a jitter that depends only on the invocation and `failures`.
    pub(crate) fn jitter(&self, failures: u32) -> f64 {
        Random::new(self.id.seed() ^ u64::from(failures)).fraction()
    }

    /// Returns a mismatch if the code waits at a point where the journal continues.
    pub(super) fn stuck_in_replay(&self) -> Option<Failure> {
        let awaits = self.ops.values().any(|op| op.awaited && op.result.is_none());
        let (index, recorded) = self.remaining.front().filter(|_| awaits)?;
        self.unloaded.check(*index, recorded, |whole| Some(compare::waits_instead(*index, whole)))
    }

    pub(super) fn polled_by(&mut self, waker: &Waker) {
        match &mut self.top {
            Some(top) => top.clone_from(waker),
            None => self.top = Some(waker.clone()),
        }
    }

    fn begin(&mut self, on: NotificationId, kind: OpKind) -> OpId {
        let op = self.next_op;
        self.next_op += 1;
        self.outstanding += usize::from(kind != OpKind::Step);
        self.waiting_for.entry(on.clone()).or_default().push_back(op);
        let staged_at = if matches!(on, NotificationId::Completion(_)) { self.staged_count } else { 0 };
        self.ops.insert(op, Op { on, kind, staged_at, result: None, awaited: false, waker: None });
        op
    }

    /// Begins an operation whose command, staged just before, completes with `completion`.
    pub(crate) fn begin_completion(&mut self, completion: u32) -> OpId {
        self.begin(NotificationId::Completion(completion), OpKind::Other)
    }

    /// Like [`Replay::begin_completion`], for the sleep of a timeout.
    pub(crate) fn begin_timeout(&mut self, completion: u32) -> OpId {
        self.begin(NotificationId::Completion(completion), OpKind::Timeout)
    }

    pub(crate) fn begin_signal(&mut self, signal: SignalId) -> OpId {
        let on = match signal {
            SignalId::Index(index) => NotificationId::SignalIndex(index),
            SignalId::Name(name) => NotificationId::SignalName(name),
        };
        self.begin(on, OpKind::Other)
    }

    /// Begins to wait for the id of the invocation that the command staged just before creates.
    pub(crate) fn begin_invocation_id(&mut self, completion: u32) -> OpId {
        self.begin(NotificationId::Completion(completion), OpKind::InvocationId)
    }

    /// Records a call so that cancellation reaches the callee. `id_op` yields the callee's id, and `result` is the result's completion id.
    pub(crate) fn add_child(&mut self, id_op: OpId, result: u32) {
        self.children.insert(result, id_op);
    }

    /// Takes an operation's result and its position in the order of reveals, or registers `waker`.
    pub(crate) fn poll_op(&mut self, id: OpId, waker: &Waker) -> Option<(u64, OpResult)> {
        let op = self.ops.get_mut(&id)?;
        if op.result.is_some() && op.kind == OpKind::InvocationId {
            return op.result.clone();
        }
        if op.result.is_some() {
            return self.ops.remove(&id).and_then(|op| op.result);
        }
        op.awaited = true;
        // The attempt polls its whole future after each reveal; only inner executors need to be woken.
        op.waker = self.top.as_ref().is_none_or(|top| !top.will_wake(waker)).then(|| waker.clone());
        None
    }

    /// Forgets an operation whose future was dropped.
    pub(crate) fn abandon(&mut self, id: OpId) {
        let Some(op) = self.ops.get_mut(&id) else { return };
        if op.kind == OpKind::InvocationId {
            op.awaited = false;
            return;
        }
        if let Some(op) = self.ops.remove(&id)
            && op.result.is_none()
        {
            self.forget(id, &op);
        }
    }

    fn forget(&mut self, id: OpId, op: &Op) {
        self.outstanding -= usize::from(op.kind != OpKind::Step);
        if let Some(waiting) = self.waiting_for.get_mut(&op.on) {
            waiting.retain(|other| *other != id);
            if waiting.is_empty() {
                self.waiting_for.remove(&op.on);
            }
        }
    }

    fn resolve(&mut self, id: OpId, result: OpResult) {
        let Some(mut op) = self.ops.remove(&id) else { return };
        self.forget(id, &op);
        if let NotificationId::Completion(completion) = &op.on {
            self.children.remove(completion);
        }
        self.failures.expire_probe();
        op.result = Some((self.reveals, result));
        op.awaited = false;
        if let Some(waker) = op.waker.take() {
            waker.wake();
        }
        self.ops.insert(id, op);
    }

    fn op_for(&self, on: &NotificationId) -> Option<OpId> {
        self.waiting_for.get(on).and_then(|waiting| waiting.front().copied())
    }

    fn staged_at(&self, on: &NotificationId) -> Option<u64> {
        self.op_for(on).and_then(|id| self.ops.get(&id)).map(|op| op.staged_at)
    }
}

impl ResultEvent {
    fn decode(message: &RawMessage) -> Result<Self, String> {
        let Notification { id, result } = message.decode().map_err(|error| error.to_string())?;
        let on = id.ok_or_else(|| format!("{} without an id", message.code))?;
        let result = match result {
            Some(NotificationResult::Failure(failure)) => Err(failure),
            Some(result) => Ok(result),
            None => Ok(NotificationResult::Void(Void {})),
        };
        Ok(Self { on, code: message.code, result, unloaded: None })
    }

    fn is_cancel(&self) -> bool {
        self.on == NotificationId::SignalIndex(SIGNAL_CANCEL)
    }
}

pub(crate) fn cancel_message(target_invocation_id: String) -> RawMessage {
    let signal = SendSignal {
        target_invocation_id,
        signal_id: Some(SignalId::Index(SIGNAL_CANCEL)),
        result: Some(SignalResult::Void(Void {})),
        entry_name: String::new(),
    };
    RawMessage::new(Code::SEND_SIGNAL, &signal)
}
