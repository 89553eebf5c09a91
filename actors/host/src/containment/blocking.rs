//! Runs the action of each blocking step on its own thread, under the marker of its invocation.
//!
//! Each handler has its own limit, so actions that hang cannot take the threads of another handler.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use abide_model::hold::{CodePhase, CodeSite, HoldScope};
use abide_sdk::host::blocking::{BlockingJob, BlockingOutput, BlockingThreads, JobState};
use futures_util::future::LocalBoxFuture;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{sleep, timeout};

use super::watchdog::ThreadRole;
use super::{Containment, STACK_BYTES, marker};
use crate::guard::{CaughtPanic, Guarded, catch};
use crate::rotation::GroupId;
use crate::trace::LogScope;

/// Running actions of one handler. Each waiting one belongs to a running flow, whose slots and journal bound them.
const HANDLER_THREADS_MAX: usize = 64;
/// Wait for a thread after which the log names the handler.
const WARNING_TIME: Duration = Duration::from_secs(60);
const HOLD_CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Default)]
pub(super) struct ThreadPermits(Mutex<BTreeMap<GroupId, Arc<Semaphore>>>);

impl ThreadPermits {
    fn of(&self, site: CodeSite<'_>) -> Arc<Semaphore> {
        let unused = || Arc::new(Semaphore::new(HANDLER_THREADS_MAX));
        Arc::clone(self.0.lock().entry(GroupId::of_handler(site)).or_insert_with(unused))
    }
}

impl BlockingThreads for Containment {
    fn run(&self, job: BlockingJob, state: Arc<JobState>) -> LocalBoxFuture<'static, Option<BlockingOutput>> {
        let (reply, output) = oneshot::channel();
        let scope = marker::current().site.lock().clone();
        let call = BlockingCall { containment: self.clone(), scope, log: LogScope::current(), job, state, reply };
        // A flow may stop polling a step. The wait is a separate task, so that such a step keeps no unused permit.
        tokio::spawn(call.start());
        Box::pin(async { Some(output.await.ok()?.unwrap_or_else(|panic| panic.resume())) })
    }
}

struct BlockingCall {
    containment: Containment,
    scope: HoldScope,
    log: Option<LogScope>,
    job: BlockingJob,
    state: Arc<JobState>,
    reply: oneshot::Sender<Result<BlockingOutput, CaughtPanic>>,
}

impl BlockingCall {
    async fn start(mut self) {
        let permit = tokio::select! {
            biased;
            () = self.reply.closed() => {
                let _entered = marker::enter(self.scope.as_site(), CodePhase::Step);
                return drop(Guarded::new(self.job));
            }
            permit = wait_for_start(&self.containment, &self.scope, &self.state) => permit,
        };
        let thread = std::thread::Builder::new().name("abide-step".into()).stack_size(STACK_BYTES);
        let runtime = Handle::current();
        if let Err(error) = thread.spawn(move || self.run(&runtime, permit)) {
            tracing::warn!(%error, "cannot start a thread for a blocking step");
        }
    }

    fn run(self, runtime: &Handle, _permit: OwnedSemaphorePermit) {
        // Code that comes from `spawn_blocking` may spawn tasks, even in a `Drop`.
        let _runtime = runtime.enter();
        let _watched = self.containment.watch_thread(Arc::default(), ThreadRole::BlockingStep);
        let _entered = marker::enter(self.scope.as_site(), CodePhase::Step);
        let output = match &self.log {
            Some(log) => log.run(|| catch(self.job)),
            None => catch(self.job),
        };
        // The user's value comes back if the step has ended meanwhile.
        drop(Guarded::new(self.reply.send(output)));
    }
}

/// Waits for a thread, and for the end of any hold or postponement that has begun meanwhile.
async fn wait_for_start(containment: &Containment, scope: &HoldScope, state: &JobState) -> OwnedSemaphorePermit {
    loop {
        let permit = wait_for_thread(containment, scope).await;
        if containment.holds().find(|| scope.as_site()).is_none() && state.start() {
            return permit;
        }
        drop(permit);
        sleep(HOLD_CHECK_INTERVAL).await;
    }
}

async fn wait_for_thread(containment: &Containment, scope: &HoldScope) -> OwnedSemaphorePermit {
    let mut acquiring = pin!(containment.0.blocking.of(scope.as_site()).acquire_owned());
    loop {
        if let Ok(permit) = timeout(WARNING_TIME, &mut acquiring).await {
            return permit.expect("the semaphore is never closed");
        }
        let handler = scope.for_all_keys().to_string();
        if containment.warnings().admit(format!("{handler} blocking steps"), crate::clock::system()).is_some() {
            tracing::warn!(
                handler,
                threads = HANDLER_THREADS_MAX,
                "a blocking step still waits for a thread of its handler; if earlier ones hang, restart the node"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::panic::AssertUnwindSafe;
    use std::sync::mpsc;

    use abide_model::hold::{Hold, HoldAction};
    use futures_util::FutureExt as _;
    use futures_util::future::join_all;

    use super::*;
    use crate::containment::watchdog::{SAMPLE_INTERVAL, WatchdogThread};
    use crate::settings::HostSettings;

    /// Starts a blocking step like a flow of `handler`.
    fn start(
        containment: &Containment,
        handler: &str,
        action: impl FnOnce() + Send + 'static,
    ) -> LocalBoxFuture<'static, Option<BlockingOutput>> {
        marker::current().attach();
        let _entered = marker::enter(CodeSite { service: "S", handler, ..CodeSite::default() }, CodePhase::Flow);
        let job: BlockingJob = Box::new(|| {
            action();
            Box::new(())
        });
        containment.run(job, Arc::default())
    }

    /// Asserts that a step of `handler` waits while another handler runs, and that it never runs once it is dropped.
    async fn assert_waits(containment: &Containment, handler: &str) {
        let (report, ran) = oneshot::channel();
        let waiting = start(containment, handler, || report.send(()).unwrap());
        start(containment, "other", || ()).await.unwrap();
        drop(waiting);
        assert!(ran.await.is_err());
    }

    #[tokio::test]
    async fn step_beyond_the_limit_waits_and_spares_other_handlers() {
        let containment = Containment::default();
        let mut gates = Vec::new();
        let mut steps = Vec::new();
        for _ in 0..HANDLER_THREADS_MAX {
            let (gate, opened) = mpsc::channel();
            gates.push(gate);
            steps.push(start(&containment, "busy", move || opened.recv().unwrap()));
        }
        assert_waits(&containment, "busy").await;
        let _unpolled = start(&containment, "busy", || ());
        let last = start(&containment, "busy", || ());
        gates.pop().unwrap().send(()).unwrap();
        last.await.unwrap();
        gates.iter().for_each(|gate| gate.send(()).unwrap());
        assert!(join_all(steps).await.iter().all(Option::is_some));
    }

    #[tokio::test]
    async fn step_of_a_paused_handler_starts_after_the_resume() {
        let containment = Containment::default();
        let scope = HoldScope::parse("S/paused").unwrap();
        containment.holds().add_local(Hold { scope: scope.clone(), ..Hold::default() });
        let step = start(&containment, "paused", || ());
        assert_waits(&containment, "paused").await;
        containment.remove_local(&HoldAction::Resume(scope));
        step.await.unwrap();
    }

    #[tokio::test]
    async fn action_may_use_the_runtime_of_its_flow_or_its_own() {
        let step = start(&Containment::default(), "bridge", || {
            Handle::current().block_on(tokio::spawn(async {})).unwrap();
            tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(async {});
        });
        step.await.unwrap();
    }

    #[tokio::test]
    async fn action_that_hangs_is_reported_and_not_held() {
        let settings = HostSettings { stuck_after: Duration::from_millis(5), ..HostSettings::default() };
        let _watchdog = WatchdogThread::start(&settings).unwrap();
        let containment = &settings.containment;
        let (gate, opened) = mpsc::channel();
        let step = start(containment, "hanging", move || opened.recv().unwrap());
        let reported = async {
            while containment.slow_calls().is_empty() {
                sleep(SAMPLE_INTERVAL).await;
            }
        };
        timeout(Duration::from_secs(60), reported).await.unwrap();
        assert_eq!(containment.slow_calls()[0].site.handler, "hanging");
        assert_eq!(containment.holds().own(), []);
        gate.send(()).unwrap();
        step.await.unwrap();
    }

    #[tokio::test]
    async fn panic_of_an_action_continues_in_its_flow() {
        let step = start(&Containment::default(), "faulty", || panic!("on request"));
        let panic = AssertUnwindSafe(step).catch_unwind().await.unwrap_err();
        assert_eq!(panic.downcast_ref::<String>().unwrap(), "on request");
    }
}
