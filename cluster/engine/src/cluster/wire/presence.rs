//! The requests with which a node reports its members to a partition's leader, and follows the other members.

use abide_model::id::ObjectId;
use abide_model::table::OccupancyKey;
use bytes::Bytes;
use prost::Message;

/// One presence handler of one object, by its stored names.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Message)]
pub(crate) struct RoomKey {
    #[prost(string, tag = "1")]
    pub(crate) service: String,
    #[prost(string, tag = "2")]
    pub(crate) key: String,
    #[prost(string, tag = "3")]
    pub(crate) handler: String,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PresenceRequest {
    #[prost(uint32, tag = "1")]
    pub(crate) partition: u32,
    #[prost(oneof = "PresenceAction", tags = "2, 3, 4")]
    pub(crate) action: Option<PresenceAction>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub(crate) enum PresenceAction {
    #[prost(message, tag = "2")]
    Report(MemberReport),
    /// Waits for changes in the rooms of the session's members.
    #[prost(message, tag = "3")]
    Poll(SessionId),
    /// Replaces a value and renews a lease. The member's `info` is empty.
    #[prost(message, tag = "4")]
    Set(MemberUpdate),
}

/// An unbroken exchange between a node and a leader. The node begins another one after any failure.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct SessionId {
    #[prost(uint32, tag = "1")]
    pub(crate) node: u32,
    #[prost(fixed64, tag = "2")]
    pub(crate) random: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MemberReport {
    #[prost(message, required, tag = "1")]
    pub(crate) session: SessionId,
    /// Whether this report begins the session, which replaces the node's earlier one.
    #[prost(bool, tag = "2")]
    pub(crate) is_first: bool,
    #[prost(message, repeated, tag = "3")]
    pub(crate) updates: Vec<MemberUpdate>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MemberUpdate {
    #[prost(message, required, tag = "1")]
    pub(crate) room: RoomKey,
    #[prost(message, required, tag = "2")]
    pub(crate) member: MemberState,
    #[prost(enumeration = "MemberEvent", tag = "3")]
    pub(crate) event: i32,
    /// Whether the member must repeat its value to stay.
    #[prost(bool, tag = "4")]
    pub(crate) has_lease: bool,
    /// Whether the node lacks the room's list.
    #[prost(bool, tag = "5")]
    pub(crate) needs_list: bool,
    /// The handler's `occupied` turn in the node's build, for a leader with other code.
    #[prost(string, optional, tag = "6")]
    pub(crate) turn: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum MemberEvent {
    Changed = 0,
    /// Like `Changed`, and renews the lease.
    Joined = 1,
    /// The connection has ended, so the grace begins.
    Disconnected = 2,
    /// The handler has refused the member, which leaves at once.
    Refused = 3,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct MemberState {
    #[prost(string, tag = "1")]
    pub(crate) id: String,
    /// The JSON of the handler's result.
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) info: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) value: Bytes,
    /// Orders the values of one member. The highest wins.
    #[prost(uint64, tag = "4")]
    pub(crate) sequence: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct PresenceReply {
    /// The answer to a poll.
    #[prost(message, repeated, tag = "1")]
    pub(crate) rooms: Vec<RoomChanges>,
    /// The updates of a report whose rooms are full.
    #[prost(message, repeated, tag = "2")]
    pub(crate) surplus: Vec<MemberUpdate>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct RoomChanges {
    #[prost(message, required, tag = "1")]
    pub(crate) room: RoomKey,
    #[prost(message, repeated, tag = "2")]
    pub(crate) members: Vec<MemberState>,
    #[prost(string, repeated, tag = "3")]
    pub(crate) left: Vec<String>,
    /// Whether `members` has all that the leader knows.
    #[prost(bool, tag = "4")]
    pub(crate) is_whole: bool,
    /// Whether all nodes have had time to report to this leader. Until then, a missing member may still be connected.
    #[prost(bool, tag = "5")]
    pub(crate) is_settled: bool,
}

impl RoomKey {
    pub(crate) fn object(&self) -> ObjectId {
        ObjectId { service: self.service.clone(), key: self.key.clone() }
    }

    pub(crate) fn occupancy(&self) -> OccupancyKey {
        OccupancyKey { object: self.object(), handler: self.handler.clone() }
    }
}

impl From<OccupancyKey> for RoomKey {
    fn from(OccupancyKey { object, handler }: OccupancyKey) -> Self {
        Self { service: object.service, key: object.key, handler }
    }
}
