//! Decides where each unfinished invocation of Restate runs.
//!
//! A key is *busy* while an invocation with a placeholder is unfinished on it. Only a pass lets code start on Restate,
//! and only on a busy key, so no other key changes while the pass reads it.
//!
//! | on Restate | action |
//! |---|---|
//! | a key that is no longer busy | copy its state, move its queue, and open it |
//! | the end of an invocation with a placeholder | copy its result |
//! | a parked invocation with a placeholder, or on a busy key | run it on Restate |
//! | another call on a busy key; a delayed call whose sender has not finished and may cancel it | hold a copy, so that its id is known |
//! | a held call that was cancelled or erased on Abide | kill it |
//! | any other call | copy it |
//! | the original of a call that has ended on Abide | give it the result, because its caller may wait there |
//! | an original that has been cancelled | cancel its copy |
//! | the original of a delayed call, once no started invocation can cancel or await it | kill it |

use std::collections::{HashMap, HashSet};

use abide_model::command::Outcome;
use abide_model::id::InvocationId;
use abide_model::import::{ImportPage, ImportedKey, LinkKind, ListedLink};
use abide_model::protocol::Failure;

use super::restate::invalid;
use super::row::{self, SourceInvocation};
use super::signals::WatchedJournals;
use super::stand_in::Decision;
use super::switch::Catalog;
use crate::error::CliError;

/// The actions of one pass.
#[derive(Default)]
pub(super) struct Actions<'r> {
    pub(super) calls: Vec<&'r SourceInvocation>,
    /// The calls that need a held copy on Abide, because they move later.
    pub(super) waiting: Vec<&'r SourceInvocation>,
    /// The held calls that get a placeholder. The next pass hands them over, unless a cancellation came first.
    pub(super) claimed: Vec<&'r SourceInvocation>,
    /// The parked invocations that run on Restate.
    pub(super) handed_over: Vec<&'r SourceInvocation>,
    pub(super) killed: Vec<&'r SourceInvocation>,
    pub(super) resumed: Vec<InvocationId>,
    pub(super) decisions: HashMap<InvocationId, Decision>,
}

/// The work on both servers, by Restate's ids.
pub(super) struct Situation<'r> {
    pub(super) links: HashMap<InvocationId, &'r ListedLink>,
    pub(super) busy: HashSet<ImportedKey>,
    pub(super) has_started: bool,
    /// The relay keys of the first held calls, which include all that were passed to Restate.
    held: HashSet<String>,
}

impl<'r> Situation<'r> {
    pub(super) fn new(listed: &'r ImportPage, rows: &[SourceInvocation]) -> Result<Self, CliError> {
        let mut situation =
            Self { links: HashMap::new(), busy: HashSet::new(), has_started: false, held: HashSet::new() };
        for link in listed.links.iter().filter(|link| link.row.kind() != LinkKind::Receipt) {
            situation.links.insert(source_id(link)?, link);
        }
        let away: HashSet<_> = listed.keys.iter().filter(|key| !key.is_copied).map(|key| &key.object).collect();
        let started = rows.iter().filter(|row| situation.is_started(row.id)).filter_map(SourceInvocation::object);
        situation.busy = started.filter(|object| away.contains(object)).collect();
        // The rows are no snapshot: they can show a timer from before the end of the invocation that cancelled it.
        situation.has_started = situation.links.keys().any(|id| situation.is_started(*id));
        situation.held = listed.held_calls.iter().filter_map(row::relay_key).collect();
        Ok(situation)
    }

    pub(super) fn is_started(&self, id: InvocationId) -> bool {
        self.links.get(&id).is_some_and(|link| link.row.kind() == LinkKind::Started)
    }

    /// Returns the journals of the started invocations.
    pub(super) fn started_journals(&self, rows: &[SourceInvocation]) -> WatchedJournals {
        let started = self.links.keys().filter(|id| self.is_started(**id));
        let mut journals: WatchedJournals = started.map(|id| (*id, None)).collect();
        journals.extend(rows.iter().filter(|row| self.is_started(row.id)).map(|row| (row.id, Some(row.journal()))));
        journals
    }

    /// Returns the `later` rows, but the originals of copied calls as they were `earlier`.
    ///
    /// Their cancellations would otherwise overtake the signals that started invocations have sent in between.
    pub(super) fn with_arrivals(
        &self,
        earlier: Vec<SourceInvocation>,
        later: Vec<SourceInvocation>,
    ) -> Vec<SourceInvocation> {
        let is_original = |row: &SourceInvocation| self.links.contains_key(&row.id) && !self.is_started(row.id);
        let mut originals: HashMap<_, _> = earlier.into_iter().filter(is_original).map(|row| (row.id, row)).collect();
        let choose = |row: SourceInvocation| {
            originals.remove(&row.id).filter(|old| old.created_at == row.created_at).unwrap_or(row)
        };
        let mut rows: Vec<_> = later.into_iter().map(choose).collect();
        rows.extend(originals.into_values());
        rows
    }

    /// Removes the links of the calls whose originals have been replaced by others with the same ids, and returns them.
    pub(super) fn take_replaced(&mut self, rows: &[SourceInvocation]) -> Vec<&'r ListedLink> {
        let take = |row: &SourceInvocation| {
            let link = &self.links.get(&row.id)?.row;
            let is_replaced = link.kind() != LinkKind::Started && Some(link.source_created_at) != row.created_at;
            is_replaced.then(|| self.links.remove(&row.id))?
        };
        rows.iter().filter_map(take).collect()
    }

    pub(super) fn actions<'s>(&self, rows: &'s [SourceInvocation], catalog: &Catalog) -> Result<Actions<'s>, CliError> {
        let unfinished: HashSet<_> = rows.iter().map(|row| row.id).collect();
        let mut actions = Actions::default();
        for row in rows {
            let link = self.links.get(&row.id);
            let is_busy = row.object().is_some_and(|object| self.busy.contains(&object));
            let is_held = row.idempotency_key.as_ref().is_some_and(|key| self.held.contains(key));
            let sender = row.invoked_by_id.as_deref().and_then(|id| id.parse().ok());
            let has_started_sender = sender.is_some_and(|id| self.is_started(id) && unfinished.contains(&id));
            match link.map(|link| (link.row.kind(), link)) {
                Some((LinkKind::Started, _)) => actions.handed_over.extend(row.is_parked(catalog).then_some(row)),
                _ if row.has_run_code(catalog) => {
                    return Err(CliError::Local(format!(
                        "{} has started on Restate since the switch, so its object may differ between the servers; \
                         let it finish, compare the object, and import again",
                        row.id
                    )));
                }
                Some((LinkKind::Detached, _)) => actions.killed.push(row),
                Some((LinkKind::Copied, _)) if row.is_scheduled() && !self.has_started => actions.killed.push(row),
                Some((LinkKind::Copied, link)) if link.is_unfinished => {}
                Some((LinkKind::Copied, link)) => {
                    let gone =
                        || Outcome::failure(Failure::new(409, "the call was cancelled on Abide, or has expired"));
                    actions.decisions.insert(row.id, Decision::Finished(link.outcome.clone().unwrap_or_else(gone)));
                    actions.resumed.extend(row.is_parked(catalog).then_some(row.id));
                }
                None if row.relayed_id().is_some() && !is_held => actions.killed.push(row),
                Some((LinkKind::Waiting, link)) if !link.is_unfinished => actions.killed.push(row),
                None if is_busy && row.is_parked(catalog) => actions.handed_over.push(row),
                Some(_) if is_busy && row.is_parked(catalog) => actions.claimed.push(row),
                _ if is_busy || (row.is_due_later() && has_started_sender) => {
                    actions.waiting.extend((link.is_none() && row.relayed_id().is_none()).then_some(row));
                }
                _ => actions.calls.push(row),
            }
        }
        // Timers move last, so they need a held copy while an earlier call of this pass may cancel them.
        if actions.calls.iter().any(|row| !row.is_due_later()) {
            let timers = actions.calls.iter().filter(|row| row.is_due_later() && !self.links.contains_key(&row.id));
            actions.waiting.extend(timers);
        }
        Ok(actions)
    }
}

pub(super) fn source_id(link: &ListedLink) -> Result<InvocationId, CliError> {
    link.row.source_id.parse().map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timer_beside_a_call_that_can_run_gets_a_held_copy_first() {
        let row = |unique, status: &str| -> SourceInvocation {
            let id = InvocationId { partition_key: abide_model::id::PartitionKey(1), unique };
            let row = serde_json::json!({
                "id": id.to_string(), "status": status, "start_at": u64::MAX, "created_at": 1,
                "service": "Mail", "handler": "send", "kind": "service", "retention_ms": 0, "journal_retention_ms": 0,
            });
            serde_json::from_value(row).unwrap()
        };
        let situation = Situation { links: [].into(), busy: [].into(), has_started: false, held: [].into() };
        let rows = [row(1, "scheduled"), row(2, "pending")];
        let actions = situation.actions(&rows, &Catalog::default()).unwrap();
        assert_eq!(Vec::from_iter(actions.waiting.iter().map(|row| row.id)), [rows[0].id]);
        assert_eq!(actions.calls.len(), 2);
        assert!(situation.actions(&rows[..1], &Catalog::default()).unwrap().waiting.is_empty());
    }
}
