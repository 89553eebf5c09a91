//! Finds the objects that may pass the filters of a table of state in an index.
//!
//! The result is a superset of the matches, because the query still applies its filters. The index and the objects are
//! read from one snapshot, so a concurrent write cannot hide or repeat an object.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use abide_model::index::key::{self, AFTER_ALL};
use abide_model::index::{IndexDefinition, IndexField, IndexId, IndexPhase, ValueKind};
use abide_model::protocol::scope::Scope;
use abide_model::table::{Fields, IndexDefinitions, IndexRows, Table as _};
use abide_model::view::{RawView, RowKey, View as _};
use abide_sql::{FilterValue, Scan, ValueInterval};
use bytes::Bytes;
use serde_json::Value;

use crate::source::{ScanResult, get, unavailable};

/// Maximum ranges that one partition reads, in all scopes together.
const SEEKS_MAX: usize = 4_096;
/// Maximum candidates in one partition. A lookup of an object costs several times as much as a scanned row.
const CANDIDATES_MAX: usize = 50_000;
/// Maximum bytes of their keys.
const CANDIDATE_BYTES_MAX: usize = 4 << 20;
/// Stands for all values without an order. SQL reads some of them as text or as a number, such as `[1]` or `+1`.
const UNORDERED: &str = "[]";
/// The lowest value after null.
const LOWEST: &str = "false";

/// The ranges of one index that contain all matches.
pub(super) struct IndexLookup {
    id: IndexId,
    field_count: usize,
    /// The bounds of the row keys after their scope.
    ranges: Vec<Range<Vec<u8>>>,
    /// Estimates how few rows match: two points for each fixed field, and one for a range.
    pub(super) narrowness: usize,
}

impl IndexLookup {
    /// Returns `None` unless the filters restrict the first field. `defaults` has the table's values of missing fields.
    pub(super) fn plan(definition: &IndexDefinition, defaults: &Fields, scan: &Scan) -> Option<Self> {
        let mut lookup =
            Self { id: definition.id(), field_count: definition.fields.len(), ranges: Vec::new(), narrowness: 0 };
        let mut prefixes = vec![Vec::new()];
        for field in &definition.fields {
            let has_same_default = defaults.get(&field.name).is_none_or(|json| *json == field.default);
            let is_column = field.name != super::typed::KEY_COLUMN;
            let Some(intervals) = scan.intervals(&field.name).filter(|_| has_same_default && is_column) else { break };
            let encoder = PartEncoder::new(field);
            let Some(parts) = encoder.ranges(&intervals).filter(|all| all.len() * prefixes.len() <= SEEKS_MAX) else {
                break;
            };
            lookup.ranges = prefixes.iter().flat_map(|prefix| parts.iter().map(|part| under(prefix, part))).collect();
            if !intervals.iter().all(|interval| spellings(interval).is_some()) {
                lookup.narrowness += 1;
                break;
            }
            lookup.narrowness += 2;
            prefixes = lookup.ranges.iter().map(|range| range.start.clone()).collect();
        }
        (lookup.narrowness > 0).then_some(lookup)
    }

    /// Returns the lookup of the objects whose `field` stores one of `values`, if the index starts with that field.
    pub(super) fn of_stored(definition: &IndexDefinition, field: &str, values: &[String]) -> Option<Self> {
        let first = definition.fields.first().filter(|first| first.name == field)?;
        let encoder = PartEncoder::new(first);
        (1..=SEEKS_MAX).contains(&values.len()).then(|| Self {
            id: definition.id(),
            field_count: definition.fields.len(),
            ranges: values.iter().map(|json| encoder.point(json)).collect(),
            narrowness: 2,
        })
    }

    /// Returns the qualified keys of the candidates, or `None` if the index is not ready or a limit is reached.
    ///
    /// Index rows do not count against the query's limit of rows, so a new index never makes a query exceed it.
    pub(super) fn keys(&self, scan: &mut Scan, view: &dyn RawView) -> ScanResult<Option<BTreeSet<String>>> {
        if get::<IndexDefinitions>(view, &self.id)?.is_none_or(|row| row.phase() != IndexPhase::Ready) {
            return Ok(None);
        }
        let head = IndexRows::encode_key(&(self.id, Bytes::new()));
        let mut rest = starting_with(&head);
        let mut keys = BTreeSet::new();
        let mut rows = 0;
        let mut bytes = 0;
        // The table has the objects of all scopes, and the index sorts by scope first.
        for _ in 0..=SEEKS_MAX / self.ranges.len() {
            scan.pace()?;
            let Some(first) = first_key(view, &rest)? else { return Ok(Some(keys)) };
            let prefix = &first[..first.len() - after_parts(&first[head.len()..], 1).len()];
            let name = String::from_utf8_lossy(&prefix[head.len()..]);
            let scope = Scope::new(name.trim_end_matches('\0')).ok();
            for range in self.ranges.iter().map(|range| under(prefix, range)) {
                let mut is_full = false;
                let scanned = view.scan_raw(&range.start, &range.end, &mut |row, _| {
                    let key = String::from_utf8_lossy(after_parts(&row[prefix.len()..], self.field_count));
                    keys.insert(scope.map_or_else(|| key.to_string(), |scope| scope.qualify(&key)));
                    rows += 1;
                    bytes += key.len();
                    is_full = rows > CANDIDATES_MAX || bytes > CANDIDATE_BYTES_MAX;
                    if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                });
                scanned.map_err(unavailable)?;
                if is_full {
                    return Ok(None);
                }
            }
            rest.start = starting_with(prefix).end;
        }
        Ok(None)
    }
}

/// Encodes values as the rows of an index do. It holds a definition with only one field.
struct PartEncoder(IndexDefinition);

impl PartEncoder {
    fn new(field: &IndexField) -> Self {
        Self(IndexDefinition { fields: vec![field.clone()], ..IndexDefinition::default() })
    }

    /// Returns the range of the objects that store `json`. Long strings with the same start share one range.
    fn point(&self, json: &str) -> Range<Vec<u8>> {
        let row_key = |value: Option<&[u8]>| key::row(IndexId(0), &self.0, "", value.map(Some).into_iter()).0;
        starting_with(&row_key(Some(json.as_bytes()))[row_key(None).len()..])
    }

    /// Returns at least one range, or `None` if the index does not sort like SQL.
    fn ranges(&self, intervals: &[ValueInterval]) -> Option<Vec<Range<Vec<u8>>>> {
        let mut ranges = vec![self.point(UNORDERED)];
        for interval in intervals {
            if let Some(spellings) = spellings(interval) {
                ranges.extend(spellings.iter().map(|json| self.point(json)));
                continue;
            }
            // SQL compares the texts of variants and times, but the index has their ranks and instants.
            if matches!(self.0.fields[0].kind(), ValueKind::Enum | ValueKind::Time) {
                return None;
            }
            let low = interval.low.as_ref().and_then(|low| bound(low, f64::next_down));
            let high = interval.high.as_ref().and_then(|high| bound(high, f64::next_up));
            let start = self.point(low.as_deref().unwrap_or(LOWEST)).start;
            ranges.push(start..self.point(high.as_deref().unwrap_or(UNORDERED)).end);
            // A text column also shows stored booleans and numbers, which the index has before all strings.
            if matches!(interval.low, Some(FilterValue::Text(_))) {
                ranges.push(self.point(LOWEST).start..self.point(r#""""#).start);
            }
        }
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        ranges.dedup();
        Some(ranges)
    }
}

/// Returns the stored values that SQL reads as the only value of `interval`, if they can be listed.
fn spellings(interval: &ValueInterval) -> Option<Vec<String>> {
    match interval.low.as_ref().filter(|_| interval.low == interval.high)? {
        FilterValue::Bool(value) => Some(vec![value.to_string()]),
        FilterValue::Integer(value) => Some(vec![value.to_string()]),
        FilterValue::Text(text) => Some(vec![Value::from(text.as_str()).to_string(), text.clone()]),
        FilterValue::Float(_) => None,
    }
}

/// Returns the JSON of a bound. Floats are widened, because SQL rounds the decimals that the index compares exactly.
fn bound(value: &FilterValue, widen: fn(f64) -> f64) -> Option<String> {
    match value {
        FilterValue::Bool(value) => Some(value.to_string()),
        FilterValue::Integer(value) => Some(value.to_string()),
        FilterValue::Text(text) => Some(Value::from(text.as_str()).to_string()),
        FilterValue::Float(value) => {
            Some(widen(*value)).filter(|wide| wide.is_finite()).map(|wide| format!("{wide:e}"))
        }
    }
}

fn starting_with(prefix: &[u8]) -> Range<Vec<u8>> {
    prefix.to_vec()..[prefix, &[AFTER_ALL]].concat()
}

fn under(prefix: &[u8], range: &Range<Vec<u8>>) -> Range<Vec<u8>> {
    [prefix, &range.start].concat()..[prefix, &range.end].concat()
}

/// Skips `count` parts of a row key. [`key`] describes their format.
fn after_parts(parts: &[u8], count: usize) -> &[u8] {
    &parts[key::skip_parts(parts, 0, count)..]
}

fn first_key(view: &dyn RawView, range: &Range<Vec<u8>>) -> ScanResult<Option<RowKey>> {
    view.first_key(&range.start, &range.end).map_err(unavailable)
}
