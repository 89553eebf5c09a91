//! Connects the nodes' hooks to the checks and to the faults of disks and frames.

mod disks;
mod replicas;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use abide::testing::cluster::hooks::{ClusterHooks, FrameContents, KnownHolds};
use abide_engine::driver::Fatal;
use abide_model::effect::Effect;
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_partition::Partition;
use abide_snapshot::SnapshotMeta;
use abide_storage::{ExportedRows, LogBatch, MemLog, MemState, StateWrite, StorageError};
use tokio::time::Instant;

use crate::backup::Capture;
use crate::books::BookRequests;
use crate::builds::BuildChecker;
use crate::consensus::ConsensusChecker;
use crate::counts::EventCounts;
use crate::deploys::DeployRequests;
use crate::history::CommitHistory;
use crate::scenario::Scenario;
use crate::transactions::WalletHistory;
use crate::violation::{Check, Violation, stopped};
use crate::{eager, holders, pauses, reruns, steps};
use disks::FaultyDisks;
use replicas::{GroupProgress, MonitoredReplica};
use wire::FaultyWire;

/// The hooks take the lock, so callers must not hold it while they call the cluster.
pub(crate) struct Monitor(Mutex<Observations>);

pub(crate) struct Observations {
    pub(crate) history: CommitHistory,
    pub(crate) consensus: ConsensusChecker,
    pub(crate) builds: BuildChecker,
    pub(crate) counts: EventCounts,
    pub(crate) captures: Vec<Capture>,
    pub(crate) books: BookRequests,
    pub(crate) wallets: WalletHistory,
    pub(crate) deploy_requests: DeployRequests,
    /// Partitions that are building or dropping an index.
    pub(crate) indexing: BTreeSet<PartitionId>,
    /// Machines whose process exited and awaits a restart.
    pub(crate) exited: Vec<usize>,
    pub(crate) is_calm: bool,
    pub(crate) scenario: Scenario,
    violation: Option<Violation>,
    /// The start of the run, with the correct time of day.
    start: Option<(Instant, Millis)>,
    disks: FaultyDisks,
    wire: FaultyWire,
    /// The effects of the current pass. They are checked once its entries are in the history.
    effects: Vec<Effect>,
    groups: BTreeMap<PartitionId, GroupProgress>,
    replicas: BTreeMap<(usize, PartitionId), MonitoredReplica>,
}

impl Monitor {
    pub(crate) fn new(scenario: Scenario) -> Self {
        let mut history = CommitHistory::new(scenario.partition_count);
        history.feeds_model = !scenario.is_mixed;
        Self(Mutex::new(Observations {
            history,
            consensus: ConsensusChecker::default(),
            builds: BuildChecker::default(),
            counts: EventCounts::default(),
            captures: Vec::new(),
            books: BookRequests::new(),
            wallets: WalletHistory::default(),
            deploy_requests: DeployRequests::default(),
            indexing: BTreeSet::new(),
            exited: Vec::new(),
            is_calm: false,
            scenario,
            violation: None,
            start: None,
            disks: FaultyDisks::new(scenario),
            wire: FaultyWire::new(scenario),
            effects: Vec::new(),
            groups: BTreeMap::new(),
            replicas: BTreeMap::new(),
        }))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Observations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn start(&self, now: Millis) {
        self.lock().start = Some((Instant::now(), now));
    }

    pub(crate) fn count(&self, event: &'static str) {
        self.lock().counts.count(event);
    }

    pub(crate) fn stop_faults(&self) {
        let mut seen = self.lock();
        seen.is_calm = true;
        seen.disks.stop_faults();
        seen.wire.stop_faults();
        steps::stop_failing();
    }

    /// Runs `check` and records its violation, unless an earlier check has failed.
    pub(crate) fn check(&self, check: impl FnOnce(&mut Observations) -> Check) {
        let mut seen = self.lock();
        if seen.violation.is_none() {
            seen.violation = check(&mut seen).err();
        }
    }

    pub(crate) fn verdict(&self) -> Check {
        self.lock().violation.clone().map_or_else(steps::verdict, Err)
    }
}

impl Observations {
    fn check_moves(&mut self, place: usize, replicas: &[(PartitionId, &Partition)]) -> Check {
        let Some(plan) = self.scenario.moves else { return Ok(()) };
        for (id, replica) in replicas.iter().copied().filter(|(id, _)| *id != PartitionId::META) {
            let model = &self.history.model.parts[id.0 as usize];
            // A failed store ends the process in the middle of an entry, which the model has not received yet.
            if let Some(term) = replica.leading().filter(|_| !self.disks.has_failed(place)) {
                self.builds.check_leader(place, id, term, model)?;
            }
            if plan.is_forward_only {
                self.builds.check_direction(place, id, replica, model)?;
            }
        }
        reruns::check_causes(&self.history.model, plan.has_faults, &mut self.counts)
    }
}

impl ClusterHooks for Monitor {
    fn write_log(&self, place: usize, log: &mut MemLog, batch: &LogBatch) -> Result<(), StorageError> {
        let Observations { disks, consensus, .. } = &mut *self.lock();
        disks.write_log(place, log, batch, consensus)
    }

    fn write_state(&self, place: usize, state: &MemState, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        self.count("state writes");
        self.lock().disks.write_state(place, state, batch)
    }

    fn crash(&self, place: usize, log: &mut MemLog, state: &MemState) {
        let Observations { disks, consensus, counts, replicas, wire, .. } = &mut *self.lock();
        counts.add("lost writes", disks.crash(place, log, state, consensus));
        wire.disconnect(place);
        reruns::note_exit(place);
        replicas.retain(|(at, _), _| *at != place);
    }

    fn send(&self, place: usize, to: NodeId, frame: &mut FrameContents) -> bool {
        self.check(|seen| frame.messages.iter().try_for_each(|(id, message)| seen.consensus.sent(place, *id, message)));
        let is_changed = self.lock().wire.disturb(place, to, frame);
        if is_changed {
            self.count("disturbed frames");
        }
        is_changed
    }

    fn effect(&self, place: usize, effect: &Effect) {
        steps::observe(place, effect);
        holders::observe(effect);
        match effect {
            Effect::TurnRejected { .. } => self.count("rejected turns"),
            Effect::Accepted { .. } | Effect::Completed { .. } | Effect::TimerFired { .. } => {
                self.lock().effects.push(effect.clone());
            }
            _ => {}
        }
    }

    fn after_pass(&self, place: usize, log: &MemLog, replicas: &[(PartitionId, &Partition)]) {
        self.check(|seen| {
            seen.observe_replicas(place, log, replicas)?;
            if seen.scenario.is_mixed {
                seen.effects.clear();
                return Ok(());
            }
            seen.history.model.check_deliveries()?;
            seen.history.model.check_waits()?;
            seen.history.model.check_logins()?;
            holders::after_pass(place, seen.scenario.partition_count, replicas);
            holders::check_limits(&seen.history.model, &mut seen.counts)?;
            eager::check_starts(&seen.history.model, &mut seen.counts)?;
            seen.check_moves(place, replicas)?;
            let (start, time) = seen.start.expect("the run has started");
            let latest = time.plus(Millis::of(start.elapsed()) + seen.scenario.skew_ms);
            seen.effects.drain(..).try_for_each(|effect| seen.history.check_effect(&effect, latest))
        });
    }

    fn holds(&self, place: usize, holds: &KnownHolds) {
        pauses::checks::apply_canary(self, holds);
        pauses::checks::check_holds(place, holds);
    }

    fn before_handlers(&self, place: usize) {
        steps::enter(place);
    }

    fn captured(&self, meta: SnapshotMeta, rows: ExportedRows) {
        self.check(|seen| {
            seen.history.check_hash(meta.partition, meta.index, meta.state_hash)?;
            seen.captures.push(Capture { meta, rows });
            Ok(())
        });
    }

    fn exited(&self, place: usize, error: &Fatal) {
        self.check(|seen| {
            seen.exited.push(place);
            seen.counts.count("failed writes");
            if seen.disks.has_failed(place) { Ok(()) } else { Err(stopped(error)) }
        });
    }
}
