//! Typed clients: the same handlers called from a turn, from a flow, and from outside.

#[cfg(feature = "axum")]
mod axum;
mod batch;
mod follow;
#[cfg(feature = "http")]
mod http;
mod outside;
mod query;
mod request;
mod transaction;
mod transport;
mod tuples;
mod typed;
mod watch;

#[doc(inline)]
pub use abide_model::index::IndexQuery;
pub use abide_model::protocol::{SignalId, SignalResult};
pub use batch::{BatchCall, BatchItems};
pub use follow::Follow;
#[cfg(feature = "http")]
pub use http::{HttpTransport, InvalidBase, InvalidToken};
pub use outside::{AwakeableClient, Client, InvocationClient, OutsideCaller};
pub use query::QueryCall;
pub(crate) use request::UNENCODABLE;
pub use request::{Caller, InsideCaller, Request};
pub(crate) use transaction::ResultsDecoder;
pub use transaction::{TransactionCall, TransactionError, TransactionParts, last_part_key};
pub use transport::{
    Accepted, AcceptedStatus, BoxFuture, BoxStream, OutgoingRequest, Start, Stop, Transport, TransportError,
};
#[doc(hidden)]
pub use typed::{TypedHandler, TypedHandlers};
pub use watch::Watch;

use crate::entity::Entity;
pub use crate::flow::{FlowCaller, TransactionFuture};
use crate::turn::Turn;

/// An [`Entity`] with a typed client. `#[handlers]` implements it, and writes the client.
#[diagnostic::on_unimplemented(
    message = "`{Self}` has no handlers",
    label = "write its handlers in an `impl` block with `#[handlers]`"
)]
pub trait Callable: Entity {
    /// The client: a method per handler.
    type Client<C: Caller>;

    /// Creates a client for `key`, which is `None` for services.
    fn client<C: Caller>(caller: C, key: Option<String>) -> Self::Client<C>;
}

/// The caller inside a turn. Its sends start when the turn commits.
#[derive(Clone, Copy)]
pub struct TurnCaller<'a> {
    pub(crate) turn: &'a Turn,
}
