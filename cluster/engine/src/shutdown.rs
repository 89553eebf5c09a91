//! Requests a node's tasks to stop.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Poll, Waker};

use tokio::sync::Notify;

/// A stop request that all clones share. It cannot be withdrawn.
#[derive(Clone, Debug, Default)]
pub struct Stop(Arc<StopState>);

#[derive(Debug, Default)]
struct StopState {
    is_requested: AtomicBool,
    notify: Notify,
}

impl Stop {
    pub fn request(&self) {
        self.0.is_requested.store(true, Ordering::SeqCst);
        self.0.notify.notify_waiters();
    }

    #[inline]
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.0.is_requested.load(Ordering::SeqCst)
    }

    /// Waits for the request, or returns at once if it was already made.
    pub async fn requested(&self) {
        // This future exists before the flag is read, so it misses no request.
        let mut notified = pin!(self.0.notify.notified());
        let mut registered: Option<Waker> = None;
        poll_fn(|cx| {
            if self.is_requested() {
                return Poll::Ready(());
            }
            // Every connection polls this several times per request, and `notified` takes a lock that all share.
            if registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
                return Poll::Pending;
            }
            registered = Some(cx.waker().clone());
            notified.as_mut().poll(cx)
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn request_reaches_current_and_later_waiters() {
        let stop = Stop::default();
        assert!(!stop.is_requested());
        let waiting = tokio::spawn({
            let stop = stop.clone();
            async move { stop.requested().await }
        });
        tokio::task::yield_now().await;
        stop.request();
        stop.request();
        waiting.await.unwrap();
        stop.requested().await;
        assert!(stop.is_requested());
    }

    #[test]
    fn waiter_that_moves_to_another_task_wakes_that_task() {
        struct WakeFlag(AtomicBool);

        impl std::task::Wake for WakeFlag {
            fn wake(self: Arc<Self>) {
                self.0.store(true, Ordering::SeqCst);
            }
        }

        let stop = Stop::default();
        let mut waiting = pin!(stop.requested());
        let flag = Arc::new(WakeFlag(AtomicBool::new(false)));
        let second = Waker::from(Arc::clone(&flag));
        for waker in [Waker::noop(), &second, &second] {
            assert!(waiting.as_mut().poll(&mut std::task::Context::from_waker(waker)).is_pending());
        }
        stop.request();
        assert!(flag.0.load(Ordering::SeqCst));
    }
}
