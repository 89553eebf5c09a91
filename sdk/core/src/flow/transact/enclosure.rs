//! Tracks the combinators that are polling the current future.

use std::cell::Cell;

thread_local! {
    static CURRENT: Cell<Enclosure> = const { Cell::new(Enclosure::None) };
}

/// Among nested combinators, the later variant counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::flow) enum Enclosure {
    None,
    /// Polls all its futures in a fixed order.
    Join,
    /// May drop a future before its end.
    Race,
}

/// Restores the outer enclosure when dropped, also while a panic unwinds.
pub(in crate::flow) struct EnclosureGuard(Enclosure);

impl Enclosure {
    pub(super) fn current() -> Self {
        CURRENT.get()
    }

    pub(in crate::flow) fn enter(self) -> EnclosureGuard {
        EnclosureGuard(CURRENT.replace(self.max(Self::current())))
    }
}

impl Drop for EnclosureGuard {
    fn drop(&mut self) {
        CURRENT.set(self.0);
    }
}
