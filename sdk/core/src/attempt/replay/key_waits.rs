//! Frees the key of a flow that waits for a condition, and gives the code the state on which it gets the key back.
//!
//! The key is freed only at rest, and the attempt ends there. Each `KeyRelease` entry thus ends a *segment* of the
//! journal, in which the flow was the only writer. A replay treats every segment like a whole flow:
//!
//! | segment | its initial state | a read of a collection that the journal lacks |
//! |---|---|---|
//! | ended | the fields in its `KeyRelease`, without the flow's own changes | is a mismatch, unless other entries of the segment show the answer |
//! | last | the applied state, without the flow's own changes | is answered as usual |
//!
//! The results of a segment stay hidden until the replay has loaded its state. The code therefore evaluates its
//! condition before it sees a timeout, and never sees a result with an outdated `self`.
//!
//! Only the future of the wait can reach the object, and the code may have stopped polling it. The attempt therefore
//! asks for it with a [`KeyProbe`], and keeps the key if there is no answer.
//!
//! Before it loads the last segment, the attempt checks its caller on that state. A refusal fails only the wait, like a
//! cancellation. The flow gets the current state all the same, because its undo must be able to write.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::Location;
use std::sync::Arc;

use abide_model::command::{FieldChange, Next};
use abide_model::error::STATE_MISMATCH;
use abide_model::key_wait::{KeyRelease, StillWaiting, WaitId};
use abide_model::protocol::{Code, End, Failure, NotificationId, NotificationResult, RawMessage, Void};

use super::state::writes::changed_fields;
use super::{ObjectAddress, OpId, OpKind, RecordedCommand, Replay, ResultEvent};
use crate::attempt::CallerCheck;
use crate::attempt::compare::mismatch;
use crate::collection::source::EntrySource;
use crate::condition::{WaitCondition, false_waits};
use crate::error::Terminal;
use crate::executable::Instance;
use crate::fields::{Fields, StateError};
use crate::polling;

/// Time until a flow that must wait for the feature level tries again, in ms.
const LEVEL_RETRY_MS: u64 = 5_000;

/// The messages with which an attempt frees its key. They belong before its Suspension, in one command.
pub struct FreedKey {
    /// In order.
    pub messages: Vec<RawMessage>,
    /// Later holders of the key may evaluate it, which spares the flow a replay.
    pub condition: WaitCondition,
}

/// The attempt's request to the future of a wait.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyProbe {
    /// The journal has freed the key here, so the object must be loaded again.
    Resume,
    /// The code is blocked, so the attempt may free the key.
    Release,
}

/// Most flows never create this.
#[derive(Default)]
pub(super) struct KeyWaits {
    /// The segments after the current one.
    later: VecDeque<Segment>,
    /// The fields in the latest `KeyRelease` that the replay has read.
    released: Fields,
    /// The state on which the last segment runs, while the replay is in an earlier one.
    applied: Fields,
    /// The conditions of the object's other waiters, as far as this node has them.
    others: Vec<(WaitId, WaitCondition)>,
    /// Absent for a trusted caller, and for a handler without `authorize`.
    caller: Option<Arc<CallerCheck>>,
    wait: Option<KeyWait>,
}

/// The entries of a later segment that the replay must not see yet.
#[derive(Default)]
struct Segment {
    /// Reads and writes of collections.
    entries: Vec<RecordedCommand>,
    results: Vec<ResultEvent>,
}

struct KeyWait {
    op: OpId,
    completion: u32,
    place: &'static Location<'static>,
    condition: WaitCondition,
    phase: ProbePhase,
    /// Whether the flow has done nothing since it got the key back, so it needs no further journal entry.
    is_unchanged: bool,
    /// See [`KeyRelease::excludes_caller`].
    excludes_caller: bool,
}

/// The progress of the probe since the code last received a result.
enum ProbePhase {
    Idle,
    Asked(KeyProbe),
    /// The code polls the wait, and these other waits are false.
    Releasable(Vec<WaitId>),
}

fn decode_release(recorded: &RecordedCommand) -> Result<KeyRelease, Failure> {
    recorded.message.decode().map_err(|error| mismatch::unreadable(recorded.index, &error.to_string()))
}

fn state_mismatch(error: StateError) -> Failure {
    Failure::new(u32::from(STATE_MISMATCH.0), error.to_string())
}

/// Names the gate which proves that the caller was refused after the `KeyRelease` at `index`. A replay cannot derive
/// that, because the function may have changed.
fn refusal_gate(index: u32) -> String {
    format!("$abide.access lost {index}")
}

/// Lacks the code of a refused request, because that code promises a client that nothing has run.
fn lost_access() -> Failure {
    Failure::new(403, "the caller of this flow has lost access to the object while the flow waited in `cx.until`")
}

impl Replay {
    fn key_wait(&mut self) -> Option<&mut KeyWait> {
        self.key_waits.as_mut()?.wait.as_mut()
    }

    fn later_segment(&mut self) -> Option<&mut Segment> {
        self.key_waits.as_mut()?.later.back_mut()
    }

    /// Returns whether the journal has freed the key after the code's position.
    pub(super) fn is_in_ended_segment(&self) -> bool {
        self.key_waits.as_ref().is_some_and(|waits| !waits.later.is_empty())
    }

    /// Makes the journal entries that are queued from now on belong to a further segment.
    pub(super) fn queue_segment(&mut self) {
        let new = || Box::new(KeyWaits { applied: self.state.stored().clone(), ..KeyWaits::default() });
        self.key_waits.get_or_insert_with(new).later.push_back(Segment::default());
    }

    /// Queues a result. A new one belongs to the last segment, even if the replay has not reached that.
    #[inline]
    pub(super) fn queue_result(&mut self, event: ResultEvent) {
        match self.later_segment() {
            Some(segment) => segment.results.push(event),
            None => self.results.push(event),
        }
    }

    /// Queues a read or a write of collections.
    pub(super) fn queue_entries(&mut self, command: RecordedCommand) {
        match self.later_segment() {
            Some(segment) => segment.entries.push(command),
            None => self.entries.push(command),
        }
    }

    /// Returns the fields on which the current segment has ended, or the applied ones for the last segment.
    pub(super) fn segment_state(&mut self) -> Result<Fields, Failure> {
        let waits = self.key_waits.get_or_insert_default();
        let place = self.journal.commands().position(|command| command.code == Code::KEY_RELEASE);
        let Some(recorded) = place.and_then(|place| self.journal.peek(place)).transpose()? else {
            return Ok(std::mem::take(&mut waits.applied));
        };
        decode_release(&recorded)?.apply_to(&mut waits.released);
        Ok(waits.released.clone())
    }

    pub(in crate::attempt) fn set_other_waits(&mut self, conditions: Vec<(WaitId, WaitCondition)>) {
        self.key_waits.get_or_insert_default().others = conditions;
    }

    pub(in crate::attempt) fn set_caller_check(&mut self, check: CallerCheck) {
        self.key_waits.get_or_insert_default().caller = Some(Arc::new(check));
    }

    /// Refuses a wait that could not free the key, or could not update the flow's object.
    pub(crate) fn check_until(&self, object: ObjectAddress) -> Result<(), Terminal> {
        if self.is_in_step() {
            return Err(Terminal::new(500, "`cx.until` cannot wait inside a step: await it before or after the step"));
        }
        if !self.writes_object(object) {
            return Err(Terminal::new(500, "`cx.until` needs the `self` of a flow with `&mut self`, and not a copy"));
        }
        Ok(())
    }

    /// Begins a wait whose condition is false.
    pub(crate) fn begin_key_wait(
        &mut self,
        condition: WaitCondition,
        place: &'static Location<'static>,
    ) -> Result<OpId, Terminal> {
        if self.state.has_moved_collection() {
            let text =
                "a `Map` or `Log` outside of its field would lose its entries in `cx.until`: put it back or drop it";
            return Err(Terminal::new(500, text));
        }
        let completion = self.allocate_completion();
        let op = self.begin(NotificationId::Completion(completion), OpKind::Other);
        let phase = ProbePhase::Idle;
        let wait = KeyWait { op, completion, place, condition, phase, is_unchanged: false, excludes_caller: false };
        self.key_waits.get_or_insert_default().wait = Some(wait);
        Ok(op)
    }

    /// Repeats the probe after a result, which may change the futures that the code polls.
    #[inline]
    pub(super) fn expire_key_probe(&mut self) {
        if let Some(wait) = self.key_wait() {
            wait.phase = ProbePhase::Idle;
            wait.is_unchanged = false;
        }
    }

    /// Forgets the wait if it is `op`, which has ended.
    #[inline]
    pub(super) fn end_key_wait(&mut self, op: OpId) {
        if let Some(waits) = &mut self.key_waits {
            waits.wait.take_if(|wait| wait.op == op);
        }
    }

    /// Asks for the future of the wait, now that the code is blocked. Returns whether to poll the code again.
    #[inline]
    pub(in crate::attempt) fn probe_key_wait(&mut self) -> bool {
        let Some(KeyWait { phase: ProbePhase::Idle, completion, .. }) = self.key_wait() else { return false };
        let completion = *completion;
        self.drop_passed_acquires();
        let probe = match self.journal.code_at(0) {
            None => KeyProbe::Release,
            Some(Code::KEY_RELEASE) if self.journal.find_completion(completion) == Some(0) => KeyProbe::Resume,
            // The attempt ends with a mismatch.
            Some(_) => return false,
        };
        if let Some(wait) = self.key_wait() {
            wait.phase = ProbePhase::Asked(probe);
        }
        self.ops.wake_all();
        true
    }

    pub(crate) fn key_probe(&mut self) -> Option<KeyProbe> {
        match self.key_wait()?.phase {
            ProbePhase::Asked(probe) => Some(probe),
            ProbePhase::Idle | ProbePhase::Releasable(_) => None,
        }
    }

    /// Enters the next segment, and returns its initial object. Runs user code. Returns `None` if the attempt has failed.
    ///
    /// Ends the wait if the caller is refused on that object.
    pub(crate) fn pass_key_release(&mut self) -> Option<Box<dyn Instance>> {
        let entered = polling::outside(|| self.enter_segment());
        entered.map_err(|failure| self.fail(failure, None)).ok()
    }

    /// Returns whether the caller is refused in the segment that the journal's next command begins. Runs user code.
    fn refuses_caller(&self) -> Result<bool, Failure> {
        if self.has_gate(&refusal_gate(self.journal.next_index())) {
            return Ok(true);
        }
        // A further command shows that an earlier attempt has passed this check.
        let has_continued = self.journal.code_at(1).is_some();
        let Some(waits) = self.key_waits.as_ref().filter(|_| !has_continued) else { return Ok(false) };
        let Some(check) = &waits.caller else { return Ok(false) };

        let release = self.journal.peek(0).expect("a KeyRelease is next")?;
        if decode_release(&release)?.excludes_caller {
            return Ok(false);
        }
        let is_allowed = check.allows(&waits.applied, self.entries.source()).map_err(state_mismatch)?;
        Ok(!is_allowed)
    }

    fn enter_segment(&mut self) -> Result<Box<dyn Instance>, Failure> {
        let is_refused = self.refuses_caller()?;
        let index = self.journal.next_index();
        self.journal.reach(index);
        self.journal.drop_next(1);
        self.handled.reveal(index);
        self.review_mark();

        let waits = self.key_waits.as_mut().expect("only a wait passes a KeyRelease");
        let segment = waits.later.pop_front().expect("each KeyRelease begins a segment");
        if let Some(wait) = &mut waits.wait {
            wait.phase = ProbePhase::Idle;
            wait.is_unchanged = segment.entries.is_empty() && !self.journal.is_replaying();
        }
        segment.results.into_iter().for_each(|event| self.results.push(event));
        self.entries.begin_segment(segment.entries);
        self.restore_segment_state()?;

        let service = self.service.clone().expect("an attempt has its code");
        let load = || service.instantiate(self.initial_state());
        let instance = EntrySource::attach(self.entries.source(), load).map_err(state_mismatch)?;
        self.saw_state(&service, instance.as_ref()).map_err(state_mismatch)?;

        if is_refused {
            self.commit_gate(&refusal_gate(index));
            if let Some(op) = self.key_wait().map(|wait| wait.op) {
                self.resolve(op, Err(lost_access()));
            }
        }
        Ok(instance)
    }

    pub(crate) fn has_key_wait(&self) -> bool {
        self.key_waits.as_ref().is_some_and(|waits| waits.wait.is_some())
    }

    /// Ends the wait, because its condition holds on the new state.
    pub(crate) fn fulfil_key_wait(&mut self) {
        if let Some(op) = self.key_wait().map(|wait| wait.op) {
            self.resolve(op, Ok(NotificationResult::Void(Void {})));
        }
    }

    /// Lets the attempt free its key, with `object` as the state that it leaves. Runs user code.
    pub(crate) fn prepare_key_release(&mut self, object: &dyn Any) {
        if !self.facts.may_free_key && !self.observation.is_rehearsal() {
            let text =
                "`cx.until` waits for the newest feature level: upgrade all nodes, and remove `upgrade.hold_level`";
            return self.fail(Failure::new(503, text), Some(Next::RetryAfter(LEVEL_RETRY_MS)));
        }
        let Some(waits) = &mut self.key_waits else { return };
        if let Some(wait) = &mut waits.wait {
            let is_allowed =
                waits.caller.as_ref().map(|check| check.allows(self.state.stored(), self.entries.source()));
            wait.excludes_caller = matches!(is_allowed, Some(Ok(false)));
            wait.phase = ProbePhase::Releasable(false_waits(&waits.others, object));
        }
    }

    /// Returns whether the attempt should end as soon as it only waits, because that frees its key.
    pub(in crate::attempt) fn frees_key(&self) -> bool {
        let wait = self.key_waits.as_ref().and_then(|waits| waits.wait.as_ref());
        wait.is_some_and(|wait| matches!(wait.phase, ProbePhase::Releasable(_))) && !self.runs_step()
    }

    /// Returns the messages that free the key. The attempt must end afterwards.
    pub(in crate::attempt) fn free_key(&mut self) -> Option<FreedKey> {
        if !self.frees_key() {
            return None;
        }
        let waits = self.key_waits.as_mut()?;
        let KeyWait { completion, place, mut condition, phase, is_unchanged, excludes_caller, .. } =
            waits.wait.take()?;
        if let Some(check) = waits.caller.clone().filter(|_| !excludes_caller) {
            // The refusal follows the hand-over at once. Its time would otherwise reveal when the condition holds.
            condition = condition.or(move |object| check.refuses_on(object));
        }

        let mut messages = Vec::new();
        if let ProbePhase::Releasable(waits) = phase
            && !waits.is_empty()
        {
            messages.push(RawMessage::new(Code::STILL_WAITING, &StillWaiting { waits }));
        }
        if is_unchanged && !self.outgoing.has_extended_journal() {
            // The deferred reads of the condition end with this attempt.
            messages.push(RawMessage::new(Code::KEY_RETURN, &End {}));
            return Some(FreedKey { messages, condition });
        }

        let stored = self.state.stored();
        let change = |field: String| FieldChange { value: stored.get(&field).cloned(), field };
        let fields = changed_fields(&waits.released, stored, None).into_iter().map(change).collect();
        let place = format!("{}:{}", place.file(), place.line());
        let release = KeyRelease { completion, place, fields, excludes_caller };
        self.outgoing.emit(RawMessage::new(Code::KEY_RELEASE, &release));
        messages.extend(self.flush());
        Some(FreedKey { messages, condition })
    }

    /// Returns the message that names the false conditions of other flows, for a flow that ends with `instance`.
    #[inline]
    pub(in crate::attempt) fn still_waiting(&self, instance: &dyn Instance) -> Option<RawMessage> {
        let others = &self.key_waits.as_ref()?.others;
        let mut waits = Vec::new();
        instance.visit(&mut |object| waits = false_waits(others, object));
        (!waits.is_empty()).then(|| RawMessage::new(Code::STILL_WAITING, &StillWaiting { waits }))
    }
}
