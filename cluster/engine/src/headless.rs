//! An engine for tests, with in-memory disks, real threads, the real clock and no listeners.
//!
//! [`crate::testing`] provides an engine with simulated time and randomness.
#![allow(clippy::unwrap_used, reason = "for tests only")]

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use abide_host::{Host, HostSettings};
use abide_model::command::{NodeInfo, OutcomeKind, Priority};
use abide_partition::Bounds;
use abide_sdk::Registry;
use abide_sdk::prelude::*;
use abide_storage::{CommitOutcome, LogStore, MemLog, MemState};

use crate::cluster::Cluster;
use crate::driver::{Driver, DriverHandle, DriverSettings, Events, FOUNDER, Fatal, Surroundings, Writers};
use crate::engine::Engine;
use crate::membership::join;
use crate::request::{InvokeRequest, Retention};

const RETENTION: Retention = Retention { completed_ms: 60_000, journal_ms: 0, workflow_ms: 60_000 };

#[object]
pub(crate) struct Counter {
    value: i64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Pass {
    pub(crate) to: String,
    pub(crate) amount: i64,
}

#[handlers]
impl Counter {
    fn add(&mut self, _cx: &mut Turn, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }

    fn get(&self, _cx: &Read) -> i64 {
        self.value
    }

    fn pass(&mut self, cx: &mut Turn, pass: Pass) -> i64 {
        self.value -= pass.amount;
        cx.object::<Counter>(&pass.to).add(pass.amount).send();
        self.value
    }

    async fn slowly(&mut self, cx: &mut Flow, amount: i64) -> Result<i64, Terminal> {
        let first = cx.run("first", move || async move { Ok(amount) }).await?;
        cx.sleep(Duration::from_millis(500)).await?;
        self.value += first;
        Ok(self.value)
    }

    fn refuse(&mut self, _cx: &mut Turn, reason: String) -> Result<i64, Terminal> {
        Err(Terminal::new(418, reason))
    }

    #[handler(journal_retention = "1h")]
    async fn kept(&mut self, cx: &mut Flow, amount: i64) -> Result<i64, Terminal> {
        let first = cx.run("first", move || async move { Ok(amount) }).await?;
        self.value += first;
        Ok(self.value)
    }

    /// Adds a digit.
    fn append(&mut self, _cx: &mut Turn, digit: i64) -> i64 {
        self.value = self.value * 10 + digit;
        self.value
    }

    fn sends(&mut self, cx: &mut Turn, digit: i64) {
        cx.object::<Counter>("a").append(digit).priority(Priority::High).send();
    }

    async fn sends_slowly(&mut self, cx: &mut Flow, digit: i64) -> Result<(), Terminal> {
        let sent = cx.object::<Counter>("a").append(digit).priority(Priority::High).send();
        sent.invocation_id().await.map(drop)
    }

    async fn wait(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.signal::<String>("go").await
    }

    #[handler(retry(max_attempts = 1, exhausted = "pause"))]
    async fn stumble(&mut self, cx: &mut Flow) -> Result<i64, Terminal> {
        cx.run("fall", || async { Err::<i64, _>(StepError::from(std::io::Error::other("no ground"))) }).await
    }
}

#[workflow]
pub(crate) struct Signup {
    email: String,
}

#[handlers]
impl Signup {
    async fn run(&mut self, _cx: &mut Flow, email: String) -> usize {
        self.email = email;
        self.email.len()
    }

    fn email(&self, _cx: &Read) -> String {
        self.email.clone()
    }
}

/// Returns the settings for a driver without peers.
pub(crate) fn settings(partitions: u32, overlay_bytes: usize) -> DriverSettings {
    DriverSettings {
        start: 1,
        build: 0,
        partitions,
        node: FOUNDER,
        meta: false,
        overlay_bytes,
        checkpoint_interval: Duration::from_millis(50),
        tail_bytes: abide_partition::TAIL_BYTES,
        election_ticks: abide_partition::ELECTION_TICKS,
        attempts: 100,
        retention: RETENTION,
        writers: Writers::Threads,
        evidence: None,
        bounds: Bounds::REAL,
        finished_bytes: 8 << 20,
        expiry_pause_ms: 0,
    }
}

/// Returns the settings for a simulated driver, which starts no threads.
#[cfg(feature = "testing")]
pub(crate) fn in_place_settings(partitions: u32, retention: Retention, start: u64) -> DriverSettings {
    DriverSettings {
        start,
        retention,
        checkpoint_interval: Duration::from_secs(5),
        attempts: 10_000,
        writers: Writers::InPlace,
        ..settings(partitions, 1 << 20)
    }
}

/// Opens the driver and the engine of a node without peers.
pub(crate) fn open_alone(
    log: impl LogStore,
    state: &Arc<impl abide_storage::StateStore>,
    settings: DriverSettings,
    host: &Host,
    (handle, events): (DriverHandle, Events),
    registry: Registry,
) -> Result<(Driver, Engine), Fatal> {
    let cluster = Cluster::new(FOUNDER);
    let partitions = settings.partitions;
    let retention = settings.retention;
    let surroundings = Surroundings {
        events,
        host: host.handle(),
        cluster: cluster.clone(),
        frames: None,
        snapshots: None,
        delegator: None,
        unsaved: None,
        deployments: None,
    };
    let driver = Driver::open_all(Box::new(log), state.clone(), settings, surroundings, &registry)?.remove(0);
    Ok((driver, Engine::new(registry, handle, host.handle(), partitions, retention, cluster, None)))
}

/// An engine on in-memory disks with real threads. By default it runs the handlers of this file.
pub struct Headless {
    pub log: MemLog,
    pub state: Arc<MemState>,
    pub engine: Engine,
    pub(crate) host: Host,
    pub(crate) handle: DriverHandle,
    pub(crate) thread: JoinHandle<Result<(), Fatal>>,
}

impl Default for Headless {
    fn default() -> Self {
        Self::start(MemLog::new(), MemState::new(), 1 << 20)
    }
}

impl Headless {
    pub(crate) fn start(log: MemLog, state: MemState, overlay_bytes: usize) -> Self {
        let registry = Registry::builder().bind::<Counter>().bind::<Signup>().build();
        Self::start_with(registry, log, state, overlay_bytes)
    }

    #[must_use]
    pub fn with(registry: Registry) -> Self {
        Self::start_with(registry, MemLog::new(), MemState::new(), 1 << 20)
    }

    /// Starts a cluster of one node, which has a meta group.
    pub async fn founded(registry: Registry) -> Self {
        Self::founded_at(registry, abide_model::codec::features()).await
    }

    /// Like [`Headless::founded`], for a cluster whose row stays at the feature level `features`.
    pub async fn founded_at(registry: Registry, features: u32) -> Self {
        let settings = DriverSettings { meta: true, ..settings(4, 1 << 20) };
        let headless = Self::start_driver(registry, MemLog::new(), MemState::new(), settings, |_| {});
        let engine = &headless.engine;
        let info = NodeInfo {
            store_uuid: "store".into(),
            address: "localhost:1".into(),
            build: "test".into(),
            features,
            ..NodeInfo::default()
        };
        let mut changes = engine.cluster().changes();
        join::found(engine, "cl_test", engine.partitions(), info, 3, join::PartitionBuilds::Unset).await.unwrap();
        while !engine.cluster().is_alone() {
            changes.changed().await.unwrap();
        }
        headless
    }

    /// Stops a [`Headless::founded`] engine, and starts another one on its disks.
    pub async fn restart(self, registry: Registry) -> Self {
        let log = self.log.clone();
        let state = Arc::clone(&self.state);
        self.stop().unwrap();
        let settings = DriverSettings { meta: true, ..settings(4, 1 << 20) };
        let headless = Self::start_driver(registry, log, (*state).clone(), settings, |_| {});
        let mut changes = headless.engine.cluster().changes();
        while !headless.engine.cluster().is_alone() {
            changes.changed().await.unwrap();
        }
        headless
    }

    fn start_with(registry: Registry, log: MemLog, state: MemState, overlay_bytes: usize) -> Self {
        Self::start_prepared(registry, log, state, overlay_bytes, |_| {})
    }

    /// Calls `prepare` before the driver runs.
    pub(crate) fn start_prepared(
        registry: Registry,
        log: MemLog,
        state: MemState,
        overlay_bytes: usize,
        prepare: impl FnOnce(&mut Driver),
    ) -> Self {
        Self::start_driver(registry, log, state, settings(4, overlay_bytes), prepare)
    }

    fn start_driver(
        registry: Registry,
        log: MemLog,
        state: MemState,
        settings: DriverSettings,
        prepare: impl FnOnce(&mut Driver),
    ) -> Self {
        let partitions = settings.partitions;
        let state = Arc::new(state);
        let (handle, events) = DriverHandle::new(1024);
        let host =
            Host::start(registry.clone(), handle.clone(), HostSettings { partitions, ..HostSettings::default() })
                .unwrap();
        let (mut driver, engine) =
            open_alone(log.clone(), &state, settings, &host, (handle.clone(), events), registry).unwrap();
        prepare(&mut driver);
        let (ready, is_ready) = std::sync::mpsc::channel::<()>();
        let thread = std::thread::spawn(move || driver.run(|| drop(ready)));
        let _ = is_ready.recv();
        Self { log, state, engine, host, handle, thread }
    }

    /// Kills the process during a write and discards unsynced data. Returns the disks.
    ///
    /// # Panics
    /// Panics if the driver survives the failed write.
    #[must_use]
    pub fn crash(mut self) -> (MemLog, MemState) {
        self.log.fail_next_commit(CommitOutcome::Absent);
        let unanswered = self.engine.call(Self::request("nobody", "add", "1", None));
        assert!(self.thread.join().unwrap().is_err(), "the driver survived a failed write");
        self.host.stop();
        drop(unanswered);
        self.log.crash(0);
        self.state.crash(0);
        (self.log, (*self.state).clone())
    }

    /// Stops the engine after it finishes accepted work.
    ///
    /// # Errors
    /// Returns the error that ended the driver.
    ///
    /// # Panics
    /// Panics if the driver panicked.
    pub fn stop(self) -> Result<(), Fatal> {
        self.host.stop();
        self.handle.stop();
        self.thread.join().unwrap()
    }

    /// Returns the index of the partition's last applied log entry.
    #[must_use]
    pub fn applied(&self, partition: abide_model::id::PartitionId) -> u64 {
        self.engine.cluster().applied(partition)
    }

    /// Builds a request to a counter.
    #[must_use]
    pub fn request(key: &str, handler: &str, input: &str, idempotency_key: Option<&str>) -> InvokeRequest {
        InvokeRequest {
            service: "Counter".into(),
            handler: handler.into(),
            key: Some(key.into()),
            input: input.to_owned().into(),
            idempotency_key: idempotency_key.map(str::to_owned),
            ..InvokeRequest::default()
        }
    }

    /// Calls a handler and returns its output or failure, or `None` if no answer will arrive.
    ///
    /// # Panics
    /// Panics if the request is refused.
    #[must_use]
    pub fn call(&self, key: &str, handler: &str, input: &str) -> Option<Result<String, String>> {
        let (_, receiver) = self.engine.call(Self::request(key, handler, input, None)).unwrap();
        Some(match receiver.into_receiver().blocking_recv().ok()? {
            Ok(completion) => match completion.outcome.kind.unwrap() {
                OutcomeKind::Success(value) => Ok(String::from_utf8(value.to_vec()).unwrap()),
                OutcomeKind::Failure(failure) => Err(failure.message),
            },
            Err(refusal) => Err(refusal.to_string()),
        })
    }

    /// Returns the value of a counter.
    ///
    /// # Panics
    /// Panics if the read fails.
    #[must_use]
    pub fn value(&self, key: &str) -> i64 {
        self.call(key, "get", "").unwrap().unwrap().parse().unwrap()
    }
}
