//! The results that the code has not seen yet.

use std::collections::VecDeque;

use abide_model::protocol::{Code, Notification, NotificationId, NotificationResult, RawMessage, SIGNAL_CANCEL, Void};

use super::operations::{OpId, OpResult, Operations};

/// A result to be revealed.
pub(super) struct ResultEvent {
    pub(super) on: NotificationId,
    pub(super) code: Code,
    pub(super) result: OpResult,
    /// The index of its entry. It is `u32::MAX` for a step of this attempt.
    pub(super) index: u32,
    /// Whether the result was left in the store.
    pub(super) is_unloaded: bool,
}

impl ResultEvent {
    pub(super) fn decode(index: u32, message: &RawMessage) -> Result<Self, String> {
        let Notification { id, result } = message.decode().map_err(|error| error.to_string())?;
        let on = id.ok_or_else(|| format!("{} without an id", message.code))?;
        let result = match result {
            Some(NotificationResult::Failure(failure)) => Err(failure),
            Some(result) => Ok(result),
            None => Ok(NotificationResult::Void(Void {})),
        };
        Ok(Self { on, code: message.code, result, index, is_unloaded: false })
    }

    pub(super) fn is_cancel(&self) -> bool {
        self.on == NotificationId::SignalIndex(SIGNAL_CANCEL)
    }
}

/// A step that this attempt ran and whose result is not revealed yet.
pub(super) struct LocalStep {
    pub(super) op: OpId,
    pub(super) staged_at: u64,
    /// Number of the flush that carries it.
    pub(super) flush: Option<u64>,
    pub(super) event: ResultEvent,
}

#[derive(Default)]
pub(super) struct PendingResults {
    /// In journal order.
    events: VecDeque<ResultEvent>,
    /// The steps whose results have no position in the journal yet.
    local: VecDeque<LocalStep>,
    /// The number of cancellations among `events`.
    cancels: usize,
}

impl PendingResults {
    pub(super) fn push(&mut self, event: ResultEvent) {
        self.cancels += usize::from(event.is_cancel());
        self.events.push_back(event);
    }

    #[cfg(feature = "sqlx")]
    pub(super) fn push_front(&mut self, event: ResultEvent) {
        self.cancels += usize::from(event.is_cancel());
        self.events.push_front(event);
    }

    pub(super) fn push_local(&mut self, step: LocalStep) {
        self.local.push_back(step);
    }

    pub(super) fn find(&self, is_wanted: impl FnMut(&ResultEvent) -> bool) -> Option<usize> {
        self.events.iter().position(is_wanted)
    }

    pub(super) fn find_local(&self, is_wanted: impl FnMut(&LocalStep) -> bool) -> Option<usize> {
        self.local.iter().position(is_wanted)
    }

    pub(super) fn is_cancel(&self, place: usize) -> bool {
        self.events[place].is_cancel()
    }

    pub(super) fn has_cancel(&self) -> bool {
        self.cancels > 0
    }

    /// Iterates over the events in journal order.
    pub(super) fn events(&self) -> impl Iterator<Item = &ResultEvent> {
        self.events.iter()
    }

    pub(super) fn remove(&mut self, place: usize) -> Option<ResultEvent> {
        let event = self.events.remove(place)?;
        self.cancels -= usize::from(event.is_cancel());
        Some(event)
    }

    pub(super) fn remove_local(&mut self, place: usize) -> Option<LocalStep> {
        self.local.remove(place)
    }

    /// Returns the place of the next event to reveal, if any.
    ///
    /// Events that the code has not requested yet are skipped. If a local step's result has no journal position yet,
    /// events of later operations wait for that step.
    pub(super) fn next(&self, ops: &Operations) -> Option<usize> {
        let unplaced = self.local.front().map(|step| step.staged_at);
        for (place, event) in self.events.iter().enumerate() {
            if event.is_cancel() {
                // A cancellation interrupts awaited operations, so it waits until there is one.
                if ops.is_blocked() {
                    return Some(place);
                }
            } else if let Some(at) = ops.staged_at(&event.on) {
                return unplaced.is_none_or(|step| at <= step).then_some(place);
            }
        }
        None
    }

    /// Like [`PendingResults::next`], among the events that pass a cancellation while a shield defers it.
    pub(super) fn next_in_shield(&self, ops: &Operations) -> Option<usize> {
        let unplaced = self.local.front().map(|step| step.staged_at);
        let place = self.find(|event| ops.continues_in_shield(&event.on))?;
        let at = ops.staged_at(&self.events[place].on)?;
        unplaced.is_none_or(|step| at <= step).then_some(place)
    }

    /// Assigns `flush` to the local steps that have none.
    pub(super) fn flushed(&mut self, flush: u64) {
        for step in &mut self.local {
            step.flush.get_or_insert(flush);
        }
    }

    /// Gives the local steps up to the flush `committed` their positions among the events.
    pub(super) fn committed(&mut self, committed: u64, ops: &Operations) {
        while self.local.front().is_some_and(|step| step.flush.is_some_and(|flush| flush <= committed)) {
            let Some(step) = self.local.pop_front() else { return };
            // The results of later commands follow the step in the journal, so a replay sees them after it too.
            let later = |event: &ResultEvent| ops.staged_at(&event.on).is_some_and(|at| at > step.staged_at);
            let place = self.find(later).unwrap_or(self.events.len());
            self.events.insert(place, step.event);
        }
    }
}
