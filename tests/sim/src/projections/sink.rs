//! A sink that is slow, fails, commits late, and loses responses and commits until the calm.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use abide_engine::sink::memory::{MemorySink, SinkContents, SinkRow};
use abide_engine::sink::{BatchOutcome, FolderLineage, FolderTokens, Sink, SinkBatch, SinkError};
use abide_model::id::PartitionId;
use abide_model::table::Fields;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::canary::Canary;
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;
use crate::violation::{Invariant, check};

/// Time to write one entry. It bounds the work of a pass that never ends.
const ENTRY_TIME: Duration = Duration::from_micros(400);

pub(super) struct FaultySink {
    scenario: Scenario,
    monitor: Arc<Monitor>,
    pub(super) stored: MemorySink,
    faults: Mutex<SinkFaults>,
}

struct SinkFaults {
    rng: Rng,
    down_until: Instant,
    /// Batches whose senders have given up. They may still arrive.
    late: Vec<SinkBatch>,
    /// The contents to which a crash returns.
    synced: SinkContents,
}

impl FaultySink {
    pub(super) fn new(scenario: Scenario, service: &str, monitor: Arc<Monitor>) -> Self {
        let stored = MemorySink::default();
        stored.contents().objects.insert("of an earlier pass".into(), SinkRow { pass: 0, value: Fields::new() });
        let synced = stored.contents().clone();
        let rng = Rng::stream(scenario.seed, &format!("sink of {service}"));
        let faults = Mutex::new(SinkFaults { rng, down_until: Instant::now(), late: Vec::new(), synced });
        Self { scenario, monitor, stored, faults }
    }

    fn faults(&self) -> MutexGuard<'_, SinkFaults> {
        self.faults.lock().expect("a panic ends the run")
    }

    /// Delays a call, and fails it during an outage.
    async fn reach(&self) -> Result<(), SinkError> {
        let delay = self.faults().rng.millis(1, 50);
        sleep(delay).await;
        if Instant::now() < self.faults().down_until { Err(self.fail("sink outages")) } else { Ok(()) }
    }

    fn fail(&self, event: &'static str) -> SinkError {
        self.monitor.count(event);
        SinkError::Failed(event.into())
    }

    fn write_with_faults(&self, batch: &SinkBatch) -> Result<BatchOutcome, SinkError> {
        let mut faults = self.faults();
        if faults.rng.chance(1_500) {
            faults.late.push(batch.clone());
            return Err(self.fail("late batches"));
        }
        if faults.rng.chance(3_000)
            && let Some(late) = faults.late.pop()
        {
            self.apply(late);
        }
        let outcome = self.apply(batch.clone());
        if faults.rng.chance(2_000) {
            faults.synced = self.stored.contents().clone();
        } else if faults.rng.chance(300) {
            *self.stored.contents() = faults.synced.clone();
            faults.down_until = Instant::now() + faults.rng.millis(1, 1_000);
        }
        if faults.rng.chance(1_000) { Err(self.fail("lost sink responses")) } else { Ok(outcome) }
    }

    fn apply(&self, mut batch: SinkBatch) -> BatchOutcome {
        let mut contents = self.stored.contents();
        match self.scenario.canary {
            Some(Canary::IgnorePosition) => batch.previous = contents.positions.get(&batch.partition).cloned(),
            Some(Canary::OmitPassStart) => batch.next = without_pass_start(&batch.next),
            Some(Canary::SkipSweep) => batch.sweep = None,
            Some(Canary::LoseTrims) => batch.truncated.clear(),
            _ => {}
        }
        let before = contents.objects.clone();
        let outcome = contents.apply(&batch);
        self.monitor.count(if outcome == BatchOutcome::Committed { "projected batches" } else { "fenced batches" });
        for (key, old) in before {
            let new = contents.objects.get(&key);
            self.monitor.check(|_| {
                let text = || format!("the row of {key} went from {old:?} to {new:?}");
                check(new.and_then(ticks) >= ticks(&old), Invariant::I43Projections, text)
            });
        }
        outcome
    }
}

/// Makes a walk start at the creation of its feed.
fn without_pass_start(position: &str) -> String {
    let mut position: serde_json::Value = serde_json::from_str(position).expect("a position is JSON");
    if position["walk_key"].get(0).is_some() {
        position["number"] = 1.into();
    }
    position.to_string()
}

/// Returns the age of a meter, or `None` for another object.
fn ticks(row: &SinkRow<Fields>) -> Option<u64> {
    serde_json::from_slice(row.value.get("ticks")?).ok()
}

impl Sink for FaultySink {
    fn describe(&self) -> String {
        self.stored.describe()
    }

    fn admit<'a>(&'a self, lineage: &'a FolderLineage) -> BoxFuture<'a, Result<(), SinkError>> {
        self.stored.admit(lineage)
    }

    fn position<'a>(
        &'a self,
        origin: &'a str,
        partition: PartitionId,
    ) -> BoxFuture<'a, Result<Option<String>, SinkError>> {
        Box::pin(async move {
            self.reach().await?;
            self.stored.position(origin, partition).await
        })
    }

    fn write<'a>(&'a self, batch: &'a SinkBatch) -> BoxFuture<'a, Result<BatchOutcome, SinkError>> {
        Box::pin(async move {
            self.reach().await?;
            sleep(ENTRY_TIME * batch.entries.len() as u32).await;
            let is_calm = self.monitor.lock().is_calm;
            if is_calm { Ok(self.apply(batch.clone())) } else { self.write_with_faults(batch) }
        })
    }

    fn reset<'a>(&'a self, origin: &'a str, tokens: &'a FolderTokens) -> BoxFuture<'a, Result<(), SinkError>> {
        self.stored.reset(origin, tokens)
    }
}
