//! Gives the routes of WebSockets time for their cleanup at a stop.
//!
//! axum runs such a route in a task of its own, whose end the listener cannot see. It sees only when the route
//! drops its socket, and many routes do that before their cleanup. Every route therefore gets a minimum time.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

/// Time that every route has after its socket has closed.
const CLEANUP_TIME_MIN: Duration = Duration::from_secs(1);
/// The same for a route that still holds its socket. It must fit into the 5 s that a node allows for its listeners.
const CLEANUP_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) struct SocketCleanups {
    /// Each receiver is a [`CleanupGuard`].
    guards: watch::Sender<()>,
    last_close: Mutex<Option<Instant>>,
}

/// A part of a connection's stream. After an upgrade, it lives until the route drops its socket.
pub(super) struct CleanupGuard {
    _receiver: watch::Receiver<()>,
}

impl SocketCleanups {
    pub(super) fn new() -> Self {
        Self { guards: watch::Sender::new(()), last_close: Mutex::new(None) }
    }

    pub(super) fn guard(&self) -> CleanupGuard {
        CleanupGuard { _receiver: self.guards.subscribe() }
    }

    /// Records that a route's socket has closed, so that its cleanup can begin.
    pub(super) fn note_close(&self) {
        *self.last_close.lock().unwrap_or_else(PoisonError::into_inner) = Some(Instant::now());
    }

    /// Waits for the routes whose sockets have closed recently. Call it after all connections have ended.
    pub(super) async fn finish(&self) {
        let last_close = *self.last_close.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(last_close) = last_close else { return };

        sleep_until(last_close + CLEANUP_TIME_MIN).await;
        if timeout_at(last_close + CLEANUP_TIME_MAX, self.guards.closed()).await.is_err() {
            tracing::warn!(
                target: "abide_node::listener::cleanup",
                routes = self.guards.receiver_count(),
                "abandoning routes that still hold their closed WebSockets; end a route when `recv` reports the close"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    /// Returns the virtual time that a stop waits if the route drops its socket after `held`.
    async fn wait_for_route(held: Duration) -> Duration {
        let cleanups = SocketCleanups::new();
        let guard = cleanups.guard();
        tokio::spawn(async move {
            sleep(held).await;
            drop(guard);
        });

        let begun = Instant::now();
        cleanups.note_close();
        cleanups.finish().await;
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn stop_after_a_close_waits_for_the_route_within_its_limits() {
        assert_eq!(wait_for_route(Duration::ZERO).await, CLEANUP_TIME_MIN);
        assert_eq!(wait_for_route(2 * CLEANUP_TIME_MIN).await, 2 * CLEANUP_TIME_MIN);
        assert_eq!(wait_for_route(10 * CLEANUP_TIME_MAX).await, CLEANUP_TIME_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn stop_without_a_recent_close_does_not_wait() {
        let cleanups = SocketCleanups::new();
        let _guard = cleanups.guard();
        let begun = Instant::now();
        cleanups.finish().await;

        cleanups.note_close();
        sleep(CLEANUP_TIME_MAX).await;
        cleanups.finish().await;
        assert_eq!(begun.elapsed(), CLEANUP_TIME_MAX);
    }
}
