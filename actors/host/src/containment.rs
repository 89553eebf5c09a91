//! Keeps the faults of one handler or key away from all others (decision 0038).
//!
//! | file | duty |
//! |---|---|
//! | `marker` | shows other threads which user code a thread runs |
//! | `watchdog` | samples the markers: reports slow code, replaces its thread and holds stuck code |
//! | `stopwatch` | times a call without its waits for a processor |
//! | `holds` | the holds that this node knows |
//! | `slow` | the keys and handlers that stay off the shared threads |
//! | `lanes` | the threads for those, and for checks of requests |
//! | `blocking` | the threads for blocking steps |
//! | `crashes` | the file that names the code which ended the process |
//! | `interruptions` | counts the steps that could not finish |
//! | `memory` | finds the call that makes the process grow |
//! | `silent` | lists the steps that make no progress |
//! | `step_times` | measures steps, and decides which may start during a stop |
//! | `warnings` | limits the log lines of each handler |
//!
//! A hold keeps code from starting, but drops no stored work, because that work was acknowledged. The engine refuses
//! calls, the driver keeps due attempts, and activations leave their mailboxes alone.
//!
//! These corners remain:
//!
//! | case | result |
//! |---|---|
//! | a send through the in-process client | decodes its argument on the caller's thread, which is not watched |
//! | a failed allocation | accuses the call that made it, even if other code has taken the memory |
//! | two kills within ten minutes | look like the OOM killer if the same handler was filling the memory both times |
//! | the first OOM kill by a service's handler | counts towards `handlers.quarantine_keys_max` |
//! | a call that is stuck outside of a turn's own code | can run again after it has returned, but commits once |
//! | a blocked thread with running flows of deployments | is replaced only when its running steps are repeated |
//! | a repeat for another caller's result, or under `handlers.paused` | gets 503 instead of the stored result |

mod blocking;
mod crashes;
mod holds;
mod interruptions;
mod lanes;
pub(crate) mod marker;
mod memory;
mod silent;
mod slow;
mod step_times;
mod stopwatch;
mod warnings;
pub(crate) mod watchdog;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use abide_model::effect::RuleWarning;
use abide_model::hold::{CodePhase, CodeSite, HoldAction, HoldScope, SlowCall};
use abide_model::id::{Millis, NodeId};
use parking_lot::Mutex;
use tokio::sync::oneshot;

pub use self::crashes::{CrashFile, NodeFacts, Verdict};
pub use self::holds::KnownHolds;
pub use self::interruptions::{InterruptionLog, InterruptionReport};
pub(crate) use self::lanes::{JobSource, LaneCache, LaneKey};
pub(crate) use self::silent::SilentListing;
pub use self::silent::SilentStep;
pub(crate) use self::step_times::AttemptMonitor;
pub use self::step_times::{AwaitedSteps, SHORT_STEP_TIME, StepTimes, TimeLeft};
use crate::guard::catch;
use crate::port::Refusal;

/// Stack size of every thread that runs user code. It equals that of a main thread on Linux.
pub(crate) const STACK_BYTES: usize = 8 << 20;
/// Time after which the calls behind a stuck one are refused.
pub(crate) const DELAY_MAX: Duration = Duration::from_secs(60);

/// One node's knowledge of faulty user code. Clones share it.
#[derive(Clone, Default)]
pub struct Containment(Arc<ContainmentInner>);

#[derive(Default)]
struct ContainmentInner {
    holds: KnownHolds,
    slow: slow::SlowScopes,
    lanes: lanes::SideLanes,
    blocking: blocking::ThreadPermits,
    crashes: CrashFile,
    interruptions: InterruptionLog,
    silent_steps: silent::SilentSteps,
    step_times: StepTimes,
    warnings: warnings::WarningBudget,
    /// Apart from `watchdog`, because the report of a death must not wait for a thread that allocates.
    markers: Mutex<Vec<Arc<marker::Marker>>>,
    watchdog: Mutex<watchdog::Watchdog>,
    slow_calls: Mutex<Vec<SlowCall>>,
    /// Set while a watchdog runs. A simulation has none, and starts no threads.
    is_watched: AtomicBool,
    is_crowded: AtomicBool,
    has_queued_flows: AtomicBool,
    abandoned: AtomicU64,
}

/// The reason why [`Containment::check`] has no result.
#[derive(Debug)]
pub enum CheckError {
    Panicked,
    /// The code is held or has not returned, or too many checks wait for it.
    Refused(Refusal),
}

impl Containment {
    #[must_use]
    #[inline]
    pub fn holds(&self) -> &KnownHolds {
        &self.0.holds
    }

    #[must_use]
    pub fn crashes(&self) -> &CrashFile {
        &self.0.crashes
    }

    #[must_use]
    pub fn interruptions(&self) -> &InterruptionLog {
        &self.0.interruptions
    }

    #[must_use]
    #[inline]
    pub fn step_times(&self) -> &StepTimes {
        &self.0.step_times
    }

    /// Returns the calls that block threads of this node now, oldest first.
    #[must_use]
    pub fn slow_calls(&self) -> Vec<SlowCall> {
        self.0.slow_calls.lock().clone()
    }

    /// Adopts the report of another node. Its slow calls may be repeated here, after a timeout or a failover.
    pub fn follow_peer(&self, node: NodeId, holds: &[abide_model::hold::Hold], slow_calls: &[SlowCall]) {
        slow_calls.iter().for_each(|call| self.0.slow.mark_call(call));
        self.0.holds.set_reported(node, holds);
    }

    /// Applies a removal to the holds that only this node has.
    pub fn remove_local(&self, removal: &HoldAction) {
        self.0.watchdog.lock().remove(self, removal);
        if matches!(removal, HoldAction::Erase(_)) {
            self.0.slow.remove(removal);
        }
        self.0.holds.remove_local(removal);
        self.0.crashes.remove(removal);
    }

    /// Returns the number of threads that were abandoned so far. Their stored work must be offered again.
    #[must_use]
    pub fn abandoned(&self) -> u64 {
        self.0.abandoned.load(Ordering::Acquire)
    }

    /// Records whether flows wait for one of the node's slots. Returns the previous value.
    pub fn set_crowded(&self, is_crowded: bool) -> bool {
        self.0.is_crowded.swap(is_crowded, Ordering::Relaxed)
    }

    pub(crate) fn is_crowded(&self) -> bool {
        self.0.is_crowded.load(Ordering::Relaxed)
    }

    /// Records whether flows wait for a slot of the node or of any concurrency limit.
    pub fn set_queued_flows(&self, has_queued_flows: bool) {
        self.0.has_queued_flows.store(has_queued_flows, Ordering::Relaxed);
    }

    pub(crate) fn has_queued_flows(&self) -> bool {
        self.0.has_queued_flows.load(Ordering::Relaxed)
    }

    pub(crate) fn is_watched(&self) -> bool {
        self.0.is_watched.load(Ordering::Relaxed)
    }

    /// Returns whether `site` must run on a side thread.
    #[inline]
    pub(crate) fn is_slow<'a>(&self, site: impl FnOnce() -> CodeSite<'a>) -> bool {
        self.0.slow.covers(site)
    }

    /// Logs a warning of the rules, within the budget of its kind.
    #[cold]
    pub fn warn(&self, warning: &RuleWarning, now: Millis) {
        if let Some(omitted) = self.0.warnings.admit(warning.topic().to_owned(), now) {
            tracing::warn!(omitted = (omitted > 0).then_some(omitted), "{warning}");
        }
    }

    pub(crate) fn warnings(&self) -> &warnings::WarningBudget {
        &self.0.warnings
    }

    /// Returns whether a lane accepts the job of another request.
    pub(crate) fn lane_has_room(&self, lane: LaneKey) -> bool {
        self.0.lanes.waiting(lane) < lanes::LANE_JOBS_MAX
    }

    pub(crate) fn lane_backlog(&self, lane: LaneKey) -> usize {
        self.0.lanes.waiting(lane)
    }

    pub(crate) fn lane_loads(&self, lane: LaneKey) -> usize {
        self.0.lanes.waiting_loads(lane)
    }

    pub(crate) fn run_aside(
        &self,
        lane: LaneKey,
        source: JobSource,
        job: impl FnOnce(&mut LaneCache) + Send + 'static,
    ) {
        self.0.lanes.push(self, lane, source, Box::new(job));
    }

    /// Runs user code for a request on a watched thread, so that the caller's thread never blocks. It works on any
    /// executor, and gives up after [`crate::HostSettings::stuck_after`]. Only the caller of an `authorize` function that
    /// has started waits longer, like the caller of a slow turn.
    ///
    /// A hold refuses the check, except that [`CodePhase::Check`] passes a pause. Operators repair paused objects.
    pub async fn check<T: Send + 'static>(
        &self,
        site: CodeSite<'_>,
        phase: CodePhase,
        code: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, CheckError> {
        let hold = || self.holds().for_check(site, phase).map(|hold| Refusal::Invalid(hold.failure()));
        if let Some(refusal) = hold() {
            return Err(CheckError::Refused(refusal));
        }
        if !self.is_watched() {
            return catch(code).map_err(|_| CheckError::Panicked);
        }
        let lane = LaneKey::for_checks(site);
        if !self.lane_has_room(lane) {
            return Err(CheckError::Refused(Refusal::Overloaded));
        }
        let (sender, receiver) = oneshot::channel();
        let reply = self.0.lanes.expiring(sender);
        let mut scope = HoldScope::default();
        scope.assign(site);
        let containment = self.clone();
        self.run_aside(lane, JobSource::Other, move |_| {
            let site = scope.as_site();
            if reply.is_awaited() && containment.holds().for_check(site, phase).is_none() {
                let reply = if phase == CodePhase::Authorize { reply.detach() } else { reply };
                let _entered = marker::enter(site, phase);
                reply.send(catch(code).map_err(|_| CheckError::Panicked));
            }
        });
        receiver.await.unwrap_or_else(|_| Err(CheckError::Refused(hold().unwrap_or(Refusal::Overloaded))))
    }

    /// Makes the drivers offer all stored work again, because an abandoned thread keeps the events that it received.
    pub(crate) fn count_abandoned(&self) {
        self.0.abandoned.fetch_add(1, Ordering::Release);
        self.0.holds.request_scan("");
    }
}

impl fmt::Debug for Containment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Containment").finish_non_exhaustive()
    }
}
