//! The keys that index and count unfinished and failed invocations.
//!
//! Both derive from an invocation's row alone ([`Listing::of`], [`Listing::of_completion`]), so they can be checked
//! against it. The machine maintains them from level 8 on.

mod running;

use prost::Message;

use super::key::KeyWriter;
use super::{CompletionRow, Counts, InvocationRow, Listings, Status, Table};
use crate::codec;
use crate::command::{Outcome, OutcomeKind, Target};
use crate::id::{InvocationId, Millis};
use crate::protocol::Failure;
use crate::raw::{ReadError, RowKey};
use crate::wire::WireFields;

/// Maximum bytes of the part of a failure message that identifies its cause, and of the prefix searched for that part.
const PART_MAX: usize = 200;
const SEARCHED_MAX: usize = 1_000;
/// The tags of [`CompletionRow::outcome`] and of [`OutcomeKind::Failure`].
const OUTCOME_TAG: u32 = 2;
const FAILURE_TAG: u32 = 2;

/// An invocation's status without its details. The tags are persisted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum StatusKind {
    Scheduled = 1,
    Queued = 2,
    Running = 3,
    BackingOff = 4,
    Suspended = 5,
    Paused = 6,
    /// Completed with a retained failure.
    Failed = 7,
}

impl StatusKind {
    /// All kinds, in tag order.
    pub const ALL: [Self; 7] =
        [Self::Scheduled, Self::Queued, Self::Running, Self::BackingOff, Self::Suspended, Self::Paused, Self::Failed];

    /// Returns the name used in the API, the CLI, metrics and logs.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Scheduled => "scheduled",
            Self::Queued => "pending",
            Self::Running => "running",
            Self::BackingOff => "backing-off",
            Self::Suspended => "suspended",
            Self::Paused => "paused",
            Self::Failed => "failed",
        }
    }

    pub(super) fn from_tag(tag: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| *kind as u8 == tag)
    }
}

impl Status {
    #[must_use]
    pub fn word(&self) -> &'static str {
        self.kind().word()
    }

    #[must_use]
    pub fn kind(&self) -> StatusKind {
        match self {
            Self::Scheduled(_) => StatusKind::Scheduled,
            Self::Queued(_) => StatusKind::Queued,
            Self::Running(_) => StatusKind::Running,
            Self::BackingOff(_) => StatusKind::BackingOff,
            Self::Suspended(_) => StatusKind::Suspended,
            Self::Paused(_) => StatusKind::Paused,
        }
    }
}

/// Invocations with the same status, handler and cause, which are counted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Group {
    pub status: StatusKind,
    pub service: String,
    pub handler: String,
    /// Code of the failure that stopped or ended them; otherwise 0.
    pub code: u32,
    /// The stable part of the failure message, up to 200 bytes. For queued invocations it is the key, and otherwise
    /// empty.
    pub detail: String,
}

impl Group {
    /// Returns the bounds `[from, to)` of the listings with this status, and optionally this service and handler.
    #[must_use]
    pub fn listed(status: StatusKind, service: Option<&str>, handler: Option<&str>) -> (RowKey, RowKey) {
        let mut key = KeyWriter::new(Listings::TAG);
        key.u8(status as u8);
        if let Some(service) = service {
            key.text(service);
            handler.iter().for_each(|handler| key.text(handler));
        }
        key.prefix_bounds()
    }

    /// Returns the bounds of this group's listings, which sort oldest first.
    #[must_use]
    pub fn bounds(&self) -> (RowKey, RowKey) {
        let mut key = KeyWriter::new(Listings::TAG);
        super::write_group(self, &mut key);
        key.prefix_bounds()
    }
}

/// One invocation in the index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Listing {
    pub group: Group,
    /// The due time if scheduled, the acceptance time if running, and otherwise the time of the last change.
    pub at: Millis,
    pub invocation: InvocationId,
}

impl Listing {
    #[must_use]
    pub fn of(invocation: InvocationId, row: &InvocationRow) -> Self {
        let target = row.target.as_ref();
        let failure = row.last_failure.as_ref();
        Self::new(invocation, row.status.as_ref(), target, failure, row.created_at, row.modified_at)
    }

    /// Returns the encoded key of [`Listing::of`] without decoding the whole row.
    ///
    /// # Errors
    /// [`ReadError`] when it does not decode.
    pub fn key_of_stored(invocation: InvocationId, row: &[u8]) -> Result<RowKey, ReadError> {
        // Fast path: most invocations are only ever listed as running.
        if let Some(key) = running::key(invocation, row)? {
            return Ok(key);
        }
        let row: ListedPart = codec::decode_part("invocations", row)?;
        let target = row.target.as_ref();
        let failure = row.last_failure.as_ref();
        let listing = Self::new(invocation, row.status.as_ref(), target, failure, row.created_at, row.modified_at);
        Ok(Listings::encode_key(&listing))
    }

    /// Returns whether both versions of a row are running.
    ///
    /// # Errors
    /// [`ReadError`] when one does not decode.
    pub fn both_run(one: &[u8], other: &[u8]) -> Result<bool, ReadError> {
        Ok(running::runs(one)? && running::runs(other)?)
    }

    /// Returns whether both versions of a row have the same target and creation time. One command can end an invocation
    /// and create another under the same id.
    ///
    /// # Errors
    /// [`ReadError`] when one does not decode.
    pub fn same_origin(one: &[u8], other: &[u8]) -> Result<bool, ReadError> {
        Ok(running::origin(one)? == running::origin(other)?)
    }

    /// Returns the listing of a completed invocation, or `None` unless it failed.
    #[must_use]
    pub fn of_completion(invocation: InvocationId, row: &CompletionRow) -> Option<Self> {
        Self::ended(invocation, row.target.as_ref(), row.outcome.as_ref(), row.completed_at)
    }

    /// Returns the encoded key of [`Listing::of_completion`] without decoding the whole row.
    ///
    /// # Errors
    /// [`ReadError`] when it does not decode.
    pub fn key_of_stored_completion(invocation: InvocationId, row: &[u8]) -> Result<Option<RowKey>, ReadError> {
        // Most results are successes, and decoding one would copy its target and its value.
        let outcome = WireFields(codec::content("completions", row)?).find(OUTCOME_TAG)?.unwrap_or_default();
        if WireFields(outcome).find(FAILURE_TAG)?.is_none() {
            return Ok(None);
        }

        let row: EndedPart = codec::decode_part("completions", row)?;
        let listing = Self::ended(invocation, row.target.as_ref(), row.outcome.as_ref(), row.completed_at);
        Ok(listing.as_ref().map(Listings::encode_key))
    }

    fn ended(
        invocation: InvocationId,
        target: Option<&Target>,
        outcome: Option<&Outcome>,
        completed_at: u64,
    ) -> Option<Self> {
        let Some(OutcomeKind::Failure(failure)) = outcome.and_then(|outcome| outcome.kind.as_ref()) else {
            return None;
        };
        let group = Group {
            status: StatusKind::Failed,
            service: target.map(|target| target.service.clone()).unwrap_or_default(),
            handler: target.map(|target| target.handler.clone()).unwrap_or_default(),
            code: failure.code,
            detail: fixed_part(&failure.message).to_owned(),
        };
        Some(Self { group, at: Millis(completed_at), invocation })
    }

    fn new(
        invocation: InvocationId,
        status: Option<&Status>,
        target: Option<&Target>,
        failure: Option<&Failure>,
        created_at: u64,
        modified_at: u64,
    ) -> Self {
        let kind = status.map_or(StatusKind::Queued, Status::kind);
        let at = match status {
            Some(Status::Scheduled(due)) => *due,
            Some(Status::Running(_)) => created_at,
            _ => modified_at,
        };
        let (code, detail) = match (kind, failure) {
            (StatusKind::BackingOff | StatusKind::Paused, Some(failure)) => {
                (failure.code, fixed_part(&failure.message))
            }
            (StatusKind::Queued, _) => (0, target.and_then(|target| target.key.as_deref()).unwrap_or_default()),
            _ => (0, ""),
        };
        let text = |field: fn(&Target) -> &String| target.map(field).cloned().unwrap_or_default();
        let group = Group {
            status: kind,
            service: text(|target| &target.service),
            handler: text(|target| &target.handler),
            code,
            detail: detail.to_owned(),
        };
        Self { group, at: Millis(at), invocation }
    }
}

/// Converts an encoded key of [`Listings`] to that of its group in [`Counts`].
#[must_use]
pub fn count_key(listing: &[u8]) -> RowKey {
    const TIME_AND_INVOCATION: usize = 8 + InvocationId::LEN;
    let mut key = RowKey::from(&[Counts::TAG][..]);
    key.extend(listing.get(1..listing.len().saturating_sub(TIME_AND_INVOCATION)).unwrap_or_default());
    key
}

/// The fields of an [`InvocationRow`] that determine its listing. Decoding skips the others.
#[derive(Clone, PartialEq, Message)]
struct ListedPart {
    #[prost(message, optional, tag = "1")]
    target: Option<Target>,
    #[prost(oneof = "Status", tags = "2, 3, 4, 5, 6, 7")]
    status: Option<Status>,
    #[prost(uint64, tag = "9")]
    created_at: u64,
    #[prost(uint64, tag = "10")]
    modified_at: u64,
    #[prost(message, optional, tag = "17")]
    last_failure: Option<Failure>,
}

/// The fields of a [`CompletionRow`] that determine whether and where it is listed.
#[derive(Clone, PartialEq, Message)]
struct EndedPart {
    #[prost(message, optional, tag = "1")]
    target: Option<Target>,
    #[prost(message, optional, tag = "2")]
    outcome: Option<Outcome>,
    #[prost(uint64, tag = "4")]
    completed_at: u64,
}

/// The size of a group. Empty groups have no row.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct CountRow {
    #[prost(uint64, tag = "1")]
    pub count: u64,
}

/// Returns the longest part of a failure message that is stable between failures, judged by digits and quotes.
///
/// The result is persisted, so changing this algorithm requires a new log entry version.
#[must_use]
pub fn fixed_part(message: &str) -> &str {
    let message = &message[..message.floor_char_boundary(SEARCHED_MAX)];
    let differs = |char: char| char.is_ascii_digit() || char.is_control() || matches!(char, '"' | '`' | '\\');
    let parts = message.split(differs).map(|part| part.trim_matches(|char: char| !char.is_alphanumeric()));
    // Reversed, so the first part wins a tie.
    let longest = parts.rev().max_by_key(|part| part.len()).unwrap_or_default();
    &longest[..longest.floor_char_boundary(PART_MAX)]
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::command::{Access, Form};
    use crate::id::PartitionKey;
    use crate::table::{Counts, Empty, Invocations};

    fn row(status: Status) -> InvocationRow {
        let target = Target {
            service: "S".into(),
            handler: "h".into(),
            key: Some("k".into()),
            access: Access::Exclusive as i32,
            form: Form::Flow as i32,
            ..Target::default()
        };
        let last_failure = Some(Failure::new(500, "no route to 10.0.0.7"));
        InvocationRow {
            target: Some(target),
            status: Some(status),
            created_at: 3,
            modified_at: 5,
            last_failure,
            ..InvocationRow::default()
        }
    }

    #[test]
    fn fixed_part_ignores_numbers() {
        for (message, part) in [
            ("connection refused 10.0.0.7:25", "connection refused"),
            ("order 17 of `bob` is gone", "is gone"),
            ("503", ""),
            ("", ""),
        ] {
            assert_eq!(fixed_part(message), part);
        }
        assert_eq!(fixed_part(&"é".repeat(2_000)), "é".repeat(100));
    }

    /// Keys are persisted, so these bytes must never change. Encoded and decoded rows yield the same key.
    #[test]
    fn golden_listings() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 2 };
        let invocation = id.to_bytes();
        for (status, tag, code, detail, at) in [
            (Status::Scheduled(9), 1, 0, "", 9),
            (Status::Queued(Empty {}), 2, 0, "k", 5),
            (Status::Running(Empty {}), 3, 0, "", 3),
            (Status::BackingOff(9), 4, 500, "no route to", 5),
            (Status::Suspended(crate::table::Awaiting::default()), 5, 0, "", 5),
            (Status::Paused(Empty {}), 6, 500, "no route to", 5),
        ] {
            let row = row(status);
            let listing = Listing::of(id, &row);
            assert_eq!(
                Listing::key_of_stored(id, &Invocations::encode_value(&row)).unwrap(),
                Listings::encode_key(&listing)
            );
            let mut group = vec![tag, b'S', 0, 0, b'h', 0, 0];
            group.extend(u32::to_be_bytes(code));
            group.extend(detail.as_bytes());
            group.extend([0, 0]);
            let key = [&[0x17], &group[..], &u64::to_be_bytes(at), &invocation].concat();
            assert_eq!(Listings::encode_key(&listing).as_ref(), key);
            assert_eq!(Listings::decode_key(&key).unwrap(), listing);
            for (from, to) in [
                listing.group.bounds(),
                Group::listed(listing.group.status, None, None),
                Group::listed(listing.group.status, Some("S"), None),
                Group::listed(listing.group.status, Some("S"), Some("h")),
            ] {
                assert!((&*from..&*to).contains(&&*key));
            }
            assert!(Group::listed(listing.group.status, Some("S"), Some("g")).1.as_ref() < key.as_slice());
            let count = [&[0x18], &group[..]].concat();
            assert_eq!(Counts::encode_key(&listing.group).as_ref(), count);
            assert_eq!(count_key(&key).as_ref(), count);
            assert_eq!(Counts::decode_key(&count).unwrap(), listing.group);
        }
        assert_eq!(Counts::encode_value(&CountRow { count: 3 }).as_ref(), [1, 8, 3]);
    }

    /// These persisted bytes must never change.
    #[test]
    fn golden_listing_of_a_failure() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 2 };
        let target = row(Status::Paused(Empty {})).target;
        let outcome = Some(Outcome::failure(Failure::new(500, "order 17 is gone")));
        let failed = CompletionRow { target, outcome, completed_at: 5, expires_at: 9, ..CompletionRow::default() };
        let listing = Listing::of_completion(id, &failed).unwrap();
        let key = [&b"\x17\x07S\0\0h\0\0\0\0\x01\xf4is gone\0\0"[..], &u64::to_be_bytes(5), &id.to_bytes()].concat();
        assert_eq!(Listings::encode_key(&listing).as_ref(), key);
        let stored = crate::table::Completions::encode_value(&failed);
        assert_eq!(Listing::key_of_stored_completion(id, &stored).unwrap(), Some(Listings::encode_key(&listing)));
        let fine = CompletionRow { outcome: Some(Outcome::success(Bytes::new())), ..failed };
        assert_eq!(Listing::of_completion(id, &fine), None);
        let stored = crate::table::Completions::encode_value(&fine);
        assert_eq!(Listing::key_of_stored_completion(id, &stored).unwrap(), None);
    }
}
