//! State that the components of a world share. They all run on one thread. The locks exist because engine handles must
//! be `Send`.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

use abide_model::effect::Effect;
use abide_model::id::PartitionId;
use abide_sdk::Registry;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::trace::Trace;
use super::{Crash, Side};
use crate::client::LocalTransport;
use crate::driver::inspect::Probe;
use crate::engine::{Engine, FollowerStarts};

pub(super) struct Shared(Mutex<Inner>);

struct Inner {
    trace: Trace,
    faults: Faults,
    /// Synced batches of the log since the world began.
    commits: u64,
    /// The number of the current process, counted from 1.
    incarnation: u64,
    engine: Option<Engine>,
    /// The code of the current process.
    registry: Registry,
    /// The number of generated idempotency keys.
    keys: u64,
    follower_starts: FollowerStarts,
    /// Wakes the loop of the world.
    root: Option<Waker>,
}

struct Faults {
    random: ChaCha8Rng,
    crashes: Vec<Crash>,
    /// Share of deliveries between partitions that are lost.
    loss: f64,
    /// The shortest and the longest duration of a log write.
    log_latency: (Duration, Duration),
}

impl Shared {
    pub(super) fn new(seed: u64, crashes: Vec<Crash>) -> Arc<Self> {
        let random = ChaCha8Rng::seed_from_u64(seed);
        let faults = Faults { random, crashes, loss: 0.0, log_latency: (Duration::ZERO, Duration::ZERO) };
        let trace = Trace::default();
        let registry = Registry::default();
        let inner = Inner {
            trace,
            faults,
            commits: 0,
            incarnation: 0,
            engine: None,
            registry,
            keys: 0,
            follower_starts: FollowerStarts::default(),
            root: None,
        };
        Arc::new(Self(Mutex::new(inner)))
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn trace(&self, write: impl FnOnce(&mut Trace)) {
        write(&mut self.inner().trace);
    }

    pub(super) fn trace_text(&self) -> String {
        self.inner().trace.text()
    }

    pub(super) fn follower_starts(&self) -> FollowerStarts {
        self.inner().follower_starts.clone()
    }

    pub(super) fn commits(&self) -> u64 {
        self.inner().commits
    }

    /// Counts a sync and returns the crash that is planned for it, if any.
    pub(super) fn commit(&self) -> Option<Side> {
        let mut inner = self.inner();
        inner.commits += 1;
        let number = inner.commits;
        let at = inner.faults.crashes.iter().position(|crash| crash.commit == number)?;
        Some(inner.faults.crashes.swap_remove(at).side)
    }

    pub(super) fn plan_crash(&self, crash: Crash) {
        self.inner().faults.crashes.push(crash);
    }

    pub(super) fn set_loss(&self, loss: f64) {
        self.inner().faults.loss = loss;
    }

    pub(super) fn set_log_latency(&self, least: Duration, most: Duration) {
        self.inner().faults.log_latency = (least, most);
    }

    pub(super) fn draw_log_latency(&self) -> Duration {
        let mut inner = self.inner();
        let (least, most) = inner.faults.log_latency;
        if least == most {
            return least;
        }
        let span = u64::try_from((most - least).as_millis()).unwrap_or(u64::MAX).saturating_add(1);
        least + Duration::from_millis(inner.faults.random.next_u64() % span)
    }

    pub(super) fn next_incarnation(&self) -> u64 {
        let mut inner = self.inner();
        inner.incarnation += 1;
        inner.incarnation
    }

    pub(super) fn incarnation(&self) -> u64 {
        self.inner().incarnation
    }

    pub(super) fn set_engine(&self, engine: Option<Engine>) {
        // Drop the engine outside the lock, because its last handle drops the waiting requests.
        let old = std::mem::replace(&mut self.inner().engine, engine);
        drop(old);
    }

    /// Returns the current engine, or `None` after the world has ended.
    pub(super) fn engine(&self) -> Option<Engine> {
        self.inner().engine.clone()
    }

    pub(super) fn set_registry(&self, registry: Registry) {
        self.inner().registry = registry;
    }

    pub(super) fn registry(&self) -> Registry {
        self.inner().registry.clone()
    }

    pub(super) fn transport(&self) -> Option<LocalTransport> {
        self.engine().map(LocalTransport::new)
    }

    pub(super) fn next_key(&self) -> String {
        let mut inner = self.inner();
        inner.keys += 1;
        format!("{}{}", crate::engine::WORLD_KEY_PREFIX, inner.keys)
    }

    pub(super) fn set_root(&self, waker: &Waker) {
        let mut inner = self.inner();
        if !inner.root.as_ref().is_some_and(|root| root.will_wake(waker)) {
            inner.root = Some(waker.clone());
        }
    }

    pub(super) fn wake(&self) {
        let root = self.inner().root.clone();
        if let Some(root) = root {
            root.wake();
        }
    }
}

impl Probe for Shared {
    fn effect(&self, effect: &Effect) {
        self.trace(|trace| trace.effect(effect));
    }

    fn is_lost(&self, from: PartitionId, to: PartitionId) -> bool {
        /// 2^32.
        const RANGE: f64 = 4_294_967_296.0;
        let mut inner = self.inner();
        if inner.faults.loss <= 0.0 {
            return false;
        }
        let lost = f64::from(inner.faults.random.next_u32()) / RANGE < inner.faults.loss;
        if lost {
            inner.trace.line(&format!("lost        messages from {from} to {to}"));
        }
        lost
    }
}
