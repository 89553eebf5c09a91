//! Records the limits that traffic with a peer reached recently, for operators.

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

/// A reached limit is reported for this long, so that polling observes it.
const REPORT_TIME: Duration = Duration::from_secs(10);

/// The expected duration of a request. Each class has its own limits, so one cannot starve another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestClass {
    /// Answered immediately.
    Immediate,
    /// Answered soon, unless it is queued.
    Work,
    /// May wait for days.
    Long,
}

/// A limit on the traffic to one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    Frames,
    /// Pending requests of one class.
    Requests(RequestClass),
}

#[derive(Default)]
pub(crate) struct LastRefusal(Mutex<Option<Instant>>);

impl LastRefusal {
    pub(crate) fn note(&self) {
        *self.0.lock().expect("the lock is not poisoned") = Some(Instant::now());
    }

    pub(crate) fn is_recent(&self) -> bool {
        let last = *self.0.lock().expect("the lock is not poisoned");
        last.is_some_and(|last| last.elapsed() < REPORT_TIME)
    }
}
