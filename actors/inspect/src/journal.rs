//! Reads pages of a journal and describes their entries.

mod entries;

use std::collections::BTreeMap;
use std::ops::Range;

use abide_api::{Binary, Content, Journal, JournalEntry, RecordedEntry, Recording, Signal, Time};
use abide_model::codec::CodecError;
use abide_model::collection::CollectionRow;
use abide_model::command::Form;
use abide_model::handover::CUT_OFF_GATE;
use abide_model::id::{InvocationId, Millis, ObjectId};
use abide_model::journal::JournalReader;
use abide_model::protocol::credentials::mask;
use abide_model::protocol::{
    AwakeableResult, Call, Code, CompleteAwakeable, CompletePromise, DecodedEntry, EagerStateResult, GetEagerState,
    GetEagerStateKeys, Input, InvocationTarget, Notification, NotificationId, NotificationResult, OneWayCall, Output,
    OutputResult, PlainCommand, PromiseCommand, PromiseResult, RawMessage, SendSignal, SetState, SignalId,
    SignalResult, Sleep, StateKeyCommand, StateKeys, Value,
};
use abide_model::table::{Completions, Invocations, JournalRow, Journals, Objects};
use abide_model::view::{RawView, ReadError, View};

use crate::value::{failure, text};
use crate::{QUERY_BYTES_SOFT_MAX, QUERY_ROWS_MAX, invocation, permits, value};

/// Returns up to `limit` journal entries from index `from`, or fewer if they are large. Returns `None` for an unknown
/// invocation.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn page(view: &dyn RawView, id: InvocationId, from: u32, limit: usize) -> Result<Option<Journal>, ReadError> {
    let (reader, journal_size) = if let Some(row) = view.get::<Invocations>(&id)? {
        (JournalReader::of_rows(id), row.journal_len)
    } else if let Some(row) = view.get::<Completions>(&id)? {
        (JournalReader::of_completed(id, &row.packed_journal)?, row.journal_len)
    } else {
        return Ok(None);
    };
    let (rows, next) = rows(view, id, &reader, from..journal_size, limit)?;
    let uses_entries = |row: &JournalRow| matches!(row.code(), Code::READ_ENTRIES | Code::WRITE_ENTRIES);
    let collections = if rows.iter().any(uses_entries) { collections(view, id)? } else { Vec::new() };
    let journal = (from..).zip(&rows).map(|(index, row)| entry_among(index, row, &collections)).collect();
    Ok(Some(Journal { id: id.to_string(), journal_size, journal, next }))
}

/// Returns the current collections of an invocation's object. They supply the names of fields, because a journal has
/// only ids.
fn collections(view: &dyn RawView, id: InvocationId) -> Result<Vec<CollectionRow>, ReadError> {
    let target = invocation::target(view, id)?.unwrap_or_default();
    let Some(key) = target.key else { return Ok(Vec::new()) };
    Ok(view.get::<Objects>(&ObjectId { service: target.service, key })?.unwrap_or_default().collections)
}

/// Returns up to `limit` stored entries, or fewer if they are large, and the index of the next entry.
fn rows(
    view: &dyn RawView,
    id: InvocationId,
    reader: &JournalReader,
    range: Range<u32>,
    limit: usize,
) -> Result<(Vec<JournalRow>, Option<u32>), ReadError> {
    let mut rows = Vec::new();
    let mut bytes = 0;
    for index in range.clone() {
        if rows.len() == limit.min(QUERY_ROWS_MAX) || bytes > QUERY_BYTES_SOFT_MAX {
            break;
        }
        let row = reader.get(view, index)?.map_or_else(|| read_packed(view, id, index), Ok)?;
        bytes += row.payload.len();
        rows.push(row);
    }
    let next = range.start.saturating_add(u32::try_from(rows.len()).unwrap_or(u32::MAX));
    let next = (!rows.is_empty() && next < range.end).then_some(next);
    Ok((rows, next))
}

/// Returns an unfinished flow with its journal from index `from`, and the index of the next entry. Returns `None` if no
/// such flow exists. The result omits the state of the flow's object.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn recording(
    view: &dyn RawView,
    id: InvocationId,
    from: u32,
) -> Result<Option<(Recording, Option<u32>)>, ReadError> {
    let Some(row) = view.get::<Invocations>(&id)? else { return Ok(None) };
    let Some(target) = row.target.filter(|target| target.form() == Form::Flow && row.journal_len > 0) else {
        return Ok(None);
    };
    let (rows, next) = rows(view, id, &JournalReader::of_rows(id), from..row.journal_len, QUERY_ROWS_MAX)?;
    let entry = |row: JournalRow| RecordedEntry {
        code: row.code,
        payload: Binary(mask_credentials(row.message()).payload.to_vec()),
        rules: (row.code() == Code::INPUT).then_some(row.took_ms),
    };
    let recording = Recording {
        id: id.to_string(),
        service: target.service,
        handler: target.handler,
        key: target.key,
        version: row.version.filter(|version| !version.is_empty()),
        state: BTreeMap::new(),
        journal: rows.into_iter().map(entry).collect(),
    };
    Ok(Some((recording, next)))
}

/// Returns an entry of a [`recording`] in the form that a replay takes.
#[must_use]
pub fn recorded_row(entry: RecordedEntry) -> JournalRow {
    let RecordedEntry { code, payload, rules } = entry;
    JournalRow { code, payload: payload.0.into(), appended_at: 0, took_ms: rules.unwrap_or_default() }
}

/// Masks the credential headers of a request or a call. Entries without any keep their exact bytes.
fn mask_credentials(entry: RawMessage) -> RawMessage {
    let code = entry.code;
    let masked = match code {
        Code::INPUT => entry.decode().map(|mut it: Input| mask(&mut it.headers).then(|| RawMessage::new(code, &it))),
        Code::CALL => entry.decode().map(|mut it: Call| mask(&mut it.headers).then(|| RawMessage::new(code, &it))),
        Code::ONE_WAY_CALL => {
            entry.decode().map(|mut it: OneWayCall| mask(&mut it.headers).then(|| RawMessage::new(code, &it)))
        }
        _ => Ok(None),
    };
    masked.ok().flatten().unwrap_or(entry)
}

/// Returns the entry at `index`, which must exist.
pub(crate) fn read(view: &dyn RawView, id: InvocationId, index: u32) -> Result<JournalRow, ReadError> {
    view.get::<Journals>(&(id, index))?.map_or_else(|| read_packed(view, id, index), Ok)
}

/// Returns an entry whose row is gone. A remote view is no snapshot, so the flow may have ended between two reads.
fn read_packed(view: &dyn RawView, id: InvocationId, index: u32) -> Result<JournalRow, ReadError> {
    let packed = view.get::<Completions>(&id)?.unwrap_or_default().packed_journal;
    JournalReader::of_completed(id, &packed)?
        .get(view, index)?
        .ok_or_else(|| ReadError(format!("entry {index} is missing in the journal of {id}")))
}

/// Describes an entry. An undecodable one has only the fields of its row.
#[must_use]
pub fn entry(index: u32, row: &JournalRow) -> JournalEntry {
    entry_among(index, row, &[])
}

fn entry_among(index: u32, row: &JournalRow, collections: &[CollectionRow]) -> JournalEntry {
    let message = row.message();
    let bare = JournalEntry {
        index,
        code: format!("{:04x}", row.code),
        kind: message.code.name().to_owned(),
        appended_at: Time(Millis(row.appended_at)),
        took_ms: Some(row.took_ms).filter(|ms| message.code == Code::RUN_DONE && *ms > 0),
        bytes: row.payload.len(),
        ..JournalEntry::default()
    };
    let mut out = bare.clone();
    match fill(&message, collections, &mut out) {
        Ok(()) => out,
        Err(_) => bare,
    }
}

fn fill(message: &RawMessage, collections: &[CollectionRow], out: &mut JournalEntry) -> Result<(), CodecError> {
    match DecodedEntry::decode(message)? {
        // Omit the token: it is the secret that allows completing the invocation's awakeables.
        DecodedEntry::Input(Input { headers, name, value, awakeable_token: _, random_secret: _ }) => {
            out.name = some(name);
            out.headers = Some(headers.len());
            put_value(out, value.as_ref());
        }
        DecodedEntry::Output(Output { name, result }) => {
            out.name = some(name);
            match &result {
                Some(OutputResult::Value(value)) => put_value(out, Some(value)),
                Some(OutputResult::Failure(failed)) => out.failure = Some(failure(failed)),
                None => {}
            }
        }
        DecodedEntry::GetLazyState(command) | DecodedEntry::ClearState(command) => {
            let StateKeyCommand { key, result_completion_id, name } = command;
            out.name = some(name);
            out.key = some(text(&key));
            out.completion_id = number(result_completion_id);
        }
        DecodedEntry::SetState(SetState { key, value, name }) => {
            out.name = some(name);
            out.key = some(text(&key));
            put_value(out, value.as_ref());
        }
        DecodedEntry::ClearAllState(command) | DecodedEntry::GetLazyStateKeys(command) | DecodedEntry::Run(command) => {
            let PlainCommand { result_completion_id, name } = command;
            out.name = some(name);
            out.completion_id = number(result_completion_id);
        }
        DecodedEntry::GetEagerState(GetEagerState { key, name, result }) => {
            out.name = some(name);
            out.key = some(text(&key));
            if let Some(EagerStateResult::Value(value)) = &result {
                put_value(out, Some(value));
            }
        }
        DecodedEntry::GetEagerStateKeys(GetEagerStateKeys { name, value }) => {
            out.name = some(name);
            out.keys = Some(value.as_ref().map(keys).unwrap_or_default());
        }
        DecodedEntry::GetPromise(command) | DecodedEntry::PeekPromise(command) => {
            let PromiseCommand { key, result_completion_id, name } = command;
            out.name = some(name);
            out.promise = some(key);
            out.completion_id = number(result_completion_id);
        }
        DecodedEntry::CompletePromise(CompletePromise { key, result, result_completion_id, name }) => {
            out.name = some(name);
            out.promise = some(key);
            match &result {
                Some(PromiseResult::Value(value)) => put_value(out, Some(value)),
                Some(PromiseResult::Failure(failed)) => out.failure = Some(failure(failed)),
                None => {}
            }
            out.completion_id = number(result_completion_id);
        }
        DecodedEntry::Sleep(Sleep { wake_up_time, result_completion_id, name }) => {
            out.name = some(name);
            out.wake_up_at = Some(Time(Millis(wake_up_time)));
            out.completion_id = number(result_completion_id);
        }
        DecodedEntry::Call(call) => {
            out.name = some(call.name);
            out.target = Some(target(&call.service_name, &call.key, &call.handler_name));
            out.idempotency_key = call.idempotency_key.and_then(some);
            put_bytes(out, &call.parameter);
            out.invocation_id_completion_id = Some(call.invocation_id_notification_idx);
            out.completion_id = number(call.result_completion_id);
        }
        DecodedEntry::OneWayCall(call) => {
            out.name = some(call.name);
            out.target = Some(target(&call.service_name, &call.key, &call.handler_name));
            out.idempotency_key = call.idempotency_key.and_then(some);
            put_bytes(out, &call.parameter);
            out.invocation_id_completion_id = Some(call.invocation_id_notification_idx);
            out.invoke_at = Some(call.invoke_time).filter(|at| *at > 0).map(|at| Time(Millis(at)));
        }
        DecodedEntry::SendSignal(SendSignal { target_invocation_id, signal_id, result, entry_name, .. }) => {
            out.name = some(entry_name);
            out.invocation_id = some(target_invocation_id);
            out.signal = signal_id.map(|id| match id {
                SignalId::Index(index) => Signal::Number(index),
                SignalId::Name(name) => Signal::Name(name),
            });
            match &result {
                Some(SignalResult::Value(value)) => put_value(out, Some(value)),
                Some(SignalResult::Failure(failed)) => out.failure = Some(failure(failed)),
                Some(SignalResult::Void(_)) | None => {}
            }
        }
        DecodedEntry::AttachInvocation(command) | DecodedEntry::GetInvocationOutput(command) => {
            let InvocationTarget { invocation_id, result_completion_id, name } = command;
            out.name = some(name);
            out.invocation_id = some(invocation_id);
            out.completion_id = number(result_completion_id);
        }
        DecodedEntry::CompleteAwakeable(CompleteAwakeable { awakeable_id, result, name, awakeable_token: _ }) => {
            out.name = some(name);
            out.awakeable_id = some(awakeable_id);
            match &result {
                Some(AwakeableResult::Value(value)) => put_value(out, Some(value)),
                Some(AwakeableResult::Failure(failed)) => out.failure = Some(failure(failed)),
                None => {}
            }
        }
        DecodedEntry::ReadEntries(read) => entries::read(&read, collections, out),
        DecodedEntry::WriteEntries(write) => entries::write(&write, collections, out),
        DecodedEntry::Gate(gate) => {
            let is_cut_off = gate.name.starts_with(CUT_OFF_GATE);
            out.name = some(gate.name);
            out.summary = Some(if is_cut_off { "its effect is unknown" } else { "takes the new path" }.to_owned());
        }
        DecodedEntry::Acquire(request) => {
            out.summary = Some(permits::limit(&request.limit).to_string());
            out.completion_id = number(request.completion);
        }
        DecodedEntry::KeyRelease(release) => {
            out.summary = Some(format!("the condition at {}", release.place));
            out.completion_id = number(release.completion);
        }
        DecodedEntry::Notification(result) => {
            notification(&result, out);
            if message.code == Code::ACQUIRED {
                out.summary = out.failure.is_none().then(|| "permit granted".to_owned());
            }
        }
        DecodedEntry::Other => {}
    }
    Ok(())
}

fn notification(notification: &Notification, out: &mut JournalEntry) {
    match &notification.id {
        Some(NotificationId::Completion(id)) => out.completion_id = Some(*id),
        Some(NotificationId::SignalIndex(index)) => out.signal = Some(Signal::Number(*index)),
        Some(NotificationId::SignalName(name)) => out.signal = Some(Signal::Name(name.clone())),
        None => {}
    }
    match &notification.result {
        Some(NotificationResult::Value(value)) => put_value(out, Some(value)),
        Some(NotificationResult::Failure(failed)) => out.failure = Some(failure(failed)),
        Some(NotificationResult::InvocationId(id)) => out.invocation_id = Some(id.clone()),
        Some(NotificationResult::StateKeys(found)) => out.keys = Some(keys(found)),
        Some(NotificationResult::Void(_)) | None => {}
    }
}

/// `Service/handler`, or `Service/key/handler`.
pub(crate) fn target(service: &str, key: &str, handler: &str) -> String {
    if key.is_empty() { format!("{service}/{handler}") } else { format!("{service}/{key}/{handler}") }
}

fn keys(keys: &StateKeys) -> Vec<String> {
    keys.keys.iter().map(|key| text(key)).collect()
}

fn some(text: String) -> Option<String> {
    Some(text).filter(|text| !text.is_empty())
}

/// Completion ids start at 1.
fn number(id: u32) -> Option<u32> {
    Some(id).filter(|id| *id > 0)
}

fn put_value(out: &mut JournalEntry, value: Option<&Value>) {
    if let Some(value) = value {
        put_bytes(out, &value.content);
    }
}

fn put_bytes(out: &mut JournalEntry, bytes: &[u8]) {
    out.value = if bytes.is_empty() { Content::default() } else { value::content(bytes) };
}
