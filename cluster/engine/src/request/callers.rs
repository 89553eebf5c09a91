//! Counts the callers that wait for a result, so that a stopping node can answer them first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Default)]
pub(crate) struct WaitingCallers {
    /// Each counted caller holds a clone.
    token: Arc<()>,
    is_closed: AtomicBool,
}

/// Counts as a waiting caller until it is dropped.
#[derive(Default)]
pub(crate) struct WaitingCaller {
    _token: Option<Arc<()>>,
}

impl WaitingCallers {
    #[inline]
    pub(crate) fn enter(&self) -> WaitingCaller {
        let is_counted = !self.is_closed.load(Ordering::Relaxed);
        WaitingCaller { _token: is_counted.then(|| Arc::clone(&self.token)) }
    }

    /// Counts no later callers. A node under load would otherwise always have some.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> usize {
        Arc::strong_count(&self.token) - 1
    }
}
