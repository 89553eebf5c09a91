//! Marks the thread while it runs code that an earlier attempt of its flow has run.

mod subscriber;

use std::cell::Cell;

use abide_model::protocol::Header;
use tracing::dispatcher::DefaultGuard;

pub use subscriber::note_abide_subscriber;

thread_local! {
    static IS_REPLAYED: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether this thread runs code of a flow that an earlier attempt has already run.
///
/// Abide drops the records of the crates `metrics` and `tracing` in such code. Use this function to do the same for
/// another library. It returns `false` in turns, in the actions of steps, and while the thread panics.
///
/// The result differs between attempts, so it must not influence the operations, state or result of a flow.
///
/// ```
/// if !abide_sdk::is_replaying() {
///     eprintln!("the order is paid");
/// }
/// ```
#[must_use]
#[inline]
pub fn is_replaying() -> bool {
    // A panic hook may log, and the panic is new even if the code is not.
    IS_REPLAYED.get() && !std::thread::panicking()
}

/// Marks the code on this thread as replayed until it is dropped, or until [`end`].
pub(crate) struct ReplayedCode {
    was_replayed: bool,
    _subscriber: Option<DefaultGuard>,
}

/// Marks the replayed code of one attempt.
#[derive(Default)]
pub(crate) struct ReplayMarker {
    subscriber: subscriber::LazySubscriber,
}

impl ReplayMarker {
    /// `headers` are those of the flow's request.
    pub(crate) fn enter(&mut self, headers: &[Header]) -> ReplayedCode {
        let subscriber = self.subscriber.install(headers);
        ReplayedCode { was_replayed: IS_REPLAYED.replace(true), _subscriber: subscriber }
    }
}

impl Drop for ReplayedCode {
    fn drop(&mut self) {
        IS_REPLAYED.set(self.was_replayed);
    }
}

/// Marks the rest of the current poll as new code.
pub(crate) fn end() {
    IS_REPLAYED.set(false);
}
