//! The results that the code has not seen yet.
//!
//! A result stays here for as long as no operation waits for it. Some stay for good, such as the timers of timeouts that
//! the code has dropped. A search therefore passes each result only once: it enters the result into an index, and moves
//! the *frontier* behind it. An operation that begins later finds its result in that index, and *recalls* it.

use std::collections::{BTreeSet, VecDeque};

use abide_model::protocol::{Code, Notification, NotificationId, NotificationResult, RawMessage, SIGNAL_CANCEL, Void};

use super::ascending::AscendingMap;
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

/// The position of an event in journal order. It stays valid while other events come and go.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Place {
    arrival: i64,
    /// Orders the local steps that were placed before this arrival. The arrival itself has the highest rank.
    rank: u64,
}

impl Place {
    const FIRST: Self = Self { arrival: i64::MIN, rank: 0 };

    fn of_arrival(arrival: i64) -> Self {
        Self { arrival, rank: u64::MAX }
    }
}

#[derive(Default)]
pub(super) struct PendingResults {
    events: AscendingMap<Place, ResultEvent>,
    next_arrival: i64,
    /// No search has passed the events from here on.
    frontier: Place,
    /// The events before the frontier.
    passed: BTreeSet<(NotificationId, Place)>,
    /// A part of `passed`. It has the first event of each notification that an operation waits for, and may have others.
    recalled: BTreeSet<Place>,
    /// The cancellations among `events`.
    cancels: BTreeSet<Place>,
    /// The steps whose results have no position in the journal yet.
    local: VecDeque<LocalStep>,
}

impl PendingResults {
    pub(super) fn push(&mut self, event: ResultEvent) {
        self.insert(Place::of_arrival(self.next_arrival), event);
        self.next_arrival += 1;
    }

    #[cfg(feature = "sqlx")]
    pub(super) fn push_front(&mut self, event: ResultEvent) {
        let first = self.events.iter().next().map_or(self.next_arrival, |(place, _)| place.arrival);
        self.insert(Place::of_arrival(first - 1), event);
    }

    fn insert(&mut self, place: Place, event: ResultEvent) {
        if event.is_cancel() {
            self.cancels.insert(place);
        }
        if place < self.frontier {
            self.passed.insert((event.on.clone(), place));
            self.recalled.insert(place);
        }
        self.events.insert(place, event);
    }

    pub(super) fn push_local(&mut self, step: LocalStep) {
        self.local.push_back(step);
    }

    /// Visits all events. The path of every result uses [`PendingResults::find_on`] instead.
    pub(super) fn find(&self, mut is_wanted: impl FnMut(&ResultEvent) -> bool) -> Option<Place> {
        self.events().find(|(_, event)| is_wanted(event)).map(|(place, _)| place)
    }

    /// Returns the first event of the notification `on`. It visits the events from the frontier up to that one.
    pub(super) fn find_on(&self, on: &NotificationId) -> Option<Place> {
        if self.events.is_empty() {
            return None;
        }
        let find_ahead = || self.events.iter_from(self.frontier).find(|(_, event)| event.on == *on);
        self.first_passed(on).or_else(|| find_ahead().map(|(place, _)| place))
    }

    fn first_passed(&self, on: &NotificationId) -> Option<Place> {
        if self.passed.is_empty() {
            return None;
        }
        let (found, place) = self.passed.range((on.clone(), Place::FIRST)..).next()?;
        (found == on).then_some(*place)
    }

    /// Makes a passed event of `on` visible to [`PendingResults::next`]. Call it when an operation begins.
    pub(super) fn recall(&mut self, on: &NotificationId) {
        if let Some(place) = self.first_passed(on) {
            self.recalled.insert(place);
        }
    }

    /// Moves the frontier to the event of `on`, or past all events, so that [`PendingResults::find_on`] visits no others.
    pub(super) fn seek(&mut self, on: &NotificationId, ops: &Operations) {
        if self.first_passed(on).is_none() {
            self.pass_until(ops, |event| event.on == *on);
        }
    }

    /// Passes the leading events that no operation waits for, so that [`PendingResults::next`] does not visit them again.
    pub(super) fn pass_unrequested(&mut self, ops: &Operations) {
        let is_requested = |event: &ResultEvent| ops.pending_on(&event.on).is_some();
        while self.recalled.first().is_some_and(|place| !self.events.get(*place).is_some_and(is_requested)) {
            self.recalled.pop_first();
        }
        self.pass_until(ops, is_requested);
    }

    fn pass_until(&mut self, ops: &Operations, is_goal: impl Fn(&ResultEvent) -> bool) {
        if self.events.is_empty() {
            return;
        }
        for (place, event) in self.events.iter_from(self.frontier) {
            if is_goal(event) {
                self.frontier = place;
                return;
            }
            self.passed.insert((event.on.clone(), place));
            if ops.pending_on(&event.on).is_some() {
                self.recalled.insert(place);
            }
        }
        self.frontier = self.end();
    }

    /// Returns a place after all events, and before all that will arrive.
    fn end(&self) -> Place {
        Place { arrival: self.next_arrival, rank: 0 }
    }

    /// Iterates from `first` on over the events that operations wait for, with the staging positions of those operations.
    fn requested(&self, first: Place, ops: &Operations) -> impl Iterator<Item = (Place, u64)> {
        let recalled = self.recalled.range(first..).filter_map(|place| Some((*place, self.events.get(*place)?)));
        let events = recalled.chain(self.events.iter_from(self.frontier.max(first)));
        events.filter_map(|(place, event)| Some((place, ops.staged_at(&event.on)?)))
    }

    pub(super) fn find_local(&self, is_wanted: impl FnMut(&LocalStep) -> bool) -> Option<usize> {
        self.local.iter().position(is_wanted)
    }

    pub(super) fn get(&self, place: Place) -> Option<&ResultEvent> {
        self.events.get(place)
    }

    pub(super) fn is_cancel(&self, place: Place) -> bool {
        self.cancels.contains(&place)
    }

    pub(super) fn has_cancel(&self) -> bool {
        !self.cancels.is_empty()
    }

    /// Iterates over the journal indices of the cancellations.
    pub(super) fn cancel_indices(&self) -> impl Iterator<Item = u32> {
        self.cancels.iter().filter_map(|place| Some(self.events.get(*place)?.index))
    }

    /// Iterates over the events in journal order.
    pub(super) fn events(&self) -> impl Iterator<Item = (Place, &ResultEvent)> {
        self.events.iter()
    }

    pub(super) fn remove(&mut self, place: Place) -> Option<ResultEvent> {
        let event = self.events.remove(place)?;
        self.cancels.remove(&place);
        if place < self.frontier {
            self.passed.remove(&(event.on.clone(), place));
            self.recalled.remove(&place);
            // Another operation may wait for the next signal of this name.
            self.recall(&event.on);
        }
        Some(event)
    }

    pub(super) fn remove_local(&mut self, place: usize) -> Option<LocalStep> {
        self.local.remove(place)
    }

    /// Returns the place of the next event to reveal, if any.
    ///
    /// Events that the code has not requested yet are skipped. If a local step's result has no journal position yet,
    /// events of later operations wait for that step.
    #[inline]
    pub(super) fn next(&self, ops: &Operations) -> Option<Place> {
        if self.events.is_empty() {
            return None;
        }
        let requested = self.requested(Place::FIRST, ops).next();
        // A cancellation interrupts awaited operations, so it waits until there is one.
        let cancel = self.cancels.first().copied().filter(|_| ops.is_blocked());
        match requested {
            Some((place, at)) if cancel.is_none_or(|cancel| place < cancel) => {
                self.precedes_local_steps(at).then_some(place)
            }
            _ => cancel,
        }
    }

    /// Like [`PendingResults::next`], among the events that pass a cancellation while a shield defers it.
    pub(super) fn next_in_shield(&self, ops: &Operations) -> Option<Place> {
        let continues = |place| self.events.get(place).is_some_and(|event| ops.continues_in_shield(&event.on));
        let (place, at) = self.requested(Place::FIRST, ops).find(|(place, _)| continues(*place))?;
        self.precedes_local_steps(at).then_some(place)
    }

    fn precedes_local_steps(&self, staged_at: u64) -> bool {
        self.local.front().is_none_or(|step| staged_at <= step.staged_at)
    }

    /// Assigns `flush` to the local steps that have none.
    pub(super) fn flushed(&mut self, flush: u64) {
        for step in self.local.iter_mut().rev().take_while(|step| step.flush.is_none()) {
            step.flush = Some(flush);
        }
    }

    /// Gives the local steps up to the flush `committed` their positions among the events.
    pub(super) fn committed(&mut self, committed: u64, ops: &Operations) {
        // The steps ascend in staging order, so each search continues the previous one.
        let mut searched = Place::FIRST;
        while self.local.front().is_some_and(|step| step.flush.is_some_and(|flush| flush <= committed)) {
            let Some(step) = self.local.pop_front() else { return };
            // The results of later commands follow the step in the journal, so a replay sees them after it too.
            let later = self.requested(searched, ops).find(|(_, at)| *at > step.staged_at);
            if let Some((later, _)) = later {
                self.insert(Place { rank: step.staged_at, ..later }, step.event);
                searched = later;
            } else {
                self.push(step.event);
                searched = self.end();
            }
        }
    }
}

#[cfg(test)]
mod tests;
