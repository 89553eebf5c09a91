//! Finds the messages and transactions that a repair undoes on only one side.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::cause::InvocationStep;
use super::spool::RecordSpool;
use crate::error::CliError;

/// Messages and parts of transactions of restored objects that are kept in memory.
const LINKS_MAX: usize = 200_000;

/// One end of a message or a transaction.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ObjectLink {
    pub(crate) kind: LinkKind,
    pub(crate) key: String,
    /// The handler that ran on `key`.
    pub(crate) handler: String,
    /// The id of the message, or of the transaction.
    pub(crate) invocation_id: String,
    /// The target of a sent message, or the invocation that sent a received one.
    pub(crate) other: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum LinkKind {
    Sent,
    Received,
    Transaction,
}

/// A link with the facts that a plan does not show.
#[derive(Serialize, Deserialize)]
pub(super) struct LinkRecord {
    pub(super) link: ObjectLink,
    pub(super) receiver: Option<LinkReceiver>,
    /// As [`InvocationStep::parts`].
    parts: usize,
}

#[derive(Serialize, Deserialize)]
pub(super) struct LinkReceiver {
    pub(super) service: String,
    pub(super) key: String,
}

/// The links of all selected keys. They wait in a file, because the restored keys are known only after the replay.
pub(super) struct ObjectLinks(RecordSpool<LinkRecord>);

pub(super) struct CrossingLinks {
    pub(super) records: Vec<LinkRecord>,
    /// Whether later links were not checked.
    pub(super) is_cut: bool,
}

impl ObjectLinks {
    pub(super) fn new() -> Result<Self, CliError> {
        RecordSpool::new().map(Self)
    }

    pub(super) fn add(&mut self, step: &InvocationStep) -> Result<(), CliError> {
        let InvocationStep { object, cause, parts, .. } = step;
        let record = |kind, id: &String, other| {
            let key = object.key.clone();
            let link = ObjectLink { kind, key, handler: cause.handler.clone(), invocation_id: id.clone(), other };
            LinkRecord { link, receiver: None, parts: *parts }
        };
        for send in &step.sends {
            let (Some(id), Some(target)) = (send.id(), &send.target) else { continue };
            let receiver = target.object().map(|to| LinkReceiver { service: to.service, key: to.key });
            self.0
                .push(&LinkRecord { receiver, ..record(LinkKind::Sent, &id.to_string(), Some(target.to_string())) })?;
        }
        if let Some(transaction) = &cause.transaction {
            self.0.push(&record(LinkKind::Transaction, transaction, None))?;
        } else if let (Some(id), Some(_)) = (&cause.invocation_id, cause.invoked_by.as_ref().filter(|_| step.writes)) {
            self.0.push(&record(LinkKind::Received, id, cause.invoked_by.clone()))?;
        }
        Ok(())
    }

    /// Returns one link for each message and transaction that has both a restored end and another one.
    pub(super) fn crossing(self, is_restored: impl Fn(&str) -> bool) -> Result<CrossingLinks, CliError> {
        let mut own = self.0.read()?.filter(|record| record.as_ref().map_or(true, |it| is_restored(&it.link.key)));
        let mut records = own.by_ref().take(LINKS_MAX).collect::<Result<Vec<_>, _>>()?;
        let is_cut = own.next().is_some();
        let mut sent = BTreeSet::new();
        let mut received = BTreeSet::new();
        let mut missing_parts = BTreeMap::<String, isize>::new();
        for LinkRecord { link, parts, .. } in &records {
            let id = link.invocation_id.clone();
            match link.kind {
                LinkKind::Sent => drop(sent.insert(id)),
                LinkKind::Transaction => *missing_parts.entry(id).or_default() += parts.cast_signed() - 1,
                LinkKind::Received => drop(received.insert(id)),
            }
        }
        let mut listed = BTreeSet::new();
        records.retain(|LinkRecord { link, .. }| {
            let is_inside = match link.kind {
                // A message that has not run yet will still change its receiver after the repair.
                LinkKind::Sent => received.contains(&link.invocation_id),
                LinkKind::Received => sent.contains(&link.invocation_id),
                LinkKind::Transaction => missing_parts[&link.invocation_id] == 0,
            };
            !is_inside && listed.insert(link.invocation_id.clone())
        });
        Ok(CrossingLinks { records, is_cut })
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::ObjectId;

    use super::*;
    use crate::state::past::cause::ChangeCause;

    #[test]
    fn links_of_other_keys_do_not_count_against_the_limit() {
        let step = |key: &str| InvocationStep {
            object: ObjectId { service: "S".to_owned(), key: key.to_owned() },
            cause: ChangeCause { transaction: Some(key.to_owned()), ..ChangeCause::default() },
            writes: true,
            sends: Vec::new(),
            parts: 2,
        };
        let mut links = ObjectLinks::new().unwrap();
        let busy = step("busy");
        (0..LINKS_MAX).for_each(|_| links.add(&busy).unwrap());
        links.add(&step("ada")).unwrap();
        let crossing = links.crossing(|key| key == "ada").unwrap();
        assert_eq!((crossing.records.len(), crossing.is_cut), (1, false));
    }
}
