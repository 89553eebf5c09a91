//! Checks the writes that may change nothing. They leave no mark, so each seen label needs a write that explains it.

use super::evidence::{ClientEvidence, SeenView};
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark, KEYS};

pub(super) fn check(evidence: &ClientEvidence, found: &mut BreachList) {
    for key in 0..KEYS {
        let writers: Vec<_> = evidence
            .operations()
            .filter(|(_, it)| matches!(it.action_on(key), Some(BinderAction::Label(_))) && it.may_have_run())
            .map(|(id, _)| id)
            .collect();
        for seen in evidence.views.iter().filter(|seen| seen.key == key) {
            let label = seen.view.label.map(BinderAction::Label);
            let is_source = |id: &usize| {
                let writer = &evidence.history[*id];
                writer.action_on(key) == label && writer.start() < seen.trip.end && !is_removed(evidence, *id, seen)
            };
            let sources: Vec<_> = writers.iter().copied().filter(is_source).collect();
            if label.is_some() && sources.is_empty() {
                found.add(ClientPromise::Erased, "a response holds a removed or refused label", &[seen.id]);
                continue;
            }
            let is_missed = |id: &usize| match label {
                Some(_) => sources.iter().all(|source| evidence.is_queued_before(*source, *id)),
                None => !evidence.may_be_removed(key, BinderMark::Ran(*id), seen.trip.end),
            };
            for id in writers.iter().copied().filter(is_missed) {
                if evidence.ran_at(id) < seen.fresh_at {
                    found.add(ClientPromise::Readable, "a later response lacks a label", &[id, seen.id]);
                } else if evidence.is_audit(seen) && evidence.must_run(id) {
                    found.add(ClientPromise::Runs, "an accepted label was never set", &[id]);
                }
            }
        }
    }
}

fn is_removed(evidence: &ClientEvidence, id: usize, seen: &SeenView) -> bool {
    let mut removals = evidence.removals[seen.key].iter();
    removals.any(|removal| removal.confirmed_at < seen.fresh_at && evidence.is_queued_before(id, removal.id))
}
