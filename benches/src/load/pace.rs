//! Schedules the calls of an open loop.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Calls that are due but not yet sent. All callers share it on one thread.
#[derive(Clone, Default)]
pub(crate) struct Due(Rc<Inner>);

#[derive(Default)]
struct Inner {
    calls: RefCell<VecDeque<Instant>>,
    more: Notify,
}

impl Due {
    /// Waits for the next call and returns its due time.
    pub(crate) async fn next(&self) -> Instant {
        loop {
            if let Some(at) = self.0.calls.borrow_mut().pop_front() {
                return at;
            }
            self.0.more.notified().await;
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.calls.borrow().is_empty()
    }

    pub(crate) fn take(&self) -> VecDeque<Instant> {
        std::mem::take(&mut *self.0.calls.borrow_mut())
    }

    pub(crate) async fn fill(self, calls: UnboundedReceiver<Instant>) {
        self.fill_in_bursts(calls, 1).await;
    }

    /// Makes `calls` calls due at each of the `times`.
    pub(crate) async fn fill_in_bursts(self, mut times: UnboundedReceiver<Instant>, calls: u32) {
        while let Some(at) = times.recv().await {
            for _ in 0..calls {
                self.0.calls.borrow_mut().push_back(at);
                self.0.more.notify_one();
            }
        }
    }
}

/// Emits `rate` evenly spaced due times per second from `start` to `end`. Uses its own thread because Tokio's
/// millisecond timer is too coarse.
pub(crate) fn metronome(rate: f64, start: Instant, end: Instant) -> UnboundedReceiver<Instant> {
    let (sender, receiver) = unbounded_channel();
    let beat = move |sender: UnboundedSender<Instant>| {
        for number in 0_u32.. {
            let due = start + Duration::from_secs_f64(f64::from(number) / rate);
            if due >= end {
                return;
            }
            let wait = due.saturating_duration_since(Instant::now());
            if !wait.is_zero() {
                std::thread::sleep(wait);
            }
            if sender.send(due).is_err() {
                return;
            }
        }
    };
    std::thread::Builder::new()
        .name("bench-metronome".into())
        .spawn(move || beat(sender))
        .expect("the system can start a thread");
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn metronome_emits_each_call_once_on_schedule() {
        let start = Instant::now();
        let mut calls = metronome(1_000.0, start, start + Duration::from_millis(50));
        let mut last = start;
        let mut count = 0;
        while let Some(due) = calls.recv().await {
            assert!(due >= last && Instant::now() >= due);
            (last, count) = (due, count + 1);
        }
        assert_eq!(count, 50);
    }
}
