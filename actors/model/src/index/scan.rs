//! One partition's share of a query.
//!
//! A *position* is the rest of a row's key after the fixed values. Positions have the same order in every partition.

use std::ops::{ControlFlow, Range};

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use super::key::{self, AFTER_ALL};
use super::value::{AFTER_NULL, FieldValue, tags_of};
use super::{IndexDefinition, IndexDefinitionRow, IndexField, IndexId, IndexPhase, IndexRow, RenamedVariant};
use crate::collection::EntryView;
use crate::erasure::KeySelection;
use crate::raw::ReadError;
use crate::table::{IndexCounts, IndexDefinitions, IndexRows, Table};

/// A checked query. Nodes send it to each other.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct IndexScan {
    #[prost(message, required, tag = "1")]
    pub definition: IndexDefinition,
    /// Empty for keys without a scope.
    #[prost(string, tag = "2")]
    pub scope: String,
    /// The JSON of the leading fields.
    #[prost(string, repeated, tag = "3")]
    pub equal: Vec<String>,
    /// The scan covers the positions `from..to`.
    #[prost(bytes = "vec", tag = "4")]
    pub from: Vec<u8>,
    #[prost(bytes = "vec", tag = "5")]
    pub to: Vec<u8>,
    #[prost(bool, tag = "6")]
    pub is_descending: bool,
    /// Maximum rows to read.
    #[prost(uint32, tag = "7")]
    pub limit: u32,
    #[prost(bool, tag = "8")]
    pub is_count: bool,
    #[prost(enumeration = "KindFilter", tag = "15")]
    pub kinds: i32,
}

/// The values that a scan selects in the field after the fixed ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum KindFilter {
    All = 0,
    /// Null and the values of the field's kind.
    Own = 1,
    /// All other values, whatever the bounds.
    Others = 2,
}

/// The version of the index that answered a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ScanSource {
    /// No suitable version is ready, so the result is void.
    Unready = 0,
    Requested = 1,
    /// Another version has the same rows for this scan.
    Substitute = 2,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct ScanResult {
    #[prost(enumeration = "ScanSource", tag = "1")]
    pub source: i32,
    /// The progress of the requested version, or `None` if the partition lacks it.
    #[prost(uint64, optional, tag = "2")]
    pub backfilled: Option<u64>,
    #[prost(message, repeated, tag = "3")]
    pub rows: Vec<FoundRow>,
    #[prost(uint64, tag = "4")]
    pub count: u64,
    /// Whether the limit ended the scan.
    #[prost(bool, tag = "5")]
    pub has_more: bool,
    /// Whether the result also depends on rows outside of [`IndexScan::topics`].
    #[prost(bool, tag = "14")]
    pub needs_polling: bool,
    /// A rename that hides objects from this scan, so the result is void.
    #[prost(message, optional, tag = "15")]
    pub hidden_by: Option<RenamedVariant>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub struct FoundRow {
    #[prost(bytes = "vec", tag = "1")]
    pub position: Vec<u8>,
    #[prost(message, required, tag = "2")]
    pub row: IndexRow,
}

impl IndexScan {
    /// Runs the scan on a snapshot of the three tables of indexes, and skips the rows of `erased` keys.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails or a row does not decode.
    pub fn run(&self, view: &dyn EntryView, erased: &[KeySelection]) -> Result<ScanResult, ReadError> {
        let id = self.definition.id();
        let stored = view.get(&IndexDefinitions::encode_key(&id))?;
        let stored = stored.as_ref().map(IndexDefinitions::decode_value).transpose()?;
        let stored = stored.filter(|row| row.phase() != IndexPhase::Dropping);
        let mut result = ScanResult { backfilled: stored.as_ref().map(|row| row.backfilled), ..ScanResult::default() };
        if let Some(requested) = stored.filter(|row| row.phase() == IndexPhase::Ready) {
            result.set_source(ScanSource::Requested);
            self.check_renames(view, &requested, &mut result)?;
            self.read(view, id, &self.definition, erased, &mut result)?;
        } else if let Some(substitute) = self.find_substitute(view)? {
            result.set_source(ScanSource::Substitute);
            result.needs_polling = true;
            self.check_renames(view, &substitute, &mut result)?;
            self.read(view, substitute.definition.id(), &substitute.definition, erased, &mut result)?;
        }
        Ok(result)
    }

    /// Searches for an object that stores a selected variant under the name of another build.
    fn check_renames(
        &self,
        view: &dyn EntryView,
        index: &IndexDefinitionRow,
        result: &mut ScanResult,
    ) -> Result<(), ReadError> {
        let version = &index.definition;
        for (position, field) in version.fields.iter().enumerate().take(self.conditions()) {
            let rank = |json: &str| FieldValue::parse(json.as_bytes()).rank(field);
            let is_selected = |known: &str| self.equal.get(position).is_none_or(|json| rank(json) == rank(known));
            for rename in index.renames.iter().filter(|rename| rename.field == field.name && is_selected(&rename.known))
            {
                // A topic covers one value of the first field.
                result.needs_polling |= position == 0 && !self.equal.is_empty();
                let mut from = self.prefix(version.id(), &version.fields[..position]);
                FieldValue::parse(rename.stored.as_bytes()).write_part(field, &mut from);
                let to = [&*from, &[AFTER_ALL]].concat();
                view.scan(&from, &to, false, &mut |_, _| {
                    result.hidden_by = Some(rename.clone());
                    ControlFlow::Break(())
                })?;
            }
        }
        Ok(())
    }

    /// Returns the selected positions, in the direction of the scan.
    fn spans(&self) -> Vec<Range<Vec<u8>>> {
        let own = self.definition.fields.get(self.equal.len()).and_then(|field| tags_of(field.kind()));
        let bounded = |tags: Range<u8>| self.from.clone().max(vec![tags.start])..self.to.clone().min(vec![tags.end]);
        let mut spans = Vec::new();
        match (self.kinds(), own) {
            (KindFilter::Own, Some(own)) => spans.extend([bounded(0..AFTER_NULL), bounded(own)]),
            (KindFilter::Others, Some(own)) => {
                spans.extend([vec![AFTER_NULL]..vec![own.start], vec![own.end]..vec![AFTER_ALL]]);
            }
            _ => spans.push(self.from.clone()..self.to.clone()),
        }
        spans.retain(|span| !span.is_empty());
        if self.is_descending {
            spans.reverse();
        }
        spans
    }

    /// Returns the number of leading fields that the scan restricts.
    fn conditions(&self) -> usize {
        let has_range = !self.from.is_empty() || self.to != [AFTER_ALL];
        self.equal.len() + usize::from(has_range)
    }

    /// Returns the topics of the rows and of the definition. A result changes only with one of them, unless it has
    /// [`ScanResult::needs_polling`].
    #[must_use]
    pub fn topics(&self) -> [u64; 2] {
        let id = self.definition.id();
        let prefix = self.prefix(id, &self.definition.fields);
        [xxh3_64(&prefix[..key::group_len(&prefix)]), xxh3_64(&IndexDefinitions::encode_key(&id))]
    }

    fn prefix(&self, id: IndexId, fields: &[IndexField]) -> Vec<u8> {
        let mut prefix = key::prefix(id, &self.scope);
        for (field, json) in fields.iter().zip(&self.equal) {
            FieldValue::parse(json.as_bytes()).write_part(field, &mut prefix);
        }
        prefix
    }

    fn read(
        &self,
        view: &dyn EntryView,
        id: IndexId,
        version: &IndexDefinition,
        erased: &[KeySelection],
        result: &mut ScanResult,
    ) -> Result<(), ReadError> {
        let mut prefix = self.prefix(id, &version.fields);
        let uses_counts = self.is_count && version.is_counted && self.conditions() <= 1;
        if uses_counts {
            prefix[0] = IndexCounts::TAG;
        }
        if uses_counts && !self.equal.is_empty() {
            // A scan would also pass every overwritten version of the count.
            let stored = view.get(&prefix)?.as_ref().map(IndexCounts::decode_value).transpose()?;
            result.count = stored.map_or(0, |row| row.count);
            return Ok(());
        }
        let mut rows_left = self.limit;
        let mut decoded = Ok(());
        let is_erased = |object: String| erased.iter().any(|keys| keys.contains(&version.service, &object));
        for span in self.spans() {
            let from = [&*prefix, &span.start].concat();
            let to = [&*prefix, &span.end].concat();
            view.scan(&from, &to, self.is_descending, &mut |key, value| {
                if !erased.is_empty() && !uses_counts && key::object_key(key, version).is_some_and(is_erased) {
                    return ControlFlow::Continue(());
                }
                if rows_left == 0 {
                    result.has_more = true;
                    return ControlFlow::Break(());
                }
                rows_left -= 1;
                if uses_counts {
                    decoded = IndexCounts::decode_value(value).map(|row| result.count += row.count);
                } else if self.is_count {
                    result.count += 1;
                } else {
                    let position = key[prefix.len()..].to_vec();
                    decoded = IndexRows::decode_value(value).map(|row| result.rows.push(FoundRow { position, row }));
                }
                if decoded.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            if result.has_more || decoded.is_err() {
                break;
            }
        }
        decoded
    }

    /// Finds a ready version that can answer while the requested one is built. A new variant of a status is a common
    /// change, and it must not interrupt the lists that select one status.
    fn find_substitute(&self, view: &dyn EntryView) -> Result<Option<IndexDefinitionRow>, ReadError> {
        let (from, to) = IndexDefinitions::whole();
        let mut stored = Vec::new();
        view.scan(&from, &to, false, &mut |_, value| {
            stored.push(value.clone());
            ControlFlow::Continue(())
        })?;
        for value in stored {
            let row = IndexDefinitions::decode_value(&value)?;
            if row.phase() == IndexPhase::Ready && self.has_same_rows(&row.definition) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn has_same_rows(&self, other: &IndexDefinition) -> bool {
        // An upgrade must interrupt no query, although it moves the rows of unusual times.
        if self.definition.is_upgrade_of(other) || other.is_upgrade_of(&self.definition) {
            return true;
        }
        let mut fields = self.definition.fields.iter().zip(&other.fields).enumerate();
        other.is_version_of(&self.definition)
            && other.fields.len() == self.definition.fields.len()
            && fields.all(|(position, (own, other))| {
                own == other || self.equal.get(position).is_some_and(|json| select_alike(own, other, json))
            })
    }
}

/// Returns whether two versions of a field equal `json` for the same objects.
fn select_alike(own: &IndexField, other: &IndexField, json: &str) -> bool {
    let spellings = |field: &IndexField| match FieldValue::parse(json.as_bytes()).rank(field) {
        Some(rank) => field.variants[rank].spellings.clone(),
        None => vec![json.to_owned()],
    };
    own.name == other.name
        && own.default == other.default
        && own.kind == other.kind
        && spellings(own) == spellings(other)
}
