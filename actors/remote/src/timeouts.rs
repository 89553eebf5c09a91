//! The inactivity and abort timeouts of a request (service protocol §3.5).
//!
//! A request waits several times for each step. One timer serves all these waits, and moves only when it fires early.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};

use crate::exchange::Exchange;
use crate::manifest::{AttemptSettings, Defaults};
use crate::silent::{SilenceGuard, SilentRequest};

/// Maximum time that a handler gets to suspend before its silence is reported.
const SUSPEND_TIME_MAX: Duration = Duration::from_secs(5);
/// A longer timeout is shortened to these 30 years, because its deadline could overflow.
const TIMEOUT_MAX: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);
const FROZEN_HINT: &str = "an earlier connection ended in silence, so the process may be frozen";

#[derive(Default)]
pub(crate) struct RequestTimeouts {
    /// Absent until the request waits again.
    silence: Option<RequestSilence>,
    timer: LazyTimer,
}

/// One wait for the deployment.
struct RequestSilence {
    began_at: Instant,
    /// The last activity in either direction.
    since: Instant,
    phase: SilencePhase,
    listing: Option<SilenceGuard>,
}

#[derive(Clone, Copy)]
enum SilencePhase {
    /// The request is open.
    Open,
    /// The request has ended, so the handler should suspend.
    Closed {
        report_at: Instant,
        abort_at: Instant,
    },
    Reported {
        abort_at: Instant,
    },
}

impl RequestTimeouts {
    /// Records that the deployment has sent something.
    pub(crate) fn restart(&mut self) {
        self.silence = None;
    }

    /// Returns for how long the deployment has sent nothing.
    pub(crate) fn waited(&self) -> Duration {
        self.silence.as_ref().map_or(Duration::ZERO, |silence| silence.began_at.elapsed())
    }

    /// Ends the request after the inactivity timeout, and is ready after the abort timeout that follows. Call it
    /// whenever the response has nothing to read. Sending to the deployment counts as activity.
    pub(crate) fn poll(&mut self, exchange: &Exchange, hint: &'static str, cx: &mut Context<'_>) -> Poll<()> {
        let AttemptSettings { inactivity, abort, .. } = exchange.settings;
        let silence = self.silence.get_or_insert_with(|| RequestSilence::begin(exchange));
        loop {
            match silence.phase {
                SilencePhase::Open => {
                    ready!(self.timer.poll_until(after(silence.since, inactivity), cx));
                    if let Some(sent_at) = exchange.outbox.sent_at().filter(|at| *at > silence.since) {
                        silence.since = sent_at;
                        continue;
                    }
                    exchange.outbox.close();
                    // The next poll sends the end of the request.
                    cx.waker().wake_by_ref();
                    silence.phase = SilencePhase::closed(Instant::now(), inactivity.min(SUSPEND_TIME_MAX), abort);
                }
                SilencePhase::Closed { report_at, abort_at } => {
                    ready!(self.timer.poll_until(report_at, cx));
                    silence.listing.get_or_insert_with(|| list(exchange, silence.since, hint));
                    silence.phase = SilencePhase::Reported { abort_at };
                }
                SilencePhase::Reported { abort_at } => return self.timer.poll_until(abort_at, cx),
            }
        }
    }
}

impl RequestSilence {
    fn begin(exchange: &Exchange) -> Self {
        let AttemptSettings { inactivity, abort, .. } = exchange.settings;
        let now = Instant::now();
        let phase = if inactivity.is_zero() {
            // This value only asks for immediate suspensions, so it is no measure for the length of a step.
            SilencePhase::closed(now, Defaults::default().inactivity, abort)
        } else if exchange.outbox.is_closed() {
            SilencePhase::closed(now, inactivity, abort)
        } else {
            SilencePhase::Open
        };

        // A ping ends each retry before its own silence would be reported.
        let is_frozen = exchange.endpoint.seems_frozen.load(Ordering::Relaxed);
        let listing = is_frozen.then(|| list(exchange, now, FROZEN_HINT));
        Self { began_at: now, since: now, phase, listing }
    }
}

impl SilencePhase {
    /// `patience` is the time until the report.
    fn closed(now: Instant, patience: Duration, abort: Duration) -> Self {
        Self::Closed { report_at: after(now, patience.min(abort)), abort_at: after(now, abort) }
    }
}

fn after(start: Instant, timeout: Duration) -> Instant {
    start + timeout.min(TIMEOUT_MAX)
}

/// Shows the request to operators until the guard is dropped.
fn list(exchange: &Exchange, since: Instant, hint: &'static str) -> SilenceGuard {
    exchange.endpoint.silent.add(SilentRequest { route: Arc::clone(&exchange.route), id: exchange.id, since, hint })
}

/// A timer that stays registered while its deadline moves into the future.
#[derive(Default)]
struct LazyTimer(Option<Pin<Box<Sleep>>>);

impl LazyTimer {
    fn poll_until(&mut self, deadline: Instant, cx: &mut Context<'_>) -> Poll<()> {
        let timer = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if timer.deadline() > deadline {
            timer.as_mut().reset(deadline);
        }
        loop {
            ready!(timer.as_mut().poll(cx));
            if timer.deadline() == deadline {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Waker;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timer_fires_at_its_latest_deadline_in_either_direction() {
        for (first, latest) in [(10, 30), (30, 10)] {
            let start = Instant::now();
            let [first, latest] = [first, latest].map(|seconds| start + Duration::from_secs(seconds));
            let mut timer = LazyTimer::default();
            assert!(timer.poll_until(first, &mut Context::from_waker(Waker::noop())).is_pending());

            poll_fn(|cx| timer.poll_until(latest, cx)).await;

            assert_eq!(Instant::now(), latest);
        }
    }
}
