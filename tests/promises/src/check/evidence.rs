//! The facts that follow from a history. `Duration::MAX` is the time of an event that no response proves.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::history::{
    BinderAction, BinderMark, BinderView, ClientOperation, ClientReply, Eraser, KEYS, KeyedAction, PREFIXED_KEYS,
    RequestMode, RoundTrip,
};

/// The error of a due time on equal clocks, from rounding and drift.
const CLOCK_ERROR: Duration = Duration::from_millis(20);

/// A view in the response to the operation `id`.
pub(super) struct SeenView<'a> {
    pub(super) id: usize,
    pub(super) key: usize,
    pub(super) view: &'a BinderView,
    pub(super) trip: &'a RoundTrip,
    /// The view is no older than this. A retry may return the result of the first request.
    pub(super) fresh_at: Duration,
}

/// A deletion or an erasure, which took effect between `start` and `end`, if at all.
pub(super) struct KeyRemoval {
    pub(super) id: usize,
    pub(super) start: Duration,
    pub(super) end: Duration,
    /// The time from which the key is known to be removed.
    pub(super) confirmed_at: Duration,
    pub(super) erases: bool,
}

pub(super) struct ClientEvidence<'a> {
    pub(super) history: &'a [ClientOperation],
    /// The largest error of a due time.
    pub(super) tolerance: Duration,
    pub(super) views: Vec<SeenView<'a>>,
    pub(super) removals: [Vec<KeyRemoval>; KEYS],
    /// The end of the first response with each mark.
    pub(super) first_seen: [BTreeMap<BinderMark, Duration>; KEYS],
}

impl<'a> ClientEvidence<'a> {
    pub(super) fn collect(history: &'a [ClientOperation], clock_skew: Duration) -> Self {
        let mut evidence = Self {
            history,
            tolerance: clock_skew + CLOCK_ERROR,
            views: Vec::new(),
            removals: Default::default(),
            first_seen: Default::default(),
        };
        for (id, operation) in history.iter().enumerate() {
            evidence.add_views(id, operation);
            if operation.parts[0].action.removes() && operation.may_have_run() {
                evidence.add_removal(id, operation);
            }
        }
        evidence
    }

    fn add_views(&mut self, id: usize, operation: &'a ClientOperation) {
        for trip in &operation.trips {
            let ClientReply::Done(views) = &trip.reply else { continue };
            for (&KeyedAction { key, action }, view) in operation.parts.iter().zip(views) {
                let fresh_at =
                    if matches!(action, BinderAction::Fetch(_)) { Duration::ZERO } else { operation.start() };
                self.views.push(SeenView { id, key, view, trip, fresh_at });
                for mark in &view.marks {
                    let first = self.first_seen[key].entry(*mark).or_insert(trip.end);
                    *first = trip.end.min(*first);
                }
            }
        }
    }

    fn add_removal(&mut self, id: usize, operation: &ClientOperation) {
        let KeyedAction { key: target, action } = operation.parts[0];
        let last = operation
            .trips
            .iter()
            .find(|trip| trip.reply.is_success() || matches!(trip.reply, ClientReply::Withheld | ClientReply::Gone));
        // An operator's request has no idempotency key, so a lost one may still start another erasure.
        let may_recur =
            action.is_by_operator() && operation.trips.iter().any(|trip| trip.reply == ClientReply::Unknown);
        let end = last.filter(|_| !may_recur).map_or(Duration::MAX, |trip| trip.end);
        let keys = if matches!(action, BinderAction::ErasePrefix(_)) { PREFIXED_KEYS } else { target..target + 1 };
        for key in keys {
            // Only the result of the handler proves that its erasure has reached the other keys.
            let travels = key != target && action == BinderAction::ErasePrefix(Eraser::Handler);
            self.removals[key].push(KeyRemoval {
                id,
                start: operation.start(),
                end: if travels { operation.acknowledged_at() } else { end },
                confirmed_at: operation.acknowledged_at(),
                erases: action != BinderAction::Delete,
            });
        }
    }

    pub(super) fn operations(&self) -> impl Iterator<Item = (usize, &'a ClientOperation)> + use<'a> {
        self.history.iter().enumerate()
    }

    pub(super) fn is_audit(&self, seen: &SeenView) -> bool {
        seen.id + 1 == self.history.len()
    }

    pub(super) fn seen_at(&self, key: usize, mark: BinderMark) -> Duration {
        self.first_seen[key].get(&mark).copied().unwrap_or(Duration::MAX)
    }

    /// Returns the time by which the operation had committed.
    pub(super) fn ran_at(&self, id: usize) -> Duration {
        let operation = &self.history[id];
        let returned_at = if operation.mode == RequestMode::Call { operation.acknowledged_at() } else { Duration::MAX };
        (0..KEYS).map(|key| self.seen_at(key, BinderMark::Ran(id))).fold(returned_at, Duration::min)
    }

    pub(super) fn has_run(&self, id: usize) -> bool {
        self.ran_at(id) < Duration::MAX
    }

    /// Returns the time before which the mark must not be written.
    pub(super) fn earliest(&self, mark: BinderMark) -> Duration {
        let operation = &self.history[mark.operation()];
        let timer_delay = match mark {
            BinderMark::Ran(_) => Duration::ZERO,
            BinderMark::Fired(_) => operation.parts[0].action.timer_delay().unwrap_or_default(),
        };
        operation.start()
            + operation.delay().saturating_sub(self.tolerance)
            + timer_delay.saturating_sub(self.tolerance)
    }

    /// Returns whether a removal explains that `key` lacks the mark at `until`. A deletion spares pending work.
    pub(super) fn may_be_removed(&self, key: usize, mark: BinderMark, until: Duration) -> bool {
        self.removals[key].iter().any(|removal| {
            let exposed_at = if removal.erases { self.history[mark.operation()].start() } else { self.earliest(mark) };
            removal.end > exposed_at && removal.start < until
        })
    }

    /// Returns the operation `id` and those with the same idempotency key.
    pub(super) fn copies(&self, id: usize) -> impl Iterator<Item = usize> {
        let key = self.history[id].idempotency_key;
        (0..self.history.len())
            .filter(move |other| *other == id || (key.is_some() && self.history[*other].idempotency_key == key))
    }

    /// Returns whether `first` was in its key's queue before the operation `second` could be.
    pub(super) fn is_queued_before(&self, first: usize, second: usize) -> bool {
        let operation = &self.history[first];
        let Some(trip) = operation.acknowledgement() else { return false };
        let is_queued = match operation.mode {
            // It frees its key before it writes, so only its result orders it.
            RequestMode::Send if matches!(operation.parts[0].action, BinderAction::AwaitTurn(_)) => false,
            RequestMode::Call => true,
            // A transaction reaches its keys one by one, and a shared flow takes no key.
            RequestMode::Send => {
                !operation.is_transaction() && !matches!(operation.parts[0].action, BinderAction::TimeOut(_))
            }
            RequestMode::SendAfter(_) => false,
        };
        let start = self.history[second].start();
        let is_earlier_item =
            trip.start == start && first < second && operation.parts[0].key == self.history[second].parts[0].key;
        is_queued && (trip.end < start || is_earlier_item)
    }

    /// Returns whether the operation was accepted, and no other request gives a cause to drop it.
    pub(super) fn must_run(&self, id: usize) -> bool {
        let operation = &self.history[id];
        let may_be_removed =
            |key| self.copies(id).any(|copy| self.may_be_removed(key, BinderMark::Ran(copy), Duration::MAX));
        operation.acknowledgement().is_some()
            && !operation.must_fail()
            && !self.has_rival(id, ClientOperation::may_have_run)
            && !self.may_lose_access(id, operation.start())
            && !operation.parts.iter().any(|part| may_be_removed(part.key))
    }

    /// Returns whether a key of the operation may have passed to another user after `since`.
    fn may_lose_access(&self, id: usize, since: Duration) -> bool {
        let operation = &self.history[id];
        self.operations().any(|(other_id, other)| {
            let KeyedAction { key, action: BinderAction::HandOver(owner) } = other.parts[0] else { return false };
            !operation.user.has_access(owner)
                && operation.action_on(key).is_some()
                && other.may_have_run()
                && self.ran_at(other_id) > since
        })
    }

    /// Returns whether an operation that `counts` claims the same unique value for another key.
    pub(super) fn has_rival(&self, id: usize, counts: fn(&ClientOperation) -> bool) -> bool {
        let mut claims = self.history[id].parts.iter().filter(|part| matches!(part.action, BinderAction::Claim(_)));
        claims.any(|claim| {
            let mut parts = self.history.iter().filter(|other| counts(other)).flat_map(|other| &other.parts);
            parts.any(|part| part.action == claim.action && part.key != claim.key)
        })
    }
}
