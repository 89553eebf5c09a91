//! Messages between the replicas of a partition. Nodes exchange these types instead of the encoding of raft-rs.
//! [`crate::guard`] validates each message before raft-rs receives it.

use abide_model::id::ReplicaId;
use abide_storage::EntryKind;
use bytes::Bytes;
use raft::eraftpb as raft_wire;

use crate::entry::plain_len;

/// The type of a message. Nodes of different builds exchange these numbers, so they must not change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
pub enum Kind {
    /// Unknown to this build; dropped.
    Unknown = 0,
    Append = 1,
    AppendResponse = 2,
    Vote = 3,
    VoteResponse = 4,
    Heartbeat = 5,
    HeartbeatResponse = 6,
    /// Accompanies a state transfer.
    Snapshot = 7,
    /// Makes the receiver campaign immediately.
    TimeoutNow = 8,
    ReadIndex = 9,
    ReadIndexResponse = 10,
    PreVote = 11,
    PreVoteResponse = 12,
}

/// A log entry in a message. Its position determines its index.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct WireEntry {
    #[prost(uint64, tag = "1")]
    pub term: u64,
    /// Persisted number of its [`EntryKind`].
    #[prost(uint32, tag = "2")]
    pub kind: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub data: Bytes,
}

/// The members of a group, encoded with [`ReplicaId::to_u64`].
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Members {
    #[prost(uint64, repeated, tag = "1")]
    pub voters: Vec<u64>,
    /// Members that replicate the log but do not vote.
    #[prost(uint64, repeated, tag = "2")]
    pub learners: Vec<u64>,
    /// In a joint configuration, the previous voters. Decisions also need their majority.
    #[prost(uint64, repeated, tag = "3")]
    pub voters_outgoing: Vec<u64>,
    /// Voters that become learners when the joint configuration ends.
    #[prost(uint64, repeated, tag = "4")]
    pub learners_next: Vec<u64>,
    /// Whether the joint configuration ends automatically.
    #[prost(bool, tag = "5")]
    pub auto_leave: bool,
}

/// The log position and members of a snapshot.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SnapshotPoint {
    /// The last entry that the state covers.
    #[prost(uint64, tag = "1")]
    pub index: u64,
    #[prost(uint64, tag = "2")]
    pub term: u64,
    /// The members at that entry.
    #[prost(message, optional, tag = "3")]
    pub members: Option<Members>,
}

/// A message from one replica of a group to another.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Message {
    #[prost(enumeration = "Kind", tag = "1")]
    pub kind: i32,
    #[prost(uint64, tag = "2")]
    pub to: u64,
    #[prost(uint64, tag = "3")]
    pub from: u64,
    /// Term of the sender, or the one it stands for.
    #[prost(uint64, tag = "4")]
    pub term: u64,
    /// Term of the entry at `index`.
    #[prost(uint64, tag = "5")]
    pub log_term: u64,
    /// In an append, the index before the first entry. In a response, the follower's progress. In a vote request, the
    /// candidate's last index.
    #[prost(uint64, tag = "6")]
    pub index: u64,
    /// Entries from `index + 1` on.
    #[prost(message, repeated, tag = "7")]
    pub entries: Vec<WireEntry>,
    #[prost(uint64, tag = "8")]
    pub commit: u64,
    /// Term of the entry at `commit`.
    #[prost(uint64, tag = "9")]
    pub commit_term: u64,
    #[prost(bool, tag = "10")]
    pub reject: bool,
    /// Where a refused append could begin.
    #[prost(uint64, tag = "11")]
    pub reject_hint: u64,
    /// Identifies a read, or marks a vote as part of a leadership transfer.
    #[prost(bytes = "bytes", tag = "12")]
    pub context: Bytes,
    /// The position and members of a snapshot. Its rows are sent separately.
    #[prost(message, optional, tag = "13")]
    pub snapshot: Option<SnapshotPoint>,
    /// In a rejection, the minimum index of a requested snapshot.
    #[prost(uint64, tag = "14")]
    pub request_snapshot: u64,
    #[prost(int64, tag = "15")]
    pub priority: i64,
}

impl Members {
    #[must_use]
    pub fn of(voters: impl IntoIterator<Item = u64>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.voters_outgoing.is_empty()
    }

    /// Returns the members in any role, sorted and without duplicates.
    #[must_use]
    pub fn all(&self) -> Vec<u64> {
        let lists = [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next];
        let all: std::collections::BTreeSet<u64> = lists.into_iter().flatten().copied().collect();
        all.into_iter().collect()
    }

    #[must_use]
    pub fn contains(&self, replica: u64) -> bool {
        [&self.voters, &self.learners, &self.voters_outgoing, &self.learners_next]
            .into_iter()
            .any(|list| list.contains(&replica))
    }

    pub(crate) fn to_raft(&self) -> raft_wire::ConfState {
        raft_wire::ConfState {
            voters: self.voters.clone(),
            learners: self.learners.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..raft_wire::ConfState::default()
        }
    }

    pub(crate) fn from_raft(state: &raft_wire::ConfState) -> Self {
        let sorted = |ids: &[u64]| {
            let mut ids = ids.to_vec();
            ids.sort_unstable();
            ids
        };
        Self {
            voters: sorted(&state.voters),
            learners: sorted(&state.learners),
            voters_outgoing: sorted(&state.voters_outgoing),
            learners_next: sorted(&state.learners_next),
            auto_leave: state.auto_leave,
        }
    }
}

impl std::fmt::Display for Members {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let list =
            |ids: &[u64]| ids.iter().map(|id| ReplicaId::from_u64(*id).to_string()).collect::<Vec<_>>().join(",");
        write!(f, "{}", list(&self.voters))?;
        if !self.learners.is_empty() {
            write!(f, " learning {}", list(&self.learners))?;
        }
        if self.is_joint() {
            write!(f, " leaving {}", list(&self.voters_outgoing))?;
        }
        Ok(())
    }
}

const KINDS: [(Kind, raft_wire::MessageType); 12] = [
    (Kind::Append, raft_wire::MessageType::MsgAppend),
    (Kind::AppendResponse, raft_wire::MessageType::MsgAppendResponse),
    (Kind::Vote, raft_wire::MessageType::MsgRequestVote),
    (Kind::VoteResponse, raft_wire::MessageType::MsgRequestVoteResponse),
    (Kind::Heartbeat, raft_wire::MessageType::MsgHeartbeat),
    (Kind::HeartbeatResponse, raft_wire::MessageType::MsgHeartbeatResponse),
    (Kind::Snapshot, raft_wire::MessageType::MsgSnapshot),
    (Kind::TimeoutNow, raft_wire::MessageType::MsgTimeoutNow),
    (Kind::ReadIndex, raft_wire::MessageType::MsgReadIndex),
    (Kind::ReadIndexResponse, raft_wire::MessageType::MsgReadIndexResp),
    (Kind::PreVote, raft_wire::MessageType::MsgRequestPreVote),
    (Kind::PreVoteResponse, raft_wire::MessageType::MsgRequestPreVoteResponse),
];

impl Message {
    /// Returns `None` for local messages (rows B.3, B.7) and for appends whose entries do not follow their index (see
    /// [`align_append`]).
    pub(crate) fn from_raft(mut message: raft_wire::Message) -> Option<Self> {
        let (kind, _) = KINDS.into_iter().find(|(_, raft)| *raft == message.msg_type)?;
        if kind == Kind::Append && !is_aligned(&message) {
            return None;
        }
        let mut entries = std::mem::take(&mut message.entries).into_vec();
        // raft-rs carries a read's context in a single entry.
        let context = match kind {
            Kind::ReadIndex | Kind::ReadIndexResponse => entries.pop().map(|entry| entry.data).unwrap_or_default(),
            _ => std::mem::take(&mut message.context),
        };
        Some(Self {
            kind: kind as i32,
            to: message.to,
            from: message.from,
            term: message.term,
            log_term: message.log_term,
            index: message.index,
            entries: entries.into_iter().map(entry_from_raft).collect(),
            commit: message.commit,
            commit_term: message.commit_term,
            reject: message.reject,
            reject_hint: message.reject_hint,
            context,
            snapshot: message.snapshot.as_ref().filter(|_| kind == Kind::Snapshot).map(|snapshot| {
                let metadata = snapshot.get_metadata();
                SnapshotPoint {
                    index: metadata.index,
                    term: metadata.term,
                    members: Some(Members::from_raft(metadata.get_conf_state())),
                }
            }),
            request_snapshot: message.request_snapshot,
            priority: message.priority,
        })
    }

    /// Converts a validated message. Returns `None` for an unknown message or entry kind.
    pub(crate) fn into_raft(self) -> Option<raft_wire::Message> {
        let kind = self.kind();
        let (_, msg_type) = KINDS.into_iter().find(|(known, _)| *known == kind)?;
        let mut message = raft_wire::Message {
            msg_type,
            to: self.to,
            from: self.from,
            term: self.term,
            log_term: self.log_term,
            index: self.index,
            commit: self.commit,
            commit_term: self.commit_term,
            reject: self.reject,
            reject_hint: self.reject_hint,
            request_snapshot: self.request_snapshot,
            priority: self.priority,
            ..raft_wire::Message::default()
        };
        if matches!(kind, Kind::ReadIndex | Kind::ReadIndexResponse) {
            let entry = raft_wire::Entry { data: self.context, ..raft_wire::Entry::default() };
            message.entries.push(entry);
            return Some(message);
        }
        message.context = self.context;
        for (offset, entry) in (1..).zip(self.entries) {
            message.entries.push(entry_to_raft(self.index.checked_add(offset)?, entry)?);
        }
        if let Some(point) = self.snapshot {
            message.set_snapshot(point.to_raft());
        }
        Some(message)
    }

    /// Splits an append into pieces of up to `most` bytes. raft-rs batches without a limit, and followers refuse
    /// oversized messages.
    pub(crate) fn split(mut self, most: usize, mut emit: impl FnMut(Self)) {
        while self.entries.len() > 1 && self.data_bytes() > most {
            let mut bytes = 0;
            let mut fits = |entry: &WireEntry| {
                bytes += plain_len(&entry.data);
                bytes <= most
            };
            let count = self.entries.iter().take_while(|entry| fits(entry)).count().max(1);
            let rest = self.entries.split_off(count);
            let last = self.entries.last().map_or(self.log_term, |entry| entry.term);
            let next = Self { index: self.index + count as u64, log_term: last, entries: rest, ..self.clone_head() };
            emit(std::mem::replace(&mut self, next));
        }
        emit(self);
    }

    /// The message without its entries.
    fn clone_head(&self) -> Self {
        let context = self.context.clone();
        let snapshot = self.snapshot.clone();
        Self { entries: Vec::new(), context, snapshot, ..*self }
    }

    /// Returns the bytes of its entries before their compression.
    #[must_use]
    pub fn data_bytes(&self) -> usize {
        self.entries.iter().map(|entry| plain_len(&entry.data)).sum()
    }
}

impl SnapshotPoint {
    #[must_use]
    pub fn has_member(&self, replica: u64) -> bool {
        self.members.as_ref().is_some_and(|members| members.contains(replica))
    }

    pub(crate) fn to_raft(&self) -> raft_wire::Snapshot {
        let mut snapshot = raft_wire::Snapshot::default();
        let metadata = snapshot.mut_metadata();
        metadata.index = self.index;
        metadata.term = self.term;
        metadata.set_conf_state(self.members.clone().unwrap_or_default().to_raft());
        snapshot
    }
}

fn is_aligned(append: &raft_wire::Message) -> bool {
    let places = append.index.saturating_add(1)..;
    places.zip(append.entries.iter()).all(|(place, entry)| place == entry.index)
}

/// Corrects an append whose entries do not follow its index. raft-rs skips this check when it batches entries into an
/// empty append. `term_at` looks up terms in the sender's log.
pub(crate) fn align_append(message: &mut raft_wire::Message, term_at: impl Fn(u64) -> Option<u64>) {
    if message.msg_type != raft_wire::MessageType::MsgAppend || is_aligned(message) {
        return;
    }
    let before = message.entries.first().map_or(0, |entry| entry.index.saturating_sub(1));
    if let Some(term) = term_at(before) {
        message.index = before;
        message.log_term = term;
    }
}

fn entry_from_raft(entry: raft_wire::Entry) -> WireEntry {
    let kind = match entry.get_entry_type() {
        raft_wire::EntryType::EntryNormal => EntryKind::Normal,
        raft_wire::EntryType::EntryConfChange => EntryKind::ConfChange,
        raft_wire::EntryType::EntryConfChangeV2 => EntryKind::ConfChangeV2,
    };
    WireEntry { term: entry.term, kind: u32::from(kind.tag()), data: entry.data }
}

/// Copies the data, so that a cached entry does not keep its whole frame alive.
fn entry_to_raft(index: u64, entry: WireEntry) -> Option<raft_wire::Entry> {
    let kind = u8::try_from(entry.kind).ok().and_then(EntryKind::from_tag)?;
    let data = Bytes::copy_from_slice(&entry.data);
    let mut raft_entry = raft_wire::Entry { index, term: entry.term, data, ..raft_wire::Entry::default() };
    raft_entry.set_entry_type(match kind {
        EntryKind::Normal => raft_wire::EntryType::EntryNormal,
        EntryKind::ConfChange => raft_wire::EntryType::EntryConfChange,
        EntryKind::ConfChangeV2 => raft_wire::EntryType::EntryConfChangeV2,
    });
    Some(raft_entry)
}

#[cfg(test)]
mod tests {
    use abide_model::limits::RAFT_MESSAGE_BYTES_MAX;

    use super::*;
    use abide_model::codec;

    fn append() -> Message {
        Message {
            kind: Kind::Append as i32,
            to: 2,
            from: 1,
            term: 5,
            log_term: 4,
            index: 9,
            entries: vec![
                WireEntry { term: 5, kind: 0, data: Bytes::from_static(b"ab") },
                WireEntry { term: 5, kind: 2, data: Bytes::new() },
            ],
            commit: 8,
            ..Message::default()
        }
    }

    #[test]
    fn messages_are_golden() {
        let bytes =
            [1, 8, 1, 16, 2, 24, 1, 32, 5, 40, 4, 48, 9, 58, 6, 8, 5, 26, 2, b'a', b'b', 58, 4, 8, 5, 16, 2, 64, 8];
        assert_eq!(codec::encode(&append()), bytes[..]);
        let snapshot = SnapshotPoint { index: 7, term: 3, members: Some(Members::of([1, 2])) };
        let message = Message { kind: Kind::Snapshot as i32, snapshot: Some(snapshot), ..Message::default() };
        assert_eq!(codec::encode(&message), [1, 8, 7, 106, 10, 8, 7, 16, 3, 26, 4, 10, 2, 1, 2][..]);
    }

    #[test]
    fn messages_round_trip_through_raft() {
        let read = Message { kind: Kind::ReadIndex as i32, context: Bytes::from_static(b"ctx"), ..append() };
        let read = Message { entries: Vec::new(), ..read };
        let snapshot = SnapshotPoint { index: 7, term: 3, members: Some(Members::of([1, 2])) };
        let snapshot =
            Message { kind: Kind::Snapshot as i32, snapshot: Some(snapshot), entries: Vec::new(), ..append() };
        for message in [append(), read, snapshot] {
            assert_eq!(Message::from_raft(message.clone().into_raft().unwrap()), Some(message));
        }
    }

    /// Returns the message that `try_batching` in raft-rs builds from an empty append at index 9 and entries starting
    /// at 7.
    fn misaligned() -> raft_wire::Message {
        let entry = |index| raft_wire::Entry { index, term: 4, ..raft_wire::Entry::default() };
        let mut message = raft_wire::Message { index: 9, log_term: 4, term: 5, ..raft_wire::Message::default() };
        message.msg_type = raft_wire::MessageType::MsgAppend;
        message.entries = vec![entry(7), entry(8)].into();
        message
    }

    #[test]
    fn misaligned_append_is_corrected() {
        assert_eq!(Message::from_raft(misaligned()), None);
        let mut message = misaligned();
        align_append(&mut message, |index| (index == 6).then_some(3));
        assert_eq!((message.index, message.log_term), (6, 3));
        let sent = Message::from_raft(message.clone()).unwrap();
        assert_eq!(sent.into_raft().unwrap().entries, message.entries);
        let mut message = misaligned();
        align_append(&mut message, |_| None);
        assert_eq!(Message::from_raft(message), None, "the entry before is not known any more");
    }

    #[test]
    fn received_entry_releases_its_frame() {
        let frame = Bytes::from(vec![7; 1 << 20]);
        let entries = vec![WireEntry { term: 4, kind: 0, data: frame.slice(10..13) }];
        let message = Message { entries, ..append() }.into_raft().unwrap();
        assert!(frame.is_unique(), "the frame is kept");
        assert_eq!(message.entries[0].data, frame[10..13]);
    }

    #[test]
    fn oversized_append_is_split() {
        let entry = |term, bytes| WireEntry { term, kind: 0, data: vec![0; bytes].into() };
        let half = RAFT_MESSAGE_BYTES_MAX / 2;
        let entries = vec![entry(4, half), entry(4, half), entry(5, 1), entry(5, 3 * half), entry(5, 1), entry(5, 1)];
        let whole = Message { entries: entries.clone(), ..append() };
        let mut pieces = Vec::new();
        whole.split(RAFT_MESSAGE_BYTES_MAX, |piece| pieces.push(piece));
        let places: Vec<_> = pieces.iter().map(|piece| (piece.index, piece.log_term, piece.entries.len())).collect();
        assert_eq!(places, [(9, 4, 2), (11, 4, 1), (12, 5, 1), (13, 5, 2)]);
        assert!(pieces.iter().all(|piece| (piece.term, piece.commit, piece.to) == (5, 8, 2)));
        assert_eq!(pieces.into_iter().flat_map(|piece| piece.entries).collect::<Vec<_>>(), entries);
        let mut small = Vec::new();
        append().split(RAFT_MESSAGE_BYTES_MAX, |piece| small.push(piece));
        assert_eq!(small, [append()]);
    }

    #[test]
    fn local_messages_have_no_wire_form() {
        for msg_type in [
            raft_wire::MessageType::MsgHup,
            raft_wire::MessageType::MsgPropose,
            raft_wire::MessageType::MsgTransferLeader,
            raft_wire::MessageType::MsgUnreachable,
        ] {
            assert_eq!(Message::from_raft(raft_wire::Message { msg_type, ..raft_wire::Message::default() }), None);
        }
        assert_eq!(Message { kind: 99, ..append() }.into_raft(), None);
        assert_eq!(Message { kind: 0, ..append() }.into_raft(), None);
    }
}
