//! Counts the callers that wait for a result, so that a stopping node can answer them first.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_model::command::Form;

/// A stop waits for two groups of callers: those that it finds, and those that arrive while it waits for them.
const GROUPS: usize = 2;

#[derive(Default)]
pub(crate) struct WaitingCallers {
    /// Each caller of a turn holds a clone of its group's token.
    turns: [Arc<()>; GROUPS],
    /// The same for the callers of flows, and for those that have attached.
    flows: [Arc<()>; GROUPS],
    /// The number of groups that accept no further callers.
    closed: AtomicUsize,
}

/// Counts as a waiting caller until it is dropped.
#[derive(Default)]
pub(crate) struct WaitingCaller {
    _token: Option<Arc<()>>,
}

impl WaitingCallers {
    #[inline]
    pub(crate) fn enter(&self, form: Form) -> WaitingCaller {
        let group = self.closed.load(Ordering::Relaxed);
        WaitingCaller { _token: self.tokens(form).get(group).cloned() }
    }

    /// Puts later callers into the next group, if there is one. A node under load would otherwise always have callers.
    pub(crate) fn close_group(&self) {
        self.closed.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of callers in the closed groups that wait for an invocation of this form.
    pub(crate) fn count(&self, form: Form) -> usize {
        let closed = self.tokens(form).iter().take(self.closed.load(Ordering::Relaxed));
        closed.map(|token| Arc::strong_count(token) - 1).sum()
    }

    fn tokens(&self, form: Form) -> &[Arc<()>] {
        if form == Form::Turn { &self.turns } else { &self.flows }
    }
}
