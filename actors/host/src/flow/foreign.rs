//! Finds out whether an idle flow waits for one of Tokio's timers or sockets, which a suspension would drop.
//!
//! The wakers of a flow cannot distinguish those from a harmless wait between its branches. Tokio's cooperative
//! scheduling can: once a task has used up its budget, each of Tokio's resources makes the scheduler wake it again. That
//! wake also passes through combinators such as `FuturesUnordered`. Operations of `cx` and the channels of `futures`
//! have no budget, so they cause none. Tokio's own channels and locks look like its timers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::task::coop;

/// Most units of a task's budget that a probe uses up. Tokio grants 128, and an unconstrained task has no end of them.
const BUDGET_MAX: usize = 4_096;

/// Records a wake, and passes it on.
struct WakeFlag {
    task: Waker,
    is_woken: AtomicBool,
}

impl WakeFlag {
    fn new(task: &Waker) -> Arc<Self> {
        Arc::new(Self { task: task.clone(), is_woken: AtomicBool::new(false) })
    }

    fn is_woken(&self) -> bool {
        self.is_woken.load(Ordering::Relaxed)
    }
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.task.wake_by_ref();
    }
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ForeignWait {
    Absent,
    Tokio,
}

/// A probe takes two polls of the task, because the scheduler wakes the resources between them.
#[derive(Default)]
pub(super) struct TokioProbe {
    running: Option<RunningProbe>,
}

struct RunningProbe {
    flow: Arc<WakeFlag>,
    /// The scheduler wakes it together with the flow's resources.
    end: Arc<WakeFlag>,
}

impl TokioProbe {
    /// Calls `poll_flow` without a budget. Do not poll the flow again until [`TokioProbe::poll_finding`] is ready.
    pub(super) fn begin<T>(&mut self, task: &Waker, poll_flow: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let end = WakeFlag::new(task);
        use_up_budget(&Waker::from(Arc::clone(&end)));

        let flow = WakeFlag::new(task);
        let polled = poll_flow(&mut Context::from_waker(&Waker::from(Arc::clone(&flow))));
        // `FuturesUnordered` wakes itself during a poll.
        flow.is_woken.store(false, Ordering::Relaxed);
        self.running = Some(RunningProbe { flow, end });
        polled
    }

    /// Returns the result of a probe once, or `None` if none has begun.
    #[inline]
    pub(super) fn poll_finding(&mut self) -> Poll<Option<ForeignWait>> {
        let Some(probe) = &self.running else { return Poll::Ready(None) };
        if !probe.end.is_woken() {
            return Poll::Pending;
        }
        let finding = if probe.flow.is_woken() { ForeignWait::Tokio } else { ForeignWait::Absent };
        self.running = None;
        Poll::Ready(Some(finding))
    }
}

/// Makes Tokio's resources yield for the rest of this poll of the task, and schedules `waker` like one of them.
fn use_up_budget(waker: &Waker) {
    for _ in 0..BUDGET_MAX {
        match coop::poll_proceed(&mut Context::from_waker(waker)) {
            Poll::Ready(unit) => unit.made_progress(),
            Poll::Pending => return,
        }
    }
    waker.wake_by_ref();
}
