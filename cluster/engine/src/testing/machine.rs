//! The machine of a world: two disks and successive processes.

use std::collections::VecDeque;
use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use abide_host::{Host, HostSettings};
use abide_sdk::Registry;
use abide_storage::{MemLog, MemState};
use tokio::sync::watch;
use tokio::task::LocalSet;
use tokio::time::Instant;

use super::admission::review_deploy;
use super::deploys::{Declaration, PlannedDeploy, Release};
use super::disk::WorldLog;
use super::shared::Shared;
use crate::check::admission::{IncompatibleTypes, TypeHistories};
use crate::clock;
use crate::driver::inspect::Probe;
use crate::driver::{Driver, DriverHandle, Fatal};
use crate::headless::{in_place_settings, open_alone};
use crate::random;
use crate::request::Retention;
use crate::shutdown::Stop;

/// The most consecutive crashes during startup before the test fails.
const STARTS_MAX: u32 = 1_000;
/// Derives well-separated seeds for successive processes.
const GOLDEN_RATIO: u64 = 0x9E37_79B9_7F4A_7C15;

pub(super) struct WorldPlan {
    pub(super) release: Release,
    /// Future changes of the release, in the order of their commits.
    pub(super) deploys: VecDeque<PlannedDeploy>,
    pub(super) partitions: u32,
    pub(super) threads: usize,
    pub(super) retention: Retention,
    pub(super) suspend_after: Duration,
    pub(super) idle: Duration,
    pub(super) seed: u64,
}

pub(super) struct WorldMachine {
    plan: WorldPlan,
    shared: Arc<Shared>,
    log: MemLog,
    state: MemState,
    process: Option<Process>,
    /// The completion time of the pending write on a slow disk.
    busy_until: Option<Instant>,
    /// The schedules and unique indexes of the current release. Empty once they are all declared.
    pub(super) undeclared: watch::Sender<Vec<Declaration>>,
    /// A node stores these in its meta group, which a world lacks.
    histories: TypeHistories,
    /// The code of the last process, until a process of the staged release has been admitted.
    replaced: Option<Registry>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Stepped {
    Done,
    /// The process crashed and was restarted.
    Crashed,
}

struct Process {
    // The drop order matters: the driver goes first, so output from handlers that are being dropped has no effect.
    driver: Driver,
    tasks: LocalSet,
    _host: Host,
}

impl WorldMachine {
    pub(super) fn new(plan: WorldPlan, shared: Arc<Shared>) -> Self {
        let undeclared = watch::Sender::new(plan.release.declarations());
        Self {
            plan,
            shared,
            log: MemLog::new(),
            state: MemState::new(),
            process: None,
            busy_until: None,
            undeclared,
            histories: TypeHistories::new(),
            replaced: None,
        }
    }

    /// Makes the next process run `release`.
    pub(super) fn stage(&mut self, release: Release) {
        self.shared.trace(|trace| trace.line("DEPLOY      the next process runs other code"));
        self.undeclared.send_replace(release.declarations());
        let replaced = std::mem::replace(&mut self.plan.release, release);
        self.replaced.get_or_insert(replaced.registry);
    }

    /// Returns the error with which a process of `registry` would refuse to start now.
    pub(super) fn refusal(&self, registry: &Registry) -> Option<IncompatibleTypes> {
        review_deploy(self.driver(), &self.histories, &self.plan.release.registry, registry).err()
    }

    /// Starts a process, and retries if it crashes during startup. Requires a runtime.
    pub(super) fn start(&mut self) {
        for _ in 0..STARTS_MAX {
            match self.open() {
                Ok(()) => return,
                Err(fatal) => self.lose(&fatal.to_string()),
            }
        }
        panic!("the world's node crashed {STARTS_MAX} times while it started");
    }

    /// Discards all state that is not durable and starts a new process.
    pub(super) fn crash(&mut self, why: &str) {
        self.lose(why);
        self.start();
    }

    /// Like [`WorldMachine::crash`], but advances the clock by `span` before the restart.
    pub(super) fn crash_for(&mut self, span: Duration) {
        self.lose("ordered by the test");
        clock::skip(span);
        self.start();
    }

    pub(super) fn end(&mut self) {
        self.shared.set_engine(None);
        self.process = None;
    }

    fn lose(&mut self, why: &str) {
        self.shared.trace(|trace| trace.line(&format!("CRASH       {why}")));
        self.end();
        self.busy_until = None;
        self.log.crash(0);
        self.state.crash(0);
    }

    fn open(&mut self) -> Result<(), Fatal> {
        let commits = self.shared.commits();
        if self.plan.deploys.front().is_some_and(|deploy| deploy.commit <= commits)
            && let Some(deploy) = self.plan.deploys.pop_front()
        {
            self.stage(deploy.release);
        }
        let incarnation = self.shared.next_incarnation();
        self.shared.trace(|trace| trace.line(&format!("START       life {incarnation}")));
        // Each process needs its own seed, or it would repeat the invocation ids of the previous one.
        let seed = self.plan.seed.wrapping_add(incarnation.wrapping_mul(GOLDEN_RATIO));
        random::reseed(seed);
        let WorldPlan { partitions, threads, retention, suspend_after, idle, .. } = self.plan;
        let registry = self.plan.release.registry.clone();
        self.shared.set_registry(registry.clone());
        let host_settings = HostSettings {
            partitions,
            threads,
            retention,
            suspend_after,
            idle,
            clock: clock::now,
            seed: Some(seed),
            ..HostSettings::default()
        };
        let (handle, events) = DriverHandle::new(host_settings.mailbox);
        let tasks = LocalSet::new();
        let host = {
            let _entered = tasks.enter();
            Host::start_in_place(&registry, &handle, host_settings).expect("the settings are in range")
        };
        let settings = in_place_settings(partitions, retention, incarnation);
        let log = WorldLog { disk: self.log.clone(), shared: Arc::clone(&self.shared) };
        let state = Arc::new(self.state.clone());
        let (mut driver, engine) = open_alone(log, &state, settings, &host, (handle, events), registry)?;
        driver.watch(Arc::clone(&self.shared) as Arc<dyn Probe>);
        driver.lead()?;
        if let Some(replaced) = self.replaced.take() {
            let reviewed = review_deploy(&driver, &self.histories, &replaced, &self.plan.release.registry);
            self.histories = reviewed.unwrap_or_else(|refusal| panic!("{refusal}"));
        }
        tasks.spawn_local(engine.presence().clone().run(Stop::default()));
        self.shared.set_engine(Some(engine));
        self.process = Some(Process { driver, tasks, _host: host });
        Ok(())
    }

    pub(super) fn declares_schedule(&self, name: &str) -> bool {
        self.plan.release.schedules.iter().any(|schedule| schedule.name == name)
    }

    pub(super) fn driver(&self) -> &Driver {
        &self.process.as_ref().expect("a process runs until the world ends").driver
    }

    /// Polls the handlers. A new process must be polled once to register `cx`.
    pub(super) fn run_handlers(&mut self, cx: &mut Context<'_>) {
        if let Some(process) = &mut self.process {
            // `Ready` only means that the host has stopped.
            let _ = Pin::new(&mut process.tasks).poll(cx);
        }
    }

    /// Returns the time until [`WorldMachine::step`] has work, or `None` if that takes a new event.
    pub(super) fn time_to_step(&mut self) -> Option<Duration> {
        let due = self.process.as_ref()?.driver.time_to_step()?;
        if !due.is_zero() {
            return Some(due);
        }
        let now = Instant::now();
        let until = *self.busy_until.get_or_insert_with(|| now + self.shared.draw_log_latency());
        Some(until.saturating_duration_since(now))
    }

    /// Runs one pass of the driver, and restarts the process if it crashes.
    pub(super) fn step(&mut self) -> Stepped {
        self.busy_until = None;
        let Some(process) = &mut self.process else { return Stepped::Done };
        match process.driver.step() {
            Ok(()) => Stepped::Done,
            Err(fatal) => {
                self.crash(&fatal.to_string());
                Stepped::Crashed
            }
        }
    }
}
