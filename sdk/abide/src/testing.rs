//! Tests of handlers against the real engine, in memory, with a virtual clock and one seed.
//!
//! Enable it for tests only, with `abide = { version = "…", features = ["testing"] }` under `[dev-dependencies]`.
//!
//! A [`World`] is a node without sockets, threads and files: the same driver, partitions, rules and handlers, on one
//! thread, over model disks. [`#[abide::test]`](crate::test) runs a test in one:
//!
//! ```
//! use abide::prelude::*;
//! use abide::testing::{Status, World};
//!
//! #[object]
//! struct Account {
//!     balance: i64,
//! }
//!
//! #[handlers]
//! impl Account {
//!     fn deposit(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
//!         self.balance += amount;
//!         self.balance
//!     }
//!
//!     async fn pay_out(&mut self, cx: &mut Flow, amount: i64) -> Result<(), Terminal> {
//!         cx.sleep(Duration::from_secs(30 * 24 * 60 * 60)).await?;
//!         self.balance -= amount;
//!         let paid = cx.run("pay", || async { Ok(()) }).await;
//!         if paid.is_err() {
//!             self.balance += amount;
//!         }
//!         paid
//!     }
//! }
//!
//! #[abide::test(bind(Account))]
//! async fn pays_out(world: World) {
//!     let account = world.client().object::<Account>("alice");
//!     account.deposit(100).await.unwrap();
//!     let sent = account.pay_out(30).send().await.unwrap();
//!     world.advance(Duration::from_secs(60)).await;
//!     assert_eq!(world.invocation(sent.id).unwrap().status, Status::Suspended);
//!     world.advance(Duration::from_secs(30 * 24 * 60 * 60)).await;
//!     assert_eq!(world.state::<Account>("alice").balance, 70);
//! }
//!
//! /// The same, with a crash before and after every commit.
//! #[abide::test(bind(Account), crash_at_every_commit)]
//! async fn pays_out_over_crashes(world: World) {
//!     let account = world.client().object::<Account>("alice");
//!     account.deposit(100).await.unwrap();
//!     account.pay_out(30).await.unwrap();
//!     assert_eq!(world.state::<Account>("alice").balance, 70);
//! }
//! # fn main() {
//! #     World::builder().bind::<Account>().run(async |world| {
//! #         let account = world.client().object::<Account>("alice");
//! #         account.deposit(100).await.unwrap();
//! #         account.pay_out(30).await.unwrap();
//! #         assert_eq!(world.state::<Account>("alice").balance, 70);
//! #     });
//! # }
//! ```
//!
//! **One list of bindings.** Build the program's [`ServerBuilder`](crate::ServerBuilder) in a function, say `server()`.
//! Then `main` calls `server().serve()`, a test starts from `#[abide::test(world = server().into_world())]`, and
//! [`rehearse`] takes `&server().into_registry()`.
//!
//! **Time.** Awaiting a result advances time just far enough, through retries, sleeps and timers. [`World::advance`]
//! advances it by a given duration and runs all due work in order. A test that awaits an impossible result fails and
//! lists the blocked work. Tokio's clock and sleeps follow virtual time, but those of the standard library do not.
//! Avoid real I/O, because virtual time races ahead while the test waits for it.
//!
//! A schedule given to [`WorldBuilder::schedule`] fires as time passes. [`World::down_for`] lets time pass while no
//! node runs.
//!
//! **Crashes.** [`crash_at_every_commit`] repeats a test with a crash at each point where one matters. The world's
//! client adds an idempotency key to every request except plain reads, and retries if the response is lost. The test's
//! calls therefore execute exactly once, and their results stay available for [`WorldBuilder::retention`]. As in
//! production, the side effects of a step ([`Flow::run`](crate::Flow::run)) can happen twice, but its result is
//! recorded once.
//!
//! **Cancellations.** [`cancel_at_every_await`] repeats a test and cancels a flow at each point where one waits.
//! It also cancels each caller after its callee has committed. Use it to check that a saga undoes its work.
//!
//! **Orders.** [`World::control`] carries out an [`OperatorOrder`], such as a pause, a kill or a restart.
//!
//! **Deploys.** [`World::deploy`] restarts the node with other code on the same disks. [`deploy_at_every_commit`]
//! repeats a test with a deploy, and with a deploy and a rollback, at each commit. As an option, it takes the new
//! code: `#[abide::test(bind(old::Account), deploy_at_every_commit = World::builder().bind::<Account>())]`.
//!
//! **Stored values.** A world reads state, step results and arguments back when they are written, and refuses any that
//! would not load.
//!
//! **When a test fails**, it prints its seed and a trace of all durable commands and effects, with their virtual times.
//! `ABIDE_SEED=… cargo test …` repeats the run exactly, unless the tested code has its own randomness. Examples are the
//! order of a `HashMap` and `tokio::select!` without `biased`.
//!
//! **Before a release**, [`rehearse`] replays the journals of the cluster's unfinished flows on the new code.

pub use abide_node::engine::{Deployment as OrderDeployment, Order as OperatorOrder};
#[doc(hidden)]
pub use abide_node::testing::cluster;
pub use abide_node::testing::{CheckReport, Finding, FindingKind, ReadCounts, Rollback, Verdict};
pub use abide_node::testing::{
    Crashes, EngineError, Faults, InvocationDetails, OrderAnswer, Side, Status, Stranded, TestOutcome, World,
    WorldBuilder, cancel_at_every_await, crash_at_every_commit, deploy_at_every_commit, rehearse,
};
