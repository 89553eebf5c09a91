//! The table `sys_journal`.

mod json;

use std::collections::BTreeMap;
use std::sync::Arc;

use abide_api::JournalEntry;
use abide_model::codec::CodecError;
use abide_model::id::InvocationId;
use abide_model::journal::JournalReader;
use abide_model::protocol::credentials;
use abide_model::protocol::{Call, Code, CompleteAwakeable, Header, Input, OneWayCall, RawMessage};
use abide_model::table::{Completions, JournalRow, Journals, Table as _};
use abide_model::view::RawView;
use abide_sql::ColumnType::{Binary, Bool, Text, Time, U32, U64};
use abide_sql::{Cell, Scan, Table};
use bytes::Bytes;

use self::json::EntryJson;
use super::source::{self, ColumnSpec, ScanResult, TableSource, rows, unavailable};

/// The journal format in which commands and notifications are separate entries.
const JOURNAL_VERSION: u32 = 2;
/// Bytes that one byte of a payload takes at most in `entry_json`.
const JSON_GROWTH: usize = 4;
const PAYLOADS: &[&str] = &["raw", "entry_json", "entry_lite_json"];

struct JournalRecord {
    id: InvocationId,
    entry: JournalEntry,
    message: RawMessage,
    callee: Option<String>,
    json: Option<EntryJson>,
}

const COLUMNS: &[ColumnSpec<JournalRecord>] = &[
    ("partition_key", U64, |it| it.id.partition_key.0.into()),
    ("id", Text, |it| it.id.to_string().into()),
    ("index", U32, |it| it.entry.index.into()),
    ("entry_type", Text, |it| {
        let class = if it.message.code.is_notification() { "Notification" } else { "Command" };
        format!("{class}: {}", json::kind(it.message.code)).into()
    }),
    ("name", Text, |it| it.message.code.is_command().then(|| it.entry.name.as_deref().unwrap_or_default()).into()),
    // Only journals of version 1 complete their commands in place.
    ("completed", Bool, |_| Cell::Null),
    ("invoked_id", Text, |it| it.callee.as_ref().into()),
    ("invoked_target", Text, |it| it.entry.target.as_ref().into()),
    ("sleep_wakeup_at", Time, |it| it.entry.wake_up_at.map(|at| at.0.0).into()),
    ("promise_name", Text, |it| it.entry.promise.as_ref().into()),
    ("raw", Binary, |it| it.message.payload[..].into()),
    ("raw_length", U64, |it| it.entry.bytes.into()),
    ("version", U32, |_| JOURNAL_VERSION.into()),
    ("entry_json", Text, |it| it.json.as_ref().map(EntryJson::full).into()),
    ("entry_lite_json", Text, |it| it.json.as_ref().map(EntryJson::lite).into()),
    ("appended_at", Time, |it| it.entry.appended_at.0.0.into()),
];

pub(super) fn table(source: &Arc<TableSource>) -> Table {
    source.table("sys_journal", COLUMNS, PAYLOADS, read)
}

fn read(source: &TableSource, scan: &mut Scan) -> ScanResult {
    let appended_at = scan.domain("appended_at");
    let needs_json = scan.uses(&["entry_json", "entry_lite_json"]);
    let needs_callee = needs_json || scan.uses(&["invoked_id"]);
    let conceals_causes = source.conceals_causes();
    visit_entries(source, scan, |scan, view, journal, (id, index), mut row| {
        if !appended_at.allows_time(row.appended_at) {
            return Ok(());
        }
        if conceals_causes && let Some(payload) = abide_inspect::without_cause(row.code, &row.payload) {
            row.payload = payload;
        }
        let entry = abide_inspect::entry(index, &row);
        let callee = if needs_callee { callee(view, journal, &entry)? } else { None };
        let message =
            if scan.uses(PAYLOADS) { without_secrets(row.message()).map_err(unavailable)? } else { row.message() };
        if scan.uses(&["entry_json"]) {
            scan.check_size(message.payload.len() * JSON_GROWTH)?;
        }
        let json = needs_json.then(|| EntryJson::new(&message, &entry, callee.as_deref(), source.engine.registry()));
        source::push(scan, COLUMNS, &JournalRecord { id, entry, message, callee, json: json.flatten() })
    })
}

/// Visits the entries that have their own rows, and then the packed ones, in one snapshot of each partition.
fn visit_entries(
    source: &TableSource,
    scan: &mut Scan,
    mut visit: impl FnMut(&mut Scan, &dyn RawView, &JournalReader, (InvocationId, u32), JournalRow) -> ScanResult,
) -> ScanResult {
    let ranges_of = |tag, whole| source.invocation_ranges(scan, tag).unwrap_or_else(|| source.everywhere(&[whole]));
    let entry_ranges = ranges_of(Journals::TAG, Journals::whole());
    let result_ranges = ranges_of(Completions::TAG, Completions::whole());
    for (partition, ranges) in entry_ranges {
        let tables = source.open(scan, partition, &[Completions::TAG, Journals::TAG])?;
        let view = &*tables.view;
        // A remote view is no snapshot, so a flow that ends during the scan appears in both forms.
        let mut visited_counts = BTreeMap::new();
        for range in &ranges {
            rows::<Journals>(scan, view, range, |scan, (id, index), row| {
                if !tables.is_local {
                    visited_counts.insert(id, index + 1);
                }
                visit(scan, view, &JournalReader::of_rows(id), (id, index), row)
            })?;
        }
        for range in &result_ranges[&partition] {
            source::results(scan, view, range, |scan, id, result| {
                if result.packed_journal.is_empty() {
                    return Ok(());
                }
                let journal = JournalReader::of_completed(id, &result.packed_journal).map_err(unavailable)?;
                let mut index = visited_counts.remove(&id).unwrap_or(0);
                while let Some(row) = journal.get(view, index).map_err(unavailable)? {
                    scan.count_read()?;
                    visit(scan, view, &journal, (id, index), row)?;
                    index += 1;
                }
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Returns the id of the invocation that a call started. The machine appends it right after the call.
fn callee(view: &dyn RawView, journal: &JournalReader, call: &JournalEntry) -> ScanResult<Option<String>> {
    let Some(completion) = call.invocation_id_completion_id else { return Ok(None) };
    let index = call.index + 1;
    let next = journal.get(view, index).map_err(unavailable)?.map(|row| abide_inspect::entry(index, &row));
    Ok(next.filter(|next| next.completion_id == Some(completion)).and_then(|next| next.invocation_id))
}

/// Masks credentials, and removes awakeable tokens and the secrets of random numbers.
fn without_secrets(message: RawMessage) -> Result<RawMessage, CodecError> {
    let mask = |mut headers: Vec<Header>| {
        credentials::mask(&mut headers);
        headers
    };
    let code = message.code;
    let awakeable_token = Bytes::new();
    Ok(match code {
        Code::INPUT => {
            let input: Input = message.decode()?;
            RawMessage::new(code, &Input { headers: mask(input.headers), awakeable_token, random_secret: 0, ..input })
        }
        Code::CALL => {
            let call: Call = message.decode()?;
            RawMessage::new(code, &Call { headers: mask(call.headers), ..call })
        }
        Code::ONE_WAY_CALL => {
            let call: OneWayCall = message.decode()?;
            RawMessage::new(code, &OneWayCall { headers: mask(call.headers), ..call })
        }
        Code::COMPLETE_AWAKEABLE => RawMessage::new(code, &CompleteAwakeable { awakeable_token, ..message.decode()? }),
        _ => message,
    })
}
