//! Passes the signals that Restate has received or sent for invocations on Abide.
//!
//! A later run reads the same journal entries again, so Abide keeps a receipt for each one.

use std::collections::HashMap;

use abide_model::command::Signal;
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::import::{ImportAction, ImportedSignal};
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

/// The journal of an invocation on Restate.
pub(super) struct WatchedJournal {
    /// `None` once the invocation has ended.
    pub(super) entries: Option<u32>,
    /// The binary id of its copy, or `None` if it runs on Restate.
    pub(super) copy: Option<Bytes>,
}

pub(super) type WatchedJournals = HashMap<InvocationId, WatchedJournal>;

#[derive(Deserialize)]
struct SourceEntry {
    id: String,
    index: u32,
    entry_type: String,
    raw: HexBytes,
}

/// Returns the actions for the entries of `journals` that `before` did not have, in the order of each journal.
///
/// `is_on_restate` returns whether Restate has an invocation, so that it delivers the signals of its handlers itself.
pub(super) fn read(
    restate: &Restate,
    journals: &WatchedJournals,
    before: &WatchedJournals,
    is_on_restate: impl Fn(&InvocationId) -> bool,
) -> Result<Vec<ImportAction>, CliError> {
    // The first entry is the input.
    let seen = |id: &InvocationId| before.get(id).and_then(|journal| journal.entries).unwrap_or(1);
    let grown = journals.iter().filter(|(id, journal)| journal.entries.is_none_or(|entries| entries > seen(id)));
    let ids: Vec<_> = grown.map(|(id, _)| id.to_string()).collect();
    let mut actions = Vec::new();
    for some in ids.chunks(LOOKUPS_PER_QUERY) {
        let sql = format!(
            "SELECT id, index, entry_type, raw FROM sys_journal WHERE id IN ({}) \
             AND entry_type IN ('{COMPLETES_AWAKEABLE}', '{SENDS_SIGNAL}', '{SIGNALLED}') ORDER BY index",
            sql_list(some.iter().map(String::as_str))
        );
        restate.for_each(&sql, |entry: SourceEntry| {
            let id: InvocationId = entry.id.parse().map_err(invalid)?;
            let is_new = |journal: &&WatchedJournal| {
                entry.index >= seen(&id) && journal.entries.is_none_or(|end| entry.index < end)
            };
            if let Some(journal) = journals.get(&id).filter(is_new) {
                actions.extend(entry.into_action(journal, &is_on_restate)?);
            }
            Ok(())
        })?;
    }
    Ok(actions)
}

impl SourceEntry {
    fn into_action(
        self,
        journal: &WatchedJournal,
        is_on_restate: impl Fn(&InvocationId) -> bool,
    ) -> Result<Option<ImportAction>, CliError> {
        let signal = match (self.entry_type.as_str(), &journal.copy) {
            (COMPLETES_AWAKEABLE, _) => completion(CompleteAwakeable::decode(self.raw.0).map_err(invalid)?),
            (SENDS_SIGNAL, _) => sent(SendSignal::decode(self.raw.0).map_err(invalid)?),
            (_, Some(copy)) => received(copy, Notification::decode(self.raw.0).map_err(invalid)?),
            (_, None) => None,
        };
        let Some(signal) = signal else { return Ok(None) };
        let is_received = self.entry_type == SIGNALLED;
        if is_received && signal.signal == Some(SignalId::Index(SIGNAL_CANCEL)) {
            // The end of the original also counts as a cancellation, and a second one would abort the compensation.
            return Ok(Some(ImportAction::Cancel(signal.target)));
        }
        let is_delivered =
            !is_received && InvocationId::from_bytes(&signal.target).is_some_and(|id| is_on_restate(&id));
        let imported = ImportedSignal { signal, source_id: self.id, entry_index: self.index, is_delivered };
        Ok(Some(ImportAction::Signal(Box::new(imported))))
    }
}

fn completion(command: CompleteAwakeable) -> Option<Signal> {
    let awakeable: AwakeableId = command.awakeable_id.parse().ok()?;
    let result = command.result.map(|result| match result {
        AwakeableResult::Value(value) => SignalResult::Value(value),
        AwakeableResult::Failure(failure) => SignalResult::Failure(failure),
    });
    Some(Signal::completing(awakeable, result))
}

fn sent(command: SendSignal) -> Option<Signal> {
    let target = row::binary(command.target_invocation_id.parse().ok()?);
    Some(Signal { target, signal: command.signal_id, result: command.result, awakeable_token: Some(Bytes::new()) })
}

fn received(copy: &Bytes, notification: Notification) -> Option<Signal> {
    let SendSignal { signal_id, result, .. } = command_of(notification)?;
    Some(Signal { target: copy.clone(), signal: signal_id, result, awakeable_token: Some(Bytes::new()) })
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
