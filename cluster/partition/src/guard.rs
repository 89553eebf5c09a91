//! Validates messages between replicas. raft-rs trusts its input, so invalid messages are dropped and counted.
//!
//! A valid message is addressed to this replica, comes from another one, and has a kind that replicas exchange. Its
//! entries have consecutive indexes and non-decreasing terms, none above the message's term. It refers only to entries
//! that both sides can have, and does not contradict the receiver's committed log.

use abide_model::limits::RAFT_MESSAGE_BYTES_MAX;
use abide_storage::EntryKind;

use crate::entry::plain_len;
use crate::wire::{Kind, Message};

/// Maximum size of a membership entry. A dozen replicas take under 200 bytes.
const CHANGE_BYTES_MAX: usize = 1 << 10;
/// Maximum size of the context of a read or leadership transfer.
const CONTEXT_BYTES_MAX: usize = 64;

/// The reason for dropping a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Dropped {
    /// Addressed to another replica, or the sender is missing or is this replica.
    Address,
    /// The kind is unknown or not allowed in a frame.
    Kind,
    Term,
    /// Entries that do not follow each other, or are too large.
    Entries,
    /// The commit index exceeds this log, which has therefore lost acknowledged entries.
    BeyondLog,
    /// The message contradicts committed entries.
    Conflict,
    /// A response acknowledges entries that this leader never sent.
    Response,
    /// The queue of waiting inputs is full.
    Full,
}

impl Dropped {
    pub const ALL: [Self; 8] = [
        Self::Address,
        Self::Kind,
        Self::Term,
        Self::Entries,
        Self::BeyondLog,
        Self::Conflict,
        Self::Response,
        Self::Full,
    ];

    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Address => "address",
            Self::Kind => "kind",
            Self::Term => "term",
            Self::Entries => "entries",
            Self::BeyondLog => "beyond_log",
            Self::Conflict => "conflict",
            Self::Response => "response",
            Self::Full => "full",
        }
    }
}

/// The state of the receiving replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Receiver {
    pub(crate) replica: u64,
    pub(crate) term: u64,
    pub(crate) last: u64,
    pub(crate) committed: u64,
}

/// Validates a message. `term_at` looks up terms in the receiver's log.
pub(crate) fn check(
    message: &Message,
    receiver: Receiver,
    term_at: impl Fn(u64) -> Option<u64>,
) -> Result<(), Dropped> {
    if message.to != receiver.replica || message.from == 0 || message.from == receiver.replica {
        return Err(Dropped::Address);
    }
    if message.context.len() > CONTEXT_BYTES_MAX {
        return Err(Dropped::Kind);
    }
    let kind = message.kind();
    if message.term == 0 && !matches!(kind, Kind::ReadIndex | Kind::ReadIndexResponse) {
        return Err(Dropped::Term);
    }
    if kind != Kind::Append && !message.entries.is_empty() {
        return Err(Dropped::Entries);
    }
    // A message from an earlier term may contradict this log. Raft ignores its entries and replies with the new term.
    let is_late = message.term < receiver.term;
    match kind {
        // Snapshots arrive only through `Input::Restore`.
        Kind::Unknown | Kind::Snapshot => Err(Dropped::Kind),
        Kind::Append => {
            check_entries(message)?;
            if is_late { Ok(()) } else { check_committed(message, receiver, term_at) }
        }
        // A leader caps the commit index at the follower's acknowledged index.
        Kind::Heartbeat if message.commit > receiver.last => Err(Dropped::BeyondLog),
        Kind::AppendResponse if !is_late && !message.reject && message.index > receiver.last => Err(Dropped::Response),
        _ => Ok(()),
    }
}

fn check_entries(message: &Message) -> Result<(), Dropped> {
    let mut term = message.log_term;
    let mut bytes = 0;
    for entry in &message.entries {
        let kind = u8::try_from(entry.kind).ok().and_then(EntryKind::from_tag).ok_or(Dropped::Entries)?;
        if entry.term < term || entry.term > message.term {
            return Err(Dropped::Entries);
        }
        if kind != EntryKind::Normal && entry.data.len() > CHANGE_BYTES_MAX {
            return Err(Dropped::Entries);
        }
        term = entry.term;
        bytes += plain_len(&entry.data);
    }
    let fits = bytes <= RAFT_MESSAGE_BYTES_MAX || message.entries.len() == 1;
    let ends = message.index.checked_add(message.entries.len() as u64).is_some();
    if fits && ends { Ok(()) } else { Err(Dropped::Entries) }
}

/// Checks that an append matches the committed entries.
fn check_committed(message: &Message, receiver: Receiver, term_at: impl Fn(u64) -> Option<u64>) -> Result<(), Dropped> {
    for (index, entry) in (message.index + 1..).zip(&message.entries) {
        if index > receiver.committed {
            break;
        }
        if term_at(index).is_some_and(|term| term != entry.term) {
            return Err(Dropped::Conflict);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::WireEntry;
    use bytes::Bytes;

    const RECEIVER: Receiver = Receiver { replica: 2, term: 4, last: 10, committed: 8 };

    fn entry(term: u64) -> WireEntry {
        WireEntry { term, kind: 0, data: Bytes::new() }
    }

    fn append() -> Message {
        let entries = vec![entry(3), entry(4)];
        Message {
            kind: Kind::Append as i32,
            to: 2,
            from: 1,
            term: 4,
            log_term: 3,
            index: 10,
            entries,
            ..Message::default()
        }
    }

    fn checked(message: &Message) -> Result<(), Dropped> {
        check(message, RECEIVER, |index| (index <= 10).then_some(3))
    }

    #[test]
    fn valid_messages_pass() {
        assert_eq!(checked(&append()), Ok(()));
        for kind in [Kind::Vote, Kind::PreVote, Kind::Heartbeat, Kind::HeartbeatResponse, Kind::TimeoutNow] {
            let message = Message { kind: kind as i32, entries: Vec::new(), commit: 10, ..append() };
            assert_eq!(checked(&message), Ok(()), "{kind:?}");
        }
        let read = Message { kind: Kind::ReadIndex as i32, term: 0, entries: Vec::new(), ..append() };
        assert_eq!(checked(&read), Ok(()));
    }

    #[test]
    fn message_with_wrong_address_is_dropped() {
        for message in [Message { to: 3, ..append() }, Message { from: 0, ..append() }, Message { from: 2, ..append() }]
        {
            assert_eq!(checked(&message), Err(Dropped::Address));
        }
        assert_eq!(checked(&Message { term: 0, ..append() }), Err(Dropped::Term));
        let long = Message { context: vec![0; 65].into(), ..append() };
        assert_eq!(checked(&long), Err(Dropped::Kind));
    }

    /// Proposals and local messages have no wire kind.
    #[test]
    fn message_with_invalid_kind_is_dropped() {
        for kind in [0, 7, 13, 99, -1] {
            assert_eq!(checked(&Message { kind, entries: Vec::new(), ..append() }), Err(Dropped::Kind), "{kind}");
        }
    }

    #[test]
    fn heartbeat_beyond_log_is_dropped() {
        let heartbeat = Message { kind: Kind::Heartbeat as i32, entries: Vec::new(), commit: 11, ..append() };
        assert_eq!(checked(&heartbeat), Err(Dropped::BeyondLog));
    }

    #[test]
    fn append_unordered_or_oversized_is_dropped() {
        let falling = Message { entries: vec![entry(4), entry(3)], ..append() };
        let future = Message { entries: vec![entry(5)], ..append() };
        let unknown = Message { entries: vec![WireEntry { kind: 9, ..entry(4) }], ..append() };
        let large = Bytes::from(vec![0; RAFT_MESSAGE_BYTES_MAX]);
        let large = Message { entries: vec![WireEntry { data: large, ..entry(4) }; 2], ..append() };
        let change = WireEntry { kind: 2, data: vec![0; CHANGE_BYTES_MAX + 1].into(), ..entry(4) };
        let endless = Message { index: u64::MAX - 1, ..append() };
        let elsewhere = Message { kind: Kind::Vote as i32, ..append() };
        for message in
            [falling, future, unknown, large, Message { entries: vec![change], ..append() }, endless, elsewhere]
        {
            assert_eq!(checked(&message), Err(Dropped::Entries), "{message:?}");
        }
    }

    #[test]
    fn append_contradicting_commit_is_dropped() {
        let message = Message { index: 6, log_term: 3, entries: vec![entry(3), entry(4)], ..append() };
        assert_eq!(checked(&message), Err(Dropped::Conflict));
        let message = Message { index: 8, log_term: 3, entries: vec![entry(4)], ..append() };
        assert_eq!(checked(&message), Ok(()), "entry 9 is not committed");
    }

    #[test]
    fn message_from_earlier_term_may_contradict_log() {
        let append = Message { index: 6, log_term: 3, entries: vec![entry(3), entry(4)], ..append() };
        let response = Message { kind: Kind::AppendResponse as i32, entries: Vec::new(), index: 11, ..append.clone() };
        let check = |message: &Message, term| check(message, Receiver { term, ..RECEIVER }, |_| Some(3));
        for (message, dropped) in [(append, Dropped::Conflict), (response, Dropped::Response)] {
            assert_eq!(check(&message, 4), Err(dropped));
            assert_eq!(check(&message, 5), Ok(()), "from a former leader");
        }
    }

    #[test]
    fn response_beyond_log_is_dropped() {
        let response = Message { kind: Kind::AppendResponse as i32, entries: Vec::new(), index: 11, ..append() };
        assert_eq!(checked(&response), Err(Dropped::Response));
        assert_eq!(checked(&Message { reject: true, ..response }), Ok(()));
    }
}
