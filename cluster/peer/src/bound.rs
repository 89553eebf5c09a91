//! Records the limits that traffic with a peer reached recently, for operators.

use std::{
    sync::Mutex,
    time::{Duration, Instant},
};

use crate::places::Lasts;

/// So long it is told that a bound was reached: longer than it takes to look, and to look again.
const TOLD_FOR: Duration = Duration::from_secs(10);

/// Something that is bounded between two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Frames that wait to be written.
    Frames,
    /// Requests that wait for their answers, by how long these may take.
    Requests(Lasts),
}

/// When something last had no room.
#[derive(Default)]
pub(crate) struct LastRefusal(Mutex<Option<Instant>>);

impl LastRefusal {
    pub(crate) fn note(&self) {
        *self.0.lock().expect("nothing panics while it holds the lock") = Some(Instant::now());
    }

    pub(crate) fn is_recent(&self) -> bool {
        let last = *self.0.lock().expect("nothing panics while it holds the lock");
        last.is_some_and(|last| last.elapsed() < TOLD_FOR)
    }
}
