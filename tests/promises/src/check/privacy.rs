//! Checks that responses hold no erased data, and none that their caller must not see.

use super::evidence::{ClientEvidence, KeyRemoval, SeenView};
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark};

pub(super) fn check(evidence: &ClientEvidence, found: &mut BreachList) {
    for seen in &evidence.views {
        let earlier = evidence.removals[seen.key].iter().filter(|removal| removal.confirmed_at < seen.trip.start);
        for removal in earlier {
            check_removal(evidence, seen, removal, found);
        }
        check_access(evidence, seen, found);
    }
}

fn check_removal(evidence: &ClientEvidence, seen: &SeenView, removal: &KeyRemoval, found: &mut BreachList) {
    let may_be_stored = seen.fresh_at < removal.confirmed_at;
    for mark in &seen.view.marks {
        let id = mark.operation();
        let writer = &evidence.history[id];
        let ids = [id, removal.id, seen.id];
        if evidence.seen_at(seen.key, *mark) < removal.start {
            if !may_be_stored {
                found.add(ClientPromise::Erased, "a new request returned removed data", &ids);
            } else if removal.erases {
                found.add(ClientPromise::Erased, "a repeated request returned erased data", &ids);
            }
            return;
        }
        // An operation on several keys gives its data to this one only when it commits.
        let is_direct = !writer.is_transaction() && writer.action_on(seen.key).is_some();
        let is_queued = is_direct && writer.acknowledged_at() < removal.start;
        if removal.erases && (is_queued || evidence.ran_at(id) < removal.start) {
            found.add(ClientPromise::Erased, "work from before an erasure outlived it", &ids);
        }
    }
}

fn check_access(evidence: &ClientEvidence, seen: &SeenView, found: &mut BreachList) {
    let Some(exclusion) = find_exclusion(evidence, seen) else { return };
    let reader = &evidence.history[seen.id];
    let has_later_data = seen.view.marks.last() != Some(&BinderMark::Ran(exclusion));
    // Access to a new object under the same key gives no right to the old one.
    let excluded_at = evidence.ran_at(exclusion);
    let later_removals = evidence.removals[seen.key].iter().filter(|removal| removal.start > excluded_at);
    let deadline = later_removals.map(|removal| removal.confirmed_at).fold(seen.trip.end, Ord::min);
    let may_have_regained = evidence.operations().any(|(id, other)| {
        matches!(other.action_on(seen.key), Some(BinderAction::HandOver(owner)) if reader.user.has_access(owner))
            && other.may_have_run()
            && other.start() < deadline
            && evidence.ran_at(id) > evidence.history[exclusion].start()
            && !seen.view.marks.contains(&BinderMark::Ran(id))
    });
    if has_later_data && !may_have_regained {
        let summary = "a response holds data written after its caller lost access";
        found.add(ClientPromise::Private, summary, &[exclusion, seen.id]);
    }
}

/// Returns the view's last change of owner, if it excludes the user who received the view.
fn find_exclusion(evidence: &ClientEvidence, seen: &SeenView) -> Option<usize> {
    for id in seen.view.marks.iter().rev().map(|mark| mark.operation()) {
        if let BinderAction::HandOver(owner) = evidence.history[id].parts[0].action {
            return (!evidence.history[seen.id].user.has_access(owner)).then_some(id);
        }
    }
    None
}
