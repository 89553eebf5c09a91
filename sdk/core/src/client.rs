//! Typed clients: the same handlers called from a turn, from a flow, and from outside.

#[doc(inline)]
pub use abide_model::index::IndexQuery;
pub use abide_model::protocol::{SignalId, SignalResult};

pub use crate::calls::{
    AwakeableClient, BatchCall, BatchItems, Callable, Caller, Client, Follow, InsideCaller, InvocationClient, Member,
    OutsideCaller, PresenceRequest, PresenceRoom, QueryCall, Request, TransactionCall, TransactionError,
    TransactionParts, TurnCaller, Watch, last_part_key,
};
#[cfg(feature = "http")]
pub use crate::calls::{HttpTransport, InvalidBase, InvalidToken};
pub use crate::flow::{FlowCaller, TransactionFuture};
pub use crate::log_page::{LogPosition, ParsePositionError};
pub use crate::transport::{
    Accepted, AcceptedStatus, BoxFuture, BoxStream, OutgoingRequest, Start, Stop, Transport, TransportError,
};
#[doc(hidden)]
pub use crate::transport::{JoinedRoom, TypedHandler, TypedHandlers};
