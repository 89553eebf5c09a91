//! Test support: an in-memory partition that checks its invariants after every command, and command builders.

mod builders;
mod check;

use abide_model::command::{Body, Command, FlowMessage, Next, Target};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, Millis, ObjectId, PartitionId};
use abide_model::journal::JournalReader;
use abide_model::protocol::{Code, Notification, RawMessage};
use abide_model::table::{
    AppliedRow, CompletionRow, Completions, Expiries, Fields, InvocationRow, Invocations, JournalRow, Journals,
    ObjectRow, Objects, Results, Status, TimerKey, Timers, fields,
};
pub(crate) use abide_model::testing::MemoryView;
use bytes::Bytes;

use crate::Machine;
pub(crate) use builders::*;

// The levels of stored entries, for tests of the rules in `history`.
pub(crate) const LEVEL_8: u8 = 8;
pub(crate) const LEVEL_9: u8 = 9;
pub(crate) const LEVEL_10: u8 = 10;
pub(crate) const LEVEL_11: u8 = 11;
pub(crate) const LEVEL_12: u8 = 12;
pub(crate) const LEVEL_13: u8 = 13;
pub(crate) const LEVEL_14: u8 = 14;
pub(crate) const LEVEL_15: u8 = 15;
pub(crate) const LEVEL_16: u8 = 16;

/// One partition: its machine and its tables.
#[derive(Clone, Debug)]
pub(crate) struct World {
    pub(crate) machine: Machine,
    pub(crate) rows: MemoryView,
    /// The due time and firing time of each fired timer.
    pub(crate) fired: Vec<(u64, u64)>,
    /// The targets of the invocations that ended.
    pub(crate) ended: Vec<Target>,
    /// The failed attempts and steps that were reported for the metrics.
    pub(crate) failed_attempts: u32,
}

impl World {
    /// Returns the only partition, led since term 1, at time 1,000.
    pub(crate) fn new() -> Self {
        Self::of(0, 1)
    }

    /// One of several partitions, led since term 1, at time 1,000.
    pub(crate) fn of(partition: u32, partitions: u32) -> Self {
        let applied = AppliedRow { log_time: 1000, leader_term: 1, ..AppliedRow::default() };
        Self {
            machine: Machine::new(PartitionId(partition), partitions, &applied),
            rows: MemoryView::default(),
            fired: Vec::new(),
            ended: Vec::new(),
            failed_attempts: 0,
        }
    }

    /// Moves log time.
    pub(crate) fn at(&mut self, ms: u64) -> &mut Self {
        self.machine.advance_time(Millis(ms));
        self
    }

    pub(crate) fn apply(&mut self, body: Body) -> Vec<Effect> {
        self.apply_request(0, body)
    }

    /// Applies a command with a request number. Effects that only feed metrics are not returned.
    pub(crate) fn apply_request(&mut self, request: u64, body: Body) -> Vec<Effect> {
        let body = self.with_incarnation(body);
        let command = Command { request, body: Some(body) };
        let uncached = matches!(command.body, Some(Body::Append(_))).then(|| {
            let mut machine = Machine { decoded: Default::default(), ..self.machine.clone() };
            machine.apply(&self.rows, command.clone()).unwrap().writes
        });
        let transition = self.machine.apply(&self.rows, command).unwrap();
        assert!(uncached.is_none_or(|writes| writes == transition.writes), "the decoded flows changed a result");
        self.rows.write(transition.writes);
        check::structure(&self.rows, self.machine.listed());
        let mut effects = transition.effects;
        effects.retain_mut(|effect| match effect {
            Effect::TimerFired { due, at } => {
                self.fired.push((due.0, at.0));
                false
            }
            Effect::AttemptFailed { .. } => {
                self.failed_attempts += 1;
                false
            }
            Effect::WaitChanged { .. } | Effect::LongStep { .. } => false,
            Effect::Completed { target, origin, .. } => {
                **origin = Default::default();
                self.ended.push(std::mem::take(target));
                true
            }
            _ => true,
        });
        effects
    }

    /// Fills in the invocation's incarnation if the test omits it.
    pub(crate) fn with_incarnation(&self, mut body: Body) -> Body {
        let (id, incarnation) = match &mut body {
            Body::Append(append) => (&append.id, &mut append.incarnation),
            Body::AttemptFailed(failed) => (&failed.id, &mut failed.incarnation),
            Body::Turn(turn) => (&turn.id, &mut turn.incarnation),
            _ => return body,
        };
        let row = InvocationId::from_bytes(id).and_then(|id| self.rows.row::<Invocations>(&id));
        if *incarnation == 0 {
            *incarnation = row.map_or(0, |row| row.incarnation);
        }
        body
    }

    /// Applies a command that must change nothing and cause nothing.
    pub(crate) fn ignores(&mut self, body: Body) {
        let before = self.rows.clone();
        let effects = self.apply(body);
        assert_eq!(effects, []);
        assert_eq!(self.rows, before);
    }

    /// As [`World::apply_request`], but the command may have effects.
    pub(crate) fn changes_nothing(&mut self, request: u64, body: Body) -> Vec<Effect> {
        let before = self.rows.clone();
        let effects = self.apply_request(request, body);
        assert_eq!(self.rows, before);
        effects
    }

    pub(crate) fn row(&self, id: InvocationId) -> InvocationRow {
        self.rows.row::<Invocations>(&id).unwrap_or_else(|| panic!("{id} has no row"))
    }

    /// Returns the name of an invocation's status.
    pub(crate) fn status(&self, id: InvocationId) -> &'static str {
        match (self.rows.row::<Invocations>(&id), self.rows.row::<Completions>(&id)) {
            (Some(row), None) => row.status.as_ref().map_or("none", Status::word),
            (None, Some(_)) => "completed",
            (None, None) => "unknown",
            (Some(_), Some(_)) => panic!("{id} is both under way and completed"),
        }
    }

    pub(crate) fn completion(&self, id: InvocationId) -> CompletionRow {
        self.rows.row::<Completions>(&id).unwrap_or_else(|| panic!("{id} has no kept result"))
    }

    /// Returns the due times of the expiry index and of the ordered results, in ascending order.
    pub(crate) fn expiry_times(&self) -> Vec<Millis> {
        let mut times: Vec<_> = self.rows.all::<Expiries>().into_iter().map(|(key, _)| key.due).collect();
        times.extend(self.rows.all::<Results>().into_iter().map(|((due, _), _)| due));
        times.sort_unstable();
        times
    }

    pub(crate) fn codes(&self, id: InvocationId) -> Vec<Code> {
        self.journal(id).into_iter().map(|message| message.code).collect()
    }

    pub(crate) fn journal(&self, id: InvocationId) -> Vec<RawMessage> {
        (0..self.row(id).journal_len).map(|n| self.rows.row::<Journals>(&(id, n)).unwrap().message()).collect()
    }

    /// Returns the stored entries of an invocation in any status.
    pub(crate) fn stored_journal(&self, id: InvocationId) -> Vec<JournalRow> {
        let packed = self.rows.row::<Completions>(&id).unwrap_or_default().packed_journal;
        let journal = JournalReader::of_completed(id, &packed).unwrap();
        (0..).map_while(|index| journal.get(&self.rows, index).unwrap()).collect()
    }

    /// Returns the last entry, a notification.
    pub(crate) fn last_notification(&self, id: InvocationId) -> Notification {
        self.journal(id).last().unwrap().decode().unwrap()
    }

    pub(crate) fn object(&self) -> ObjectRow {
        self.rows.row::<Objects>(&object("k")).unwrap_or_default()
    }

    pub(crate) fn field(&self, field: &str) -> Option<Bytes> {
        self.fields(&object("k")).remove(field)
    }

    /// Returns an object's state in either layout.
    pub(crate) fn fields(&self, object: &ObjectId) -> Fields {
        fields(&self.rows, object, &self.rows.row::<Objects>(object).unwrap_or_default()).unwrap()
    }

    /// All fields of all objects.
    pub(crate) fn states(&self) -> Vec<((ObjectId, String), Bytes)> {
        let objects = self.rows.all::<Objects>().into_iter();
        let states = objects.map(|(object, row)| (fields(&self.rows, &object, &row).unwrap(), object));
        let each = |(fields, object): (Fields, ObjectId)| {
            fields.into_iter().map(move |(field, value)| ((object.clone(), field), value))
        };
        states.flat_map(each).collect()
    }

    pub(crate) fn timers(&self) -> Vec<TimerKey> {
        self.rows.all::<Timers>().into_iter().map(|(key, _)| key).collect()
    }

    /// Starts a flow and returns its attempt number, 1.
    pub(crate) fn start_flow(&mut self, n: u128, target: Target) -> InvocationId {
        self.apply(invoked(invoke(n, target)));
        assert_eq!(self.status(id(n)), "running");
        id(n)
    }

    /// Appends messages of the current attempt, which has seen the whole journal.
    pub(crate) fn append(&mut self, id: InvocationId, messages: Vec<FlowMessage>) -> Vec<Effect> {
        let row = self.row(id);
        let term = self.machine.leader_term();
        self.apply(appended(id, term, row.attempt, row.journal_len, messages))
    }

    /// Fails the queued or running turn `n` on `target("k")` to change its status.
    pub(crate) fn fail(&mut self, id: InvocationId, next: Next) -> Vec<Effect> {
        let row = self.row(id);
        let term = self.machine.leader_term();
        self.apply(failed(id, term, row.attempt, next))
    }
}
