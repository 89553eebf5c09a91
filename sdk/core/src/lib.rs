//! Native handlers of Abide: durable objects, services and flows in plain Rust.
//!
//! A struct is the state, an `impl` block holds its handlers:
//!
//! ```
//! # extern crate abide_sdk as abide;
//! use abide::prelude::*;
//!
//! #[object]
//! struct Account {
//!     balance: i64,
//! }
//!
//! #[handlers]
//! impl Account {
//!     /// Exclusive and atomic: state, messages and reply commit together.
//!     fn deposit(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
//!         self.balance += amount;
//!         self.balance
//!     }
//!
//!     /// Shared: the compiler ensures that nothing changes.
//!     fn balance(&self, _cx: &Read) -> i64 {
//!         self.balance
//!     }
//!
//!     /// A flow: durable steps.
//!     async fn pay_out(&mut self, cx: &mut Flow, to: String) -> Result<String, Terminal> {
//!         let receipt = cx.run("bank", || async { Ok(format!("paid to {to}")) }).await?;
//!         self.balance = 0;
//!         cx.sleep(Duration::from_secs(24 * 60 * 60)).await?;
//!         cx.object::<Account>("audit").deposit(1).send();
//!         Ok(receipt)
//!     }
//! }
//! # fn main() {}
//! ```
//!
//! A `&mut self` handler is exclusive (one at a time per key), and a `&self` handler is shared. A `fn` is a turn, and
//! an `async fn` is a flow. The same typed clients call them from turns ([`Turn`]), from flows ([`Flow`]) and from
//! outside ([`Client`]).
//!
//! A workflow ([`macro@workflow`]) is an object whose `async fn run(&mut self, …)` executes once per key. Its other
//! handlers can run during and after `run`, read its state, and complete its promises ([`Flow::promise`]).
//!
//! A field of type [`Map`] or [`Log`] can grow without bound, because each entry is stored on its own. Clients can
//! follow any read handler ([`client::Request::watch`]), and a [`Limit`] bounds the calls to an outside system for the
//! whole cluster. Clients that [join](client::PresenceRequest::join) a handler with `presence` see each other.
//!
//! Attributes set the retention, retries, limits and code version, see [`macro@object`]. Flows finish on the version
//! that they started on, and [`KeptHandlers`] keeps earlier versions next to the current one. Stored state outlives its
//! struct; [`macro@object`] lists the compatible changes.
//!
//! A turn that ends with `Err` changes nothing, and neither does a flow that has not awaited anything. After its first
//! `.await`, a flow commits its changes and messages with an `Err` too, so it can undo what it has committed before.
//!
//! State, arguments and step results are stored as JSON, which has no NaN and no infinity. Writing one fails with the
//! name of the field. So does a value that does not decode. So does a variant of an untagged enum that would load as
//! another one. `HashMap` and `HashSet` work in all of them. Flows and helpers iterate over them in the order of their
//! keys, so that a replay repeats it. A plain function gets another order in every replay.
//!
//! A handler's input and output have a JSON Schema if their types provide one, as numbers, strings, lists and maps do.
//! For your own types, add `#[derive(schemars::JsonSchema)]` and the dependency `schemars = "1"`. The web UI builds
//! forms from the schemas, and `/services/{name}/openapi` publishes them for other tools.
//!
//! The macros generate ordinary implementations of [`Entity`], [`Handlers`] and [`client::Callable`].

#![warn(missing_docs)]

// The macros name this crate `abide`.
#[cfg(test)]
extern crate self as abide;

pub mod client;
#[doc(hidden)]
pub mod host;
#[doc(hidden)]
pub mod macro_support;
pub mod service;

mod access;
mod attempt;
mod calls;
mod changed_values;
mod collection;
mod condition;
mod decoding;
mod descriptor;
mod entity;
mod error;
mod executable;
mod executor;
mod fields;
mod flow;
mod index;
mod json;
mod log_page;
mod observer;
mod outline;
mod panics;
mod payload;
mod polling;
mod proof;
mod provided;
mod random;
mod random_defaults;
mod redact;
mod registry;
mod remote_turn;
mod replayed;
mod retry;
mod retry_after;
mod shape;
mod state;
mod timer;
mod transport;
mod turn;
mod warned;
mod wire;

pub use abide_macros::{HandlerError, IndexValue, handlers, helper, object, service, unchecked, workflow};
#[doc(inline)]
pub use abide_model::authorization::AccessOperation;
pub use abide_model::command::Priority;
#[doc(inline)]
pub use abide_model::protocol::Header;
pub use access::{AccessRequest, RequestOrigin};
pub use attempt::scope::at_await;
pub use calls::{Client, TransactionError};
pub use collection::{Log, Map, StoredOrder};
pub use entity::{Entity, Keyed, Object, Service, Workflow};
pub use error::{
    AnyError, CODE_METADATA, CallError, ERROR_METADATA, HandlerError, NoError, OrDomain, OrTerminal, StepError,
    Terminal,
};
pub use executor::{Executor, Handlers, KeptHandlers};
pub use fields::StateError;
pub use flow::{
    Awaited, CallFuture, Either, Elapsed, Flow, InvocationHandle, Join, JoinAll, Limit, LogWriter, Operation, Promise,
    Race, SelectAll, Sent, Shield, Slept, Step, Timeout, Until,
};
#[cfg(feature = "sqlx")]
pub use flow::{IsolationLevel, PostgresStep};
pub use index::answer::{Hit, HitCount, HitPage, KeyPage};
pub use index::query::TypedQuery;
pub use index::request::IndexRequest;
pub use index::value::IndexValue;
pub use log_page::LogPage;
pub use provided::Provided;
pub use registry::{Registry, RegistryBuilder, UnknownTarget};
pub use replayed::is_replaying;
pub use retry::{Exhausted, RetryPolicy};
pub use state::{State, decode_fields, encode_fields};
pub use transport::{Transport, TransportError};
pub use turn::{Read, Turn};

/// The path by which the macros find [`macro_support`], here and in crates that re-export this one as `__private`.
#[doc(hidden)]
pub mod __private {
    pub use abide_macros::test;

    // The command `abide` converts the keys of entries, and uses only the facade.
    pub use crate::collection::key::{
        EntryKeyError, decode as decode_entry_key, encode as encode_entry_key, from_json as entry_key_from_json,
        to_json as entry_key_json,
    };
    pub use crate::macro_support;
}

/// Everything that handlers need.
pub mod prelude {
    pub use std::time::Duration;

    pub use abide_macros::{handlers, object, service, workflow};
    pub use abide_model::id::{AwakeableId, InvocationId, Millis};
    pub use serde::{Deserialize, Serialize};

    pub use crate::access::AccessRequest;
    pub use crate::client::Client;
    pub use crate::{
        CallError, Either, Exhausted, Flow, HandlerError, OrDomain, OrTerminal, Priority, Read, RetryPolicy, StepError,
        Terminal, Turn,
    };
}
