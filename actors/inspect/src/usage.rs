//! Measures the bytes that services and tokens store in a partition.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use abide_model::command::Target;
use abide_model::id::{InvocationId, ObjectId};
use abide_model::protocol::caller;
use abide_model::quota::QuotaSubject;
use abide_model::table::{
    Completions, FieldsPlace, Invocations, Journals, Letters, ObjectRow, Objects, Promises, Results, Table, fields,
    result,
};
use abide_model::view::{RawView, ReadError, RowKey, View};
use bytes::Bytes;

use crate::{Budget, key_after};

/// The measured tables, in key order.
const TABLES: [u8; 7] =
    [Invocations::TAG, Completions::TAG, Journals::TAG, Objects::TAG, Promises::TAG, Letters::TAG, Results::TAG];
/// Rows per step. This is less than an operator's query reads, because measurements run continuously.
const STEP_ROWS_MAX: usize = 500;

/// The quota ids of a row's service and caller.
type Owners = [Option<u64>; 2];

/// A measurement in progress.
pub struct UsageScan {
    /// Bytes by [`QuotaSubject::id`].
    bytes: BTreeMap<u64, u64>,
    /// The next key, or `None` at the end.
    next: Option<RowKey>,
    /// The owners of the journal that is being read.
    journal: Option<(InvocationId, Owners)>,
}

impl UsageScan {
    /// Begins a measurement of the quotas with these ids.
    pub fn new(ids: impl IntoIterator<Item = u64>) -> Self {
        Self {
            bytes: ids.into_iter().map(|id| (id, 0)).collect(),
            next: Some(RowKey::from(&TABLES[..1])),
            journal: None,
        }
    }

    /// Returns the bytes by quota id once the measurement is complete.
    #[must_use]
    pub fn result(&self) -> Option<&BTreeMap<u64, u64>> {
        self.next.is_none().then_some(&self.bytes)
    }

    /// Measures a bounded number of rows.
    ///
    /// # Errors
    /// [`ReadError`] when the view cannot be read.
    pub fn step(&mut self, view: &dyn RawView) -> Result<(), ReadError> {
        let mut budget = Budget { rows: STEP_ROWS_MAX, ..Budget::default() };
        let mut has_budget = true;
        while has_budget && let Some(from) = self.next.take() {
            let tag = from[0];
            let mut rows = Vec::new();
            view.scan_raw(&from, &[tag + 1], &mut |key, value| {
                rows.push((RowKey::from(key), value.clone()));
                has_budget = budget.take(key.len() + value.len());
                if has_budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
            self.next = match rows.last() {
                Some((key, _)) if !has_budget => Some(key_after(key)),
                _ => TABLES.into_iter().find(|next| *next > tag).map(|next| RowKey::from(&[next][..])),
            };
            let mut lookups = Budget::default();
            for (key, value) in &rows {
                if !lookups.take(self.add(view, key, value)?) {
                    self.next = Some(key_after(key));
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    /// Adds a row to its owners. Returns the bytes of other rows that this had to read.
    fn add(&mut self, view: &dyn RawView, key: &[u8], value: &Bytes) -> Result<usize, ReadError> {
        let mut bytes = (key.len() + value.len()) as u64;
        let mut read = 0;
        let owners = match key[0] {
            Invocations::TAG => Invocations::decode_value(value).map(|row| owners(row.target.as_ref(), &row.caller))?,
            // Its result counts in its own table.
            Completions::TAG if result::pointee(key, value).is_some() => Owners::default(),
            Completions::TAG | Results::TAG => {
                let row = Completions::decode_value(value)?;
                // A record without an expiry exists only in the cache of finished flows.
                if row.expires_at == 0 { Owners::default() } else { owners(row.target.as_ref(), &row.caller) }
            }
            Journals::TAG => {
                let (id, _) = Journals::decode_key(key)?;
                let known = match self.journal {
                    Some((last, known)) if last == id => known,
                    _ => journal_owners(view, id, &mut read)?,
                };
                self.journal = Some((id, known));
                known
            }
            Objects::TAG => {
                let object = Objects::decode_key(key)?;
                let row = Objects::decode_value(value)?;
                let entries: u64 = row.collections.iter().map(|collection| collection.bytes).sum();
                let state = state_bytes(view, &object, &row, &mut read)? + entries;
                // Users cannot list or remove an object without state, so it counts nothing.
                bytes = if state == 0 { 0 } else { key.len() as u64 + state };
                [Some(QuotaSubject::Service(&object.service).id()), Some(row.caller_hash)]
            }
            Promises::TAG => [Some(QuotaSubject::Service(&Promises::decode_key(key)?.0.service).id()), None],
            _ => Letters::decode_value(value)
                .map(|row| owners(row.target.as_ref(), caller::name(&row.headers).unwrap_or_default()))?,
        };
        for id in owners.into_iter().flatten() {
            self.bytes.entry(id).and_modify(|sum| *sum += bytes);
        }
        Ok(read)
    }
}

fn owners(target: Option<&Target>, caller: &str) -> Owners {
    let token = (!caller.is_empty()).then(|| QuotaSubject::Token(caller).id());
    [target.map(|target| QuotaSubject::Service(&target.service).id()), token]
}

fn journal_owners(view: &dyn RawView, id: InvocationId, read: &mut usize) -> Result<Owners, ReadError> {
    if let Some(row) = view.get::<Invocations>(&id)? {
        return Ok(owners(row.target.as_ref(), &row.caller));
    }
    let Some(value) = view.get_resolved(&Completions::encode_key(&id))? else { return Ok(Owners::default()) };
    *read += value.len();
    let row = Completions::decode_value(&value)?;
    Ok(if row.remembered { Owners::default() } else { owners(row.target.as_ref(), &row.caller) })
}

fn state_bytes(view: &dyn RawView, object: &ObjectId, row: &ObjectRow, read: &mut usize) -> Result<u64, ReadError> {
    match &row.fields {
        Some(FieldsPlace::Here(encoded)) => Ok(encoded.len() as u64),
        _ if row.state_bytes > 0 => Ok(row.state_bytes),
        // State from before level 9 has no recorded size.
        _ => {
            let bytes: usize = fields(view, object, row)?.iter().map(|(name, value)| name.len() + value.len()).sum();
            *read += bytes;
            Ok(bytes as u64)
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::collection::CollectionRow;
    use abide_model::id::PartitionKey;
    use abide_model::table::{CompletionRow, InvocationRow, JournalRow, LetterRow};
    use abide_model::testing::MemoryView;

    use super::*;

    /// Returns the bytes of the service `S` and of the token `ann`, and the number of steps.
    fn measure(view: &MemoryView) -> ([u64; 2], usize) {
        let ids = [QuotaSubject::Service("S").id(), QuotaSubject::Token("ann").id()];
        let mut scan = UsageScan::new(ids);
        let mut steps = 0;
        while scan.result().is_none() {
            scan.step(view).unwrap();
            steps += 1;
        }
        (ids.map(|id| scan.bytes[&id]), steps)
    }

    #[test]
    fn usage_over_several_steps_counts_each_object_once() {
        let mut view = MemoryView::default();
        let object = |number: u64| ObjectId { service: "S".into(), key: format!("{number:04}") };
        for number in 0..1_200 {
            let caller_hash = caller::hash(if number < 200 { "ann" } else { "bob" });
            view.put::<Objects>(&object(number), &ObjectRow { state_bytes: 700, caller_hash, ..ObjectRow::default() });
        }
        view.put::<Objects>(&object(9_999), &ObjectRow::default());
        let each = 700 + Objects::encode_key(&object(0)).len() as u64;
        assert_eq!(measure(&view), ([1_200 * each, 200 * each], 3));
    }

    #[test]
    fn usage_of_an_object_includes_its_collections() {
        let mut view = MemoryView::default();
        let object = ObjectId { service: "S".into(), key: "k".into() };
        let collections = [2_000, 4_000].map(|bytes| CollectionRow { bytes, ..CollectionRow::default() }).into();
        let row =
            ObjectRow { state_bytes: 1_000, caller_hash: caller::hash("ann"), collections, ..ObjectRow::default() };
        view.put::<Objects>(&object, &row);
        assert_eq!(measure(&view).0.map(|bytes| bytes / 1_000), [7, 7]);
    }

    #[test]
    fn usage_counts_an_ordered_result_and_its_journal_once() {
        let mut view = MemoryView::default();
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let target = Some(Target { service: "S".into(), ..Target::default() });
        let row = CompletionRow { target, expires_at: 9, version: "v".repeat(1_000), ..CompletionRow::default() };
        view.put_ordered_result(id, &row);
        view.put::<Journals>(&(id, 0), &JournalRow { payload: vec![0; 2_000].into(), ..JournalRow::default() });
        assert_eq!(measure(&view).0.map(|bytes| bytes / 1_000), [3, 0]);
    }

    #[test]
    fn usage_includes_stored_journals_and_letters_but_no_cached_flow() {
        let mut view = MemoryView::default();
        let target = Some(Target { service: "S".into(), ..Target::default() });
        let ids = [1, 2, 3].map(|unique| InvocationId { partition_key: PartitionKey(1), unique });
        for (id, size) in ids.into_iter().zip([1_000, 2_000, 4_000]) {
            view.put::<Journals>(&(id, 0), &JournalRow { payload: vec![0; size].into(), ..JournalRow::default() });
        }
        view.put::<Invocations>(&ids[0], &InvocationRow { target: target.clone(), ..InvocationRow::default() });
        let done = CompletionRow { target: target.clone(), caller: "ann".into(), ..CompletionRow::default() };
        view.put::<Completions>(&ids[1], &CompletionRow { expires_at: 9, ..done.clone() });
        view.put::<Completions>(&ids[2], &CompletionRow { remembered: true, ..done });
        let mut letter = LetterRow { target, input: vec![0; 8_000].into(), ..LetterRow::default() };
        caller::add(&mut letter.headers, "ann", None);
        view.put::<Letters>(&("S".into(), 0), &letter);
        assert_eq!(measure(&view).0.map(|bytes| bytes / 1_000), [11, 10]);
    }
}
