//! Compares the unfinished invocations of both servers, and moves what is safe to move.
//!
//! [`super::situation`] decides the actions. A pass commits them in this order, because each step may need the earlier ones:
//!
//! 1. the cancellations of invocations that Restate does not have, after their earlier signals, because a new call may
//!    reuse such an id;
//! 2. state, held calls and placeholders, because a call that runs may signal or cancel one;
//! 3. the calls that run on Abide, and then the signals for them;
//! 4. the ends of links, and the keys that open;
//! 5. the orders to Restate.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::Duration;

use abide_model::command::{Access, Outcome};
use abide_model::id::InvocationId;
use abide_model::import::{ImportAction, ImportPage, LinkKind, ListedLink};
use abide_model::protocol::Failure;
use serde::{Deserialize, Serialize};

use super::copy::{Copier, LOOKUPS_PER_QUERY, unknown_result};
use super::relay::Relay;
use super::restate::{Restate, invalid, sql_list};
use super::row::{self, InvocationSummary, SELECT_INVOCATIONS, SourceInvocation};
use super::signals::{self, ReceivedSignal, SentSignal, WatchedJournals};
use super::situation::{Actions, Situation, source_id};
use super::stand_in::{Decision, StandIn};
use super::switch::Catalog;
use super::{MovedCounts, courier, lookup};
use crate::error::CliError;
use crate::parallel::in_parallel;

/// The command keeps about 1 KiB for each unfinished invocation.
const UNFINISHED_MAX: usize = 2_000_000;
/// The checks whether the stand-in has pinned an invocation. A later pass continues after the last one.
const PIN_CHECKS: usize = 10;
const PIN_CHECK_INTERVAL: Duration = Duration::from_millis(25);
const KILLS_PER_REDRAW: usize = 1_000;
/// Time after which a second query must confirm that an invocation has ended without a trace.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(3);
/// Time in which a call reaches its partition of Restate.
const ARRIVAL_TIME: Duration = Duration::from_millis(300);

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

pub(super) struct Mover<'a> {
    copier: Copier<'a>,
    stand_in: &'a StandIn,
    relay: Relay<'a>,
    /// The journals that the previous pass has searched for signals.
    senders: WatchedJournals,
    originals: WatchedJournals,
}

/// Restate's part of a pass.
struct SourceWork {
    rows: Vec<SourceInvocation>,
    couriers: Vec<SourceInvocation>,
    /// The journals of the started invocations, as far as `sent` covers them.
    senders: WatchedJournals,
    sent: Vec<SentSignal>,
}

impl<'a> Mover<'a> {
    pub(super) fn new(copier: Copier<'a>, stand_in: &'a StandIn) -> Self {
        Self {
            relay: Relay::new(&copier, stand_in),
            copier,
            stand_in,
            senders: WatchedJournals::new(),
            originals: WatchedJournals::new(),
        }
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
        let SourceWork { rows, couriers, senders, mut sent } = self.read_source(&listed)?;
        let mut situation = Situation::new(&listed, &rows)?;
        let unstarted = rows.iter().filter(|row| !situation.is_started(row.id));
        let copies = unstarted.clone().map(|row| (row.id, row.abide_id(catalog))).collect();
        let originals = unstarted.map(|row| (row.id, Some(row.journal()))).collect();
        let received = signals::received(restate, &originals, &self.originals, &copies)?;
        let replaced = situation.take_replaced(&rows);
        self.end_cancelled(&mut sent, &received, &replaced, &situation)?;
        let mut actions = situation.actions(&rows, catalog)?;
        if situation.has_started {
            self.relay.resume_couriers(&couriers)?;
        } else {
            in_parallel(&couriers, |row| restate.order(&row.id.to_string(), "kill").map(drop))?;
        }

        let free: Vec<_> = listed.keys.iter().filter(|key| !situation.busy.contains(&key.object)).collect();
        let uncopied: Vec<_> = free.iter().filter(|key| !key.is_copied).map(|key| &key.object).collect();
        self.copier.copy_objects(&uncopied)?;
        self.copier.copy_calls(&actions.waiting, ImportAction::Waiting)?;
        for row in actions.claimed.iter().chain(&actions.handed_over) {
            self.copier.add_placeholder(row)?;
        }
        // A repeated request must not bring fields for a key that its first copy has opened.
        self.copier.destination.flush()?;
        sort_by_queue(restate, &mut actions.calls)?;
        let copied = self.copier.copy_calls(&actions.calls, ImportAction::Call)?;
        self.copier.moved.calls += copied.len() as u64;
        self.pass_signals(sent, received, &situation, &actions)?;
        // The journal of an ended invocation is searched only while its link exists.
        self.copier.destination.flush()?;
        let ended = self.end_links(&listed.links, &situation, &rows, &senders)?;
        for row in &actions.killed {
            self.copier.destination.push(ImportAction::Detach(row::binary(row.abide_id(catalog))))?;
        }
        for key in &free {
            self.copier.destination.push(ImportAction::Open(key.object.clone()))?;
        }
        actions.decisions.extend(actions.handed_over.iter().map(|row| (row.id, Decision::RunsOnRestate)));
        // Restate gets no order before Abide has stored its cause.
        self.copier.destination.flush()?;
        self.senders = senders;
        self.originals = originals;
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

    fn read_source(&self, listed: &ImportPage) -> Result<SourceWork, CliError> {
        let Copier { restate, catalog, .. } = self.copier;
        let mut rows = unfinished(restate)?;
        let situation = Situation::new(listed, &rows)?;
        let senders = situation.started_journals(&rows);
        let mut sent = signals::sent(restate, &senders, &self.senders, catalog.switched_at()?)?;
        signals::remove_delivered(&mut sent, &listed.links);
        // A handler may signal a call right after it has sent it. Abide would drop the signal without the call.
        if sent.iter().any(|signal| !situation.links.contains_key(&signal.target)) {
            std::thread::sleep(ARRIVAL_TIME);
            rows = situation.with_arrivals(rows, unfinished(restate)?);
        }
        confirm_ends(restate, &listed.links, &rows)?;
        let (couriers, rows) = rows.into_iter().partition(|row| row.service == courier::SERVICE);
        Ok(SourceWork { rows, couriers, senders, sent })
    }

    /// Delivers the cancellations in `sent` that no original on Restate will report, and ends the `replaced` links.
    fn end_cancelled(
        &mut self,
        sent: &mut Vec<SentSignal>,
        received: &[ReceivedSignal],
        replaced: &[&ListedLink],
        situation: &Situation<'_>,
    ) -> Result<(), CliError> {
        let cancellations = received.iter().filter(|signal| signal.is_cancellation());
        let cancelled: HashSet<_> = cancellations.map(|signal| signal.original).collect();
        let replaced_ids = replaced.iter().map(|link| source_id(link)).collect::<Result<HashSet<_>, _>>()?;
        let has_original = |id| situation.links.contains_key(&id) || cancelled.contains(&id);
        for signal in signals::take_until_cancelled(sent, |id| !has_original(id)) {
            let is_delivered = signal.is_cancellation() && replaced_ids.contains(&signal.target);
            self.copier.destination.push(signal.into_action(is_delivered))?;
        }
        replaced.iter().try_for_each(|link| self.end_link(link))?;
        // The alias of a new call would otherwise arrive first.
        self.copier.destination.flush()
    }

    fn pass_signals(
        &mut self,
        sent: Vec<SentSignal>,
        received: Vec<ReceivedSignal>,
        situation: &Situation<'_>,
        actions: &Actions<'_>,
    ) -> Result<(), CliError> {
        let placed: HashSet<_> = actions.claimed.iter().chain(&actions.handed_over).map(|row| row.id).collect();
        let runs_on_restate = |id: InvocationId| situation.is_started(id) || placed.contains(&id);
        let mut for_copies = BTreeMap::<InvocationId, Vec<ReceivedSignal>>::new();
        for signal in received.into_iter().filter(|signal| !runs_on_restate(signal.original)) {
            for_copies.entry(signal.original).or_default().push(signal);
        }
        for signal in sent {
            // The sender's later signals may be meant for the compensation, so they follow the cancellation.
            if let Some(entries) = for_copies.get_mut(&signal.target).filter(|_| signal.is_cancellation())
                && let Some(position) = entries.iter().position(ReceivedSignal::is_cancellation)
            {
                entries.drain(..=position).try_for_each(|entry| self.copier.destination.push(entry.action))?;
            }
            let is_delivered = signal.is_cancellation() || runs_on_restate(signal.target);
            self.copier.destination.push(signal.into_action(is_delivered))?;
        }
        for_copies.into_values().flatten().try_for_each(|signal| self.copier.destination.push(signal.action))
    }

    /// Ends the links of the invocations that have ended on Restate, and returns their number.
    fn end_links(
        &mut self,
        links: &[ListedLink],
        situation: &Situation<'_>,
        rows: &[SourceInvocation],
        senders: &WatchedJournals,
    ) -> Result<usize, CliError> {
        let unfinished: HashSet<_> = rows.iter().map(|row| row.id).collect();
        let mut placeholders = Vec::new();
        let mut ended = 0;
        for link in links {
            let source_id = source_id(link)?;
            match link.row.kind() {
                _ if unfinished.contains(&source_id) => continue,
                // A later run reads a journal again until the link of its invocation has ended.
                LinkKind::Receipt if situation.links.contains_key(&source_id) => continue,
                // It has ended after the pass read its journal.
                LinkKind::Started if senders.get(&source_id).is_some_and(Option::is_some) => {}
                LinkKind::Started => placeholders.push(link),
                _ => self.end_link(link)?,
            }
            ended += 1;
        }
        placeholders.chunks(LOOKUPS_PER_QUERY).try_for_each(|some| self.end_placeholders(some))?;
        Ok(ended)
    }

    /// Removes a link whose original has ended. Without the result of its copy, only a cancellation can have ended it.
    fn end_link(&mut self, link: &ListedLink) -> Result<(), CliError> {
        if link.is_unfinished {
            self.copier.destination.push(ImportAction::Cancel(link.id.clone()))?;
        }
        self.copier.destination.push(ImportAction::Settle(link.id.clone()))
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
    fn absent_invocation_that_appears_again_repeats_the_pass() {
        let confirm = |unfinished| {
            confirm_absence(2, Duration::ZERO, |condition| Ok(if condition.contains("<>") { unfinished } else { 1 }))
        };
        assert!(confirm(0).is_ok());
        assert!(confirm(1).is_err_and(|error| is_passing(&error)));
    }
}
