//! Remembers the handlers' own errors that a flow has received, and journals how it has decoded them.
//!
//! The code decodes some errors long after their operation, from values that do not name it. The error's JSON therefore
//! leads to the operation. Each record is a gate with a value, which earlier releases ignore.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use abide_model::protocol::{Code, Failure, NotificationId, RawMessage, SetState, Value};
use bytes::Bytes;

use super::{OpId, Replay};
use crate::attempt::other_type;
use crate::error::journal::{ErrorJournal, ErrorReading, ErrorRecord, FirstDecoding};
use crate::error::{StoredError, Terminal};

/// Bytes of the messages and metadata of the failures that `?` can restore. The latest one may have any size.
const RECENT_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct ReceivedErrors {
    /// The latest arrival of each error, by its [`digest`]. The size of the journal bounds their number.
    arrivals: BTreeMap<u64, Arrival>,
    /// Oldest first.
    recent: VecDeque<RecentFailure>,
    recent_bytes: usize,
    /// The names of the records that this attempt has written.
    written: BTreeSet<String>,
}

/// The counters separate the decodings of equal errors that have arrived before the code took any of them.
struct Arrival {
    completion: u32,
    operations: u32,
    conversions: u32,
}

struct RecentFailure {
    failure: Failure,
    delivery: Delivery,
}

/// The form in which the code receives a failure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Delivery {
    /// As the [`Terminal`] of an attach.
    Attach,
    /// As the [`Terminal`] of a step.
    Step,
    /// With all that it contains. If the code makes a [`Terminal`] of it, it means to hide the rest.
    Complete,
}

impl RecentFailure {
    fn bytes(&self) -> usize {
        let metadata = self.failure.metadata.iter().map(|entry| entry.key.len() + entry.value.len());
        size_of::<Self>() + self.failure.message.len() + metadata.sum::<usize>()
    }

    fn has_text(&self, code: u16, message: &str) -> bool {
        self.failure.code == u32::from(code) && self.failure.message == message
    }

    fn digest(&self) -> Option<u64> {
        StoredError::of(&self.failure).map(digest)
    }
}

/// The digest never leaves the attempt, so it may differ between builds.
fn digest(error: StoredError<'_>) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((error.json, error.exact))
}

impl ReceivedErrors {
    fn push_recent(&mut self, recent: RecentFailure) {
        self.recent_bytes += recent.bytes();
        while self.recent_bytes > RECENT_BYTES_MAX
            && let Some(oldest) = self.recent.pop_front()
        {
            self.recent_bytes -= oldest.bytes();
        }
        self.recent.push_back(recent);
    }

    /// Returns the completion id and the name of the record for this decoding. The names must stay stable.
    fn name_decoding(&mut self, error: StoredError<'_>, reading: ErrorReading) -> Option<(u32, String)> {
        let key = digest(error);
        let arrival = self.arrivals.get_mut(&key)?;
        let completion = arrival.completion;
        let name = match reading {
            ErrorReading::Operation => {
                arrival.operations += 1;
                let is_taken =
                    |recent: &&mut RecentFailure| recent.delivery != Delivery::Complete && recent.digest() == Some(key);
                if let Some(recent) = self.recent.iter_mut().rfind(is_taken) {
                    recent.delivery = Delivery::Complete;
                }
                format!("$abide.error {completion}, result {}", arrival.operations)
            }
            ErrorReading::Conversion => {
                arrival.conversions += 1;
                format!("$abide.error {completion}, conversion {}", arrival.conversions)
            }
            ErrorReading::Test(type_name) => format!("$abide.error {completion}, as {type_name}"),
        };
        Some((completion, name))
    }

    fn untyped_failure(&self, terminal: &Terminal, includes_steps: bool) -> Option<Failure> {
        let mut candidates = self.recent.iter().rev().filter(|it| it.has_text(terminal.code, &terminal.message));
        let latest = candidates.next()?;
        let is_untyped = latest.delivery == Delivery::Attach || includes_steps && latest.delivery == Delivery::Step;
        // A `Terminal` does not show which of two errors with the same text it stands for.
        let is_unique = candidates.all(|it| it.delivery == Delivery::Complete || it.digest() == latest.digest());
        (is_untyped && is_unique).then(|| latest.failure.clone())
    }
}

impl Replay {
    /// Remembers the failure that operation `op` is about to receive.
    #[cold]
    pub(super) fn note_failure(&mut self, op: OpId, failure: &Failure) {
        let Some(&NotificationId::Completion(completion)) = self.ops.notification_of(op) else { return };
        if let Some(error) = StoredError::of(failure) {
            let arrival = Arrival { completion, operations: 0, conversions: 0 };
            self.errors.get_or_insert_default().arrivals.insert(digest(error), arrival);
        }
        // A failure without a type counts too, because it must not get the type of an earlier one with its text.
        let Some(errors) = &mut self.errors else { return };
        let delivery = if self.ops.is_open_step(completion) { Delivery::Step } else { Delivery::Attach };
        errors.push_recent(RecentFailure { failure: failure.clone(), delivery });
    }
}

impl ErrorJournal for RefCell<Replay> {
    fn recall(&self, error: StoredError<'_>, reading: ErrorReading) -> Option<ErrorRecord> {
        let mut replay = self.borrow_mut();
        let (completion, name) = replay.errors.as_mut()?.name_decoding(error, reading)?;
        let first = replay.gate_values(&name).first().and_then(|value| serde_json::from_slice(value).ok());
        Some(ErrorRecord { completion, name, first, is_replaying: replay.is_replaying() })
    }

    fn record(&self, record: ErrorRecord, outcome: &FirstDecoding) {
        let mut replay = self.borrow_mut();
        // After a mismatch, the code runs on a path that the flow has not taken.
        if replay.has_failed() || !replay.errors.get_or_insert_default().written.insert(record.name.clone()) {
            return;
        }
        let content = Bytes::from(serde_json::to_vec(outcome).expect("names and texts serialize"));
        if record.is_replaying {
            // An earlier release may have decoded the error otherwise. The record counts only if the journal matches.
            let gate = SetState { name: record.name, value: Some(Value { content }), key: Bytes::new() };
            replay.outgoing.defer(RawMessage::new(Code::GATE, &gate));
        } else {
            // It cannot wait for the next command, because a wait for a signal has none.
            replay.record_gate_value(record.name, content);
        }
    }

    fn refuse(&self, record: &ErrorRecord, type_name: &str, reason: &str) {
        let subject = format!("completion {}, an error of the type `{type_name}`,", record.completion);
        self.borrow_mut().fail(other_type(&subject, reason), None);
    }

    fn untyped_failure(&self, terminal: &Terminal, includes_steps: bool) -> Option<Failure> {
        self.borrow().errors.as_ref()?.untyped_failure(terminal, includes_steps)
    }

    fn forget(&self, terminal: &Terminal) {
        let mut replay = self.borrow_mut();
        let Some(errors) = &mut replay.errors else { return };
        let place = errors.recent.iter().rposition(|it| it.has_text(terminal.code, &terminal.message));
        if let Some(recent) = place.and_then(|place| errors.recent.remove(place)) {
            errors.recent_bytes -= recent.bytes();
        }
    }
}
