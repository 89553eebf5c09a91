//! Passes the signals of Restate's handlers and clients to invocations on Abide.
//!
//! | entry on Restate | action |
//! |---|---|
//! | a started invocation cancels one that Restate does not have | deliver it |
//! | it signals one that does not run on Restate | deliver it, because Restate drops the signals of a queued original |
//! | an original has received a cancellation | cancel its copy |
//! | an original has received the result of an awakeable | deliver it; a flow ignores a second result |
//!
//! A later run reads the same entries again, so Abide keeps a receipt for each one.

use std::collections::{HashMap, HashSet};

use abide_model::command::Signal;
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::import::{ImportAction, ImportedSignal, LinkKind, ListedLink};
use abide_model::protocol::{
    AwakeableResult, CompleteAwakeable, Notification, NotificationId, NotificationResult, SIGNAL_CANCEL, SendSignal,
    SignalId, SignalResult, Void,
};
use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;

use super::copy::LOOKUPS_PER_QUERY;
use super::restate::{Restate, invalid, sql_list};
use super::row::{self, HexBytes};
use crate::error::CliError;

/// The shortest journal retention that leaves the import time to read the last entries, in ms.
pub(super) const JOURNAL_RETENTION_MS_MIN: u64 = 3_600_000;
const COMPLETES_AWAKEABLE: &str = "Command: CompleteAwakeable";
const SENDS_SIGNAL: &str = "Command: SendSignal";
const SIGNALLED: &str = "Notification: Signal";

/// The journal of an unfinished invocation on Restate.
#[derive(Clone, Copy)]
pub(super) struct JournalExtent {
    pub(super) entries: u32,
    /// Distinguishes the invocations that have had the same id.
    pub(super) created_at: u64,
}

/// `None` stands for an invocation that has ended.
pub(super) type WatchedJournals = HashMap<InvocationId, Option<JournalExtent>>;

/// A signal in the journal of a started invocation.
pub(super) struct SentSignal {
    /// The time in ms that orders the signals of all senders. It never falls within one journal.
    sent_at: u64,
    /// The id that the sender has used.
    pub(super) target: InvocationId,
    imported: ImportedSignal,
}

impl SentSignal {
    pub(super) fn into_action(self, is_delivered: bool) -> ImportAction {
        ImportAction::Signal(Box::new(ImportedSignal { is_delivered, ..self.imported }))
    }

    pub(super) fn is_cancellation(&self) -> bool {
        self.imported.signal.signal == Some(SignalId::Index(SIGNAL_CANCEL))
    }
}

#[derive(Deserialize)]
struct SourceEntry {
    id: String,
    index: u32,
    appended_at: u64,
    entry_type: String,
    raw: HexBytes,
}

impl SourceEntry {
    fn imported(self, signal: Signal) -> ImportedSignal {
        let Self { id: source_id, index: entry_index, appended_at, .. } = self;
        ImportedSignal { signal, source_id, entry_index, appended_at, is_delivered: false }
    }
}

/// Returns the signals that `journals` have sent since `before`, and since the time `switched_at` in ms.
///
/// An older entry concerned an invocation on Restate, whose id may have been used again.
pub(super) fn sent(
    restate: &Restate,
    journals: &WatchedJournals,
    before: &WatchedJournals,
    switched_at: u64,
) -> Result<Vec<SentSignal>, CliError> {
    let mut signals = Vec::new();
    let mut last_times = HashMap::<InvocationId, u64>::new();
    visit_new_entries(restate, journals, before, &[COMPLETES_AWAKEABLE, SENDS_SIGNAL], |sender, entry| {
        let sent_at = last_times.entry(sender).or_default();
        *sent_at = entry.appended_at.max(*sent_at);
        let raw = entry.raw.0.clone();
        let signal = match entry.entry_type.as_str() {
            _ if entry.appended_at < switched_at => None,
            SENDS_SIGNAL => signal_of(SendSignal::decode(raw).map_err(invalid)?),
            _ => completion(CompleteAwakeable::decode(raw).map_err(invalid)?),
        };
        if let Some(signal) = signal
            && let Some(target) = InvocationId::from_bytes(&signal.target)
        {
            signals.push(SentSignal { sent_at: *sent_at, target, imported: entry.imported(signal) });
        }
        Ok(())
    })?;
    signals.sort_by_key(|signal| signal.sent_at);
    Ok(signals)
}

/// Removes the signals that have a receipt among `links`. Abide alone would miss one whose target has since got an alias.
pub(super) fn remove_delivered(sent: &mut Vec<SentSignal>, links: &[ListedLink]) {
    let receipts = links.iter().filter(|link| link.row.kind() == LinkKind::Receipt);
    let receipts: HashSet<_> = receipts.filter_map(|link| Some(InvocationId::from_bytes(&link.id)?.unique)).collect();
    sent.retain(|signal| signal.imported.receipt().is_none_or(|receipt| !receipts.contains(&receipt.unique)));
}

/// Removes the signals for the invocations that `selects` accepts, up to the last cancellation of each, and returns them.
pub(super) fn take_until_cancelled(
    sent: &mut Vec<SentSignal>,
    selects: impl Fn(InvocationId) -> bool,
) -> Vec<SentSignal> {
    let cancellations =
        sent.iter().enumerate().filter(|(_, signal)| signal.is_cancellation() && selects(signal.target));
    let last_positions: HashMap<_, _> = cancellations.map(|(position, signal)| (signal.target, position)).collect();
    let mut taken = Vec::new();
    for (position, signal) in std::mem::take(sent).into_iter().enumerate() {
        let is_taken = last_positions.get(&signal.target).is_some_and(|last| position <= *last);
        if is_taken { &mut taken } else { &mut *sent }.push(signal);
    }
    taken
}

/// A signal in the journal of an original.
pub(super) struct ReceivedSignal {
    pub(super) original: InvocationId,
    pub(super) action: ImportAction,
}

impl ReceivedSignal {
    pub(super) fn is_cancellation(&self) -> bool {
        matches!(self.action, ImportAction::Cancel(_))
    }
}

/// Returns the signals that the originals in `journals` have received since `before`.
pub(super) fn received(
    restate: &Restate,
    journals: &WatchedJournals,
    before: &WatchedJournals,
    copies: &HashMap<InvocationId, InvocationId>,
) -> Result<Vec<ReceivedSignal>, CliError> {
    let mut signals = Vec::new();
    visit_new_entries(restate, journals, before, &[SIGNALLED], |id, entry| {
        let command = command_of(Notification::decode(entry.raw.0.clone()).map_err(invalid)?);
        let (Some(copy), Some(SendSignal { signal_id, result, .. })) = (copies.get(&id), command) else {
            return Ok(());
        };
        let target = row::binary(*copy);
        let action = match signal_id {
            // The end of the original also counts as a cancellation, and a second one would abort the compensation.
            Some(SignalId::Index(SIGNAL_CANCEL)) => ImportAction::Cancel(target),
            Some(SignalId::Index(_)) => {
                let signal = Signal { target, signal: signal_id, result, awakeable_token: Some(Bytes::new()) };
                ImportAction::Signal(Box::new(entry.imported(signal)))
            }
            // Only a handler can send a named signal, so it is in the journal of a started invocation.
            Some(SignalId::Name(_)) | None => return Ok(()),
        };
        signals.push(ReceivedSignal { original: id, action });
        Ok(())
    })?;
    Ok(signals)
}

/// Visits the entries of `journals` that `before` did not have, in the order of each journal.
fn visit_new_entries(
    restate: &Restate,
    journals: &WatchedJournals,
    before: &WatchedJournals,
    entry_types: &[&str],
    mut visit: impl FnMut(InvocationId, SourceEntry) -> Result<(), CliError>,
) -> Result<(), CliError> {
    let new_indexes = |id: &InvocationId| match (journals.get(id), before.get(id)) {
        (Some(Some(now)), Some(Some(seen))) if now.created_at == seen.created_at => seen.entries..now.entries,
        // The first entry is the input.
        (Some(now), _) => 1..now.map_or(u32::MAX, |now| now.entries),
        (None, _) => 0..0,
    };
    let ids: Vec<_> = journals.keys().filter(|id| !new_indexes(id).is_empty()).map(ToString::to_string).collect();
    for some in ids.chunks(LOOKUPS_PER_QUERY) {
        let sql = format!(
            "SELECT id, index, CAST(appended_at AS BIGINT) AS appended_at, entry_type, raw FROM sys_journal \
             WHERE id IN ({}) AND entry_type IN ({}) ORDER BY index",
            sql_list(some.iter().map(String::as_str)),
            sql_list(entry_types.iter().copied())
        );
        restate.for_each(&sql, |entry: SourceEntry| {
            let id: InvocationId = entry.id.parse().map_err(invalid)?;
            if new_indexes(&id).contains(&entry.index) { visit(id, entry) } else { Ok(()) }
        })?;
    }
    Ok(())
}

fn completion(command: CompleteAwakeable) -> Option<Signal> {
    let awakeable: AwakeableId = command.awakeable_id.parse().ok()?;
    let result = command.result.map(|result| match result {
        AwakeableResult::Value(value) => SignalResult::Value(value),
        AwakeableResult::Failure(failure) => SignalResult::Failure(failure),
    });
    Some(Signal::completing(awakeable, result))
}

fn signal_of(command: SendSignal) -> Option<Signal> {
    let target = row::binary(command.target_invocation_id.parse().ok()?);
    Some(Signal { target, signal: command.signal_id, result: command.result, awakeable_token: Some(Bytes::new()) })
}

/// Returns the command that causes a signal's notification, without its target.
pub(super) fn command_of(notification: Notification) -> Option<SendSignal> {
    let signal_id = match notification.id? {
        NotificationId::SignalIndex(index) => SignalId::Index(index),
        NotificationId::SignalName(name) => SignalId::Name(name),
        NotificationId::Completion(_) => return None,
    };
    let result = match notification.result {
        Some(NotificationResult::Value(value)) => SignalResult::Value(value),
        Some(NotificationResult::Failure(failure)) => SignalResult::Failure(failure),
        _ => SignalResult::Void(Void {}),
    };
    Some(SendSignal { signal_id: Some(signal_id), result: Some(result), ..SendSignal::default() })
}

#[cfg(test)]
mod tests {
    use abide_model::id::PartitionKey;

    use super::*;

    #[test]
    fn cancellation_takes_only_the_earlier_signals_of_its_target() {
        let id = |unique| InvocationId { partition_key: PartitionKey(1), unique };
        let signal = |(sent_at, (target, index)): (u64, (u128, u32))| {
            let signal = Signal { signal: Some(SignalId::Index(index)), ..Signal::default() };
            SentSignal { sent_at, target: id(target), imported: ImportedSignal { signal, ..ImportedSignal::default() } }
        };
        let entries = [(1, 17), (2, 17), (3, 17), (1, SIGNAL_CANCEL), (3, SIGNAL_CANCEL), (1, 18)];
        let mut sent = Vec::from_iter((0..).zip(entries).map(signal));

        let taken = take_until_cancelled(&mut sent, |target| target != id(3));

        let times = |signals: &[SentSignal]| Vec::from_iter(signals.iter().map(|signal| signal.sent_at));
        assert_eq!(times(&taken), [0, 3]);
        assert_eq!(times(&sent), [1, 2, 4, 5]);
    }
}
