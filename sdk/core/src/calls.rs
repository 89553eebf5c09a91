//! Builds typed requests, and sends them from turns and from outside. `flow` sends those of flows.

mod awakeable;
#[cfg(feature = "axum")]
mod axum;
mod batch;
mod follow;
#[cfg(feature = "http")]
mod http;
mod outside;
mod presence;
mod query;
pub(crate) mod received;
mod request;
mod transaction;
mod tuples;
mod watch;

pub use batch::{BatchCall, BatchItems};
pub use follow::Follow;
#[cfg(feature = "http")]
pub use http::{HttpTransport, InvalidBase, InvalidToken};
pub use outside::{AwakeableClient, Client, InvocationClient, OutsideCaller};
pub use presence::{Member, PresenceRequest, PresenceRoom};
pub use query::QueryCall;
pub(crate) use request::UNENCODABLE;
pub use request::{Caller, InsideCaller, Request};
pub(crate) use transaction::ResultsDecoder;
pub use transaction::{TransactionCall, TransactionError, TransactionParts, last_part_key};
pub use watch::Watch;

use crate::entity::{Entity, Object, Service, Workflow};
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

impl Turn {
    /// Returns a client for the object `T` with this key. A turn can only send; use a flow to await results.
    #[must_use]
    pub fn object<T: Object + Callable>(&self, key: impl Into<String>) -> T::Client<TurnCaller<'_>> {
        T::client(TurnCaller { turn: self }, Some(key.into()))
    }

    /// Returns a client for the service `T`. A turn can only send; use a flow to await results.
    #[must_use]
    pub fn service<T: Service + Callable>(&self) -> T::Client<TurnCaller<'_>> {
        T::client(TurnCaller { turn: self }, None)
    }

    /// Returns a client for the workflow `T` with this key. A turn can only send; use a flow to await results.
    #[must_use]
    pub fn workflow<T: Workflow + Callable>(&self, key: impl Into<String>) -> T::Client<TurnCaller<'_>> {
        T::client(TurnCaller { turn: self }, Some(key.into()))
    }
}
