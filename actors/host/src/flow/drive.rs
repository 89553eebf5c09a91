//! The task of one attempt.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use abide_model::command::{Append, AttemptFailed, Body, FlowMessage, HandlerForm, Next, Outcome, OutcomeKind, Target};
use abide_model::error::{JOURNAL_MISMATCH, TOO_LARGE};
use abide_model::handover::{DrainMode, InterruptReason, InterruptedSteps, OpenSteps};
use abide_model::hold::{CodePhase, Hold};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::index::IndexDefinition;
use abide_model::key_wait::WaitId;
use abide_model::limits::TURN_BYTES_MAX;
use abide_model::protocol::{Code, Failure, PLACE_METADATA, RawMessage, STACK_METADATA, SetState, Suspension};
use abide_model::protocol::{End, Output, OutputResult};
use abide_model::quota::{JOURNAL_ENTRY_OVERHEAD_BYTES, Quotas, journal_entry_bytes};
use abide_model::table::Awaiting;
use abide_sdk::host::{
    FreedKey, MIGRATION_ENTRY, Progress, RetryReport, STEP_FAILURES_METADATA, Weight, take_caller_read,
};
use bytes::Bytes;
use prost::Message as _;

use super::alarm::RetryAlarm;
use super::foreign::{ForeignWait, TokioProbe};
use super::halt::{Halt, HaltStep};
use super::idle::IdleTimer;
use super::parts::parts;
use super::review::ReviewTimer;
use super::silence::SilenceWatch;
use super::{AttemptSlot, JournalEvent, submit_with_retries};
use crate::authorize::FlowOwner;
use crate::containment::marker;
use crate::env::Env;
use crate::event::StartAttempt;
use crate::fault::AttemptFault;
use crate::guard::{CaughtPanic, catch};
use crate::metrics::FailureKind;
use crate::port::{HostRequest, Job, Port};
use crate::replayed_metrics::without_replays;
use crate::request_log::RequestStage;
use crate::trace::Propagation;
use crate::{outgoing, throttle};

/// Size of a journal at which the log warns, in bytes: half of the default limit.
const JOURNAL_BYTES_WARNED: u64 = Quotas::IMPLIED.journal_bytes / 2;

/// Maximum attempts with a journal mismatch before the invocation pauses for an operator.
const MISMATCHES_MAX: u32 = 5;

/// Drives one attempt and identifies it in every proposal.
pub(super) struct AttemptTask<P> {
    env: Rc<Env<P>>,
    id: InvocationId,
    partition: PartitionId,
    term: u64,
    incarnation: u64,
    attempt: u32,
    /// Failed attempts since the last stored entry.
    failures: u32,
    pub(super) target: Rc<Target>,
    /// The version of the code that runs.
    version: String,
    /// Whether the log has pinned the invocation to `version`.
    is_pinned: bool,
    /// Whether the code runs in a deployment, where an invalid message leads to a retry.
    is_remote: bool,
    /// Whether a message above a size limit pauses the flow. Code for Restate does not expect these limits, so a failure
    /// would leave its object half changed.
    pauses_at_limit: bool,
    /// The handler's form, if it has changed and the journal has no command yet.
    registered: Option<Box<HandlerForm>>,
    /// A lower bound of the size of its journal: notifications and unloaded payloads are missing.
    journal_bytes: u64,
    /// Counts the memory of a native attempt until it ends.
    weight: Option<Weight>,
    trace: Option<Box<Propagation>>,
    /// Absent for a trusted caller.
    owner: Option<FlowOwner>,
    /// The length of the journal at the start.
    replayed: u32,
    alarm: Option<Box<RetryAlarm>>,
    retries: Option<RetryReport>,
}

/// The state that lasts from one poll of the attempt to the next.
struct PollState {
    idle_timer: IdleTimer,
    halt: Halt,
    review: ReviewTimer,
    probe: TokioProbe,
    /// Whether the task has not yielded since it polled the code. Any wake since then leads to another poll of the task.
    has_just_polled: bool,
}

/// The result of polling the attempt.
enum PollOutcome {
    /// The attempt was aborted.
    Gone,
    Held(Arc<Hold>),
    /// The attempt had to end. It cuts off these steps.
    Yielded(Option<OpenSteps>),
    Pending(Vec<RawMessage>),
    /// The attempt has waited long enough to be suspended.
    Idle(Awaiting),
    Done(Vec<RawMessage>),
    Failed {
        messages: Vec<RawMessage>,
        failure: Failure,
        next: Option<Next>,
    },
    Panicked {
        /// Messages produced before the panic.
        messages: Vec<RawMessage>,
        panic: CaughtPanic,
    },
}

impl<P: Port> AttemptTask<P> {
    pub(super) fn new(env: Rc<Env<P>>, start: &StartAttempt) -> Self {
        let target = &start.work.target;
        let code = env.code(&target.service, &target.handler, start.version.as_deref()).ok();
        let version = match &start.version {
            Some(pinned) => pinned.clone(),
            None => code.as_ref().map(|current| current.version().to_owned()).unwrap_or_default(),
        };
        let registered = code.as_ref().and_then(|code| env.changed_form(code, target)).filter(|_| !start.has_begun());
        let has_authorize = code.as_ref().is_some_and(|code| code.has_authorize);
        let is_remote = code.is_some_and(|code| code.executable.remote().is_some());
        Self {
            trace: Propagation::new(env.settings.tracer.as_ref(), start.work.id, &start.work.headers),
            owner: FlowOwner::new(&env, start, has_authorize),
            env,
            id: start.work.id,
            partition: start.partition,
            term: start.term,
            incarnation: start.work.incarnation,
            attempt: start.attempt,
            failures: start.failures,
            target: Rc::new(target.clone()),
            version,
            is_pinned: start.version.is_some(),
            is_remote,
            pauses_at_limit: is_remote && target.writable_object().is_some(),
            replayed: start.journal_len(),
            alarm: start.retries.as_deref().map(RetryAlarm::new).map(Box::new),
            retries: None,
            registered,
            journal_bytes: u64::from(start.journal_len()) * JOURNAL_ENTRY_OVERHEAD_BYTES
                + start.journal.iter().map(|entry| entry.payload.len() as u64).sum::<u64>(),
            weight: (!is_remote).then(|| start.weight.clone()),
        }
    }

    /// Reports an attempt that could not begin.
    pub(super) async fn fail_at_start(self, fault: AttemptFault) {
        self.fail(fault, None, || true).await;
    }

    pub(super) fn is_remote(&self) -> bool {
        self.is_remote
    }

    pub(super) fn awaits_life(&self) -> bool {
        self.owner.as_ref().is_some_and(|owner| owner.awaits_life)
    }

    /// Makes the partition number the life of the key, and start another attempt.
    #[cold]
    pub(super) fn request_life(&self) {
        let append = Append { version: String::new(), ..self.append_of(Vec::new(), self.replayed) };
        super::submit_in_background(&self.env, self.propose(Body::Append(append)));
    }

    /// Ends a flow that `authorize` refused at its start. Its journal has `seen` entries.
    pub(super) async fn refuse(self, refusal: Outcome, seen: u32) {
        let Some(OutcomeKind::Failure(failure)) = refusal.kind else { return };
        let output = Output { name: String::new(), result: Some(OutputResult::Failure(failure)) };
        let messages = vec![RawMessage::new(Code::OUTPUT, &output).into(), RawMessage::new(Code::END, &End {}).into()];
        let append = Append { owner: refusal.owner, ..self.append_of(messages, seen) };
        submit_with_retries(&self.env, self.propose(Body::Append(append)), || true).await;
    }

    /// Polls the attempt to its end.
    pub(super) async fn run(&mut self, slot: &AttemptSlot) {
        let contention = self.weight.as_ref().and_then(Weight::contention);
        let mut state = PollState {
            idle_timer: IdleTimer::new(self.env.settings.suspend_after, contention),
            halt: Halt::default(),
            review: ReviewTimer::default(),
            probe: TokioProbe::default(),
            has_just_polled: false,
        };
        loop {
            let alive = || slot.is_alive();
            let mut silence = SilenceWatch::default();
            let polled = poll_fn(|cx| {
                if let Some(alarm) = &mut self.alarm {
                    alarm.arm(self.env.now(), cx);
                }
                if self.is_remote && self.env.settings.containment.step_times().postpones_any(&slot.target) {
                    slot.end_request();
                }
                // Other handlers run on this thread between two polls.
                let _ = take_caller_read();
                let polled = poll(slot, &self.env, &mut state, cx);
                if let Some(owner) = self.owner.as_mut().filter(|_| take_caller_read()) {
                    owner.note_caller_read();
                }
                if polled.is_pending() && !self.is_remote {
                    silence.poll(slot, &self.env, cx);
                }
                polled
            })
            .await;
            drop(silence);
            match polled {
                PollOutcome::Gone => return,
                PollOutcome::Yielded(interrupted) => {
                    self.log_interruption(interrupted.as_ref());
                    let request = slot.reference.give_way(interrupted);
                    submit_with_retries(&self.env, request, alive).await;
                    return;
                }
                PollOutcome::Held(hold) => {
                    self.report_held_steps(slot);
                    submit_with_retries(&self.env, slot.reference.defer(&hold), alive).await;
                    return;
                }
                PollOutcome::Pending(messages) => {
                    let (appended, has_yielded) = note_yields(pin!(self.append(slot, messages))).await;
                    match appended {
                        Appended::Yes => state.has_just_polled = !has_yielded,
                        Appended::GivenUp => return,
                        Appended::Failed(failure, next) => {
                            return self.fail(fault_of(failure), next, alive).await;
                        }
                    }
                }
                PollOutcome::Done(messages) => {
                    if let Appended::Failed(failure, next) = self.append(slot, messages).await {
                        self.fail(fault_of(failure), next, alive).await;
                    }
                    return;
                }
                PollOutcome::Idle(awaiting) => {
                    let freed = slot.attempt.borrow_mut().as_mut().and_then(|attempt| attempt.free_key());
                    if let Some(freed) = freed {
                        return Box::pin(self.free_key(slot, freed, awaiting)).await;
                    }
                    if self.suspend(slot, awaiting) {
                        return;
                    }
                    state.idle_timer.restart();
                }
                PollOutcome::Failed { messages, failure, next } => {
                    // A halt withholds events from the code.
                    self.take_retries(slot, if state.halt.has_begun() { self.replayed } else { slot.seen() });
                    let next = match self.append(slot, messages).await {
                        Appended::Yes => next,
                        Appended::GivenUp => return,
                        Appended::Failed(failure, next) => {
                            return self.fail(fault_of(failure), next, alive).await;
                        }
                    };
                    if !self.pin(slot).await {
                        return;
                    }
                    if let Some(count) = slot.attempt.borrow().as_ref().and_then(|attempt| attempt.step_failures()) {
                        // The handler's policy applies to each step, whatever other steps did meanwhile.
                        self.failures = count.saturating_sub(1);
                    }
                    return self.fail(fault_of(failure), next, alive).await;
                }
                PollOutcome::Panicked { messages, panic } => {
                    self.take_retries(slot, self.replayed);
                    let (fault, next) = match self.append(slot, messages).await {
                        Appended::Yes => (AttemptFault::panic(panic), None),
                        Appended::GivenUp => return,
                        Appended::Failed(failure, next) => (fault_of(failure), next),
                    };
                    return self.fail(fault, next, alive).await;
                }
            }
        }
    }

    /// This warning has no budget, because an operator may have to check each repeated effect.
    fn log_interruption(&self, steps: Option<&OpenSteps>) {
        if steps.is_some() {
            let target = format_args!("{}/{}", self.target.service, self.target.handler);
            tracing::warn!(%target, invocation = %self.id, "{}", InterruptReason::Stopped.sentence(steps));
        }
    }

    fn report_held_steps(&self, slot: &AttemptSlot) {
        let steps = slot.attempt.borrow().as_ref().and_then(|attempt| attempt.open_steps());
        if steps.is_some() {
            let service = self.target.service.clone();
            let handler = self.target.handler.clone();
            let interrupted =
                InterruptedSteps { invocation: self.id, service, handler, reason: InterruptReason::Held, steps };
            self.env.settings.containment.interruptions().record(interrupted, self.env.now());
        }
    }

    /// Keeps the retries of steps for the attempt's failure. The code has seen at least `seen` entries.
    fn take_retries(&mut self, slot: &AttemptSlot, seen: u32) {
        self.retries = slot.attempt.borrow_mut().as_mut().and_then(|attempt| attempt.take_retries());
        if let Some(wake) = self.retries.as_mut().and_then(|report| report.retries.wake.as_mut()) {
            wake.seen = seen;
        }
    }

    /// Proposes the messages before the first invalid one, split into commands that fit the log.
    async fn append(&mut self, slot: &AttemptSlot, messages: Vec<RawMessage>) -> Appended {
        let mut resolved = Vec::with_capacity(messages.len());
        let mut unresolved = None;
        for message in messages {
            let code = message.code;
            match outgoing::message(&self.env, self.id, message) {
                Ok(message) => resolved.push(message),
                Err(failure) => {
                    if code == Code::SET_STATE && !self.is_remote {
                        // The fields that a native flow changes between two awaits are stored together or not at all.
                        let is_write = |message: &mut FlowMessage| {
                            matches!(
                                message.code(),
                                Code::WRITE_ENTRIES | Code::SET_STATE | Code::CLEAR_STATE | Code::GET_EAGER_STATE
                            )
                        };
                        while resolved.pop_if(is_write).is_some() {}
                    }
                    unresolved = Some(failure);
                    break;
                }
            }
        }
        if let Some(trace) = &self.trace {
            for message in &mut resolved {
                trace.apply_to_message(message, || self.env.random.u128());
            }
        }
        let calls = || resolved.iter().filter(|message| message.callee.is_some());
        if calls().next().is_some() {
            if !throttle::wait(&self.env, || slot.is_alive()).await {
                return Appended::GivenUp;
            }
            let journaled = calls().map(|message| message.payload.len()).sum();
            self.env.settings.sends.spend(calls().filter_map(|message| message.callee.as_deref()), journaled);
        }
        if let Some(owner) = &mut self.owner
            && resolved.iter().any(|message| has_effect(message.code()))
        {
            owner.note_effect();
        }
        self.count(&resolved);
        self.is_pinned |= !resolved.is_empty() && !self.only_waits(slot, &resolved);
        if resolved.iter().any(|message| message.code().is_command()) {
            // A stored command is progress: the machine counts failures from there.
            self.failures = 0;
        }
        let parts = match parts(resolved) {
            Ok(parts) => parts,
            Err(failure) => return Appended::Failed(failure, Some(self.without_retry())),
        };
        slot.uncommitted.borrow_mut().push_back(parts.len());
        let count = parts.len();
        for (number, part) in (1..).zip(parts) {
            let is_idle = number == count && unresolved.is_none() && slot.is_idle();
            let request = self.host_request(slot, part, is_idle);
            if !submit_with_retries(&self.env, request, || slot.is_alive()).await {
                return Appended::GivenUp;
            }
        }
        unresolved.map_or(Appended::Yes, |failure| {
            // A retry would be too large again. A malformed call can be fixed in a deployment, and a missing callee can
            // be registered.
            let is_terminal = failure.code == 413 || failure.code == 400 && !self.is_remote;
            Appended::Failed(failure, is_terminal.then(|| self.without_retry()))
        })
    }

    /// Returns the decision after a message that every retry would send again.
    fn without_retry(&self) -> Next {
        if self.pauses_at_limit { Next::Pause(true) } else { Next::Fail(true) }
    }

    /// Pins the invocation to the code that began it, even if that code journaled nothing. Returns `false` if the
    /// attempt was dropped.
    async fn pin(&mut self, slot: &AttemptSlot) -> bool {
        let has_begun = slot.attempt.borrow().as_ref().is_some_and(|attempt| attempt.has_begun());
        // Never pin to a deployment that was removed meanwhile.
        let is_registered = self.env.code(&self.target.service, &self.target.handler, Some(&self.version)).is_ok();
        if self.is_pinned || !has_begun || !is_registered {
            return true;
        }
        self.is_pinned = true;
        slot.uncommitted.borrow_mut().push_back(1);
        submit_with_retries(&self.env, self.host_request(slot, Vec::new(), false), || slot.is_alive()).await
    }

    /// Warns once when the journal grows towards its limit.
    fn count(&mut self, messages: &[FlowMessage]) {
        let before = self.journal_bytes;
        self.journal_bytes += messages.iter().map(|message| journal_entry_bytes(&message.payload)).sum::<u64>();
        if (before..self.journal_bytes).contains(&JOURNAL_BYTES_WARNED) {
            let id = self.id;
            let target = format_args!("{}/{}", self.target.service, self.target.handler);
            tracing::warn!(
                %target,
                bytes = self.journal_bytes,
                "the journal of {id} is large, and the flow is cancelled at `journal_bytes_max`: split the work over several \
                 invocations"
            );
        }
    }

    /// Proposes a suspension. A refused one is not retried, because a result may arrive meanwhile.
    fn suspend(&self, slot: &AttemptSlot, awaiting: Awaiting) -> bool {
        let taken = self.env.submit(self.host_request(slot, vec![suspension(awaiting)], false)).is_ok();
        if taken {
            self.count_suspension();
        }
        taken
    }

    /// Proposes a suspension that frees the key. If a result arrives meanwhile, the machine starts a new attempt instead.
    async fn free_key(&mut self, slot: &AttemptSlot, freed: FreedKey, awaiting: Awaiting) {
        let mut messages: Vec<_> = freed.messages.into_iter().map(FlowMessage::from).collect();
        messages.push(suspension(awaiting));
        let bytes: usize = messages.iter().map(FlowMessage::encoded_len).sum();
        if bytes > TURN_BYTES_MAX {
            let text = format!(
                "`cx.until` journals the fields of its object, which have {bytes} bytes, and the limit is {TURN_BYTES_MAX}: \
                 move large fields into a `Map` or a `Log`"
            );
            let fault = AttemptFault::error(Failure::coded(413, TOO_LARGE, text));
            return self.fail(fault, Some(Next::Fail(true)), || slot.is_alive()).await;
        }

        self.count(&messages);
        if let Some(owner) = &mut self.owner {
            owner.note_freed_key();
        }
        if let Some(object) = slot.target.exclusive_object() {
            let wait = WaitId { incarnation: self.incarnation, attempt: self.attempt };
            // This can drop the conditions of other flows.
            let _ = catch(|| self.env.settings.conditions.insert(object, self.id, wait, freed.condition));
        }
        if submit_with_retries(&self.env, self.host_request(slot, messages, false), || slot.is_alive()).await {
            self.count_suspension();
        }
    }

    fn count_suspension(&self) {
        self.env.metrics.flow_suspensions.increment(1);
        self.log(RequestStage::Suspended { attempt: self.attempt });
    }

    fn host_request(&self, slot: &AttemptSlot, messages: Vec<FlowMessage>, is_idle: bool) -> HostRequest {
        let only_waits = self.only_waits(slot, &messages);
        let mut append = Append { is_idle, ..self.append_of(messages, slot.seen()) };
        if only_waits {
            append.version.clear();
        }
        self.propose(Body::Append(append))
    }

    /// Returns whether a deployment's attempt only waits for permits. Its flow may still start on a later deployment.
    fn only_waits(&self, slot: &AttemptSlot, messages: &[FlowMessage]) -> bool {
        self.is_remote
            && matches!(messages, [message] if matches!(message.code(), Code::STEP_PERMIT | Code::SUSPENSION))
            && slot.attempt.borrow().as_ref().is_some_and(|attempt| !attempt.has_begun())
    }

    fn append_of(&self, messages: Vec<FlowMessage>, seen: u32) -> Append {
        // The current code decides, so a flow on a kept version cannot create duplicates.
        let is_checked = messages.iter().any(|message| message.code() == Code::SET_STATE);
        let service = is_checked.then(|| self.env.service(&self.target.service)).flatten();
        let mut unique = service.map(|service| service.unique.clone()).unwrap_or_default();
        unique.retain(|index| messages.iter().any(|message| is_chosen_value(message, index)));
        // A later version may still repair a flow whose steps have only failed.
        let has_only_failures = !messages.is_empty() && messages.iter().all(|it| it.code() == Code::STEP_FAILED);
        let writes_promise = messages.iter().any(|it| matches!(it.code(), Code::GET_PROMISE | Code::COMPLETE_PROMISE));
        Append {
            early_promise_ms: if writes_promise { self.env.early_promise_ms(&self.target.service) } else { 0 },
            unique,
            id: Bytes::copy_from_slice(&self.id.to_bytes()),
            term: self.term,
            attempt: self.attempt,
            messages,
            seen,
            owner: self.owner.as_ref().and_then(FlowOwner::for_append),
            incarnation: self.incarnation,
            version: if has_only_failures { String::new() } else { self.version.clone() },
            confirms_start: false,
            ends_unstarted: false,
            is_idle: false,
        }
    }

    fn propose(&self, body: Body) -> HostRequest {
        HostRequest { partition: self.partition, leadership: self.term, job: Job::Propose { body, waiter: None } }
    }

    /// Proposes that the attempt failed. `next` is the decision of a step's own policy.
    async fn fail(&self, fault: AttemptFault, next: Option<Next>, wanted: impl Fn() -> bool) {
        let is_repeated = self.retries.as_ref().is_some_and(|report| report.is_repeated);
        if !is_repeated {
            self.env.metrics.attempt_failed(fault.kind);
        }
        let uncounted = fault.is_uncounted();
        let is_terminal = matches!(next, Some(Next::Fail(_)));
        let next = match next {
            None if uncounted => self.env.without_code(self.attempt),
            None if fault.kind == FailureKind::Mismatch && self.is_remote => self.after_mismatch(),
            None => self.policy(),
            // The deployment sets the delay, but the policy limits the number of attempts.
            Some(Next::RetryAfter(ms)) if self.is_remote => match self.policy() {
                Next::RetryAfter(_) => Next::RetryAfter(ms),
                last => last,
            },
            Some(next) => next,
        };
        let is_exhausted = matches!(next, Next::Fail(_)) && !is_terminal;
        let fault = if self.is_remote && is_exhausted { fault.of_last_attempt() } else { fault };
        let mut failure = fault.located(next).failure;
        if matches!(next, Next::Fail(_)) {
            // Callers see this failure, so remove the debugging details.
            failure
                .metadata
                .retain(|fact| ![PLACE_METADATA, STACK_METADATA, STEP_FAILURES_METADATA].contains(&fact.key.as_str()));
        }
        if is_repeated {
            self.log(RequestStage::Suspended { attempt: self.attempt });
        } else if self.registered.is_none() {
            self.log(RequestStage::AttemptFailed { attempt: Some(self.attempt), code: failure.code });
            self.log_failure(&failure, next);
        }
        let body = Body::AttemptFailed(AttemptFailed {
            id: Bytes::copy_from_slice(&self.id.to_bytes()),
            accept: None,
            term: self.term,
            attempt: self.attempt,
            failure: Some(failure),
            next: Some(next),
            incarnation: self.incarnation,
            uncounted: uncounted || is_repeated,
            registered: self.registered.clone(),
            retries: self.retries.as_ref().map(|report| report.retries.clone()),
        });
        submit_with_retries(&self.env, self.propose(body), wanted).await;
    }

    fn log(&self, stage: RequestStage) {
        stage.log_named(self.id, &self.target.service, &self.target.handler);
    }

    /// Warns of the 1st, 10th, 100th and so on failed attempt, within the budget of the handler.
    fn log_failure(&self, failure: &Failure, next: Next) {
        let failures = self.failures + 1;
        let next = match next {
            Next::RetryAfter(ms) => format!("again in {:?}", Duration::from_millis(ms)),
            Next::Pause(_) => "paused until an operator resumes it".to_owned(),
            Next::Fail(_) => "it fails".to_owned(),
        };
        let id = self.id;
        let target = format_args!("{}/{}", self.target.service, self.target.handler);
        let failure = failure.message.as_str();
        if failures == 10_u32.pow(failures.ilog10())
            && let Some(omitted) = self.env.settings.containment.warnings().admit(target.to_string(), self.env.now())
        {
            let omitted = (omitted > 0).then_some(omitted);
            tracing::warn!(%target, failures, failure, next, omitted, "an attempt failed; `abide invocations describe {id}` shows more");
        }
    }

    /// Returns the retry decision after a deployment's journal mismatch. It pauses early, because retries rarely help
    /// before a rollback.
    fn after_mismatch(&self) -> Next {
        match self.policy() {
            Next::RetryAfter(_) if self.failures + 1 >= MISMATCHES_MAX => Next::Pause(true),
            next => next,
        }
    }

    /// Returns the decision of the handler's retry policy for one more failure.
    fn policy(&self) -> Next {
        let service = self.env.code(&self.target.service, &self.target.handler, Some(&self.version)).ok();
        let handler = service.as_deref().and_then(|service| {
            let handlers = &service.executable.descriptor().handlers;
            let number = handlers.iter().position(|handler| handler.name == self.target.handler)?;
            Some((service, number))
        });
        self.env.next(handler, self.failures + 1)
    }
}

fn suspension(awaiting: Awaiting) -> FlowMessage {
    let suspension = Suspension {
        waiting_completions: awaiting.completions,
        waiting_signals: awaiting.signals,
        waiting_named_signals: awaiting.names,
    };
    RawMessage::new(Code::SUSPENSION, &suspension).into()
}

/// Returns whether a message does more than read the state or end the flow.
fn has_effect(code: Code) -> bool {
    !matches!(code, Code::GET_EAGER_STATE | Code::GET_EAGER_STATE_KEYS | Code::STILL_WAITING | Code::OUTPUT | Code::END)
}

/// Classifies the failure of an attempt.
fn fault_of(failure: Failure) -> AttemptFault {
    if failure.code == u32::from(JOURNAL_MISMATCH.0) {
        AttemptFault::mismatch(failure)
    } else {
        AttemptFault::error(failure)
    }
}

enum Appended {
    Yes,
    /// The attempt was aborted, or the node is shutting down.
    GivenUp,
    /// A message cannot be proposed, though earlier ones may have been. The `Next`, if any, overrides the handler's
    /// retry policy.
    Failed(Failure, Option<Next>),
}

/// Returns the output of `future`, and whether the task has yielded meanwhile.
async fn note_yields<F: Future>(mut future: Pin<&mut F>) -> (F::Output, bool) {
    let mut has_yielded = false;
    let noted = poll_fn(|cx| {
        let polled = future.as_mut().poll(cx);
        has_yielded |= polled.is_pending();
        polled
    });
    let output = noted.await;
    (output, has_yielded)
}

/// Delivers pending events to the attempt and polls user code.
fn poll<P: Port>(slot: &AttemptSlot, env: &Env<P>, state: &mut PollState, cx: &mut Context<'_>) -> Poll<PollOutcome> {
    let PollState { idle_timer, halt, review, probe, has_just_polled } = state;
    let has_just_polled = std::mem::take(has_just_polled);
    let containment = &env.settings.containment;
    if !slot.waker.borrow().as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
        *slot.waker.borrow_mut() = Some(cx.waker().clone());
    }
    let mut attempt = slot.attempt.borrow_mut();
    let Some(attempt) = attempt.as_mut() else { return Poll::Ready(PollOutcome::Gone) };
    let mut finding = ready!(probe.poll_finding());
    let step = halt.poll(containment.holds().find_lasting(|| slot.site()), cx);
    let events = match step {
        HaltStep::Run => slot.events.borrow().len(),
        HaltStep::FinishSteps => 0,
        HaltStep::Stop(hold) => return Poll::Ready(PollOutcome::Held(hold)),
    };
    if slot.lease.as_ref().is_some_and(|lease| !lease.enter(events)) {
        return Poll::Ready(PollOutcome::Gone);
    }
    if events > 0 {
        idle_timer.restart();
        finding = None;
    }
    let may_postpone = slot.drain_mode.get().is_some() || containment.step_times().is_stopping();
    if has_just_polled && events == 0 && !may_postpone && attempt.awaits_commit() {
        halt.is_busy = false;
        if let Some(lease) = &slot.lease {
            lease.rest();
        }
        return Poll::Pending;
    }

    let _entered = marker::enter(slot.site(), CodePhase::Flow);
    let is_review_due = may_postpone && review.is_due();
    let mut progress = catch(|| {
        for _ in 0..events {
            let Some(event) = slot.events.borrow_mut().pop_front() else { break };
            match event {
                JournalEvent::Notified { index, entry } => attempt.notify(index, entry),
                JournalEvent::Appended if slot.is_flushed() => attempt.committed(),
                JournalEvent::Appended => {}
            }
        }
        if let Some(drain_mode) = slot.drain_mode.get() {
            attempt.wind_down(drain_mode);
        }
        if is_review_due {
            attempt.review_steps();
        }
        without_replays(|| attempt.advance(cx))
    });
    if may_postpone && progress.is_ok() && attempt.has_waiting_steps() {
        review.arm(is_review_due, cx);
    }
    let is_waiting = matches!(&progress, Ok(Progress::Pending { messages, waiting: Some(()) }) if messages.is_empty());
    let frees_key = is_waiting && attempt.frees_key();
    let mut is_idle = is_waiting
        && !halt.has_begun()
        && (frees_key || finding.is_some() || idle_timer.poll(containment, cx).is_ready());
    if is_idle && let Some(latest) = catch(|| attempt.poll_before_suspension(cx)).transpose() {
        progress = latest;
    }
    if is_idle && progress.is_ok() && attempt.may_poll_foreign_future() {
        match finding {
            None => {
                progress = probe.begin(cx.waker(), |cx| catch(|| attempt.advance(cx)));
                is_idle = false;
            }
            Some(ForeignWait::Tokio) => {
                attempt.report_foreign_future();
                // A flow that kept its key would wait for its condition in vain.
                is_idle = frees_key || !keep(env, slot, idle_timer, cx);
            }
            Some(ForeignWait::Absent) => {}
        }
    }
    while let Some(mistake) = attempt.take_mistake() {
        log_mistake(env, slot, &mistake);
    }
    let is_quiet = matches!(&progress, Ok(Progress::Pending { messages, .. }) if messages.is_empty());
    halt.is_busy = !is_quiet || attempt.runs_step();
    if let Some(lease) = slot.lease.as_ref().filter(|_| !halt.is_busy) {
        lease.rest();
    }
    let must_yield = |drain_mode| is_quiet && (!halt.is_busy || drain_mode == DrainMode::Now);
    match progress {
        _ if slot.drain_mode.get().is_some_and(must_yield) => Poll::Ready(PollOutcome::Yielded(attempt.open_steps())),
        // A suspension would count the undelivered events as seen.
        _ if is_quiet && halt.has_begun() => Poll::Pending,
        Err(panic) => Poll::Ready(PollOutcome::Panicked { messages: attempt.salvage(), panic }),
        Ok(Progress::Pending { messages, waiting: Some(()) }) if messages.is_empty() => {
            if is_idle && let Some(awaiting) = attempt.waiting() {
                Poll::Ready(PollOutcome::Idle(awaiting))
            } else {
                Poll::Pending
            }
        }
        Ok(Progress::Pending { messages, .. }) => {
            idle_timer.restart();
            if messages.is_empty() { Poll::Pending } else { Poll::Ready(PollOutcome::Pending(messages)) }
        }
        Ok(Progress::Done { messages }) => Poll::Ready(PollOutcome::Done(messages)),
        Ok(Progress::Failed { messages, failure, next }) => {
            Poll::Ready(PollOutcome::Failed { messages, failure, next })
        }
    }
}

/// Keeps an idle flow that waits for Tokio, unless other flows need its slot or its memory. Returns whether it does.
#[cold]
fn keep<P: Port>(env: &Env<P>, slot: &AttemptSlot, idle_timer: &mut IdleTimer, cx: &Context<'_>) -> bool {
    let has_concurrency_limit = env.service(&slot.target.service).is_some_and(|service| {
        let handler = service.handler_index(&slot.target.handler);
        handler.is_some_and(|handler| service.options(handler).concurrency.is_some())
    });
    let is_kept = idle_timer.extend(&env.settings.containment, has_concurrency_limit);
    if is_kept {
        cx.waker().wake_by_ref();
    } else {
        let mistake = "the flow is suspended because other flows need room, so its Tokio timeout, if it has one, will \
                       not fire: use `cx.timeout`";
        log_mistake(env, slot, mistake);
    }
    is_kept
}

/// Mistakes have their own budget, so they never hide the handler's failures.
#[cold]
fn log_mistake<P: Port>(env: &Env<P>, slot: &AttemptSlot, mistake: &str) {
    let target = format_args!("{}/{}", slot.target.service, slot.target.handler);
    if let Some(omitted) = env.settings.containment.warnings().admit(format!("mistake in {target}"), env.now()) {
        let omitted = (omitted > 0).then_some(omitted);
        tracing::warn!(%target, omitted, "mistake in a flow: {mistake}");
    }
}

/// Returns whether the handler sets the unique field of `index`. A migrated value is recorded without a check.
fn is_chosen_value(message: &FlowMessage, index: &IndexDefinition) -> bool {
    let is_chosen = |set: SetState| set.name != MIGRATION_ENTRY && index.unique_field().is_some_and(|it| set.key == it);
    message.code() == Code::SET_STATE && message.raw().decode().is_ok_and(is_chosen)
}
