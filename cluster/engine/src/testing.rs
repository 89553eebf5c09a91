//! Tests of handlers against the real engine, in memory, with a virtual clock and one seed.
//!
//! A [`World`] runs a node's driver, partitions and handlers on one thread, without sockets or files. `abide::testing`
//! exports these items and describes their use.
//!
//! | file | contents |
//! |---|---|
//! | `run` | the loop that polls test, handlers and driver, and detects a stuck test |
//! | `machine` | two disks and successive processes |
//! | `disk` | the log, with a crash at a chosen sync |
//! | `transport` | a client that retries after crashes |
//! | `rehearsal` | replays recorded flows against changed code |
//! | `check` | runs the check before a deploy against a world |
//! | `admission` | compares the stored types of a deploy with the earlier ones, as a starting node does |
//! | `crashes` | repeats a test with a crash at every commit |
//! | `deploys` | changes the code of a world, and repeats a test with a deploy at every commit |
//! | `erasures` | an operator's erasures |
//! | `cancellations`, `observer` | repeats a test with a cancellation at every await |
//! | [`cluster`] | several nodes on a faulty network |
//! | `shared` | the trace, the faults and the current engine |
//! | `trace`, `stuck`, `seed` | the output of a failing test |
//!
//! [`crate::clock`] follows tokio's paused clock, and `random` is reseeded for every process. The rest of the engine is
//! unchanged.

mod admission;
mod cancellations;
mod check;
pub mod cluster;
mod crashes;
mod deploys;
mod disk;
mod erasures;
mod machine;
mod observer;
mod rehearsal;
mod run;
mod seed;
mod shared;
mod stuck;
mod trace;
mod transport;

use std::cell::{Cell, RefCell};
use std::fmt;
use std::future::poll_fn;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::Duration;

use abide_api::{Identity, Role};
use abide_host::Refusal;
use abide_model::effect::Answer;
use abide_model::id::{AwakeableId, InvocationId, Millis, ObjectId, ScheduleId};
use abide_model::protocol::{Failure, SignalResult, Value};
use abide_sdk::host::{EntrySource, Executable};
use abide_sdk::{Client, Entity, Handlers, KeptHandlers, Keyed, Registry, RegistryBuilder, Service};
use serde::Serialize;

pub use crate::check::{CheckReport, Finding, FindingKind, ReadCounts, Rollback, Verdict};
pub use crate::request::EngineError;
pub use abide_api::{InvocationDetails, Status};
pub use abide_model::effect::Answer as OrderAnswer;
pub use cancellations::cancel_at_every_await;
pub use crashes::{Crashes, crash_at_every_commit};
pub use deploys::deploy_at_every_commit;
use deploys::{PlannedDeploy, Release};
use machine::{WorldMachine, WorldPlan};
pub use rehearsal::{Stranded, rehearse};
use run::{BoxedTest, Failed, RunResult};
use shared::Shared;
use transport::WorldTransport;

use crate::client::ClientRights;
use crate::clock;
use crate::engine::{Engine, Order};
use crate::request::Retention;
use crate::schedule::{Schedule, ScheduleDetails};

/// 2026-01-01 00:00 UTC.
const EPOCH: Millis = Millis(1_767_225_600_000);
/// The default of [`WorldBuilder::patience`].
const PATIENCE: u64 = 10_000;

/// Whether a crash happens before or after a commit becomes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    /// The commit is lost.
    Before,
    /// The commit is durable, but none of its effects has run.
    After,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Before => "before",
            Self::After => "after",
        })
    }
}

#[derive(Clone, Copy, Debug)]
struct Crash {
    /// The number of the synced log batch, counted from 1.
    commit: u64,
    side: Side,
}

/// Configures a [`World`].
#[must_use = "a world begins with `run`"]
pub struct WorldBuilder {
    registry: RegistryBuilder,
    /// Whether the bindings come from a server, and so may hold its real dependencies.
    is_from_server: bool,
    schedules: Vec<Schedule>,
    partitions: u32,
    threads: usize,
    retention: Retention,
    suspend_after: Duration,
    idle: Duration,
    epoch: Millis,
    patience: u64,
    seed: Option<u64>,
    cancel_at: Option<observer::CancelPoint>,
    deploys: Vec<PlannedDeploy>,
}

impl WorldBuilder {
    /// Creates a builder with the bindings of a server.
    #[doc(hidden)]
    pub fn with_bindings(registry: RegistryBuilder, schedules: Vec<Schedule>) -> Self {
        Self { registry, schedules, is_from_server: true, ..Self::default() }
    }

    /// Binds an object or a service.
    pub fn bind<T: Handlers>(mut self) -> Self {
        self.registry = self.registry.bind::<T>();
        self
    }

    /// Provides a dependency to all fields of type [`abide::Provided<T>`](abide_sdk::Provided), and replaces an earlier
    /// `T`. For a trait object, name the field's type: `provide::<Arc<dyn Bank>>(Arc::new(fake))`.
    ///
    /// The world panics at its start if a field has no value. After `into_world`, it also panics if no bound type uses
    /// `T`, because the test would then reach the real dependency.
    pub fn provide<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.registry = self.registry.__provide_double(value, self.is_from_server);
        self
    }

    /// Binds a service that `make` constructs, for example with test doubles.
    pub fn bind_with<T: Handlers + Service>(mut self, make: impl Fn() -> T + Send + Sync + 'static) -> Self {
        self.registry = self.registry.bind_with(make);
        self
    }

    /// Binds an object or a workflow. `prepare` sets the fields of each instance that are not state.
    pub fn bind_prepared<T: Handlers + Keyed>(mut self, prepare: impl Fn(&mut T) + Send + Sync + 'static) -> Self {
        self.registry = self.registry.bind_prepared(prepare);
        self
    }

    /// Keeps an earlier version of the code for flows that started on it. For `Account`, `#[handlers(version = 1)]`
    /// generates the type `AccountV1`.
    pub fn keep<T: KeptHandlers>(mut self) -> Self {
        self.registry = self.registry.keep::<T>();
        self
    }

    /// Like [`WorldBuilder::keep`], but takes an executable.
    pub fn keep_with(mut self, service: Arc<dyn Executable>) -> Self {
        self.registry = self.registry.keep_with(service);
        self
    }

    /// Lets [`World::deploy`] start this code although it cannot read or keep the stored data at `path`, as
    /// `ServerBuilder::accept_loss` does for a node.
    pub fn accept_loss(mut self, path: impl Into<String>) -> Self {
        self.registry = self.registry.accept_loss(path);
        self
    }

    /// Declares a schedule before the test begins. A later one replaces an earlier one of the same name.
    pub fn schedule(mut self, schedule: Schedule) -> Self {
        self.schedules.retain(|known| known.name != schedule.name);
        self.schedules.push(schedule);
        self
    }

    /// Sets the number of partitions. The default is 4, so that most messages cross partitions.
    ///
    /// # Panics
    /// Panics if `partitions` is 0.
    pub fn partitions(mut self, partitions: u32) -> Self {
        assert!(partitions > 0, "a world has at least one partition");
        self.partitions = partitions;
        self
    }

    /// Sets the seed of all randomness. `ABIDE_SEED` overrides it. By default every run has a new seed.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Sets the initial time of the virtual clock. Default: 2026-01-01 00:00 UTC.
    pub fn starting_at(mut self, epoch: Millis) -> Self {
        self.epoch = epoch;
        self
    }

    /// Sets the retention of results. The default is 24 h, as in a node.
    pub fn retention(mut self, retention: Duration) -> Self {
        let ms = Millis::of(retention);
        self.retention.completed_ms = ms;
        self.retention.workflow_ms = ms;
        self
    }

    /// Sets the time after which a waiting flow leaves memory. The default is 30 s, as in a node.
    pub fn suspend_after(mut self, suspend_after: Duration) -> Self {
        self.suspend_after = suspend_after;
        self
    }

    /// Sets the time after which an unused object leaves memory. The default is 60 s, as in a node.
    ///
    /// # Panics
    /// Panics if `idle` is zero.
    pub fn idle(mut self, idle: Duration) -> Self {
        assert!(!idle.is_zero(), "an object stays in memory for a while");
        self.idle = idle;
        self
    }

    /// Sets the most driver passes that one await of the test may take, which catches endless retries. The limit does
    /// not apply to [`World::advance`]. The default is 10,000.
    pub fn patience(mut self, turns: u64) -> Self {
        self.patience = turns;
        self
    }

    /// Runs a test on this thread, and prints the trace and the seed if it fails. Must be called outside of any
    /// runtime.
    ///
    /// # Panics
    /// Panics if the test panics or can make no progress.
    pub fn run<T>(self, test: impl AsyncFnOnce(World) -> T) -> T {
        let mut value = None;
        self.run_boxed(run::boxed(test, &mut value));
        value.expect("a test that passes has returned a value")
    }

    fn run_boxed(self, test: BoxedTest<'_>) {
        let seed = seed::choose(self.seed);
        let RunResult { result, trace, .. } = self.seed(seed).execute_boxed(Vec::new(), test);
        let hint = || eprintln!("{trace}run the test again with {}={seed}", seed::VARIABLE);
        match result {
            Ok(()) => {}
            Err(Failed::Panic(panic)) => {
                hint();
                std::panic::resume_unwind(panic)
            }
            Err(Failed::Stuck(report)) => {
                hint();
                panic!("{report}")
            }
        }
    }

    fn execute(self, crashes: Vec<Crash>, test: impl AsyncFnOnce(World)) -> RunResult<()> {
        self.execute_boxed(crashes, run::boxed(test, &mut None))
    }

    fn execute_boxed(self, crashes: Vec<Crash>, test: BoxedTest<'_>) -> RunResult<()> {
        let plan = WorldPlan {
            release: Release::new(self.registry, self.schedules),
            deploys: self.deploys.into(),
            partitions: self.partitions,
            threads: self.threads,
            retention: self.retention,
            suspend_after: self.suspend_after,
            idle: self.idle,
            seed: self.seed.unwrap_or_default(),
        };
        run::run(plan, self.epoch, self.patience, crashes, self.cancel_at, async move |world: World| {
            let node = World { inner: Rc::clone(&world.inner) };
            let test = async move {
                world.release_declared().await;
                test(world).await
            };
            tokio::select! {
                biased;
                never = node.declare_releases() => match never {},
                value = test => value,
            }
        })
    }
}

impl Default for WorldBuilder {
    fn default() -> Self {
        Self {
            registry: Registry::builder(),
            is_from_server: false,
            schedules: Vec::new(),
            partitions: 4,
            threads: 2,
            retention: Retention::from(&crate::config::Retention::default()),
            suspend_after: Duration::from_secs(30),
            idle: Duration::from_secs(60),
            epoch: EPOCH,
            patience: PATIENCE,
            seed: None,
            cancel_at: None,
            deploys: Vec::new(),
        }
    }
}

/// A handle to an in-memory node. See the [module](self).
///
/// ```no_run,standalone_crate
/// # extern crate abide_sdk as abide;
/// # use abide_engine::testing::World;
/// # use abide::prelude::*;
/// # #[object]
/// # struct Account { balance: u64 }
/// # #[handlers]
/// # impl Account { fn deposit(&mut self, _cx: &mut Turn, n: u64) -> u64 { self.balance += n; self.balance } }
/// # fn main() {
/// World::builder().bind::<Account>().run(async |world| {
///     world.client().object::<Account>("alice").deposit(30).await.unwrap();
///     world.crash().await;
///     assert_eq!(world.state::<Account>("alice").balance, 30);
/// });
/// # }
/// ```
pub struct World {
    inner: Rc<Inner>,
}

struct Inner {
    shared: Arc<Shared>,
    machine: RefCell<WorldMachine>,
    epoch: Millis,
    seed: u64,
    /// Number of [`World::advance`] calls in progress.
    advancing: Cell<u32>,
    /// The test ordered a crash, with a downtime of this length.
    crash: Cell<Option<Duration>>,
    /// Tasks to wake once nothing can progress until time advances.
    settling: RefCell<Vec<Waker>>,
}

impl World {
    /// Returns a builder without handlers.
    pub fn builder() -> WorldBuilder {
        WorldBuilder::default()
    }

    /// Returns a client whose requests survive crashes. It adds idempotency keys and retries when an answer is lost.
    #[must_use]
    pub fn client(&self) -> Client {
        self.client_of(None)
    }

    /// Like [`World::client`], but handlers see `name` as their caller. `grants` lists the caller's claims, and its
    /// role if that is not `invoke`. Requests fail with 403 if `require` or `authorize` refuses them.
    #[must_use]
    pub fn client_as(&self, name: &str, grants: &[&str]) -> Client {
        let role = grants.iter().find_map(|grant| grant.parse().ok()).unwrap_or(Role::Invoke);
        self.client_of(Some(Identity { role, ..crate::request::permission::vouched_identity(name, grants) }))
    }

    fn client_of(&self, caller: Option<Identity>) -> Client {
        let rights = ClientRights { caller: caller.map(Arc::new), ..ClientRights::default() };
        Client::new(Arc::new(WorldTransport::new(&self.inner.shared, rights)))
    }

    /// Advances virtual time by `span` and runs all work that becomes due, in order. The resolution is 1 ms.
    pub async fn advance(&self, span: Duration) {
        let _advancing = Advancing::begin(&self.inner.advancing);
        tokio::time::sleep(span).await;
        self.settle().await;
    }

    /// Runs all work that needs no time to pass.
    pub async fn settle(&self) {
        let mut has_requested = false;
        poll_fn(|cx| {
            if std::mem::replace(&mut has_requested, true) {
                return Poll::Ready(());
            }
            self.inner.settling.borrow_mut().push(cx.waker().clone());
            self.inner.shared.wake();
            Poll::Pending
        })
        .await;
    }

    /// Returns the virtual time.
    #[must_use]
    pub fn now(&self) -> Millis {
        clock::now()
    }

    /// Returns the virtual time since the start of the test.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(clock::now().0.saturating_sub(self.inner.epoch.0))
    }

    /// Returns the durable state of an object. Unwritten fields have their `Default` values. Uncommitted changes are
    /// not visible.
    ///
    /// # Panics
    /// Panics if the stored fields do not fit `T`.
    #[must_use]
    pub fn state<T: Entity>(&self, key: &str) -> T {
        let object = ObjectId { service: T::NAME.to_owned(), key: key.to_owned() };
        let machine = self.inner.machine.borrow();
        let (mut fields, collections) = machine.driver().inspect().state(&object).expect("the model disk can be read");
        // A test may look at the fields through the struct of any build.
        fields.remove(abide_sdk::host::READERS);
        let entries = collections.map(EntrySource::new);
        EntrySource::attach(entries.as_ref(), || T::load(&fields))
            .unwrap_or_else(|error| panic!("the state of {}/{key}: {error}", T::NAME))
    }

    /// Returns the details of an invocation, or `None` if it is not retained.
    #[must_use]
    pub fn invocation(&self, id: InvocationId) -> Option<InvocationDetails> {
        self.inner.machine.borrow().driver().inspect().invocation(id).expect("the model disk can be read")
    }

    /// Returns the details of a schedule, or `None` if it does not exist.
    #[must_use]
    pub fn schedule(&self, name: &str) -> Option<ScheduleDetails> {
        let machine = self.inner.machine.borrow();
        let id = ScheduleId::of(name);
        let row = machine.driver().inspect().schedule(id).expect("the model disk can be read")?;
        Some(ScheduleDetails::new(id, row, |name| machine.declares_schedule(name)))
    }

    /// Returns the invocations that have not completed.
    #[must_use]
    pub fn unfinished(&self) -> Vec<InvocationDetails> {
        let machine = self.inner.machine.borrow();
        let ids = machine.driver().inspect().unfinished().expect("the model disk can be read");
        let details = ids.into_iter().map(|id| machine.driver().inspect().invocation(id));
        details.filter_map(|details| details.expect("the model disk can be read")).collect()
    }

    /// Carries out an operator's order. A restart needs no confirmation of an earlier repeat.
    ///
    /// # Errors
    /// [`EngineError::Refused`].
    pub async fn control(&self, id: InvocationId, order: Order) -> Result<Answer, EngineError> {
        self.ask(async |engine| engine.control_confirmed(id, order.clone()).await).await
    }

    /// Completes an awakeable with a value.
    ///
    /// # Errors
    /// [`EngineError::Refused`]; [`EngineError::Invalid`] when the value does not encode or does not fit the awaited
    /// type.
    pub async fn resolve_awakeable(&self, id: AwakeableId, value: &impl Serialize) -> Result<Answer, EngineError> {
        let content = abide_sdk::host::encode(value)
            .map_err(|error| EngineError::Invalid { reason: format!("the value does not encode: {error}") })?;
        self.signal(id, SignalResult::Value(Value { content })).await
    }

    /// Completes an awakeable with a failure.
    ///
    /// # Errors
    /// [`EngineError::Refused`].
    pub async fn reject_awakeable(&self, id: AwakeableId, message: &str) -> Result<Answer, EngineError> {
        self.signal(id, SignalResult::Failure(Failure::new(500, message))).await
    }

    async fn signal(&self, id: AwakeableId, result: SignalResult) -> Result<Answer, EngineError> {
        self.ask(async |engine| engine.complete_awakeable(id, result.clone()).await).await
    }

    /// Sends a request to the engine, and retries after every crash.
    async fn ask<T>(&self, ask: impl AsyncFn(Engine) -> Result<T, EngineError>) -> Result<T, EngineError> {
        loop {
            let incarnation = self.inner.shared.incarnation();
            let engine = self.inner.shared.engine().ok_or(Refusal::ShuttingDown)?;
            match ask(engine).await {
                Err(EngineError::Refused(Refusal::OutcomeUnknown | Refusal::ShuttingDown | Refusal::NotLeader))
                    if self.inner.shared.incarnation() != incarnation => {}
                answer => return answer,
            }
        }
    }

    /// Kills the process and discards all state that is not durable. Returns after a new process has started and
    /// settled.
    pub async fn crash(&self) {
        self.down_for(Duration::ZERO).await;
    }

    /// Like [`World::crash`], but the node stays down for `span`, so work that becomes due meanwhile runs late. The
    /// test's own timers do not advance.
    pub async fn down_for(&self, span: Duration) {
        self.inner.crash.set(Some(span));
        self.settle().await;
    }

    /// Returns a handle for injecting faults.
    #[must_use]
    pub fn faults(&self) -> Faults<'_> {
        Faults { shared: &self.inner.shared }
    }

    /// Returns the number of synced log batches so far.
    #[must_use]
    pub fn commits(&self) -> u64 {
        self.inner.shared.commits()
    }

    /// Returns the last 10,000 events, one per line, oldest first. Commands appear when they become durable and effects
    /// when they run. The format is for debugging and may change between versions.
    #[must_use]
    pub fn trace(&self) -> String {
        self.inner.shared.trace_text()
    }

    /// Returns the seed.
    #[must_use]
    pub fn seed(&self) -> u64 {
        self.inner.seed
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("World")
            .field("seed", &self.inner.seed)
            .field("elapsed", &self.elapsed())
            .finish_non_exhaustive()
    }
}

impl Inner {
    fn new(shared: Arc<Shared>, plan: WorldPlan, epoch: Millis) -> Rc<Self> {
        let seed = plan.seed;
        let machine = RefCell::new(WorldMachine::new(plan, Arc::clone(&shared)));
        let advancing = Cell::new(0);
        let crash = Cell::new(None);
        let settling = RefCell::default();
        Rc::new(Self { shared, machine, epoch, seed, advancing, crash, settling })
    }
}

/// Counts a [`World::advance`] until it returns or is cancelled.
struct Advancing<'a>(&'a Cell<u32>);

impl<'a> Advancing<'a> {
    fn begin(count: &'a Cell<u32>) -> Self {
        count.set(count.get() + 1);
        Self(count)
    }
}

impl Drop for Advancing<'_> {
    fn drop(&mut self) {
        self.0.set(self.0.get() - 1);
    }
}

/// Injects faults into a world. All faults start disabled. An enabled fault stays enabled across crashes.
#[derive(Clone, Copy)]
pub struct Faults<'a> {
    shared: &'a Shared,
}

impl Faults<'_> {
    /// Plans a crash at a future commit. An `ahead` of 1 means the next one.
    pub fn crash_at_commit(&self, ahead: u64, side: Side) {
        self.shared.plan_crash(Crash { commit: self.shared.commits() + ahead, side });
    }

    /// Sets the duration of every log write. Requests that arrive meanwhile share the write. The default is zero.
    pub fn slow_log(&self, latency: Duration) {
        self.shared.set_log_latency(latency, latency);
    }

    /// Gives every log write a random duration of up to `longest`, in steps of 1 ms, so that each seed forms other
    /// batches.
    pub fn uneven_log(&self, longest: Duration) {
        self.shared.set_log_latency(Duration::ZERO, longest);
    }

    /// Drops this share of the messages between partitions. Their senders retry.
    ///
    /// # Panics
    /// Panics unless `share` is in `0.0..1.0`.
    pub fn lose_messages(&self, share: f64) {
        assert!((0.0..1.0).contains(&share), "a share from 0.0 to below 1.0, not {share}");
        self.shared.set_loss(share);
    }
}

impl fmt::Debug for Faults<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Faults").finish_non_exhaustive()
    }
}

/// The return type of a test: `()` or a `Result`.
#[diagnostic::on_unimplemented(message = "a test returns `()` or a `Result`, not `{Self}`")]
pub trait TestOutcome {
    /// Panics if the outcome is an error.
    fn assert_success(self);
}

impl TestOutcome for () {
    fn assert_success(self) {}
}

impl<E: fmt::Debug> TestOutcome for Result<(), E> {
    fn assert_success(self) {
        if let Err(error) = self {
            panic!("the test returned an error: {error:?}");
        }
    }
}
