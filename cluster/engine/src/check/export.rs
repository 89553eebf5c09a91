//! Turns the tables of a partition into pages of self-contained items. Nodes and snapshots share this code.
//!
//! A newer build reads these pages from an older node, so the tags of the messages must not change.

use std::ops::ControlFlow;

use abide_inspect::JournaledStates;
use abide_model::collection::{CollectionId, CollectionRow, EntryChange};
use abide_model::command::{Form, Invoke, OutboxBody, Target};
use abide_model::id::{InvocationId, ObjectId};
use abide_model::index::{IndexDefinition, IndexPhase};
use abide_model::protocol::Input;
use abide_model::table::key::KeyWriter;
use abide_model::table::{
    Entries, Fields, IndexDefinitions, InvocationRow, Invocations, JournalRow, Journals, LaterParts, Letters,
    ObjectRow, Objects, Outbox, Schedules, States, Table as _, fields,
};
use abide_model::view::{RawView, ReadError, View as _};
use abide_model::wording::is_unreadable_argument;
use bytes::Bytes;
use prost::Message;

/// The tables that a page reads.
pub(super) const TABLES: &[u8] = &[
    Invocations::TAG,
    Journals::TAG,
    Objects::TAG,
    States::TAG,
    Outbox::TAG,
    Letters::TAG,
    Schedules::TAG,
    Entries::TAG,
    IndexDefinitions::TAG,
    LaterParts::TAG,
];
/// The tables whose rows become items, in key order.
const SCANNED: [u8; 7] =
    [Invocations::TAG, Objects::TAG, Outbox::TAG, Letters::TAG, Schedules::TAG, Entries::TAG, IndexDefinitions::TAG];

/// A page ends with the item that reaches this many bytes.
const PAGE_BYTES: usize = 1 << 20;
/// Maximum number of scanned rows per page.
const PAGE_ROWS_MAX: usize = 4_096;
/// Maximum number of invocations per page. Each takes several reads, which may go to another node.
const PAGE_INVOCATIONS_MAX: usize = 512;
/// Largest journal that is exported, in bytes.
pub(super) const JOURNAL_BYTES_MAX: usize = 128 << 20;
/// A flow carries the entries of its object up to about this many bytes.
const FLOW_ENTRIES_BYTES: usize = 256 << 10;
/// Maximum number of reads of a flow that keeps changing.
const FLOW_READS_MAX: usize = 4;
/// Largest encoded page that a reader accepts, in bytes. A page may end with the largest journal and the largest state.
pub const EXPORT_PAGE_BYTES_MAX: usize = 512 << 20;

/// A part of the data and the unfinished work of one partition.
#[derive(Clone, PartialEq, Message)]
pub struct ExportPage {
    #[prost(message, repeated, tag = "1")]
    pub(super) objects: Vec<ExportedObject>,
    #[prost(message, repeated, tag = "2")]
    pub(super) entries: Vec<ExportedEntries>,
    #[prost(message, repeated, tag = "3")]
    pub(super) work: Vec<ExportedWork>,
    #[prost(message, repeated, tag = "4")]
    pub(super) indexes: Vec<IndexDefinition>,
    #[prost(message, repeated, tag = "5")]
    pub(super) waits: Vec<ExportedWaits>,
    /// The cursor of the next page.
    #[prost(bytes = "bytes", tag = "14")]
    next: Bytes,
    /// It is encoded last, so a page that was cut short has neither this nor `next`.
    #[prost(bool, tag = "15")]
    is_last: bool,
}

impl ExportPage {
    /// The cursor of the first message for another partition.
    pub const OUTBOX: &[u8] = &[Outbox::TAG];

    /// Reduces a page that starts in the outbox to the rows of that table.
    #[must_use]
    pub fn into_outbox(mut self) -> Self {
        self.work.retain(|work| work.kind() == WorkKind::Message);
        Self { work: self.work, is_last: !self.next.starts_with(Self::OUTBOX), next: self.next, ..Self::default() }
    }

    /// Removes the secrets of the flows' random numbers, and the causes of their failures.
    pub fn withhold_secrets(&mut self) {
        for entry in self.work.iter_mut().flat_map(|work| &mut work.journal) {
            if let Some(payload) = abide_inspect::without_cause(entry.code, &entry.payload) {
                entry.payload = payload;
            }
        }
        for input in self.work.iter_mut().filter_map(|work| work.journal.first_mut()) {
            if let Some(payload) = Input::withhold_secret(&input.payload) {
                input.payload = payload.into();
            }
        }
    }

    /// Returns the cursor of the next page, or `None` after the last one.
    #[must_use]
    pub fn next(&self) -> Option<Bytes> {
        (!self.is_last).then(|| self.next.clone())
    }

    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        self.encode_to_vec()
    }

    /// Returns the page in `bytes`, or `None` if it is malformed or incomplete.
    #[must_use]
    pub fn from_bytes(bytes: Bytes) -> Option<Self> {
        Self::decode(bytes).ok().filter(|page| page.is_last == page.next.is_empty())
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportedObject {
    #[prost(string, tag = "1")]
    pub(super) service: String,
    #[prost(string, tag = "2")]
    pub(super) key: String,
    #[prost(btree_map = "string, bytes", tag = "3")]
    pub(super) fields: Fields,
    #[prost(message, repeated, tag = "4")]
    pub(super) collections: Vec<CollectionRow>,
}

/// See [`abide_inspect::JournaledStates`]. The flow's object may have been deleted since.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportedWaits {
    #[prost(string, tag = "1")]
    pub(super) service: String,
    #[prost(string, tag = "2")]
    pub(super) flow: String,
    #[prost(message, repeated, tag = "3")]
    pub(super) states: Vec<ExportedFields>,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportedFields {
    #[prost(btree_map = "string, bytes", tag = "1")]
    pub(super) fields: Fields,
}

/// Consecutive entries of one collection.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportedEntries {
    #[prost(message, required, tag = "1")]
    pub(super) object: ExportedObject,
    #[prost(message, required, tag = "2")]
    pub(super) id: CollectionId,
    #[prost(message, repeated, tag = "3")]
    pub(super) entries: Vec<EntryChange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(super) enum WorkKind {
    /// An invocation whose journal has only its input: queued, delayed, or on its way to another partition.
    Message = 0,
    Flow = 1,
    /// A schedule that an operator or a handler created.
    Schedule = 2,
    DeclaredSchedule = 3,
    Letter = 4,
    /// A dead letter whose argument the running code has refused already.
    RefusedLetter = 5,
    /// A flow that is too large or changes too often to be exported.
    OmittedFlow = 6,
}

/// A request that a handler has yet to run or finish.
#[derive(Clone, PartialEq, Message)]
pub(super) struct ExportedWork {
    #[prost(enumeration = "WorkKind", tag = "1")]
    pub(super) kind: i32,
    /// The id of the invocation, or the name of the schedule.
    #[prost(string, tag = "2")]
    pub(super) name: String,
    #[prost(message, required, tag = "3")]
    pub(super) target: Target,
    #[prost(string, optional, tag = "4")]
    pub(super) version: Option<String>,
    #[prost(bytes = "bytes", tag = "5")]
    pub(super) input: Bytes,
    /// The journal of a flow, with masked credentials.
    #[prost(message, repeated, tag = "6")]
    pub(super) journal: Vec<JournalRow>,
    /// The object of a flow.
    #[prost(message, optional, tag = "7")]
    pub(super) object: Option<ExportedObject>,
    /// The first rows of [`Entries`] of that object, as they are stored.
    #[prost(message, repeated, tag = "8")]
    pub(super) entry_rows: Vec<EntryChange>,
    #[prost(bool, tag = "9")]
    pub(super) has_more_entries: bool,
    /// The later parts of a transaction, with only their targets and inputs.
    #[prost(message, repeated, tag = "10")]
    pub(super) parts: Vec<Invoke>,
}

impl ExportedWork {
    pub(super) fn new(kind: WorkKind, name: String, target: Target, input: Bytes) -> Self {
        Self { kind: kind.into(), name, target, input, ..Self::default() }
    }

    fn with_parts(self, parts: Vec<Invoke>) -> Self {
        let parts = parts.into_iter().map(|Invoke { target, input, .. }| Invoke { target, input, ..Invoke::default() });
        Self { parts: parts.collect(), ..self }
    }
}

/// A key after all rows.
pub(super) const END: &[u8] = &[u8::MAX];

/// Returns the page that starts at the row key `from`.
pub(super) fn page(view: &dyn RawView, from: &[u8]) -> Result<ExportPage, ReadError> {
    page_between(view, from, END)
}

/// Like [`page`], but the last page ends before the row key `to`.
pub(crate) fn page_between(view: &dyn RawView, from: &[u8], to: &[u8]) -> Result<ExportPage, ReadError> {
    let mut builder = PageBuilder { view, page: ExportPage::default(), bytes: 0, rows: 0, invocations: 0 };
    for tag in SCANNED {
        let first = [tag];
        let after = [tag + 1];
        let start = from.max(&first[..]);
        let end = to.min(&after[..]);
        if start >= end {
            continue;
        }
        let mut added = Ok(());
        view.scan_raw(start, end, &mut |key, value| {
            if builder.is_full() {
                builder.page.next = Bytes::copy_from_slice(key);
                return ControlFlow::Break(());
            }
            added = builder.add(tag, key, value);
            if added.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        added?;
        if !builder.page.next.is_empty() {
            return Ok(builder.page);
        }
    }
    Ok(ExportPage { is_last: true, ..builder.page })
}

struct PageBuilder<'a> {
    view: &'a dyn RawView,
    page: ExportPage,
    bytes: usize,
    rows: usize,
    invocations: usize,
}

impl PageBuilder<'_> {
    fn is_full(&self) -> bool {
        self.bytes >= PAGE_BYTES || self.rows >= PAGE_ROWS_MAX || self.invocations >= PAGE_INVOCATIONS_MAX
    }

    fn add(&mut self, tag: u8, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        self.rows += 1;
        let work = match tag {
            Objects::TAG => return self.add_object(Objects::decode_key(key)?, Objects::decode_value(value)?),
            Entries::TAG => return self.add_entry(key, value),
            IndexDefinitions::TAG => {
                let row = IndexDefinitions::decode_value(value)?;
                self.bytes += value.len();
                self.page.indexes.extend((row.phase() != IndexPhase::Dropping).then_some(row.definition));
                None
            }
            Invocations::TAG => {
                self.invocations += 1;
                invocation(self.view, Invocations::decode_key(key)?, Invocations::decode_value(value)?)?
            }
            Outbox::TAG => match Outbox::decode_value(value)?.body {
                Some(OutboxBody::Invoke(invoke)) => {
                    let Invoke { id, target, input, parts, .. } = *invoke;
                    target.map(|target| {
                        ExportedWork::new(WorkKind::Message, id_text(&id), target, input).with_parts(parts)
                    })
                }
                _ => None,
            },
            Letters::TAG => {
                let letter = Letters::decode_value(value)?;
                let is_refused = letter.failure.as_ref().is_some_and(is_unreadable_argument);
                let kind = if is_refused { WorkKind::RefusedLetter } else { WorkKind::Letter };
                letter.target.map(|target| {
                    ExportedWork::new(kind, id_text(&letter.invocation), target, letter.input).with_parts(letter.parts)
                })
            }
            _ => Schedules::decode_value(value)?.definition.map(|schedule| {
                let kind = if schedule.declared { WorkKind::DeclaredSchedule } else { WorkKind::Schedule };
                let service = schedule.service;
                let handler = schedule.handler;
                let key = schedule.key;
                let target = Target { service, handler, key, ..Target::default() };
                ExportedWork::new(kind, schedule.name, target, schedule.input)
            }),
        };
        // An edit needs no code.
        if let Some(work) = work.filter(|work| work.target.form() != Form::Edit) {
            self.bytes += work.encoded_len();
            self.page.work.push(work);
        }
        Ok(())
    }

    fn add_object(&mut self, id: ObjectId, row: ObjectRow) -> Result<(), ReadError> {
        self.invocations += row.waiters.len();
        for JournaledStates { flow, states } in abide_inspect::journaled_states(self.view, &row)? {
            let states = states.into_iter().map(|fields| ExportedFields { fields }).collect();
            let waits = ExportedWaits { service: id.service.clone(), flow: flow.to_string(), states };
            self.bytes += waits.encoded_len();
            self.page.waits.push(waits);
        }

        let object = object(self.view, id, row)?;
        if !object.fields.is_empty() {
            self.bytes += object.encoded_len();
            self.page.objects.push(object);
        }
        Ok(())
    }

    fn add_entry(&mut self, key: &[u8], value: &Bytes) -> Result<(), ReadError> {
        let (owner, id, key) = Entries::decode_key(key)?;
        let continues =
            self.page.entries.last().is_some_and(|last| {
                last.id == id && last.object.key == owner.key && last.object.service == owner.service
            });
        if !continues {
            let object = load_object(self.view, owner)?;
            self.bytes += object.encoded_len();
            self.page.entries.push(ExportedEntries { object, id, entries: Vec::new() });
        }
        let batch = self.page.entries.last_mut().expect("the batch exists or was just added");
        // Trimmed entries and those of removed collections stay in the table until they are swept.
        let is_visible = batch.object.collections.iter().any(|row| {
            row.id == id && (!row.head.is_log || key[..] >= abide_model::collection::index_key(row.head.first)[..])
        });
        if is_visible {
            let value = Entries::decode_value(value)?.value;
            self.bytes += key.len() + value.len();
            batch.entries.push(EntryChange { key, value: Some(value) });
        }
        Ok(())
    }
}

fn id_text(id: &[u8]) -> String {
    InvocationId::from_bytes(id).map(|id| id.to_string()).unwrap_or_default()
}

fn object(view: &dyn RawView, id: ObjectId, row: ObjectRow) -> Result<ExportedObject, ReadError> {
    let fields = fields(view, &id, &row)?;
    Ok(ExportedObject { service: id.service, key: id.key, fields, collections: row.collections })
}

fn load_object(view: &dyn RawView, id: ObjectId) -> Result<ExportedObject, ReadError> {
    let row = view.get::<Objects>(&id)?.unwrap_or_default();
    object(view, id, row)
}

/// Exports an invocation, unless it ends meanwhile. Reads through another node share no snapshot, so a flow is read
/// again if its journal has grown since its state was read.
fn invocation(view: &dyn RawView, id: InvocationId, mut row: InvocationRow) -> Result<Option<ExportedWork>, ReadError> {
    let Some(target) = row.target.clone().filter(|target| target.form() != Form::Edit) else { return Ok(None) };
    let work = |kind, row: &InvocationRow, input| ExportedWork {
        version: row.version.clone().filter(|version| !version.is_empty()),
        ..ExportedWork::new(kind, id.to_string(), target.clone(), input)
    };
    let Some(first) = view.get::<Journals>(&(id, 0))? else { return Ok(None) };
    let input: Input = first.message().decode().map_err(|error| ReadError(format!("the input of {id}: {error}")))?;
    let input = input.value.map(|value| value.content).unwrap_or_default();
    let has_only_signals = row.attempt == 0 && row.restarted_from.is_empty();
    if row.journal_len <= 1 || has_only_signals || target.form() != Form::Flow {
        let later = if target.later_parts().is_empty() { None } else { view.get::<LaterParts>(&id)? };
        return Ok(Some(work(WorkKind::Message, &row, input).with_parts(later.unwrap_or_default().parts)));
    }
    for _ in 0..FLOW_READS_MAX {
        let Some(journal) = journal(view, id)? else { break };
        let mut flow = ExportedWork { journal, ..work(WorkKind::Flow, &row, input.clone()) };
        if let Some(owner) = target.object() {
            add_owner(view, owner, &mut flow)?;
        }
        let Some(after) = view.get::<Invocations>(&id)? else { return Ok(None) };
        if after.journal_len as usize == flow.journal.len() && after.incarnation == row.incarnation {
            return Ok(Some(flow));
        }
        row = after;
    }
    Ok(view.get::<Invocations>(&id)?.map(|row| work(WorkKind::OmittedFlow, &row, input)))
}

/// Returns the journal with masked credentials, or `None` if it is too large or the flow has ended.
fn journal(view: &dyn RawView, id: InvocationId) -> Result<Option<Vec<JournalRow>>, ReadError> {
    let mut journal = Vec::new();
    let mut bytes = 0;
    let mut next = Some(0);
    while let Some(from) = next {
        let Some((part, after)) = abide_inspect::recording(view, id, from)? else { return Ok(None) };
        for entry in part.journal {
            bytes += entry.payload.0.len();
            journal.push(abide_inspect::recorded_row(entry));
        }
        if bytes > JOURNAL_BYTES_MAX {
            return Ok(None);
        }
        next = after;
    }
    Ok(Some(journal))
}

/// Adds the state of a flow's object, and its first entries.
fn add_owner(view: &dyn RawView, owner: ObjectId, flow: &mut ExportedWork) -> Result<(), ReadError> {
    let object = load_object(view, owner)?;
    if !object.collections.is_empty() {
        let mut prefix = KeyWriter::new(Entries::TAG);
        prefix.text(&object.service);
        prefix.text(&object.key);
        let (from, to) = prefix.prefix_bounds();
        let mut bytes = 0;
        view.scan_raw(&from, &to, &mut |key, value| {
            if bytes >= FLOW_ENTRIES_BYTES {
                flow.has_more_entries = true;
                return ControlFlow::Break(());
            }
            bytes += key.len() + value.len();
            flow.entry_rows.push(EntryChange { key: Bytes::copy_from_slice(key), value: Some(value.clone()) });
            ControlFlow::Continue(())
        })?;
    }
    flow.object = Some(object);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_cut_short_is_refused() {
        let object = ExportedObject { service: "Cart".into(), key: "a".into(), ..ExportedObject::default() };
        for (next, is_last) in [("", true), ("cursor", false)] {
            let page =
                ExportPage { objects: vec![object.clone(); 2], next: next.into(), is_last, ..Default::default() };
            let bytes = Bytes::from(page.to_bytes());
            assert!((0..bytes.len()).all(|len| ExportPage::from_bytes(bytes.slice(..len)).is_none()));
            assert_eq!(ExportPage::from_bytes(bytes), Some(page));
        }
    }
}
