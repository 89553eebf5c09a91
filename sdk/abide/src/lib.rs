//! Durable virtual objects in one dependency.
//!
//! A struct is the state, and its methods are the handlers. Each key has one object, which keeps its state across crashes and receives its
//! messages in order and exactly once.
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
//! # Workflows and promises
//!
//! A workflow runs once per key. Its other handlers can run during and after that run, and can complete its promises.
//!
//! ```
//! use abide::prelude::*;
//!
//! #[workflow(retention = "30d")]
//! struct Approval {
//!     subject: String,
//! }
//!
//! #[handlers]
//! impl Approval {
//!     /// Waits up to a week for a decision.
//!     async fn run(&mut self, cx: &mut Flow, subject: String) -> Result<bool, Terminal> {
//!         self.subject = subject;
//!         let week = Duration::from_secs(7 * 24 * 60 * 60);
//!         match cx.timeout(week, cx.promise::<bool>("decision")).await {
//!             Ok(decision) => decision,
//!             Err(_elapsed) => Ok(false),
//!         }
//!     }
//!
//!     /// The first decision counts; a later one fails with code 409.
//!     async fn decide(&self, cx: &mut Flow, approved: bool) -> Result<(), Terminal> {
//!         cx.promise("decision").resolve(&approved).await
//!     }
//!
//!     fn subject(&self, _cx: &Read) -> String {
//!         self.subject.clone()
//!     }
//! }
//!
//! async fn ask(client: Client) -> Result<bool, Box<dyn std::error::Error>> {
//!     let approval = client.workflow::<Approval>("holidays");
//!     approval.run("two weeks in May".to_owned()).send().await?;
//!     approval.decide(true).await?;
//!     Ok(client.workflow_handle::<Approval>("holidays").attach().await?)
//! }
//! ```
//!
//! # Versions
//!
//! A flow finishes on the code that it started on. Keep the old version next to the current one until no flow needs it.
//! Flows that started before the type had a version run on the kept version 1.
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
//! # Schedules
//!
//! A schedule invokes a handler at set times. Schedules that a program declares exist once it has started. Use `Running::schedules`, the
//! admin API or the `abide` command to create or change others.
//!
//! ```no_run
//! # #[cfg(feature = "server")]
//! # mod program {
//! use abide::prelude::*;
//! use abide::{CatchUp, Schedule, Server};
//!
//! #[service]
//! struct Report;
//!
//! #[handlers]
//! impl Report {
//!     async fn make(&self, _cx: &mut Flow, length: String) -> Result<(), Terminal> {
//!         println!("a {length} report");
//!         Ok(())
//!     }
//! }
//!
//! async fn run() -> Result<(), Box<dyn std::error::Error>> {
//!     let nightly = Schedule::cron("nightly", "0 3 * * *").zone("Europe/Berlin").call("Report", "make").input("short");
//!     let node = Server::builder().bind::<Report>().schedule(nightly.catch_up(CatchUp::One)).start().await?;
//!     node.schedules().put(Schedule::every("hourly", "1h").call("Report", "make").input("tiny")).await?;
//!     node.schedules().trigger("nightly").await?;
//!     node.stop().await;
//!     Ok(())
//! }
//! # }
//! # fn main() {}
//! ```
//!
//! # Callers
//!
//! With the setting `auth.required`, every HTTP request needs a token or JWT. `cx.caller()` returns its verified name, and `require`
//! restricts a handler to a role or claim. On a struct, `require` applies to all handlers without their own.
//!
//! ```
//! use abide::prelude::*;
//!
//! #[object]
//! struct Invoice {
//!     approved_by: Option<String>,
//! }
//!
//! #[handlers]
//! impl Invoice {
//!     #[handler(require = "billing")]
//!     fn approve(&mut self, cx: &mut Turn) {
//!         self.approved_by = cx.caller().map(str::to_owned);
//!     }
//! }
//! # fn main() {}
//! ```
//!
//! `abide tokens create --name ann --role invoke --claim billing` creates a token for this handler. Other tokens get 403, also for
//! its results. The name is journaled, and the token never reaches a handler.
//!
//! Handlers, schedules and the in-process client are trusted: `require` does not restrict them, and their callee has no caller.
//! Without `auth.required`, the handler accepts all requests if the ingress listens on loopback, and none otherwise. In tests,
//! `world.client_as("ann", &["billing"])` calls with a name and claims.
//!
//! # Tests
//!
//! The `testing` feature, for `[dev-dependencies]`, runs handlers on the real engine in memory. Tests use virtual time and can crash the
//! node at every commit.
//!
//! ```
//! # #[cfg(feature = "testing")]
//! # fn main() {
//! use abide::prelude::*;
//! use abide::testing::{World, crash_at_every_commit};
//!
//! #[object]
//! struct Counter {
//!     value: i64,
//! }
//!
//! #[handlers]
//! impl Counter {
//!     async fn add_later(&mut self, cx: &mut Flow, amount: i64) -> Result<i64, Terminal> {
//!         cx.sleep(Duration::from_secs(24 * 60 * 60)).await?;
//!         self.value += amount;
//!         Ok(self.value)
//!     }
//! }
//!
//! crash_at_every_commit(
//!     || World::builder().bind::<Counter>(),
//!     async |world| {
//!         assert_eq!(world.client().object::<Counter>("a").add_later(5).await.unwrap(), 5);
//!         assert_eq!(world.elapsed(), Duration::from_secs(24 * 60 * 60));
//!     },
//! );
//! # }
//! # #[cfg(not(feature = "testing"))]
//! # fn main() {}
//! ```
//!
//! `#[abide::test]` turns a function into such a test. See `abide::testing` for details.
//!
//! # Features
//!
//! - `server` (default): the node. Without it, this crate has only handlers, contexts and typed clients.
//! - `http`: a client that calls a node over HTTP.
//! - `https`: the same client over TLS.
//! - `axum`: converts call errors into axum responses.
//! - `testing`, for `[dev-dependencies]`: `abide::testing`, the engine in memory with virtual time.

#![warn(missing_docs)]

#[doc(hidden)]
pub use abide_sdk::{__private, macro_support};
pub use abide_sdk::{
    AnyError, Awaited, CODE_METADATA, CallError, CallFuture, Client, ERROR_METADATA, Either, Elapsed, Entity, Executor,
    Exhausted, Flow, HandlerError, Handlers, Header, InvocationHandle, Join, JoinAll, KeptHandlers, Keyed, Limit, Log,
    LogPage, LogWriter, Map, NoError, Object, Operation, OrDomain, OrTerminal, OutgoingSend, Priority, Promise, Race,
    Read, Registry, RegistryBuilder, RetryPolicy, SelectAll, Sent, Service, Slept, State, StateError, Step, StepError,
    StoredOrder, Terminal, Timeout, Transport, TransportError, Turn, TurnStart, UnknownTarget, Workflow, attempt,
    client, decode_fields, encode_fields, handlers, object, prelude, service, turn, workflow,
};

#[cfg(feature = "server")]
mod logging;
#[cfg(feature = "server")]
mod schedules;
#[cfg(feature = "server")]
mod server;
#[cfg(feature = "server")]
mod supervisor;
#[cfg(feature = "testing")]
pub mod testing;

#[cfg(feature = "server")]
pub use abide_node::request::EngineError;
#[cfg(feature = "server")]
pub use abide_node::schedule::{
    CatchUp, Overlap, Schedule, ScheduleChange, ScheduleDetails, ScheduleSettings, ScheduleState, When,
};
#[cfg(feature = "server")]
pub use schedules::Schedules;
#[cfg(feature = "server")]
pub use server::{Config, Ingress, LiveIngress, Removed, Running, Server, ServerBuilder, StartError};

#[cfg(feature = "testing")]
pub use abide_sdk::__private::test;

/// The version of Abide with its commit, if that is known: `0.1.0 (5a508b6)`.
///
/// The commit comes from the packaged crate or the git checkout. Set `ABIDE_COMMIT` during the build to override it.
pub const VERSION: &str = env!("STAMPED_VERSION");
