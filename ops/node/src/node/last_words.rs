//! Reports the handler that is ending this process, so that the next leader does not run it.
//!
//! The guilty thread waits in [`abide_fatal`] while consensus continues. One thread writes the crash file without
//! allocating. Another commits the quarantine and hands the leaderships over. If that one blocks, the process ends
//! at the deadline, and its next start reads the file.
//!
//! The deadline is 2 s. After a segmentation fault, only the next start reports the call.

use std::io;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use abide_engine::engine::Engine;
use abide_engine::health::{Health, Phase};
use abide_fatal::{DELAY_MS_MAX, DeathKind, Deaths};
use abide_host::containment::{Containment, Verdict};
use tokio::runtime::Handle;

use super::crashes;

/// Time for the next status to reach the other nodes, if the meta group cannot store the quarantine.
const STATUS_TIME: Duration = Duration::from_millis(300);
/// Time for the responses in flight to leave.
const RESPONSE_TIME: Duration = Duration::from_millis(50);
/// Longest wait for queued log lines.
const FLUSH_TIME: Duration = Duration::from_millis(DELAY_MS_MAX as u64);
/// The same after a faulty instruction, when the process must not continue for long.
const FAULT_FLUSH_TIME: Duration = Duration::from_millis(50);

/// Waits up to the given time for queued log lines, without allocating. Returns whether they were written.
type FlushLog = fn(Duration) -> bool;

static WITNESSES: Mutex<Vec<Weak<Witness>>> = Mutex::new(Vec::new());

/// A node of this process.
pub(super) struct Witness {
    containment: Containment,
    widen_at: u32,
    /// Handlers can run before the engine exists.
    pub(super) running: OnceLock<RunningNode>,
}

pub(super) struct RunningNode {
    pub(super) engine: Engine,
    pub(super) health: Health,
    pub(super) runtime: Handle,
}

impl Witness {
    pub(super) fn register(containment: Containment, widen_at: u32) -> Arc<Self> {
        let witness = Arc::new(Self { containment, widen_at, running: OnceLock::new() });
        let mut all = witnesses();
        all.retain(|known| known.strong_count() > 0);
        all.push(Arc::downgrade(&witness));
        witness
    }

    fn report(&self) {
        crashes::hold_recorded(&self.containment, self.widen_at);
        let Some(RunningNode { engine, health, runtime }) = self.running.get() else { return };
        health.enter(Phase::Stopping);
        runtime.block_on(async {
            let _ = engine.holds().report_deaths(self.widen_at).await;
            if !self.containment.crashes().records().is_empty() {
                tokio::time::sleep(STATUS_TIME).await;
            }
            engine.driver().retire().await;
            tokio::time::sleep(RESPONSE_TIME).await;
        });
    }
}

fn witnesses() -> MutexGuard<'static, Vec<Weak<Witness>>> {
    WITNESSES.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Makes all nodes of this process quarantine a handler that ends it. The signal handlers are process-wide and stay
/// installed. A second call does nothing. `flush_log` runs before the process ends.
pub fn quarantine_crashes(flush_log: FlushLog) -> io::Result<()> {
    let Some(deaths) = Deaths::intercept()? else { return Ok(()) };
    let deaths = Arc::new(deaths);
    let releaser = Arc::clone(&deaths);
    let (reporter, guilty) = sync_channel::<Arc<Witness>>(1);
    let thread = || std::thread::Builder::new().name("abide-crashes".to_owned());
    thread().spawn(move || {
        if let Ok(witness) = guilty.recv() {
            witness.report();
            flush_log(FLUSH_TIME);
            releaser.release();
        }
    })?;
    thread().spawn(move || record(&deaths, &reporter, flush_log)).map(drop)
}

fn record(deaths: &Deaths, reporter: &SyncSender<Arc<Witness>>, flush_log: FlushLog) {
    let mut is_reporting = false;
    while let Ok(death) = deaths.wait() {
        // Once one call has taken all memory, innocent ones fail too.
        if is_reporting && death.kind != DeathKind::Fault {
            continue;
        }
        let is_guilty = |witness: &Arc<Witness>| witness.containment.record_death(death) == Verdict::Guilty;
        let guilty = witnesses().iter().filter_map(Weak::upgrade).find(is_guilty);
        is_reporting =
            death.kind != DeathKind::Fault && guilty.is_some_and(|witness| reporter.try_send(witness).is_ok());
        if !is_reporting {
            flush_log(if death.kind == DeathKind::Fault { FAULT_FLUSH_TIME } else { FLUSH_TIME });
            deaths.release();
        }
    }
}
