//! The reference model: a simple interpreter of the committed log that shares no code with the machine.
//!
//! It predicts the tables after each entry and the outcome of each invocation. Any difference is a bug in one of the
//! two.

mod answers;
mod append;
mod collection;
mod compare;
mod edit;
mod end;
mod erasure;
mod handover;
pub(crate) mod index;
mod initial;
mod keep;
mod kept;
mod key_wait;
mod letter;
mod line;
mod occupancy;
mod order;
mod part;
mod permit;
mod postpone;
mod promise;
mod repeat;
mod restart;
mod retries;
mod schedule;
mod sweep;
mod ticket;
mod timer;
mod turn;
mod unique;
mod waiters;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use abide_model::active_build::{ActiveBuildRow, StartedBuildRow};
use abide_model::collection::CollectionId;
use abide_model::command::{
    Access, Attach, Body, Command, Deliver, Entry, Form, Holder, Invoke, OutboxBody, OutboxMessage, Outcome, Response,
    Sink, Target,
};
use abide_model::handover::LeaseRow;
use abide_model::id::{InvocationId, ObjectId, PartitionId, ScheduleId};
use abide_model::idempotency::RequestDigest;
use abide_model::permit::{LimitId, PermitClaim};
use abide_model::protocol::{Code, Failure, Input, Notification, NotificationId, NotificationResult, Value, Void};
use abide_model::table::{ExpiryKey, FailuresRow, LetterRow};
use bytes::Bytes;
use prost::Message as _;

use crate::counts::EventCounts;
use crate::violation::{Check, Invariant, check};
use collection::CollectionModel;
pub(crate) use compare::{all, compare};
use erasure::ErasuresModel;
use key_wait::WaiterModel;
use part::PreparedModel;
use permit::LimitModel;
use promise::PromiseModel;
pub(crate) use schedule::ScheduleModel;
use ticket::TicketChange;
use timer::{LEASE, Timer};
use unique::UniqueModel;

/// A journal entry.
type JournalItem = (Code, Bytes);

#[derive(Debug)]
pub(crate) struct Model {
    pub(crate) parts: Vec<PartitionModel>,
    /// Unchecked deliveries with their receivers.
    deliveries: Vec<(u32, Deliver)>,
}

#[derive(Debug, Default)]
pub(crate) struct PartitionModel {
    number: u32,
    count: u32,
    pub(crate) log_time: u64,
    term: u64,
    /// Whether the leader has announced its end.
    is_leaving: bool,
    pub(crate) active_build: Option<ActiveBuildRow>,
    /// The build of the latest admitted leader that named one.
    started_build: StartedBuildRow,
    /// The terms whose leaders were admitted, with the builds that they named.
    pub(crate) started_terms: BTreeMap<u64, Option<u64>>,
    /// By invocation: the number of its failures, cut-offs, orders and unplanned losses of a leader.
    interruptions: BTreeMap<InvocationId, usize>,
    /// The last number given to an invocation, a schedule, a claim or a cooling permit.
    lives: u64,
    pub(crate) invocations: BTreeMap<InvocationId, InvocationModel>,
    pub(crate) objects: BTreeMap<ObjectId, ObjectModel>,
    /// All states so far, by object and version.
    states: BTreeMap<(ObjectId, (u64, u64)), BTreeMap<String, Bytes>>,
    pub(crate) ticket_changes: Vec<TicketChange>,
    /// The highest version of a deleted state.
    highest: u64,
    /// Describes a version that was used for two different states.
    misnamed: Option<String>,
    kept: BTreeMap<InvocationId, ResultModel>,
    promises: BTreeMap<(ObjectId, String), PromiseModel>,
    limits: BTreeMap<LimitId, LimitModel>,
    prepared: BTreeMap<InvocationId, PreparedModel>,
    /// The members of all lines of transactions, oldest first.
    lines: Vec<line::LineMember>,
    /// The objects that this command has changed, or whose named waiter it has woken.
    key_reviews: Vec<(ObjectId, Option<InvocationId>)>,
    unique: UniqueModel,
    erasures: ErasuresModel,
    /// The due time and the first invocation of each chunk of waiters that a leader has yet to wake.
    wakes: BTreeSet<(u64, InvocationId)>,
    /// The log time up to which the last command removed expired rows.
    swept_at: u64,
    /// The first due entry of the expiry index that the current command leaves to the next one.
    sweep_end: Option<ExpiryKey>,
    pub(crate) letters: BTreeMap<(String, u64), LetterRow>,
    /// Per service: the next letter's number, the count of evicted letters, and the first number that may be evicted.
    letter_counts: BTreeMap<String, (u64, u64, u64)>,
    /// By invocation and time of its end: the binary id of its last repeat.
    repeats: BTreeMap<(InvocationId, u64), Bytes>,
    pub(crate) schedules: BTreeMap<ScheduleId, ScheduleModel>,
    timers: BTreeSet<Timer>,
    sent: BTreeMap<u32, u64>,
    outbox: BTreeMap<(u32, u64), OutboxMessage>,
    taken: BTreeMap<u32, u64>,
    /// Every message ever sent.
    history: BTreeMap<(u32, u64), OutboxMessage>,
    local: VecDeque<OutboxMessage>,
    /// All accepted ids, with the outcomes of their incarnations.
    pub(crate) ends: BTreeMap<InvocationId, Vec<Outcome>>,
    pub(crate) counts: EventCounts,
}

/// The options of an invocation. Durations are in ms.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModelOptions {
    retention: u64,
    journal: u64,
    /// The TTL of the state that the invocation changes.
    ttl: u64,
    one_way: bool,
    /// Whether this restart has removed a dead letter.
    replaces_letter: bool,
    schedule: String,
    repeats: Bytes,
    idempotency: Option<String>,
    digest: RequestDigest,
    by: Bytes,
    /// The time that a delayed invocation was accepted for; otherwise 0.
    execute_at: u64,
}

impl ModelOptions {
    fn of(invoke: &Invoke) -> Self {
        Self {
            retention: invoke.retention_ms,
            journal: invoke.journal_retention_ms,
            ttl: invoke.state_ttl_ms,
            one_way: invoke.one_way,
            replaces_letter: false,
            schedule: invoke.schedule.clone(),
            repeats: invoke.restarted_from.clone(),
            idempotency: invoke.idempotency_key.clone(),
            digest: RequestDigest(invoke.digest),
            by: invoke.invoked_by.clone(),
            execute_at: 0,
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct InvocationModel {
    pub(crate) target: Target,
    pub(crate) status: ModelStatus,
    attempt: u32,
    journal: Vec<JournalItem>,
    sinks: Vec<Sink>,
    chain: Vec<Holder>,
    terms: ModelOptions,
    /// Log times of acceptance and of the first attempt.
    times: (u64, u64),
    failures: u32,
    pub(crate) last_failure: Option<Failure>,
    retries: abide_model::retries::StepRetries,
    /// The last failed attempts and the total count.
    history: FailuresRow,
    seq: Option<u64>,
    pub(crate) incarnation: u64,
    version: Option<String>,
    claims: Vec<PermitClaim>,
    has_written_entries: bool,
    /// The requests of the later parts of its transaction.
    later: Vec<Invoke>,
    /// The send that runs if this call ends at an obstacle.
    standby: Option<Box<Invoke>>,
    /// The lease of the latest attempt. It counts only while that attempt runs.
    lease: Option<LeaseRow>,
    awaits_code: bool,
    /// Whether it has ever freed its key. It lacks the key while it has no `seq`.
    is_key_waiter: bool,
    waiting_build: u64,
}

#[derive(Clone, Debug)]
pub(crate) struct ResultModel {
    target: Target,
    outcome: Outcome,
    times: (u64, u64),
    ended_at: u64,
    until: u64,
    journal: Vec<JournalItem>,
    /// The journal's expiry if it precedes the result's; otherwise 0.
    journal_until: u64,
    attempt: u32,
    version: String,
    terms: ModelOptions,
    was_obstructed: bool,
    repeated_as: Bytes,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ModelStatus {
    Scheduled(u64),
    Queued,
    Running,
    BackingOff(u64),
    Suspended(Vec<NotificationId>),
    Paused,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct ObjectModel {
    pub(crate) version: (u64, u64),
    pub(crate) fields: BTreeMap<String, Bytes>,
    collections: BTreeMap<CollectionId, CollectionModel>,
    queue: VecDeque<InvocationId>,
    next_seq: u64,
    waiters: Vec<WaiterModel>,
    /// The state's TTL in ms, or 0 if it never expires.
    ttl: u64,
    expires: u64,
    /// The time of its entry in the expiry index, or 0. A renewal leaves the entry until it is due.
    expiry_due: u64,
    /// Whether the row stays only until the mailbox is empty.
    is_deleted: bool,
    is_occupied: bool,
}

impl Model {
    pub(crate) fn new(count: u32) -> Self {
        Self {
            parts: (0..count).map(|number| PartitionModel { number, count, ..PartitionModel::default() }).collect(),
            deliveries: Vec::new(),
        }
    }

    /// Applies the next entry of a partition's log.
    pub(crate) fn apply(&mut self, partition: u32, entry: Entry) -> Check {
        let part = &mut self.parts[partition as usize];
        part.log_time = part.log_time.max(entry.proposed_at);
        for command in entry.commands {
            if let Some(Body::Deliver(delivery)) = &command.body {
                self.deliveries.push((partition, delivery.clone()));
            }
            let part = &mut self.parts[partition as usize];
            part.command(command)?;
            part.take_local();
            part.review_keys();
            part.settle_claims();
            part.take_local();
            check(part.misnamed.is_none(), Invariant::I2Linearizable, || part.misnamed.clone().unwrap_or_default())?;
        }
        Ok(())
    }
}

impl PartitionModel {
    /// Returns the token in the awakeable ids of `id`, or an empty one if `id` is not active.
    pub(crate) fn awakeable_token(&self, id: InvocationId) -> Bytes {
        let first = self.invocations.get(&id).and_then(|inv| inv.journal.first());
        first.and_then(|(_, input)| Input::decode(input.clone()).ok()).unwrap_or_default().awakeable_token
    }

    fn command(&mut self, command: Command) -> Check {
        match command.body {
            Some(Body::LeaderStart(start)) => self.start_leader(&start),
            Some(Body::Activate(row)) => self.activate(row),
            Some(Body::NameBuild(named)) => self.name_build(named.build),
            Some(Body::Handover(handover)) => self.announce(&handover),
            Some(Body::Relay(relay)) => return self.relay(*relay),
            Some(Body::Yield(command)) => self.yield_attempt(*command),
            Some(Body::Invoke(invoke)) => self.accept(&invoke),
            Some(Body::Turn(turn)) => return self.turn(turn),
            Some(Body::Append(append)) => return self.append(append),
            Some(Body::AttemptFailed(failed)) => {
                self.check_replay(&failed)?;
                self.counts.count("failed attempts");
                self.failed(failed);
            }
            Some(Body::Signal(signal)) => self.signal(&signal),
            Some(Body::Control(control)) => self.control(&control),
            Some(Body::FireTimers(_)) => self.fire(),
            Some(Body::Deliver(delivery)) => self.deliver(delivery),
            Some(Body::OutboxAck(ack)) => self.outbox.retain(|(to, seq), _| *to != ack.by || *seq > ack.up_to),
            Some(Body::Letter(command)) => self.apply_letter(&command),
            Some(Body::Schedule(command)) => return self.apply_schedule(*command),
            Some(Body::Erasure(command)) => self.apply_erasure(*command),
            Some(Body::Occupy(command)) => self.occupy(&command),
            Some(Body::Index(command)) => self.unique.apply_index(&command),
            Some(Body::Meta(_) | Body::Import(_) | Body::Feed(_) | Body::Ingest(_) | Body::TimerRun(_)) | None => {}
        }
        Ok(())
    }

    fn deliver(&mut self, delivery: Deliver) {
        for (seq, message) in (delivery.first..).zip(delivery.messages) {
            let taken = self.taken.entry(delivery.from).or_default();
            if seq == *taken + 1 {
                *taken = seq;
                self.take(message);
            }
        }
        self.taken.retain(|_, taken| *taken > 0);
    }

    fn take_local(&mut self) {
        while let Some(message) = self.local.pop_front() {
            self.take(message);
        }
    }

    fn take(&mut self, message: OutboxMessage) {
        match message.body {
            Some(OutboxBody::Invoke(invoke)) => self.accept_unless_cyclic(*invoke),
            Some(OutboxBody::Response(response)) => self.response(response),
            Some(OutboxBody::Signal(signal)) => self.signal(&signal),
            Some(OutboxBody::Control(control)) => self.control(&control),
            Some(OutboxBody::Attach(attach)) => self.attach(attach, true),
            Some(OutboxBody::Peek(attach)) => self.attach(attach, false),
            Some(OutboxBody::Permit(permit)) => self.take_permit(permit),
            Some(OutboxBody::Erase(message)) => self.begin_erasure(message.erasure),
            Some(OutboxBody::Claim(message)) => self.take_claim(*message),
            None => {}
        }
    }

    fn send(&mut self, body: OutboxBody) {
        let message = OutboxMessage::new(body);
        let Some(key) = message.partition_key() else { return };
        let to = PartitionId::of(key, self.count).0;
        if to == self.number {
            return self.local.push_back(message);
        }
        let seq = self.sent.entry(to).or_default();
        *seq += 1;
        self.history.insert((to, *seq), message.clone());
        self.outbox.insert((to, *seq), message);
    }

    fn respond(&mut self, callee: InvocationId, sink: &Sink, outcome: Option<Outcome>) {
        let callee = binary(callee);
        self.send(OutboxBody::Response(Response { sink: Some(sink.clone()), outcome, callee }));
    }

    /// Returns whether `invoke` is a duplicate. If so, its caller gets the result of the original.
    fn known(&mut self, id: InvocationId, invoke: &Invoke) -> bool {
        // Only clients repeat requests for erased keys, so no sink awaits the refusal.
        if invoke.target.as_ref().is_some_and(|target| self.repeats_erased(id, target)) {
            return true;
        }
        if self.reuses_key(id, invoke) {
            return true;
        }
        if invoke.one_way {
            self.join_send(id, invoke);
        }
        let there = self.invocations.contains_key(&id) || self.kept.contains_key(&id);
        let run = invoke.target.as_ref().is_some_and(is_run);
        let Some(sink) = invoke.sink.as_ref().filter(|_| there) else { return there };
        if run && !invoke.one_way {
            let failure = Failure::new(409, "the workflow method was already invoked");
            self.respond(id, sink, Some(Outcome::failure(failure)));
        } else if let Some(inv) = self.invocations.get_mut(&id) {
            inv.sinks.push(sink.clone());
        } else if let Some(outcome) = self.kept.get(&id).map(|kept| kept.outcome.clone()) {
            self.respond(id, sink, Some(outcome));
        }
        true
    }

    /// Returns whether a client repeats a key with another argument. A send replaces an obstructed call instead.
    fn reuses_key(&self, id: InvocationId, invoke: &Invoke) -> bool {
        let kept = self.kept.get(&id).filter(|kept| !(kept.was_obstructed && invoke.one_way));
        let first = self.invocations.get(&id).map(|inv| &inv.terms).or(kept.map(|kept| &kept.terms));
        first.is_some_and(|first| first.digest.conflicts_with(RequestDigest(invoke.digest)))
    }

    fn accept(&mut self, invoke: &Invoke) {
        let (Some(id), Some(target)) = (invoke.id(), invoke.target.clone()) else { return };
        if self.known(id, invoke) {
            return;
        }
        self.record(id, invoke, target);
        if invoke.execute_at > self.log_time {
            self.invocations.entry(id).and_modify(|inv| inv.terms.execute_at = invoke.execute_at);
            self.set(id, ModelStatus::Scheduled(invoke.execute_at));
            self.timers.insert(Timer::start(invoke.execute_at, id));
        } else {
            self.admit_with_deadline(id);
        }
    }

    fn record(&mut self, id: InvocationId, invoke: &Invoke, target: Target) {
        self.ends.entry(id).or_default();
        self.lives += 1;
        let input = Input {
            headers: invoke.headers.clone(),
            name: String::new(),
            value: Some(Value { content: invoke.input.clone() }),
            awakeable_token: invoke.awakeable_token.clone(),
            random_secret: invoke.random_secret,
        };
        let mut input = Bytes::from(input.encode_to_vec());
        if target.form() == Form::Flow && !invoke.restarted_from.is_empty() {
            input = kept::with_origin(&input, invoke.restarted_from.clone(), 1);
        }
        let inv = InvocationModel {
            target,
            status: ModelStatus::Queued,
            attempt: 0,
            journal: vec![(Code::INPUT, input)],
            sinks: invoke.sink.iter().cloned().collect(),
            chain: invoke.chain.clone(),
            terms: ModelOptions::of(invoke),
            times: (self.log_time, 0),
            failures: 0,
            last_failure: None,
            retries: abide_model::retries::StepRetries::default(),
            history: FailuresRow::default(),
            seq: None,
            incarnation: self.lives,
            version: None,
            claims: Vec::new(),
            has_written_entries: false,
            later: invoke.parts.clone(),
            standby: None,
            lease: None,
            awaits_code: false,
            is_key_waiter: false,
            waiting_build: 0,
        };
        self.invocations.insert(id, inv);
    }

    /// Starts an accepted invocation or puts it in its mailbox.
    fn admit(&mut self, id: InvocationId) {
        if self.hold(id) {
            return;
        }
        if let Some(object) = self.invocations.get(&id).and_then(|inv| inv.target.exclusive_object()) {
            self.offer_free_key(&object);
        }
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        let form = inv.target.form();
        let Some(object) = inv.target.exclusive_object() else {
            return if form == Form::Edit { self.edit_now(id) } else { self.start(id) };
        };
        let obj = self.objects.entry(object).or_default();
        if form == Form::Edit && obj.queue.is_empty() {
            return self.edit_now(id);
        }
        inv.status = ModelStatus::Queued;
        inv.seq = Some(obj.next_seq);
        obj.next_seq += 1;
        obj.queue.push_back(id);
        if form == Form::Flow && obj.queue.len() == 1 {
            self.start(id);
        }
    }

    fn start(&mut self, id: InvocationId) {
        if self.request_key(id) {
            return;
        }
        self.count_attempt(id);
        self.set(id, ModelStatus::Running);
    }

    fn count_attempt(&mut self, id: InvocationId) {
        if let Some(inv) = self.invocations.get_mut(&id) {
            if inv.attempt == 0 {
                inv.times.1 = self.log_time;
            }
            inv.attempt += 1;
            inv.retries.wake = None;
            inv.lease = None;
            inv.awaits_code = false;
        }
    }

    /// Removes the timers of an invocation. Those of its leases stay until they are due.
    fn drop_timers(&mut self, id: InvocationId) {
        self.timers.retain(|timer| timer.owner != id || timer.kind == LEASE);
    }

    fn set(&mut self, id: InvocationId, status: ModelStatus) {
        if let Some(inv) = self.invocations.get_mut(&id) {
            inv.status = status;
        }
    }

    fn note(&mut self, id: InvocationId, code: Code, note: &Notification) {
        let Some(inv) = self.invocations.get_mut(&id) else { return };
        let repeated_sleep = inv.status == ModelStatus::Queued && code == Code::SLEEP_DONE;
        if matches!(inv.status, ModelStatus::Scheduled(_) | ModelStatus::Queued) && !repeated_sleep {
            if code != Code::SIGNAL {
                return;
            }
            self.counts.count("early signals");
        }
        inv.journal.push((code, note.encode_to_vec().into()));
        if let (ModelStatus::Suspended(ids), Some(id_of_note)) = (&inv.status, &note.id)
            && ids.contains(id_of_note)
        {
            self.start(id);
        } else if let (Some(wake), Some(id_of_note)) = (&inv.retries.wake, &note.id)
            && wake.awaiting.includes(id_of_note)
        {
            self.wake_before_retry(id);
        }
    }

    fn response(&mut self, response: Response) {
        let Some(sink) = response.sink else { return };
        let Some(id) = InvocationId::from_bytes(&sink.caller) else { return };
        if sink.code == u32::from(Code::SCHEDULED_RUN_DONE.0) {
            return self.run_ended(id, sink.incarnation, &response.callee, response.outcome.unwrap_or_default());
        }
        if self.invocations.get(&id).is_none_or(|inv| inv.incarnation != sink.incarnation) {
            return;
        }
        if sink.code == u32::from(Code::PREPARED_DONE.0) {
            return self.answer_prepared(id, sink.completion, response.outcome.unwrap_or_default());
        }
        let result = match response.outcome.and_then(|outcome| outcome.kind) {
            Some(abide_model::command::OutcomeKind::Success(content)) => NotificationResult::Value(Value { content }),
            Some(abide_model::command::OutcomeKind::Failure(failure)) => NotificationResult::Failure(failure),
            None => NotificationResult::Void(Void {}),
        };
        let note = Notification { id: Some(NotificationId::Completion(sink.completion)), result: Some(result) };
        self.note(id, Code(u16::try_from(sink.code).unwrap_or(0)), &note);
    }

    fn attach(&mut self, attach: Attach, waits: bool) {
        let (Some(target), Some(sink)) = (InvocationId::from_bytes(&attach.target), attach.sink) else { return };
        match self.invocations.get_mut(&target) {
            Some(_) if waits && self.erasures.has_remains(target) => {
                self.respond(target, &sink, Some(Outcome::failure(abide_model::erasure::erased())));
            }
            Some(inv) if waits => inv.sinks.push(sink),
            Some(_) => self.respond(target, &sink, None),
            None => {
                let not_found = || Outcome::failure(Failure::new(404, "not found"));
                let kept = self.kept.get(&target).filter(|kept| !self.erasures.hides(&kept.target));
                let outcome = kept.map_or_else(not_found, |kept| kept.outcome.clone());
                self.respond(target, &sink, Some(outcome));
            }
        }
    }
}

impl InvocationModel {
    /// Returns whether a client may send its request again under the same id.
    fn may_be_retried(&self) -> bool {
        let is_of_client = self.terms.by.is_empty() && self.terms.schedule.is_empty();
        is_of_client && (self.terms.idempotency.is_some() || is_run(&self.target))
    }

    fn input(&self) -> Bytes {
        let input = self.journal.first().and_then(|(_, input)| Input::decode(input.clone()).ok());
        input.and_then(|input| input.value).unwrap_or_default().content
    }
}

/// Returns whether `target` is the `run` handler of a workflow.
fn is_run(target: &Target) -> bool {
    target.access() == Access::Workflow && target.form() != Form::Edit
}

fn binary(id: InvocationId) -> Bytes {
    Bytes::copy_from_slice(&id.to_bytes())
}
