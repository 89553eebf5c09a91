//! The data that `abide import` moves from a Restate server, the *source*. Since level 14.
//!
//! An invocation that has started on the source finishes there. A *placeholder* keeps its id here, and its key is
//! *away*: clients are refused, and the messages of handlers wait. A request can be repeated.

use bytes::Bytes;
use prost::Message;

use crate::command::{FieldChange, Invoke, Outcome, Signal, Target};
use crate::error::ON_SOURCE;
use crate::id::{InvocationId, ObjectId, PartitionKey, sha_128};
use crate::protocol::{Failure, Header, Notification, PromiseResult};
use crate::table::{AwayKeys, ImportAliases};
use crate::view::{RawView, ReadError, View as _};

pub const ITEMS_PER_ORDER_MAX: usize = 1_000;
/// The position in [`AwayKeys`] of the row that marks the key. Held invocations follow it.
pub const MARK: u64 = 0;
const ID_HEADER: &str = "x-abide-restate-id";

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportCommand {
    /// A refused item ends the command. Earlier items stay applied.
    #[prost(message, repeated, tag = "1")]
    pub items: Vec<ImportItem>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportItem {
    #[prost(oneof = "ImportAction", tags = "1, 2, 3, 4, 5, 6, 7, 8, 10, 11, 12, 13")]
    pub action: Option<ImportAction>,
}

#[derive(Clone, PartialEq, Eq, prost::Oneof)]
pub enum ImportAction {
    #[prost(message, tag = "1")]
    Fields(ImportedFields),
    #[prost(message, tag = "2")]
    Promise(ImportedPromise),
    /// Stores a result, and ends its placeholder.
    #[prost(message, boxed, tag = "3")]
    Result(Box<ImportedResult>),
    /// Accepts a call that has not started on the source. It passes the mark of its key.
    #[prost(message, boxed, tag = "4")]
    Call(Box<ImportedCall>),
    /// Creates a placeholder, and marks its key.
    #[prost(message, boxed, tag = "5")]
    Started(Box<ImportedCall>),
    /// Releases a chunk of the invocations that wait for a key, and removes its mark after the last one.
    #[prost(message, tag = "6")]
    Open(ImportedKey),
    /// Removes the link of a call, by its binary id, once the source no longer has that call.
    #[prost(bytes = "bytes", tag = "7")]
    Settle(Bytes),
    /// Changes the link of a call, by its binary id, to [`LinkKind::Detached`].
    #[prost(bytes = "bytes", tag = "8")]
    Detach(Bytes),
    /// Holds a call that waits on the source, until [`Self::Call`] or [`Self::Started`] decides where it runs.
    #[prost(message, boxed, tag = "10")]
    Waiting(Box<ImportedCall>),
    /// Cancels a call, by its binary id, because the source has cancelled its original. It applies once for each link.
    #[prost(bytes = "bytes", tag = "11")]
    Cancel(Bytes),
    #[prost(message, boxed, tag = "12")]
    Signal(Box<ImportedSignal>),
    #[prost(message, tag = "13")]
    Alias(ImportedAlias),
}

impl ImportAction {
    /// Returns `None` if the id is malformed, or does not belong to the partition of its key.
    #[must_use]
    pub fn partition_key(&self) -> Option<PartitionKey> {
        let of = |id: &[u8], target: Option<&Target>| {
            let found = InvocationId::from_bytes(id)?.partition_key;
            let key = target.and_then(|target| target.key.as_deref());
            key.is_none_or(|key| PartitionKey::of(key) == found).then_some(found)
        };
        match self {
            Self::Fields(ImportedFields { object, .. })
            | Self::Promise(ImportedPromise { object, .. })
            | Self::Open(object) => Some(PartitionKey::of(&object.key)),
            Self::Result(result) => of(&result.id, result.target.as_ref()),
            Self::Call(call) | Self::Started(call) | Self::Waiting(call) => {
                of(&call.invoke.id, call.invoke.target.as_ref())
            }
            Self::Settle(id) | Self::Detach(id) | Self::Cancel(id) => of(id, None),
            Self::Signal(imported) => of(&imported.signal.target, None),
            Self::Alias(alias) => of(&alias.source, None),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct ImportedKey {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub key: String,
}

impl From<ImportedKey> for ObjectId {
    fn from(ImportedKey { service, key }: ImportedKey) -> Self {
        Self { service, key }
    }
}

/// Some fields of an object. Its other fields stay.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedFields {
    #[prost(message, required, tag = "1")]
    pub object: ImportedKey,
    #[prost(message, repeated, tag = "2")]
    pub changes: Vec<FieldChange>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedPromise {
    #[prost(message, required, tag = "1")]
    pub object: ImportedKey,
    #[prost(oneof = "PromiseResult", tags = "2, 3")]
    pub result: Option<PromiseResult>,
    #[prost(string, tag = "4")]
    pub name: String,
}

/// Times are in ms since the Unix epoch.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedResult {
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// `None` keeps that of the placeholder.
    #[prost(message, optional, tag = "2")]
    pub target: Option<Target>,
    #[prost(message, required, tag = "3")]
    pub outcome: Outcome,
    #[prost(string, optional, tag = "4")]
    pub idempotency_key: Option<String>,
    #[prost(uint64, tag = "5")]
    pub created_at: u64,
    #[prost(uint64, tag = "6")]
    pub completed_at: u64,
    /// 0 keeps nothing.
    #[prost(uint64, tag = "7")]
    pub retention_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedCall {
    #[prost(message, required, tag = "1")]
    pub invoke: Invoke,
    /// The id on the source. It differs for invocations in a scope.
    #[prost(string, tag = "2")]
    pub source_id: String,
    /// See [`ImportLinkRow::source_created_at`].
    #[prost(uint64, tag = "3")]
    pub source_created_at: u64,
}

/// An entry of a journal on the source that signals an invocation here. It is delivered once.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedSignal {
    #[prost(message, required, tag = "1")]
    pub signal: Signal,
    /// The id on the source of the invocation that has the entry.
    #[prost(string, tag = "2")]
    pub source_id: String,
    #[prost(uint32, tag = "3")]
    pub entry_index: u32,
    /// Whether the source has delivered the signal itself, so that only the receipt is needed.
    #[prost(bool, tag = "4")]
    pub is_delivered: bool,
    /// The time of the entry, in ms since the Unix epoch. It distinguishes senders that have had the same id.
    #[prost(uint64, tag = "5")]
    pub appended_at: u64,
}

impl ImportedSignal {
    /// Returns the id of its [`LinkKind::Receipt`], which lies in the partition of its target.
    #[must_use]
    pub fn receipt(&self) -> Option<InvocationId> {
        let partition_key = InvocationId::from_bytes(&self.signal.target)?.partition_key;
        let unique = sha_128(&format!("entry,{},{},{}", self.source_id, self.entry_index, self.appended_at));
        Some(InvocationId { partition_key, unique })
    }
}

/// Keeps an id of the source valid for an invocation that has another id here. Both ids are binary.
///
/// The source partitions a scope as a whole, so the ids in a scope do not belong to the partitions of their keys.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportedAlias {
    #[prost(bytes = "bytes", tag = "1")]
    pub source: Bytes,
    #[prost(message, required, tag = "2")]
    pub row: ImportAliasRow,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportAliasRow {
    #[prost(bytes = "bytes", tag = "1")]
    pub invocation: Bytes,
}

/// The reason why a pending invocation is in no mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Absence {
    None = 0,
    /// Its key is away, or it waits on the source.
    Held = 1,
    /// It runs on the source.
    Placeholder = 2,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum LinkKind {
    /// It runs on the source, and has a placeholder here.
    Started = 0,
    /// It runs here. Its original on the source waits for the result, and can be cancelled there.
    Copied = 1,
    /// It runs here. The import removes its original.
    Detached = 2,
    /// It waits on both servers. A cancellation on either one ends it, and so does an erasure here.
    Waiting = 3,
    /// No invocation has this id. It records an [`ImportedSignal`] for as long as the sender has a link.
    Receipt = 4,
}

/// An invocation that both servers know. The link outlasts a cancellation, so a repeated import cannot undo that.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ImportLinkRow {
    #[prost(string, tag = "1")]
    pub source_id: String,
    #[prost(enumeration = "LinkKind", tag = "2")]
    pub kind: i32,
    /// Whether a cancellation of the original has arrived. A second one would abort the compensation.
    #[prost(bool, tag = "3")]
    pub is_cancelled: bool,
    /// The creation of the original, in ms since the Unix epoch. An original with another time has reused the id.
    #[prost(uint64, tag = "4")]
    pub source_created_at: u64,
    /// The journal entries of a held call that are signals from the source. They do not return there.
    #[prost(uint32, repeated, tag = "5")]
    pub imported_entries: Vec<u32>,
    /// Whether the kill of a caller has reached the placeholder.
    #[prost(bool, tag = "6")]
    pub is_killed: bool,
}

/// The mark of a key, or an invocation that waits for it.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AwayKeyRow {
    /// In the mark: whether the state has arrived. Handlers may have changed it since.
    #[prost(bool, tag = "1")]
    pub is_copied: bool,
    #[prost(bytes = "bytes", tag = "2")]
    pub invocation: Bytes,
    #[prost(uint64, tag = "3")]
    pub incarnation: u64,
}

/// Returns whether the key of `target` is still on the source.
pub fn is_away(view: &dyn RawView, target: &Target) -> Result<bool, ReadError> {
    let Some(object) = target.object() else { return Ok(false) };
    Ok(view.get::<AwayKeys>(&(object, MARK))?.is_some())
}

/// Returns the id under which the invocation with the source's `id` is stored.
pub fn stored_id(view: &dyn RawView, id: InvocationId) -> Result<InvocationId, ReadError> {
    Ok(view.get::<ImportAliases>(&id)?.and_then(|row| InvocationId::from_bytes(&row.invocation)).unwrap_or(id))
}

/// Returns the header that makes the invocation `id` show the id `source` to its handler.
#[must_use]
pub fn id_header(id: InvocationId, source: InvocationId) -> Header {
    Header { key: ID_HEADER.to_owned(), value: format!("{source} as {id}") }
}

/// Returns the id that the handler of the invocation `id` receives, which it may compare with a stored one.
///
/// A restart copies the headers, and a handler may pass them on. The header therefore counts only for its own invocation.
#[must_use]
pub fn handler_id(id: InvocationId, headers: &[Header]) -> InvocationId {
    let source = || {
        let (source, own) = headers.iter().find(|header| header.key == ID_HEADER)?.value.split_once(" as ")?;
        source.parse().ok().filter(|_| own.parse() == Ok(id))
    };
    source().unwrap_or(id)
}

/// Returns the refusal of a request for `subject`, a key or an invocation that is still on the source.
#[must_use]
pub fn refusal(subject: &str) -> Failure {
    let text =
        format!("{subject} is still on Restate; send the request there, or wait until `abide import` has moved it");
    Failure::coded(503, ON_SOURCE, text)
}

/// A page of the import's unfinished work.
#[derive(Clone, PartialEq, Message)]
pub struct ImportPage {
    #[prost(message, repeated, tag = "1")]
    pub links: Vec<ListedLink>,
    #[prost(message, repeated, tag = "2")]
    pub keys: Vec<ListedKey>,
    /// The first held calls of each key, in order. A started invocation may wait for one.
    #[prost(message, repeated, tag = "3")]
    pub held_calls: Vec<AwaitingImportCall>,
    #[prost(string, optional, tag = "4")]
    pub next: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct AwaitingImportCall {
    #[prost(message, required, tag = "1")]
    pub invoke: Invoke,
    #[prost(uint64, tag = "2")]
    pub incarnation: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct ListedLink {
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    #[prost(message, required, tag = "2")]
    pub row: ImportLinkRow,
    /// This and the next fields are not set for [`LinkKind::Detached`] and [`LinkKind::Receipt`].
    #[prost(bool, tag = "3")]
    pub is_unfinished: bool,
    #[prost(message, optional, tag = "4")]
    pub outcome: Option<Outcome>,
    /// The signals that handlers have sent to a placeholder.
    #[prost(message, repeated, tag = "5")]
    pub signals: Vec<Notification>,
    #[prost(uint64, tag = "6")]
    pub incarnation: u64,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ListedKey {
    #[prost(message, required, tag = "1")]
    pub object: ImportedKey,
    #[prost(bool, tag = "2")]
    pub is_copied: bool,
}
