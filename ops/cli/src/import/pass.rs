//! Compares the unfinished invocations of both servers, and moves what is safe to move.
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
use std::time::Duration;

use abide_model::command::{Access, Invoke, Outcome};
use abide_model::id::InvocationId;
use abide_model::import::{ImportAction, ImportPage, ImportedKey, LinkKind, ListedLink};
use abide_model::protocol::Failure;
use serde::{Deserialize, Serialize};

use super::copy::{Copier, LOOKUPS_PER_QUERY, unknown_result};
use super::relay::Relay;
use super::restate::{Restate, in_parallel, invalid, sql_list};
use super::row::{self, InvocationSummary, SELECT_INVOCATIONS, SourceInvocation};
use super::signals::{self, WatchedJournal, WatchedJournals};
use super::stand_in::{Decision, StandIn};
use super::switch::Catalog;
use super::{MovedCounts, courier, lookup};
use crate::error::CliError;

/// The command keeps about 1 KiB for each unfinished invocation.
const UNFINISHED_MAX: usize = 2_000_000;
/// The checks whether the stand-in has pinned an invocation. A later pass continues after the last one.
const PIN_CHECKS: usize = 10;
const PIN_CHECK_INTERVAL: Duration = Duration::from_millis(25);
const KILLS_PER_REDRAW: usize = 1_000;
/// Time after which a second query must confirm that an invocation has ended without a trace.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(3);

/// The work that remains on Restate.
#[derive(Serialize)]
pub(super) struct Remainder {
    pub(super) started: Vec<InvocationSummary>,
    /// The originals of calls that run on Abide. Restate waits for their results.
    pub(super) forwarded: Vec<InvocationSummary>,
    /// The number of other unfinished invocations.
    pub(super) waiting: usize,
    /// The sources of Restate's Kafka subscriptions.
    pub(super) subscriptions: Vec<String>,
    /// Whether the pass has done something, so that the next one may find more.
    #[serde(skip)]
    pub(super) is_changing: bool,
}

impl Remainder {
    pub(super) fn is_empty(&self) -> bool {
        self.started.is_empty() && self.forwarded.is_empty() && self.waiting == 0 && self.subscriptions.is_empty()
    }
}

pub(super) fn unfinished(restate: &Restate) -> Result<Vec<SourceInvocation>, CliError> {
    let mut rows = Vec::new();
    restate.for_each(&format!("{SELECT_INVOCATIONS} WHERE status <> 'completed'"), |row: SourceInvocation| {
        if row.lacks_due_time() {
            return Err(invalid(format!("the delayed call {} has no due time", row.id)));
        }
        if rows.len() == UNFINISHED_MAX {
            return Err(CliError::Local(format!("Restate has more than {UNFINISHED_MAX} unfinished invocations")));
        }
        rows.push(row);
        Ok(())
    })?;
    Ok(rows)
}

/// Fails with a passing error if `rows` wrongly lack an invocation whose end would open a key or cancel a call.
///
/// A restarting Restate answers queries before it has replayed its log.
fn confirm_ends(restate: &Restate, links: &[ListedLink], rows: &[SourceInvocation]) -> Result<(), CliError> {
    let unfinished: HashSet<_> = rows.iter().map(|row| row.id).collect();
    let mut absent = Vec::new();
    for link in links.iter().filter(|link| link.is_unfinished || link.row.kind() == LinkKind::Started) {
        absent.extend((!unfinished.contains(&source_id(link)?)).then_some(link.row.source_id.as_str()));
    }
    let count = |condition: &str| -> Result<u64, CliError> {
        let from =
            |ids: &[&str]| format!("sys_invocation_status WHERE id IN ({}) AND {condition}", sql_list(ids.to_vec()));
        absent.chunks(LOOKUPS_PER_QUERY).map(|ids| restate.count(&from(ids))).sum()
    };
    confirm_absence(absent.len() as u64, CONFIRMATION_DELAY, count)
}

/// `count` returns how many of the `absent` invocations have a row with a condition.
fn confirm_absence(
    absent: u64,
    delay: Duration,
    count: impl Fn(&str) -> Result<u64, CliError>,
) -> Result<(), CliError> {
    if count("status = 'completed'")? == absent {
        return Ok(());
    }
    std::thread::sleep(delay);
    if count("status <> 'completed'")? == 0 {
        return Ok(());
    }
    let message = "Restate has answered with outdated rows, as it does during a restart".to_owned();
    Err(CliError::Answered { status: 503, message, code: None })
}

/// The actions of one pass.
#[derive(Default)]
struct Actions<'r> {
    calls: Vec<&'r SourceInvocation>,
    /// The calls that need a held copy on Abide, because they move later.
    waiting: Vec<&'r SourceInvocation>,
    /// The held calls that get a placeholder. The next pass hands them over, unless a cancellation came first.
    claimed: Vec<&'r SourceInvocation>,
    /// The parked invocations that run on Restate.
    handed_over: Vec<&'r SourceInvocation>,
    killed: Vec<&'r SourceInvocation>,
    resumed: Vec<InvocationId>,
    decisions: HashMap<InvocationId, Decision>,
}

/// The work on both servers, by Restate's ids.
struct Situation<'r> {
    links: HashMap<InvocationId, &'r ListedLink>,
    busy: HashSet<ImportedKey>,
    has_started: bool,
    /// Abide's ids of the first held calls, which include all that were passed to Restate.
    held: HashSet<InvocationId>,
}

impl<'r> Situation<'r> {
    fn new(listed: &'r ImportPage, rows: &[SourceInvocation]) -> Result<Self, CliError> {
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
        situation.held = listed.held_calls.iter().filter_map(Invoke::id).collect();
        Ok(situation)
    }

    fn is_started(&self, id: InvocationId) -> bool {
        self.links.get(&id).is_some_and(|link| link.row.kind() == LinkKind::Started)
    }

    /// Returns the journals of the started invocations, and of the originals of calls. `copied` has no links yet.
    fn journals(
        &self,
        rows: &[SourceInvocation],
        copied: &HashSet<InvocationId>,
        catalog: &Catalog,
    ) -> WatchedJournals {
        let started = self.links.keys().filter(|id| self.is_started(**id));
        let mut journals: WatchedJournals =
            started.map(|id| (*id, WatchedJournal { entries: None, copy: None })).collect();
        for row in rows.iter().filter(|row| self.links.contains_key(&row.id) || copied.contains(&row.id)) {
            let copy = (!self.is_started(row.id)).then(|| row::binary(row.abide_id(catalog)));
            journals.insert(row.id, WatchedJournal { entries: Some(row.journal_size.unwrap_or(1)), copy });
        }
        journals
    }

    fn actions<'s>(&self, rows: &'s [SourceInvocation], catalog: &Catalog) -> Result<Actions<'s>, CliError> {
        let unfinished: HashSet<_> = rows.iter().map(|row| row.id).collect();
        let mut actions = Actions::default();
        for row in rows {
            let link = self.links.get(&row.id);
            let is_busy = row.object().is_some_and(|object| self.busy.contains(&object));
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
                None if row.relayed_id().is_some_and(|id| !self.held.contains(&id)) => actions.killed.push(row),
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

fn source_id(link: &ListedLink) -> Result<InvocationId, CliError> {
    link.row.source_id.parse().map_err(invalid)
}

pub(super) struct Mover<'a> {
    copier: Copier<'a>,
    stand_in: &'a StandIn,
    relay: Relay<'a>,
    /// The journals that the previous pass has searched for signals.
    watched: WatchedJournals,
}

impl<'a> Mover<'a> {
    pub(super) fn new(copier: Copier<'a>, stand_in: &'a StandIn) -> Self {
        Self { relay: Relay::new(&copier, stand_in), copier, stand_in, watched: WatchedJournals::new() }
    }

    pub(super) fn moved(&self) -> MovedCounts {
        self.copier.moved
    }

    pub(super) fn pass(&mut self) -> Result<Remainder, CliError> {
        let Copier { restate, catalog, .. } = self.copier;
        // The items of a failed pass are outdated.
        self.copier.destination.take();
        catalog.check_switched(restate)?;
        let listed = self.copier.destination.list()?;
        let (couriers, rows): (Vec<_>, Vec<_>) =
            unfinished(restate)?.into_iter().partition(|row| row.service == courier::SERVICE);
        confirm_ends(restate, &listed.links, &rows)?;
        let situation = Situation::new(&listed, &rows)?;
        let mut actions = situation.actions(&rows, catalog)?;
        if situation.has_started {
            self.relay.resume_couriers(&couriers)?;
        } else {
            in_parallel(&couriers, |row| restate.order(&row.id.to_string(), "kill").map(drop))?;
        }

        let free: Vec<_> = listed.keys.iter().filter(|key| !situation.busy.contains(&key.object)).collect();
        let uncopied: Vec<_> = free.iter().filter(|key| !key.is_copied).map(|key| &key.object).collect();
        self.copier.copy_objects(&uncopied)?;
        // These come first, because a call that runs may cancel one.
        self.copier.copy_calls(&actions.waiting, ImportAction::Waiting)?;
        // A repeated request must not bring fields for a key that its first copy has opened.
        self.copier.destination.flush()?;
        sort_by_queue(restate, &mut actions.calls)?;
        let copied = self.copier.copy_calls(&actions.calls, ImportAction::Call)?;
        self.copier.moved.calls += copied.len() as u64;
        let watched = situation.journals(&rows, &copied, catalog);
        let is_on_restate = |id: &InvocationId| watched.contains_key(id) || situation.links.contains_key(id);
        for action in signals::read(restate, &watched, &self.watched, is_on_restate)? {
            self.copier.destination.push(action)?;
        }
        // The journal of an ended invocation is searched only while its link exists.
        self.copier.destination.flush()?;
        let ended = self.end_links(&listed.links, &situation, &rows)?;
        for row in &actions.killed {
            self.copier.destination.push(ImportAction::Detach(row::binary(row.abide_id(catalog))))?;
        }
        for key in &free {
            self.copier.destination.push(ImportAction::Open(key.object.clone()))?;
        }
        actions.claimed.iter().try_for_each(|row| self.copier.add_placeholder(row))?;
        for row in &actions.handed_over {
            self.copier.add_placeholder(row)?;
            actions.decisions.insert(row.id, Decision::RunsOnRestate);
        }
        // Restate gets no order before Abide has stored its cause.
        self.copier.destination.flush()?;
        self.watched = watched;
        let orders = actions.killed.len() + actions.resumed.len() + actions.handed_over.len() + actions.claimed.len();
        self.send_orders(actions)?;
        let is_holder =
            |row: &&SourceInvocation| situation.is_started(row.id) && row.target(catalog).access() != Access::Shared;
        let locked = rows.iter().filter(is_holder).filter_map(SourceInvocation::object).collect();
        let relayed = self.relay.pass_on(&listed, &situation.busy, &locked)?;

        let started = rows.iter().filter(|row| situation.is_started(row.id));
        let started: Vec<_> = started.map(|row| row.summary(catalog)).collect();
        let is_changing = free.len() + ended + copied.len() + orders + relayed + couriers.len() > 0;
        let is_forwarded = |row: &&SourceInvocation| {
            let link = situation.links.get(&row.id);
            !row.is_scheduled() && link.is_some_and(|link| link.row.kind() == LinkKind::Copied)
        };
        let forwarded: Vec<_> = rows.iter().filter(is_forwarded).map(|row| row.summary(catalog)).collect();
        let waiting = rows.len() - started.len() - forwarded.len();
        Ok(Remainder { started, forwarded, waiting, subscriptions: restate.subscriptions()?, is_changing })
    }

    /// Ends the links of the invocations that have ended on Restate, and returns their number.
    fn end_links(
        &mut self,
        links: &[ListedLink],
        situation: &Situation<'_>,
        rows: &[SourceInvocation],
    ) -> Result<usize, CliError> {
        let unfinished: HashSet<_> = rows.iter().map(|row| row.id).collect();
        let mut placeholders = Vec::new();
        let mut ended = 0;
        for link in links {
            let source_id = source_id(link)?;
            // A later run reads a journal again until the link of its invocation has ended.
            let is_needed = link.row.kind() == LinkKind::Receipt && situation.links.contains_key(&source_id);
            if is_needed || unfinished.contains(&source_id) {
                continue;
            }
            ended += 1;
            match link.row.kind() {
                LinkKind::Started => {
                    placeholders.push(link);
                    continue;
                }
                LinkKind::Copied | LinkKind::Waiting if link.is_unfinished => {
                    self.copier.destination.push(ImportAction::Cancel(link.id.clone()))?;
                }
                LinkKind::Copied | LinkKind::Waiting | LinkKind::Detached | LinkKind::Receipt => {}
            }
            self.copier.destination.push(ImportAction::Settle(link.id.clone()))?;
        }
        placeholders.chunks(LOOKUPS_PER_QUERY).try_for_each(|some| self.end_placeholders(some))?;
        Ok(ended)
    }

    fn end_placeholders(&mut self, links: &[&ListedLink]) -> Result<(), CliError> {
        let ids = sql_list(links.iter().map(|link| link.row.source_id.as_str()));
        let sql = format!("{SELECT_INVOCATIONS} WHERE id IN ({ids}) AND status = 'completed'");
        let rows: Vec<SourceInvocation> = self.copier.restate.query(&sql)?;
        let mut outcomes = lookup::outcomes(self.copier.restate, &rows)?;
        for link in links {
            let source_id = source_id(link)?;
            let row = rows.iter().find(|row| row.id == source_id);
            if row.is_none_or(|row| row.journal_size.unwrap_or_default() == 0) {
                self.copier.context.output.note(&format!(
                    "Warning: {source_id} has ended without a journal. If its last steps signalled or cancelled an \
                     invocation on Abide, or completed an awakeable there, repeat that on Abide."
                ));
            }
            match row.zip(row.map(|row| outcomes.take(row)).transpose()?.flatten()) {
                Some((row, outcome)) => self.copier.push_result(row, outcome)?,
                None => {
                    let failure = Failure::new(410, "the invocation has ended on Restate, which kept no result");
                    self.copier.destination.push(unknown_result(link.id.clone(), Outcome::failure(failure)))?;
                }
            }
        }
        Ok(())
    }

    fn send_orders(
        &self,
        Actions { handed_over, killed, resumed, decisions, .. }: Actions<'_>,
    ) -> Result<(), CliError> {
        let Copier { restate, catalog, .. } = self.copier;
        self.stand_in.decide(decisions);
        in_parallel(&resumed, |id| restate.order(&id.to_string(), "resume").map(drop))?;
        in_parallel(&handed_over, |row| hand_over(restate, catalog, row))?;
        for (number, some) in killed.chunks(KILLS_PER_REDRAW).enumerate() {
            self.copier.progress.show("Removing moved timers", (number * KILLS_PER_REDRAW) as u64, killed.len() as u64);
            in_parallel(some, |row| restate.order(&row.id.to_string(), "kill").map(drop))?;
        }
        self.copier.progress.clear();
        Ok(())
    }
}

/// Lets a parked invocation run on the deployment that has its code.
fn hand_over(restate: &Restate, catalog: &Catalog, row: &SourceInvocation) -> Result<(), CliError> {
    let Some(code) = catalog.code_of(&row.service) else { return Ok(()) };
    let id = row.id.to_string();
    if row.pinned.is_none() {
        restate.order(&id, "resume")?;
    }
    for _ in 0..PIN_CHECKS {
        std::thread::sleep(PIN_CHECK_INTERVAL);
        if restate.order(&id, &format!("resume?deployment={code}"))? {
            break;
        }
    }
    Ok(())
}

/// Puts calls into the order in which Restate would run them. The holder of a key comes first.
fn sort_by_queue(restate: &Restate, calls: &mut [&SourceInvocation]) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct QueueEntry {
        entry_id: String,
        has_lock: bool,
        due: Option<u64>,
        sequence_number: u64,
    }
    if calls.len() < 2 {
        return Ok(());
    }
    let sql = "SELECT entry_id, has_lock, CAST(run_at AS BIGINT) AS due, sequence_number FROM sys_vqueues \
               WHERE stage <> 'finished'";
    let mut places = HashMap::new();
    restate.for_each(sql, |entry: QueueEntry| {
        let place = (!entry.has_lock, entry.due, entry.sequence_number);
        places.extend(entry.entry_id.parse::<InvocationId>().ok().map(|id| (id, place)));
        Ok(())
    })?;
    calls.sort_by_key(|row| (places.get(&row.id).copied(), row.created_at));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::import::cluster::is_passing;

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

    #[test]
    fn absent_invocation_that_appears_again_repeats_the_pass() {
        let confirm = |unfinished| {
            confirm_absence(2, Duration::ZERO, |condition| Ok(if condition.contains("<>") { unfinished } else { 1 }))
        };
        assert!(confirm(0).is_ok());
        assert!(confirm(1).is_err_and(|error| is_passing(&error)));
    }
}
