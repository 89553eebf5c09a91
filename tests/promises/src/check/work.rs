//! Checks that sends, messages and timeouts run, and not before their time.

use std::time::Duration;

use super::evidence::ClientEvidence;
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark};

pub(super) fn check(evidence: &ClientEvidence, found: &mut BreachList) {
    for id in 0..evidence.history.len() {
        if evidence.ran_at(id) < evidence.earliest(BinderMark::Ran(id)) {
            found.add(ClientPromise::Due, "a delayed send ran early", &[id]);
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
}

fn check_accepted(evidence: &ClientEvidence, id: usize, found: &mut BreachList) {
    let operation = &evidence.history[id];
    let action = operation.parts[0].action;
    if evidence.has_run(id) {
        let receiver = if let BinderAction::Relay { to } = action { Some(to) } else { None };
        let keys = operation.parts.iter().filter(|part| part.action.leaves_mark()).map(|part| part.key);
        let is_missing = |key| {
            evidence.seen_at(key, BinderMark::Ran(id)) == Duration::MAX
                && !evidence.may_be_removed(key, BinderMark::Ran(id), Duration::MAX)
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
