//! Checks that marks stay, keep their order and appear once, and that unique values differ.

use std::collections::{BTreeMap, BTreeSet};

use super::evidence::ClientEvidence;
use super::{BreachList, ClientPromise};
use crate::history::{BinderAction, BinderMark, ClientReply, KEYS};

pub(super) fn check_origins(evidence: &ClientEvidence, found: &mut BreachList) {
    for seen in &evidence.views {
        let is_requested = |mark: &BinderMark| {
            evidence.history.get(mark.operation()).is_some_and(|writer| {
                let is_relayed = writer.parts[0].action == BinderAction::Relay { to: seen.key };
                let is_direct = writer.action_on(seen.key).is_some_and(BinderAction::leaves_mark);
                (is_direct || is_relayed) && writer.start() < seen.trip.end
            })
        };
        if !seen.view.marks.iter().all(is_requested) {
            found.add(ClientPromise::Once, "a response holds a write that no client requested", &[seen.id]);
        }
    }
}

pub(super) fn check(evidence: &ClientEvidence, found: &mut BreachList) {
    for key in 0..KEYS {
        check_readable(evidence, key, found);
        check_lives(evidence, key, found);
    }
    for (id, operation) in evidence.operations() {
        if let Some(copy) = evidence.copies(id).find(|copy| *copy < id && evidence.has_run(*copy))
            && evidence.has_run(id)
        {
            found.add(ClientPromise::Once, "two requests with one idempotency key ran", &[copy, id]);
        }
        for trip in &operation.trips {
            let ClientReply::Done(views) = &trip.reply else { continue };
            let mut names = BTreeSet::new();
            if !views.iter().filter_map(|view| view.name.as_ref()).all(|name| names.insert(name)) {
                found.add(ClientPromise::Unique, "a transaction saw one unique value on two keys", &[id]);
            }
        }
    }
}

fn check_readable(evidence: &ClientEvidence, key: usize, found: &mut BreachList) {
    let mut written = evidence.first_seen[key].clone();
    for (id, operation) in evidence.operations() {
        if operation.action_on(key).is_some_and(BinderAction::leaves_mark) {
            // One visible part of a transaction proves all others.
            written.insert(BinderMark::Ran(id), evidence.ran_at(id));
        }
    }
    for seen in evidence.views.iter().filter(|seen| seen.key == key) {
        let marks: BTreeSet<_> = seen.view.marks.iter().collect();
        for (mark, written_at) in &written {
            let id = mark.operation();
            if *written_at < seen.fresh_at
                && !marks.contains(mark)
                && !evidence.may_be_removed(key, *mark, seen.trip.end)
            {
                found.add(ClientPromise::Readable, "a later response lacks a write", &[id, seen.id]);
            }
        }
    }
}

/// A *life* of a key lasts until its removal. Its first mark identifies it, and its marks only grow.
fn check_lives(evidence: &ClientEvidence, key: usize, found: &mut BreachList) {
    let mut longest_views = BTreeMap::new();
    for seen in evidence.views.iter().filter(|seen| seen.key == key) {
        let Some(first) = seen.view.marks.first() else { continue };
        let longest = longest_views.entry(first).or_insert(seen);
        if seen.view.marks.starts_with(&longest.view.marks) {
            *longest = seen;
        } else if !longest.view.marks.starts_with(&seen.view.marks) {
            found.add(ClientPromise::Ordered, "two responses disagree on the writes", &[longest.id, seen.id]);
        }
    }
    let mut known = BTreeSet::new();
    for seen in longest_views.values() {
        let mut earlier_ids = Vec::new();
        for mark in &seen.view.marks {
            if !known.insert(mark) {
                found.add(ClientPromise::Once, "a write ran twice", &[mark.operation(), seen.id]);
            }
            let BinderMark::Ran(id) = *mark else { continue };
            let operation = &evidence.history[id];
            // A message has an order only among the messages of its sender.
            let shares_queue =
                |other: usize| operation.action_on(key).is_some() || evidence.history[other].parts == operation.parts;
            if let Some(other) = earlier_ids.iter().find(|it| evidence.is_queued_before(id, **it) && shares_queue(**it))
            {
                found.add(ClientPromise::Ordered, "a later request overtook an earlier one", &[id, *other, seen.id]);
            }
            earlier_ids.push(id);
        }
    }
}
