//! Checks that timers fire, but neither early nor after their cancellation.

use std::collections::BTreeMap;
use std::time::Duration;

use super::evidence::{ClientEvidence, SeenView};
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark, KeyedAction, TICKS, TimerSlot};

/// The time that a running leader may take to queue a due timer.
const LATENESS_MAX: Duration = Duration::from_millis(250);
/// The most consecutive writes that may overtake a late timer. A new leader may run a few before it finds the timer.
const OVERTAKES_MAX: usize = 3;

pub(super) fn check(evidence: &ClientEvidence, found: &mut BreachList) {
    for (id, operation) in evidence.operations() {
        let KeyedAction { key, action } = operation.parts[0];
        if action.timer_delay().is_none() {
            continue;
        }
        let fired_at = evidence.seen_at(key, BinderMark::Fired(id));
        if fired_at < evidence.earliest(BinderMark::Fired(id)) {
            found.add(ClientPromise::Due, "a timer fired early", &[id]);
        } else if fired_at == Duration::MAX && must_fire(evidence, id) {
            found.add(ClientPromise::Fires, "a timer never fired", &[id]);
        }
    }
    for seen in &evidence.views {
        check_view(evidence, seen, found);
        check_ticks(evidence, seen, found);
    }
}

/// Checks the runs of the repeating timer. A removal clears both the marks and the ticks, and must end the timer.
fn check_ticks(evidence: &ClientEvidence, seen: &SeenView, found: &mut BreachList) {
    let ticks = &seen.view.ticks;
    let sets_timer = |id: &usize| evidence.history[*id].action_on(seen.key) == Some(BinderAction::SetRepeatingTimer);
    let Some(setter) = seen.view.marks.iter().map(|mark| mark.operation()).find(sets_timer) else {
        if !ticks.is_empty() {
            found.add(ClientPromise::Due, "a repeating timer outlived its object", &[seen.id]);
        }
        return;
    };

    if !ticks.is_sorted_by(|earlier, later| earlier < later) {
        found.add(ClientPromise::Once, "a repeating timer ran twice for one time", &[setter, seen.id]);
    }
    if ticks.len() > TICKS {
        found.add(ClientPromise::Due, "a cancelled repeating timer ran", &[setter, seen.id]);
    } else if ticks.len() < TICKS && evidence.is_audit(seen) {
        found.add(ClientPromise::Fires, "a repeating timer stopped", &[setter]);
    }
}

/// Returns whether the timer was set, and no request can have ended it. This also covers the timers of deleted objects.
fn must_fire(evidence: &ClientEvidence, setter: usize) -> bool {
    let operation = &evidence.history[setter];
    let KeyedAction { key, action } = operation.parts[0];
    let may_be_cancelled = evidence.operations().any(|(id, other)| {
        id != setter
            && other.action_on(key).is_some_and(|other| other.timer_slot() == action.timer_slot())
            && other.may_have_run()
            && evidence.ran_at(id) > operation.start()
    });
    evidence.has_run(setter)
        && !may_be_cancelled
        && !evidence.may_be_removed(key, BinderMark::Fired(setter), Duration::MAX)
}

fn check_view(evidence: &ClientEvidence, seen: &SeenView, found: &mut BreachList) {
    let action = |id: usize| evidence.history[id].parts[0].action;
    let has_fired = |id| evidence.seen_at(seen.key, BinderMark::Fired(id)) < Duration::MAX;
    let marks = &seen.view.marks;
    // The position of the last operation on each slot.
    let mut latest = BTreeMap::new();
    for (position, mark) in marks.iter().enumerate() {
        let id = mark.operation();
        let Some(slot) = action(id).timer_slot() else { continue };
        if *mark == BinderMark::Fired(id) {
            let last = latest.get(&slot).map_or(id, |last: &usize| marks[*last].operation());
            if slot != TimerSlot::Unnamed && last != id {
                found.add(ClientPromise::Due, "a replaced named timer fired", &[id, last]);
            }
        } else if let Some(previous) = latest.insert(slot, position) {
            let setter = marks[previous].operation();
            if !has_fired(setter) {
                if is_overdue(evidence, setter, &marks[previous..=position]) {
                    found.add(ClientPromise::Fires, "a timer was long overdue at its cancellation", &[setter, id]);
                }
            } else if evidence.ran_at(id) < evidence.earliest(BinderMark::Fired(setter)) {
                found.add(ClientPromise::Due, "a cancelled timer fired", &[setter, id]);
            }
        }
    }
    for position in latest.into_values() {
        let id = marks[position].operation();
        let is_silent = action(id).timer_delay().is_some() && !has_fired(id);
        if is_silent && (evidence.is_audit(seen) || is_overdue(evidence, id, &marks[position..])) {
            found.add(ClientPromise::Fires, "a timer never fired", &[id]);
        }
    }
}

/// Returns whether `marks` show that the key kept working after the timer was due. Time alone proves nothing, because
/// the key may have had no leader.
fn is_overdue(evidence: &ClientEvidence, setter: usize, marks: &[BinderMark]) -> bool {
    let KeyedAction { key, action } = evidence.history[setter].parts[0];
    let Some(delay) = action.timer_delay() else { return false };
    let mut since = evidence.ran_at(setter) + delay + evidence.tolerance + LATENESS_MAX;
    let mut overtakes = 0;
    for mark in marks {
        if evidence.earliest(*mark) > since {
            since = evidence.seen_at(key, *mark);
            overtakes += 1;
        }
    }
    overtakes > OVERTAKES_MAX
}
