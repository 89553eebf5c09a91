//! Finds the messages and transactions that a repair undoes on only one side.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::id::ObjectId;
use serde::Serialize;

use super::cause::InvocationStep;

/// Messages and parts of transactions that are kept in memory.
const LINKS_MAX: usize = 200_000;

/// One end of a message or a transaction.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct ObjectLink {
    pub(crate) kind: LinkKind,
    pub(crate) key: String,
    /// The handler that ran on `key`.
    pub(crate) handler: String,
    /// The id of the message, or of the transaction.
    pub(crate) invocation_id: String,
    /// The target of a sent message, or the invocation that sent a received one.
    pub(crate) other: Option<String>,
    #[serde(skip)]
    pub(super) receiver: Option<ObjectId>,
    /// As [`InvocationStep::parts`].
    #[serde(skip)]
    parts: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LinkKind {
    Sent,
    Received,
    Transaction,
}

#[derive(Default)]
pub(super) struct ObjectLinks {
    links: Vec<ObjectLink>,
    /// Whether later links were dropped.
    pub(super) is_cut: bool,
}

impl ObjectLinks {
    pub(super) fn add(&mut self, step: &InvocationStep) {
        let InvocationStep { object, cause, parts, .. } = step;
        let link = |kind, id: &String, other| ObjectLink {
            kind,
            key: object.key.clone(),
            handler: cause.handler.clone(),
            invocation_id: id.clone(),
            other,
            receiver: None,
            parts: *parts,
        };
        for send in &step.sends {
            let (Some(id), Some(target)) = (send.id(), &send.target) else { continue };
            let sent = link(LinkKind::Sent, &id.to_string(), Some(target.to_string()));
            self.links.push(ObjectLink { receiver: target.object(), ..sent });
        }
        if let Some(transaction) = &cause.transaction {
            self.links.push(link(LinkKind::Transaction, transaction, None));
        } else if let (Some(id), Some(_)) = (&cause.invocation_id, cause.invoked_by.as_ref().filter(|_| step.writes)) {
            self.links.push(link(LinkKind::Received, id, cause.invoked_by.clone()));
        }
        self.is_cut |= self.links.len() > LINKS_MAX;
        self.links.truncate(LINKS_MAX);
    }

    /// Returns one link for each message and transaction that has both a restored end and another one.
    pub(super) fn crossing(mut self, is_restored: impl Fn(&str) -> bool) -> Vec<ObjectLink> {
        self.links.retain(|link| is_restored(&link.key));
        let mut sent = BTreeSet::new();
        let mut received = BTreeSet::new();
        let mut missing_parts = BTreeMap::<String, isize>::new();
        for link in &self.links {
            let id = link.invocation_id.clone();
            match link.kind {
                LinkKind::Sent => drop(sent.insert(id)),
                LinkKind::Transaction => *missing_parts.entry(id).or_default() += link.parts.cast_signed() - 1,
                LinkKind::Received => drop(received.insert(id)),
            }
        }
        let mut listed = BTreeSet::new();
        self.links.retain(|link| {
            let is_inside = match link.kind {
                // A message that has not run yet will still change its receiver after the repair.
                LinkKind::Sent => received.contains(&link.invocation_id),
                LinkKind::Received => sent.contains(&link.invocation_id),
                LinkKind::Transaction => missing_parts[&link.invocation_id] == 0,
            };
            !is_inside && listed.insert(link.invocation_id.clone())
        });
        self.links
    }
}
