//! Computes the rows and counts of indexes from the objects, without the product's encoding (invariant I33).

use abide_model::id::ObjectId;
use abide_model::index::{IndexDefinitionRow, IndexField, IndexPhase};
use abide_model::table::{
    self, Expiries, Expiry, IndexCounts, IndexDefinitions, IndexRows, ObjectRow, Objects, Table as _,
};
use abide_model::view::RawView;
use serde_json::Value;

use super::PartitionModel;
use super::compare::{all, same};
use crate::violation::{Check, Invariant, check, stopped};

/// The values that the workload stores, in the order of an index.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SortedValue {
    Null,
    Variant(usize),
    Integer(i128),
    Text(String),
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct SortedRow {
    values: Vec<SortedValue>,
    key: String,
}

impl SortedValue {
    fn new(field: &IndexField, value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::String(text) => {
                let json = format!("\"{text}\"");
                let rank = field.variants.iter().position(|variant| variant.spellings.contains(&json));
                rank.map_or(Self::Text(text), Self::Variant)
            }
            number => Self::Integer(number.to_string().parse().expect("all other indexed values are integers")),
        }
    }
}

/// Returns whether an index is being built or dropped.
pub(crate) fn has_unfinished(view: &dyn RawView) -> Check<bool> {
    Ok(all::<IndexDefinitions>(view)?.iter().any(|(_, index)| index.phase() != IndexPhase::Ready))
}

/// Compares the indexes with the objects in the same tables, so `view` may be older than `part`.
pub(crate) fn compare(view: &dyn RawView, part: &PartitionModel) -> Check {
    let indexes = all::<IndexDefinitions>(view)?;
    let rows = all::<IndexRows>(view)?;
    let counts = all::<IndexCounts>(view)?;
    let mut keys = rows.iter().map(|(key, _)| key).chain(counts.iter().map(|(key, _)| key));
    let orphan = keys.find(|(owner, _)| indexes.iter().all(|(id, _)| id != owner));
    check(orphan.is_none(), Invariant::I33Indexes, || format!("p{}: {orphan:?} has no index", part.number))?;
    if indexes.is_empty() {
        return Ok(());
    }

    let mut due = Vec::new();
    for (key, _) in all::<Expiries>(view)? {
        if let Expiry::Index(id) = key.what {
            due.push(id);
        }
    }
    due.sort_unstable();
    let has_chunks = |index: &IndexDefinitionRow| index.phase() != IndexPhase::Ready || index.claim_cursor.is_some();
    let unfinished = indexes.iter().filter(|(_, index)| has_chunks(index)).map(|(id, _)| *id);
    same(Invariant::I33Indexes, part, "expiries of indexes", &due, &unfinished.collect())?;

    let objects = all::<Objects>(view)?;
    for (id, index) in indexes.iter().filter(|(_, index)| index.phase() != IndexPhase::Dropping) {
        let name = &index.definition.name;
        let expected = expected_rows(view, index, &objects)?;
        let own_rows = rows.iter().filter(|((owner, _), _)| owner == id);
        let found = own_rows.map(|((_, key), row)| stored_row(index, key, &row.values)).collect::<Check<_>>()?;
        same(Invariant::I33Indexes, part, name, &found, &expected)?;

        let groups = expected.chunk_by(|left, right| left.values[0] == right.values[0]);
        let sizes = groups.filter(|_| index.definition.is_counted).map(|group| group.len() as u64).collect();
        let found = counts.iter().filter(|((owner, _), _)| owner == id).map(|(_, row)| row.count).collect();
        same(Invariant::I33Indexes, part, &format!("counts of {name}"), &found, &sizes)?;
    }
    Ok(())
}

fn expected_rows(
    view: &dyn RawView,
    index: &IndexDefinitionRow,
    objects: &[(ObjectId, ObjectRow)],
) -> Check<Vec<SortedRow>> {
    let mut rows = Vec::new();
    for (object, row) in objects.iter().filter(|(object, _)| object.service == index.definition.service) {
        let is_reached = index.phase() == IndexPhase::Ready || Objects::encode_key(object)[..] < index.cursor[..];
        let stored = table::fields(view, object, row).map_err(stopped)?;
        if !is_reached || stored.is_empty() {
            continue;
        }
        let mut values = Vec::new();
        for field in &index.definition.fields {
            let json = stored.get(&field.name).map_or(field.default.as_bytes(), |json| &json[..]);
            values.push(SortedValue::new(field, serde_json::from_slice(json).map_err(stopped)?));
        }
        rows.push(SortedRow { values, key: object.key.clone() });
    }
    rows.sort_unstable();
    Ok(rows)
}

fn stored_row(index: &IndexDefinitionRow, row_key: &[u8], json: &str) -> Check<SortedRow> {
    let values: Vec<Value> = serde_json::from_str(json).map_err(|error| Invariant::I33Indexes.violation(error))?;
    let values = index.definition.fields.iter().zip(values).map(|(field, value)| SortedValue::new(field, value));
    // The last value ends with a zero byte, and no key of the workload contains one.
    let key = row_key.rsplit(|byte| *byte == 0).next().unwrap_or_default();
    Ok(SortedRow { values: values.collect(), key: String::from_utf8_lossy(key).into_owned() })
}
