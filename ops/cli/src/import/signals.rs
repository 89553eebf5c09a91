//! Passes the signals that Restate has received or sent for invocations on Abide.
//!
//! Only a cancellation and the result of an awakeable are passed, because a later run repeats them.

use std::collections::HashMap;

use abide_api::{Invocation, Status};
use abide_model::command::Signal;
use abide_model::id::{AwakeableId, InvocationId};
use abide_model::protocol::{
    AwakeableResult, CompleteAwakeable, Notification, NotificationId, NotificationResult, SIGNAL_CANCEL, SendSignal,
    SignalId, SignalResult, Void,
};
use bytes::Bytes;
use prost::Message as _;
use serde::Deserialize;

use super::copy::LOOKUPS_PER_QUERY;
use super::restate::{Restate, invalid, sql_list};
use super::row::HexBytes;
use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;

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

/// Returns the signals in the entries of `journals` that `before` did not have.
pub(super) fn read(
    restate: &Restate,
    journals: &WatchedJournals,
    before: &WatchedJournals,
    context: &CliContext,
) -> Result<Vec<Signal>, CliError> {
    #[derive(Deserialize)]
    struct Entry {
        id: String,
        index: u32,
        entry_type: String,
        raw: HexBytes,
    }
    // The first entry is the input.
    let seen = |id: &InvocationId| before.get(id).and_then(|journal| journal.entries).unwrap_or(1);
    let grown = journals.iter().filter(|(id, journal)| journal.entries.is_none_or(|entries| entries > seen(id)));
    let ids: Vec<_> = grown.map(|(id, _)| id.to_string()).collect();
    let mut signals = Vec::new();
    for some in ids.chunks(LOOKUPS_PER_QUERY) {
        let sql = format!(
            "SELECT id, index, entry_type, raw FROM sys_journal WHERE id IN ({}) \
             AND entry_type IN ('{COMPLETES_AWAKEABLE}', '{SENDS_SIGNAL}', '{SIGNALLED}')",
            sql_list(some.iter().map(String::as_str))
        );
        restate.for_each(&sql, |Entry { id, index, entry_type, raw }| {
            let id: InvocationId = id.parse().map_err(invalid)?;
            let is_new =
                |journal: &&WatchedJournal| index >= seen(&id) && journal.entries.is_none_or(|end| index < end);
            let Some(journal) = journals.get(&id).filter(is_new) else { return Ok(()) };
            if entry_type == COMPLETES_AWAKEABLE {
                let completion = CompleteAwakeable::decode(raw.0).map_err(invalid)?;
                // Restate itself delivers to the invocations that it has.
                let awakeable = completion.awakeable_id.parse::<AwakeableId>().ok();
                let awakeable = awakeable.filter(|it| !journals.contains_key(&it.invocation));
                let result = completion.result.map(|result| match result {
                    AwakeableResult::Value(value) => SignalResult::Value(value),
                    AwakeableResult::Failure(failure) => SignalResult::Failure(failure),
                });
                signals.extend(awakeable.map(|awakeable| Signal::completing(awakeable, result)));
            } else if entry_type == SENDS_SIGNAL {
                let target = SendSignal::decode(raw.0).map_err(invalid)?.target_invocation_id.parse().ok();
                if let Some(target) = target.filter(|it| !journals.contains_key(it) && !before.contains_key(it)) {
                    report_signal(id, target, context)?;
                }
            } else if let Some(copy) = &journal.copy {
                match Notification::decode(raw.0).map_err(invalid)? {
                    Notification { id: Some(NotificationId::SignalIndex(index)), result } => {
                        signals.push(numbered(copy.clone(), index, result));
                    }
                    _ => context.output.note(&format!("Cannot pass a named signal on to {id}: send it to Abide")),
                }
            }
            Ok(())
        })?;
    }
    Ok(signals)
}

/// Reports a signal for an invocation that only Abide has. Without a link, each run would deliver it again.
fn report_signal(sender: InvocationId, target: InvocationId, context: &CliContext) -> Result<(), CliError> {
    let is_unfinished = match context.admin.get::<Invocation>(&Path::of(["invocations", &target.to_string()])) {
        Err(CliError::Answered { status: 404, .. }) => false,
        found => found?.status != Status::Completed,
    };
    if is_unfinished {
        let text = format!("Cannot pass a cancellation or a signal of {sender} on to {target}: send it to Abide");
        context.output.note(&text);
    }
    Ok(())
}

/// Returns whether the journal of an invocation on Restate has a cancellation.
pub(super) fn is_cancelled(restate: &Restate, id: &str) -> Result<bool, CliError> {
    #[derive(Deserialize)]
    struct Entry {
        raw: HexBytes,
    }
    let sql = format!("SELECT raw FROM sys_journal WHERE id IN ({}) AND entry_type = '{SIGNALLED}'", sql_list([id]));
    let mut signals =
        restate.query::<Entry>(&sql)?.into_iter().filter_map(|entry| Notification::decode(entry.raw.0).ok());
    Ok(signals.any(|signal| signal.id == Some(NotificationId::SignalIndex(SIGNAL_CANCEL))))
}

pub(super) fn numbered(target: Bytes, index: u32, result: Option<NotificationResult>) -> Signal {
    let result = match result {
        Some(NotificationResult::Value(value)) => SignalResult::Value(value),
        Some(NotificationResult::Failure(failure)) => SignalResult::Failure(failure),
        _ => SignalResult::Void(Void {}),
    };
    Signal { target, signal: Some(SignalId::Index(index)), result: Some(result), awakeable_token: Some(Bytes::new()) }
}
