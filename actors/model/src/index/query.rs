//! Checks a query, turns it into a scan, and merges the results of all partitions.

use std::ops::Bound;

use super::key::{AFTER_ALL, skip_parts};
use super::value::{FieldValue, quoted};
use super::{FoundRow, IndexDefinition, IndexField, IndexScan, KindFilter, ScanResult, ValueKind};
use crate::limits::{INDEX_COUNTED_ROWS_MAX, INDEX_HITS_DEFAULT, INDEX_HITS_MAX, INDEX_VALUE_BYTES_MAX};
use crate::protocol::scope::{InvalidScope, Scope};

/// Characters of a refused value that its error repeats.
const SHOWN_CHARS: usize = 64;

/// A query without types. Values are JSON, and a string may lack its quotes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexQuery {
    pub service: String,
    pub index: String,
    pub scope: Option<String>,
    /// The [`IndexDefinition::field_names`] that the client expects. Such a client sends each value as its stored JSON.
    pub fields: Option<String>,
    /// Whether the client's numbers are stored values, and its answer names the fields. The types of a TypeScript
    /// client do not exist at run time, so it may be unable to send `fields`.
    pub is_typed: bool,
    /// The values of the leading fields.
    pub equal: Vec<String>,
    /// The lower bound of the next field.
    pub from: Bound<String>,
    pub to: Bound<String>,
    pub is_descending: bool,
    pub limit: Option<u32>,
    /// The cursor of the previous page.
    pub after: Option<String>,
    /// The cursor at which the page ends. A page that starts after this cursor has no gap and no overlap with it.
    pub until: Option<String>,
    /// Whether the answer is a count. A count ignores the direction, the limit and the cursors.
    pub is_count: bool,
    /// See [`IndexQuery::other_kinds`].
    selects_other_kinds: bool,
}

/// The reason why a query does not fit its index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidQuery {
    #[error("the query has {conditions} conditions, but the index has only the fields {fields:?}")]
    TooManyConditions { conditions: usize, fields: Vec<String> },
    #[error("`{value}` is not a value of the field `{field}`, which takes {expected}")]
    Value { field: String, value: String, expected: String },
    #[error("the field `{field}` is no `Option`, so it is never null; the text `null` needs quotes")]
    Null { field: String },
    #[error("the index has the fields `{actual}`, but the client expects `{expected}`: their builds differ")]
    OtherFields { expected: String, actual: String },
    #[error("the value for the field `{field}` exceeds the limit of {INDEX_VALUE_BYTES_MAX} bytes")]
    LongValue { field: String },
    #[error("`limit` is {0}, but a page has 1 to {INDEX_HITS_MAX} hits")]
    PageSize(u32),
    #[error("`after` or `until` is not a cursor of this query, or the index has changed: start at the first page")]
    Cursor,
    #[error(transparent)]
    Scope(#[from] InvalidScope),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexAnswer {
    Page { hits: Vec<IndexHit>, next: Option<String> },
    Count { count: u64, is_lower_bound: bool },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexHit {
    /// The object's key, without its scope.
    pub key: String,
    /// A JSON array.
    pub values: String,
    /// See [`super::IndexRow::is_partial`].
    pub is_partial: bool,
}

impl IndexQuery {
    /// Returns the query for the first page of a whole index.
    #[must_use]
    pub fn new(service: impl Into<String>, index: impl Into<String>) -> Self {
        Self {
            service: service.into(),
            index: index.into(),
            scope: None,
            fields: None,
            is_typed: false,
            equal: Vec::new(),
            from: Bound::Unbounded,
            to: Bound::Unbounded,
            is_descending: false,
            limit: None,
            after: None,
            until: None,
            is_count: false,
            selects_other_kinds: false,
        }
    }

    /// Returns the count of the objects that this query's range omits, because their value has another kind than the
    /// field. Returns `None` without a range.
    #[must_use]
    pub fn other_kinds(&self) -> Option<Self> {
        self.has_range().then(|| Self { is_count: true, selects_other_kinds: true, ..self.clone() })
    }

    fn has_range(&self) -> bool {
        self.from != Bound::Unbounded || self.to != Bound::Unbounded
    }

    /// Returns whether `definition` has the fields that the client expects.
    #[must_use]
    pub fn accepts(&self, definition: &IndexDefinition) -> bool {
        self.fields.as_ref().is_none_or(|expected| *expected == definition.field_names())
    }
}

impl IndexScan {
    /// Returns the scan that each of `partitions` runs for `query`.
    ///
    /// # Errors
    /// [`InvalidQuery`] names the field, value or limit.
    pub fn plan(definition: &IndexDefinition, query: &IndexQuery, partitions: u32) -> Result<Self, InvalidQuery> {
        if !query.accepts(definition) {
            let expected = query.fields.iter().flat_map(|names| names.chars()).take(SHOWN_CHARS).collect();
            return Err(InvalidQuery::OtherFields { expected, actual: definition.field_names() });
        }
        let fields = &definition.fields;
        let has_range = query.has_range();
        let conditions = query.equal.len() + usize::from(has_range);
        if conditions > fields.len() {
            let fields = fields.iter().map(|field| field.name.clone()).collect();
            return Err(InvalidQuery::TooManyConditions { conditions, fields });
        }
        let scope = query.scope.as_deref().map(Scope::new).transpose()?;
        let equal = fields.iter().zip(&query.equal).map(|(field, text)| json_of(query, field, text));
        let before = |text: &str| {
            let field = &fields[query.equal.len()];
            let mut part = Vec::new();
            FieldValue::parse(json_of(query, field, text)?.as_bytes()).write_part(field, &mut part);
            Ok::<_, InvalidQuery>(part)
        };
        let after = |text: &str| before(text).map(|part| [&*part, &[AFTER_ALL]].concat());
        let mut scan = Self {
            definition: definition.clone(),
            scope: scope.map_or("", Scope::name).to_owned(),
            equal: equal.collect::<Result<_, _>>()?,
            from: match &query.from {
                Bound::Included(text) => before(text)?,
                Bound::Excluded(text) => after(text)?,
                Bound::Unbounded => Vec::new(),
            },
            to: match &query.to {
                Bound::Included(text) => after(text)?,
                Bound::Excluded(text) => before(text)?,
                Bound::Unbounded => vec![AFTER_ALL],
            },
            is_descending: false,
            limit: INDEX_COUNTED_ROWS_MAX.div_ceil(partitions.max(1)),
            is_count: query.is_count,
            kinds: if has_range { KindFilter::Own } else { KindFilter::All }.into(),
        };
        if query.selects_other_kinds {
            scan.set_kinds(KindFilter::Others);
            // An enum or an untyped field has no values of other kinds. Its scan obeys the bounds, so they are empty.
            scan.to.clone_from(&scan.from);
        }
        if !query.is_count {
            scan.select_page(query)?;
        }
        Ok(scan)
    }

    fn select_page(&mut self, query: &IndexQuery) -> Result<(), InvalidQuery> {
        self.is_descending = query.is_descending;
        self.limit = query.limit.unwrap_or(INDEX_HITS_DEFAULT);
        if !(1..=INDEX_HITS_MAX).contains(&self.limit) {
            return Err(InvalidQuery::PageSize(self.limit));
        }
        let (lower, upper) =
            if self.is_descending { (&query.until, &query.after) } else { (&query.after, &query.until) };
        // A cursor only narrows the range, so a forged one cannot reach rows outside of the authorized query.
        if let Some(cursor) = lower {
            self.from = self.boundary(cursor)?.max(std::mem::take(&mut self.from));
        }
        if let Some(cursor) = upper {
            self.to = self.boundary(cursor)?.min(std::mem::take(&mut self.to));
        }
        Ok(())
    }

    /// Returns the position that separates the hit of `cursor` from the following hits.
    fn boundary(&self, cursor: &str) -> Result<Vec<u8>, InvalidQuery> {
        let mut position = self.position(cursor).ok_or(InvalidQuery::Cursor)?;
        if !self.is_descending {
            position.push(0);
        }
        Ok(position)
    }

    /// Combines the results of all partitions.
    pub fn merge<'a>(&self, results: impl Iterator<Item = &'a ScanResult> + Clone) -> IndexAnswer {
        let has_more = results.clone().any(|result| result.has_more);
        if self.is_count {
            return IndexAnswer::Count { count: results.map(|result| result.count).sum(), is_lower_bound: has_more };
        }
        let mut rows: Vec<_> = results.flat_map(|result| &result.rows).collect();
        rows.sort_by(|left, right| left.position.cmp(&right.position));
        if self.is_descending {
            rows.reverse();
        }
        let has_more = has_more || rows.len() > self.limit as usize;
        rows.truncate(self.limit as usize);
        let next = rows.last().filter(|_| has_more).map(|last| self.cursor(&last.position));
        IndexAnswer::Page { hits: rows.into_iter().map(|found| self.hit(found)).collect(), next }
    }

    fn hit(&self, found: &FoundRow) -> IndexHit {
        let open_fields = self.definition.fields.len() - self.equal.len();
        let key = &found.position[skip_parts(&found.position, 0, open_fields)..];
        IndexHit {
            key: String::from_utf8_lossy(key).into_owned(),
            values: found.row.values.clone(),
            is_partial: found.row.is_partial,
        }
    }
}

/// Returns the JSON of a query's value for `field`.
fn json_of(query: &IndexQuery, field: &IndexField, text: &str) -> Result<String, InvalidQuery> {
    if field.is_required && text.trim_ascii() == "null" {
        return Err(InvalidQuery::Null { field: field.name.clone() });
    }
    // A text with a broken or missing closing quote is a mistake, and not a string that starts with a quote.
    let is_bare = query.fields.is_none() && !text.starts_with('"') && !FieldValue::parse(text.as_bytes()).fits(field);
    let json = if is_bare { quoted(text) } else { text.trim_ascii().to_owned() };
    let value = FieldValue::parse(json.as_bytes());
    if !value.fits(field) {
        let value = text.chars().take(SHOWN_CHARS).collect();
        return Err(InvalidQuery::Value { field: field.name.clone(), value, expected: expected(field) });
    }
    if value.is_partial() {
        return Err(InvalidQuery::LongValue { field: field.name.clone() });
    }
    Ok(json)
}

fn expected(field: &IndexField) -> String {
    match field.kind() {
        ValueKind::Any => "a string, a number or a boolean".to_owned(),
        ValueKind::Bool => "`true` or `false`".to_owned(),
        ValueKind::Number => "a number such as `12` or `-1.5`".to_owned(),
        ValueKind::Millis => "a Unix time in milliseconds".to_owned(),
        ValueKind::Text => "a JSON string, or a text that starts without a quote".to_owned(),
        ValueKind::Time => "a time such as `2026-03-01` or `2026-03-01T09:30:00Z`".to_owned(),
        ValueKind::Enum => {
            let names: Vec<_> =
                field.variants.iter().filter_map(|variant| variant.spellings.first().cloned()).collect();
            format!("one of {}", names.join(", "))
        }
    }
}

impl IndexAnswer {
    /// Returns the document that clients receive, on one line.
    #[must_use]
    pub fn to_json(&self) -> String {
        match self {
            Self::Count { count, is_lower_bound } => format!(r#"{{"count":{count},"exact":{}}}"#, !is_lower_bound),
            Self::Page { hits, next } => {
                let hits: Vec<_> = hits.iter().map(IndexHit::to_json).collect();
                let next = next.as_deref().map_or_else(|| "null".to_owned(), quoted);
                format!(r#"{{"hits":[{}],"next":{next}}}"#, hits.join(","))
            }
        }
    }
}

impl IndexHit {
    fn to_json(&self) -> String {
        let partial = if self.is_partial { r#","partial":true"# } else { "" };
        format!(r#"{{"key":{},"values":{}{partial}}}"#, quoted(&self.key), self.values)
    }
}
