//! Checks that sends, messages, timers and timeouts run, and not before their time.

use std::time::Duration;

use super::evidence::{ClientEvidence, SeenView};
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark, KeyedAction, RequestMode};

/// The error of a due time on equal clocks, from rounding and drift.
const CLOCK_ERROR: Duration = Duration::from_millis(20);

pub(super) fn check(evidence: &ClientEvidence, clock_skew: Duration, found: &mut BreachList) {
    let tolerance = clock_skew + CLOCK_ERROR;
    for (id, operation) in evidence.operations() {
        let KeyedAction { key, action } = operation.parts[0];
        let is_early = |time, delay: Duration| time < operation.start() + delay.saturating_sub(tolerance);
        if matches!(operation.mode, RequestMode::SendAfter(delay) if is_early(evidence.ran_at(id), delay)) {
            found.add(ClientPromise::Due, "a delayed send ran early", &[id]);
        }
        if action.timer_delay().is_some_and(|delay| is_early(evidence.seen_at(key, BinderMark::Fired(id)), delay)) {
            found.add(ClientPromise::Due, "a timer fired early", &[id]);
        }
    }
    if !evidence.views.iter().any(|seen| evidence.is_audit(seen)) {
        let audit = evidence.history.len().checked_sub(1);
        found.add(ClientPromise::Runs, "the audit cannot read the keys", audit.as_slice());
        return;
    }
    for id in 0..evidence.history.len() {
        check_accepted(evidence, id, found);
    }
    for seen in &evidence.views {
        check_timers(evidence, seen, tolerance, found);
    }
}

fn check_accepted(evidence: &ClientEvidence, id: usize, found: &mut BreachList) {
    let operation = &evidence.history[id];
    let action = operation.parts[0].action;
    if evidence.has_run(id) {
        let receiver = if let BinderAction::Relay { to } = action { Some(to) } else { None };
        let keys = operation.parts.iter().filter(|part| part.action.leaves_mark()).map(|part| part.key);
        let is_missing = |key| {
            evidence.seen_at(key, BinderMark::Ran(id)) == Duration::MAX
                && !evidence.may_be_removed(key, operation.start(), Duration::MAX)
        };
        if keys.chain(receiver).any(is_missing) {
            found.add(ClientPromise::Runs, "a message or a part of a committed operation never ran", &[id]);
        }
    } else if operation.parts.iter().any(|part| part.action.leaves_mark())
        && evidence.must_run(id)
        && !evidence.copies(id).any(|copy| evidence.has_run(copy))
    {
        match action {
            BinderAction::TimeOut(_) => found.add(ClientPromise::Fires, "a timeout never fired", &[id]),
            _ if operation.is_transaction() => {
                found.add(ClientPromise::Runs, "an accepted transaction never ran", &[id])
            }
            _ => found.add(ClientPromise::Runs, "an accepted send never ran", &[id]),
        }
    }
}

/// A key has one timer, so each operation on it cancels the previous one.
fn check_timers(evidence: &ClientEvidence, seen: &SeenView, tolerance: Duration, found: &mut BreachList) {
    let has_fired = |id| evidence.seen_at(seen.key, BinderMark::Fired(id)) < Duration::MAX;
    let mut pending = None;
    for mark in &seen.view.marks {
        let BinderMark::Ran(id) = *mark else { continue };
        let operation = &evidence.history[id];
        let action = operation.parts[0].action;
        if action.timer_delay().is_none() && action != BinderAction::CancelTimer {
            continue;
        }
        if let Some(ExpectedTimer { setter, earliest }) = pending
            && evidence.ran_at(id) < earliest
            && has_fired(setter)
        {
            found.add(ClientPromise::Due, "a cancelled timer fired", &[setter, id]);
        }
        let earliest = action.timer_delay().map(|delay| operation.start() + delay.saturating_sub(tolerance));
        pending = earliest.map(|earliest| ExpectedTimer { setter: id, earliest });
    }
    if let Some(ExpectedTimer { setter, .. }) = pending
        && evidence.is_audit(seen)
        && !has_fired(setter)
    {
        found.add(ClientPromise::Fires, "a timer never fired", &[setter]);
    }
}

struct ExpectedTimer {
    setter: usize,
    earliest: Duration,
}
