//! The deletion of objects and the erasure of keys. Since level 13.
//!
//! One partition starts an erasure and sends it to all others. Each of them removes its own rows in chunks. Only the
//! messages and the rows of unfinished erasures name the keys, so no trace of them remains in the tables afterwards.

use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use prost::Message;

use crate::base62;
use crate::command::{Response, Target};
use crate::error::{ERASED, INVALID_REQUEST, TOO_LARGE, UNSUPPORTED};
use crate::feed::key_digest;
use crate::id::{Millis, ParseIdError, PartitionKey};
use crate::limits::{NAME_BYTES_MAX, SizeLimits};
use crate::protocol::Failure;
use crate::raw::RowKey;
use crate::table::Table;
use crate::table::key::KeyWriter;

/// Maximum erasures that one invocation starts. Each is a message to every partition.
pub const ERASURES_PER_INVOCATION_MAX: usize = 100;
/// Time for which the [`ErasureRow`] outlives the start of its erasure: 7 days.
pub const RECORD_RETENTION_MS: u64 = 7 * 24 * 60 * 60 * 1_000;

/// Identifies an erasure without revealing its keys. Printed as `era_1` and 22 base-62 characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ErasureId(pub u128);

impl ErasureId {
    const PREFIX: &'static str = "era_1";
    const DIGITS: usize = 22;
    const UNIQUE_BITS: u32 = 80;

    /// Creates an id from the start time and the low 80 bits of `unique`.
    #[must_use]
    pub fn new(started_at: Millis, unique: u128) -> Self {
        Self((u128::from(started_at.0) << Self::UNIQUE_BITS) | (unique & ((1 << Self::UNIQUE_BITS) - 1)))
    }

    #[must_use]
    pub fn started_at(self) -> Millis {
        Millis(u64::try_from(self.0 >> Self::UNIQUE_BITS).expect("48 bits are left"))
    }

    #[must_use]
    pub fn to_bytes(self) -> Bytes {
        Bytes::copy_from_slice(&self.0.to_be_bytes())
    }

    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        Some(Self(u128::from_be_bytes(bytes.try_into().ok()?)))
    }
}

impl fmt::Display for ErasureId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = Self::PREFIX.to_owned();
        base62::encode(self.0, Self::DIGITS, &mut text);
        f.write_str(&text)
    }
}

impl FromStr for ErasureId {
    type Err = ParseIdError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let digits = text.strip_prefix(Self::PREFIX).filter(|digits| digits.len() == Self::DIGITS);
        let id = digits.and_then(base62::decode).map(Self);
        id.ok_or_else(|| ParseIdError::new(text, "an erasure id (`era_1` and 22 letters or digits)"))
    }
}

/// One key of a service, or all of its keys with a prefix.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct KeySelection {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub key: String,
    #[prost(bool, tag = "3")]
    pub is_prefix: bool,
}

impl KeySelection {
    #[must_use]
    pub fn key(service: impl Into<String>, key: impl Into<String>) -> Self {
        Self { service: service.into(), key: key.into(), is_prefix: false }
    }

    #[must_use]
    pub fn prefix(service: impl Into<String>, prefix: impl Into<String>) -> Self {
        Self { service: service.into(), key: prefix.into(), is_prefix: true }
    }

    #[must_use]
    pub fn contains(&self, service: &str, key: &str) -> bool {
        self.service == service && if self.is_prefix { key.starts_with(&self.key) } else { key == self.key }
    }

    #[must_use]
    pub fn contains_target(&self, target: Option<&Target>) -> bool {
        target.is_some_and(|target| target.key.as_ref().is_some_and(|key| self.contains(&target.service, key)))
    }

    /// Returns the partition key in the ids of all selected invocations, or `None` for a prefix.
    #[must_use]
    pub fn partition_key(&self) -> Option<PartitionKey> {
        (!self.is_prefix).then(|| PartitionKey::of(&self.key))
    }

    /// Returns the rows of these keys in a table whose keys start with a service and a key.
    #[must_use]
    pub fn bounds<T: Table>(&self) -> (RowKey, RowKey) {
        let mut prefix = KeyWriter::new(T::TAG);
        prefix.text(&self.service);
        if self.is_prefix {
            prefix.text_start(&self.key);
        } else {
            prefix.text(&self.key);
        }
        prefix.prefix_bounds()
    }

    /// Returns the first place in `text` that has one of these keys as a word.
    #[must_use]
    pub fn find_word(&self, text: &str) -> Option<usize> {
        let is_word = |start: &usize| {
            let rest = text[*start..].strip_prefix(&self.key).filter(|_| !self.key.is_empty());
            !text[..*start].ends_with(char::is_alphanumeric)
                && rest.is_some_and(|rest| self.is_prefix || !rest.starts_with(char::is_alphanumeric))
        };
        text.char_indices().map(|(start, _)| start).find(is_word)
    }

    /// Returns the reason why these keys cannot be erased, if there is one.
    #[must_use]
    pub fn fault(&self) -> Option<Failure> {
        let key_max = SizeLimits::NEWEST.key;
        let text = if self.is_prefix && self.key.is_empty() {
            "the prefix is empty, so it would erase every key".to_owned()
        } else if self.key.len() > key_max {
            format!("the key to erase has {} bytes, more than {key_max}", self.key.len())
        } else if self.service.is_empty() || self.service.len() > NAME_BYTES_MAX {
            format!("the name of a service has 1 to {NAME_BYTES_MAX} bytes")
        } else {
            return None;
        };
        Some(Failure::coded(400, INVALID_REQUEST, text))
    }
}

/// The data that an invocation removes when it succeeds.
///
/// A flow sends it as the payload of its End. The tags stay clear of those that the service protocol may add there.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Removal {
    #[prost(bool, tag = "100")]
    pub deletes_object: bool,
    #[prost(bool, tag = "101")]
    pub erases_own_key: bool,
    #[prost(message, repeated, tag = "102")]
    pub erasures: Vec<KeySelection>,
}

impl Removal {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.deletes_object && !self.erases_own_key && self.erasures.is_empty()
    }

    /// Returns the failure of an invocation of `target` that may not remove this data.
    #[must_use]
    pub fn fault(&self, target: &Target) -> Option<Failure> {
        let unsupported = |text: &str| Some(Failure::coded(422, UNSUPPORTED, text));
        if self.deletes_object && target.writable_object().is_none() {
            return unsupported("`cx.delete` needs a handler that takes `&mut self`");
        }
        if self.erases_own_key && target.key.is_none() {
            return unsupported("a service has no key to erase: use `cx.erase_key`");
        }
        let count = self.erasures.len() + usize::from(self.erases_own_key);
        if count > ERASURES_PER_INVOCATION_MAX {
            let text = format!("a handler may start at most {ERASURES_PER_INVOCATION_MAX} erasures, not {count}");
            return Some(Failure::coded(413, TOO_LARGE, text));
        }
        self.erasures.iter().find_map(KeySelection::fault)
    }
}

/// Returns the failure that the callers of an erased invocation receive. They may store it, so it names no key.
#[must_use]
pub fn erased() -> Failure {
    Failure::coded(410, ERASED, "the invocation was erased with its key")
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct Erasure {
    /// Binary [`ErasureId`].
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(message, required, tag = "2")]
    pub keys: KeySelection,
    /// Binary id of the invocation that started it; empty for an operator.
    #[prost(bytes = "bytes", tag = "3")]
    pub started_by: Bytes,
}

/// An erasure on its way to one partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureMessage {
    /// Any partition key of the destination.
    #[prost(fixed64, tag = "1")]
    pub to: u64,
    #[prost(message, required, tag = "2")]
    pub erasure: Erasure,
    /// Set for a handler's erasure. Since level 14.
    #[prost(message, optional, tag = "3")]
    pub marker: Option<ErasureMarker>,
    /// Whether it only reports that the keys in the sender's partition request no more permits. Since the same level.
    #[prost(bool, tag = "4")]
    pub is_echo: bool,
    /// In an echo that a partition sends to itself, the row from which it continues to search the tenants.
    #[prost(bytes = "bytes", tag = "5")]
    pub cursor: Bytes,
}

/// Divides the messages of a partition into those before and after the erasures of one invocation.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureMarker {
    /// The invocation's further erasures. Each partition begins them all in one command.
    #[prost(message, repeated, tag = "1")]
    pub further: Vec<Erasure>,
    /// The partition of the invocation.
    #[prost(uint32, tag = "2")]
    pub origin: u32,
    #[prost(uint32, tag = "3")]
    pub sender: u32,
    /// The number of partitions at the start. A restore into more partitions voids the marker.
    #[prost(uint32, tag = "4")]
    pub partitions: u32,
    /// Whether the sender still lacks the receiver's marker.
    #[prost(bool, tag = "5")]
    pub is_reminder: bool,
}

/// The erasures of one invocation, while other partitions may not have begun them.
#[derive(Clone, PartialEq, Message)]
pub struct ErasureSpreadRow {
    #[prost(message, required, tag = "1")]
    pub first: Erasure,
    /// This partition's own marker.
    #[prost(message, required, tag = "2")]
    pub marker: ErasureMarker,
    /// The partitions whose marker has not arrived.
    #[prost(uint32, repeated, tag = "3")]
    pub awaited: Vec<u32>,
    /// The keys of the erasures in [`crate::table::ActiveErasures`].
    #[prost(uint64, repeated, tag = "4")]
    pub numbers: Vec<u64>,
    /// The invocation's responses to other invocations. They leave with the last marker.
    #[prost(message, repeated, tag = "5")]
    pub responses: Vec<Response>,
}

/// A service whose results have rows in [`crate::table::ResultKeys`].
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TrackedServiceRow {
    /// Whether the results from before this row have theirs too.
    #[prost(bool, tag = "1")]
    pub is_complete: bool,
}

/// A node's command about erasures. It is safe to repeat after an unknown outcome.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureCommand {
    /// An operator's erasure to start.
    #[prost(message, optional, tag = "1")]
    pub start: Option<Erasure>,
    /// Binary ids of the erasures that the audit log now has.
    #[prost(bytes = "bytes", repeated, tag = "2")]
    pub audited: Vec<Bytes>,
    /// Binary ids of postponed transactions to erase, because an operator is about to erase the key of a later part.
    /// Since level 14.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub postponed: Vec<Bytes>,
}

/// The part of the data that an erasure is removing. The numbers are persisted, and the phases run in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum ErasurePhase {
    Schedules = 0,
    /// The tenants of rate limits. Since level 14.
    Tenants = 16,
    Invocations = 1,
    Results = 2,
    /// Replaces `Results` for a prefix, until all results of the service are in [`crate::table::ResultKeys`].
    Tracking = 12,
    /// Only if that table has one of the keys.
    TrackedResults = 13,
    /// The dead letters of transactions, if that table still has one of the keys.
    PartLetters = 15,
    Letters = 3,
    Promises = 4,
    Objects = 5,
    Entries = 6,
    /// Only for a service with a feed.
    Feed = 11,
    /// Only while an [`ErasureSpreadRow`] exists.
    Markers = 14,
    /// All data is gone, and the invocations that arrived meanwhile start.
    Release = 7,
}

/// An erasure that this partition has not finished.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ActiveErasureRow {
    #[prost(message, required, tag = "1")]
    pub erasure: Erasure,
    #[prost(enumeration = "ErasurePhase", tag = "2")]
    pub phase: i32,
    /// The encoded key at which the phase continues; empty at its start.
    #[prost(bytes = "bytes", tag = "3")]
    pub cursor: Bytes,
    /// The binary key of its [`ErasureSpreadRow`], or empty.
    #[prost(bytes = "bytes", tag = "4")]
    pub spread: Bytes,
    /// In [`ErasurePhase::Markers`], the due time and the step of its entry in the expiry index.
    #[prost(uint64, tag = "5")]
    pub reminder_due: u64,
    #[prost(uint64, tag = "6")]
    pub reminder_step: u64,
}

/// The numbers of erased items.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ErasedCounts {
    /// Objects and workflows that had a row.
    #[prost(uint64, tag = "1")]
    pub objects: u64,
    /// Invocations that had not completed.
    #[prost(uint64, tag = "2")]
    pub invocations: u64,
    #[prost(uint64, tag = "3")]
    pub results: u64,
    #[prost(uint64, tag = "4")]
    pub letters: u64,
    #[prost(uint64, tag = "5")]
    pub schedules: u64,
}

impl std::ops::AddAssign for ErasedCounts {
    fn add_assign(&mut self, other: Self) {
        self.objects += other.objects;
        self.invocations += other.invocations;
        self.results += other.results;
        self.letters += other.letters;
        self.schedules += other.schedules;
    }
}

/// The progress of an erasure in one partition.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasureRow {
    #[prost(string, tag = "1")]
    pub service: String,
    /// Log time of the end, or 0.
    #[prost(uint64, tag = "2")]
    pub finished_at: u64,
    #[prost(message, required, tag = "3")]
    pub removed: ErasedCounts,
    /// Invocations that have had to wait for the end.
    #[prost(uint64, tag = "4")]
    pub held: u64,
    /// Finds the crash records of a node that was down. Set in the partitions of the keys, since level 14.
    #[prost(message, optional, tag = "5")]
    pub facts: Option<UnauditedRow>,
}

/// An invocation that waits for the end of an erasure.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AwaitingErasureRow {
    /// Binary id.
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
    /// The invocation may be cancelled and its id reused, so the row counts only for this incarnation.
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
}

/// The remains of an erased invocation, which keep a repeated request from running.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ErasedRequestRow {
    /// Log time at which the result would have expired.
    #[prost(uint64, tag = "1")]
    pub expires_at: u64,
    /// The result of the invocation that started the erasure, if it is empty or `null`.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub blank_result: Option<Bytes>,
}

/// The facts for the audit entry of an erasure that this partition started.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct UnauditedRow {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(bool, tag = "2")]
    pub is_prefix: bool,
    /// The handler that started it, as `Service/handler`; empty for an operator.
    #[prost(string, tag = "3")]
    pub handler: String,
    /// Finds the holds of the erased keys after a restart. Since level 14.
    #[prost(message, optional, tag = "4")]
    pub digest: Option<SelectionDigest>,
}

impl UnauditedRow {
    /// Returns whether the erasure `id` of this row selected a key.
    #[must_use]
    pub fn covers(&self, id: ErasureId, service: &str, key: &str) -> bool {
        let Some(digest) = self.digest.as_ref().filter(|_| self.service == service) else { return false };
        let length = usize::try_from(digest.length).unwrap_or(usize::MAX);
        let selected = if self.is_prefix { key.get(..length) } else { Some(key) };
        selected.is_some_and(|selected| SelectionDigest::new(id, selected) == *digest)
    }
}

/// Recognises the key or prefix of an erasure without naming it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SelectionDigest {
    /// In bytes.
    #[prost(uint64, tag = "1")]
    length: u64,
    #[prost(bytes = "vec", tag = "2")]
    hash: Vec<u8>,
}

impl SelectionDigest {
    #[must_use]
    pub fn new(id: ErasureId, key: &str) -> Self {
        Self { length: key.len() as u64, hash: key_digest(&format!("{id}{key}")).into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::Access;

    #[test]
    fn erasure_id_round_trips_with_its_time() {
        let id = ErasureId::new(Millis(1_767_225_600_000), u128::MAX);
        assert_eq!(id.started_at(), Millis(1_767_225_600_000));
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!(ErasureId::from_bytes(&id.to_bytes()), Some(id));
        for text in ["", "era_1", "era_1ZZZZZZZZZZZZZZZZZZZZZZ", "era_1ééééééééééé"] {
            assert!(text.parse::<ErasureId>().is_err(), "{text}");
        }
    }

    #[test]
    fn invalid_removal_has_a_fault() {
        let service = Target::default();
        let shared = Target { key: Some("k".into()), ..Target::default() };
        let exclusive = Target { access: Access::Exclusive.into(), ..shared.clone() };
        let codes = |removal: Removal| [&service, &shared, &exclusive].map(|it| removal.fault(it).map(|it| it.code));
        let erasing = |erasures| Removal { erasures, ..Removal::default() };
        assert_eq!(codes(Removal { deletes_object: true, ..Removal::default() }), [Some(422), Some(422), None]);
        assert_eq!(codes(Removal { erases_own_key: true, ..Removal::default() }), [Some(422), None, None]);
        assert_eq!(codes(erasing(vec![KeySelection::key("S", ""); ERASURES_PER_INVOCATION_MAX])), [None; 3]);
        assert_eq!(codes(erasing(vec![KeySelection::key("S", ""); ERASURES_PER_INVOCATION_MAX + 1])), [Some(413); 3]);
        assert_eq!(codes(erasing(vec![KeySelection::prefix("S", "")])), [Some(400); 3]);
        let long = "k".repeat(SizeLimits::NEWEST.key + 1);
        assert_eq!(codes(erasing(vec![KeySelection::key("S", long)])), [Some(400); 3]);
    }
}
