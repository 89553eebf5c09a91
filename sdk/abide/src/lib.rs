//! Durable virtual objects in one dependency.
//!
//! A struct is the state, and its methods are the handlers. Each key has one object, which keeps its state
//! across crashes and receives its messages in order and exactly once.
//!
//! ```no_run
//! use abide::prelude::*;
//!
//! #[object]
//! struct Counter {
//!     value: i64,
//! }
//!
//! #[handlers]
//! impl Counter {
//!     fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
//!         self.value += amount;
//!         self.value
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     abide::Server::builder().bind::<Counter>().serve()
//! }
//! ```
//!
//! `curl localhost:8080/Counter/alice/add --json 5` returns `5`. The sum survives a `kill -9`.
//!
//! The manual in `ops/manual` of the repository has the concepts, guides and operations. This page introduces the API.
//!
//! # Turns and flows
//!
//! An [`#[object]`](macro@object) has state per key, a [`#[service]`](macro@service) has none, and a
//! [`#[workflow]`](macro@workflow) runs once per key. Handlers with `&mut self` run one at a time per key. Handlers
//! with `&self` run concurrently.
//!
//! | handler | context | behaviour |
//! |---|---|---|
//! | turn: `fn` | [`Turn`] | Its state, messages and result commit together. It cannot wait. |
//! | shared turn: `fn` | [`Read`] | It only reads. Clients can [watch](client::Request::watch) its result. |
//! | flow: `async fn` | [`Flow`] | A journal records its steps, calls and sleeps. It resumes after a crash. |
//!
//! ```
//! use abide::Log;
//! use abide::prelude::*;
//!
//! #[object]
//! struct Account {
//!     balance: u64,
//!     receipts: Log<String>,
//! }
//!
//! #[handlers]
//! impl Account {
//!     fn deposit(&mut self, _cx: &mut Turn, amount: u64) {
//!         self.balance += amount;
//!     }
//!
//!     fn transfer(&mut self, cx: &mut Turn, (to, amount): (String, u64)) -> Result<(), Terminal> {
//!         self.balance = self.balance.checked_sub(amount).ok_or(Terminal::new(409, "overdrawn"))?;
//!         cx.object::<Account>(to).deposit(amount).send();
//!         Ok(())
//!     }
//!
//!     async fn pay_out(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
//!         let amount = self.balance;
//!         let reference = cx.id();
//!         let receipt = cx.run("bank", || async { Ok(format!("paid {amount} as {reference}")) }).await?;
//!         self.balance = 0;
//!         self.receipts.push(receipt);
//!         Ok(())
//!     }
//! }
//! # fn main() {}
//! ```
//!
//! After a crash, a flow runs again from its first line, and each recorded operation returns its recorded result. Its
//! code must therefore be deterministic, with all side effects in [`Flow::run`]. Such a step can run twice if a crash
//! precedes its commit, so make its effect idempotent.
//!
//! [`#[handlers]`](macro@handlers) generates a typed client, which works in turns, in flows and on a [`Client`].
//!
//! # Errors
//!
//! | failure | outcome |
//! |---|---|
//! | a handler returns a [`Terminal`] or its own [`HandlerError`] | The caller receives it in a [`CallError`]. |
//! | a step returns an error, or a handler panics | A [`RetryPolicy`] applies. By default it ends in a pause. |
//! | a step returns [`StepError::terminal`] | The flow receives it, without a retry. |
//! | a flow is cancelled | Its awaited operations return [`Terminal::cancelled`], and it may clean up. |
//!
//! A turn that returns an error changes nothing. Neither does a flow before its first `.await`. After that, its
//! changes and messages commit with an error too, so it can undo its earlier changes.
//!
//! # Collections and limits
//!
//! A plain field is stored as one JSON value. A [`Map`] or [`Log`] stores each entry on its own, so a handler reads and
//! writes only the entries that it uses. A [`Limit`] bounds the calls to an outside system for the whole cluster.
//!
//! # Indexes
//!
//! `#[index]` on a field finds objects by its value: `client.find(Order::by_customer().eq("ada"))`. The index commits
//! with the state, so it never lags. See [`TypedQuery`], [`Client::find`] and [`Flow::find`].
//!
//! # Presence
//!
//! Clients can [join](client::PresenceRequest::join) a read handler with `#[handler(presence = Cursor)]`. Its members
//! see each other, and exchange their newest `Cursor` without a commit.
//!
//! # Versions
//!
//! With a `version`, a flow finishes on the code that it started on. Keep the old version next to the current one until
//! no flow needs it. Flows that started before the type had a version run on the kept version 1.
//!
//! ```no_run
//! use abide::prelude::*;
//!
//! #[object(version = 2)]
//! struct Letter {
//!     sent: u32,
//! }
//!
//! #[handlers]
//! impl Letter {
//!     async fn send(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
//!         cx.run("stamp", || async { Ok(()) }).await?;
//!         cx.run("post", || async { Ok(()) }).await?;
//!         self.sent += 1;
//!         Ok(())
//!     }
//! }
//!
//! /// Version 1 had no `stamp` step.
//! #[handlers(version = 1)]
//! impl Letter {
//!     #[handler(name = "send")]
//!     async fn send_unstamped(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
//!         cx.run("post", || async { Ok(()) }).await?;
//!         self.sent += 1;
//!         Ok(())
//!     }
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     abide::Server::builder().bind::<Letter>().keep::<LetterV1>().serve()
//! }
//! ```
//!
//! # Callers
//!
//! With the setting `auth.required`, every HTTP request needs a token or JWT. [`Turn::caller`] returns its verified
//! name, and `#[handler(require = "billing")]` restricts a handler to a role or claim. Handlers, schedules and the
//! in-process client are trusted, so `require` does not restrict them.
//!
//! `#[object(authorize = f)]` decides per object: `f` sees the state and an [`AccessRequest`] before a request is
//! stored or a result is returned.
//!
//! # Features
//!
//! | feature | adds |
//! |---|---|
//! | `server` (default) | The node and `Server`. Without it, the crate has only handlers and typed clients. |
//! | `testing` | `abide::testing` and `#[abide::test]`: the engine in memory, with virtual time and crashes. |
//! | `http` | `client::HttpTransport`, which calls a node over HTTP. |
//! | `https` | TLS for that transport. |
//! | `axum` | The conversion of [`CallError`] and [`Terminal`] into axum responses. |
//! | `jiff`, `chrono` | The dates and times of these crates as indexed fields. Their instants also convert to and from `Millis`. |
//! | `uuid` | `Uuid` as an indexed field. |
//! | `sqlx` | `Flow::transact`: a step that commits exactly once in a Postgres transaction. |
//! | `s3` | Snapshots to S3 and compatible stores. Snapshots to a folder need no feature. |
//! | `gcs`, `azure` | Snapshots to Google Cloud Storage, and to Azure Blob Storage. |
//! | `postgres` | Objects as Postgres tables: `ServerBuilder::project`. |
//! | `kafka` | Subscriptions to Kafka topics. The build compiles librdkafka and OpenSSL, and needs `make` and `perl`. |
//! | `lambda` | Deployments on AWS Lambda. |
//! | `otlp` | The export of traces to an OpenTelemetry collector. |
//! | `sql` | SQL over invocations and state. DataFusion adds several minutes to the first build. |
//!
//! Enable `testing` only under `[dev-dependencies]`.

#![cfg_attr(docsrs, feature(doc_cfg))]
#![warn(missing_docs)]

#[doc(hidden)]
pub use abide_sdk::{__private, macro_support};
pub use abide_sdk::{AccessOperation, AccessRequest, Provided, RequestOrigin};
pub use abide_sdk::{
    AnyError, Awaited, CODE_METADATA, CallError, CallFuture, Client, ERROR_METADATA, Either, Elapsed, Entity, Executor,
    Exhausted, Flow, HandlerError, Handlers, Header, InvocationHandle, Join, JoinAll, KeptHandlers, Keyed, Limit, Log,
    LogPage, LogWriter, Map, NoError, Object, Operation, OrDomain, OrTerminal, Priority, Promise, Race, Read, Registry,
    RegistryBuilder, RetryPolicy, SelectAll, Sent, Service, Shield, Slept, State, StateError, Step, StepError,
    StoredOrder, Terminal, Timeout, TransactionError, Transport, TransportError, Turn, UnknownTarget, Until, Workflow,
    at_await, client, decode_fields, encode_fields, handlers, helper, object, prelude, service, unchecked, workflow,
};
pub use abide_sdk::{Hit, HitCount, HitPage, IndexRequest, IndexValue, KeyPage, TypedQuery, is_replaying};

/// The sections, values and errors of a [`Config`]. Later releases may add fields to a section.
#[cfg(feature = "server")]
#[cfg_attr(docsrs, doc(cfg(feature = "server")))]
pub mod config {
    pub use abide_node::config::{
        Admin, Auth, ByteSize, ClusterConfig, ConfigError, Deployments, Drivers, Fault, Handlers, Ingress, Jwt,
        LambdaConfig, Limits, Log, OnMaxAttempts, Peer, PostgresConfig, Processors, Retention, Retry, Secret, Snapshot,
        Sql, StartupRestore, Storage, Tls, Tracing, Upgrade,
    };
}

#[cfg(feature = "server")]
mod logging;
#[cfg(feature = "server")]
mod schedules;
#[cfg(feature = "server")]
mod server;
#[cfg(feature = "server")]
mod supervisor;
#[cfg(feature = "testing")]
#[cfg_attr(docsrs, doc(cfg(feature = "testing")))]
pub mod testing;
#[cfg(all(feature = "server", not(feature = "postgres")))]
mod without_postgres;

#[cfg(feature = "server")]
#[cfg_attr(docsrs, doc(cfg(feature = "server")))]
pub use abide_node::request::EngineError;
#[cfg(feature = "server")]
#[cfg_attr(docsrs, doc(cfg(feature = "server")))]
pub use abide_node::schedule::{
    CatchUp, Overlap, Schedule, ScheduleChange, ScheduleDetails, ScheduleSettings, ScheduleState, When,
};
#[cfg(feature = "postgres")]
#[cfg_attr(docsrs, doc(cfg(feature = "postgres")))]
pub use abide_postgres::Postgres;
#[cfg(feature = "sqlx")]
#[cfg_attr(docsrs, doc(cfg(feature = "sqlx")))]
pub use abide_sdk::{IsolationLevel, PostgresStep};
#[cfg(feature = "server")]
#[cfg_attr(docsrs, doc(cfg(feature = "server")))]
pub use schedules::Schedules;
#[cfg(feature = "server")]
#[cfg_attr(docsrs, doc(cfg(feature = "server")))]
pub use server::{
    Config, Ingress, LiveIngress, RecorderError, Removed, RouterContext, Running, Server, ServerBuilder, StartError,
    TokenRefusal, VerifiedCaller,
};

#[cfg(feature = "testing")]
#[cfg_attr(docsrs, doc(cfg(feature = "testing")))]
pub use abide_sdk::__private::test;

/// The version of Abide with its commit, if that is known: `0.1.17 (1a2b3c4)`.
///
/// The commit comes from the packaged crate or the git checkout. Set `ABIDE_COMMIT` during the build to override it.
pub const VERSION: &str = env!("STAMPED_VERSION");
