use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_model::collection::{CollectionHead, CollectionRow, EntryRow, EntryView, StoredCollections, row_key};
use abide_model::id::ObjectId;
use abide_model::table::{Entries, Table as _};
use abide_model::view::{ReadError, RowKey};

use super::*;
use crate::collection::handle::take_changes;
use crate::collection::source::EntrySource;
use crate::collection::{Map, key};
use crate::fields::Fields;
use crate::random::Random;

struct CountedRows {
    rows: BTreeMap<RowKey, Bytes>,
    scanned: Arc<AtomicUsize>,
}

impl EntryView for CountedRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) -> Result<(), ReadError> {
        let mut rows = self.rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        while let Some((key, row)) = if backward { rows.next_back() } else { rows.next() } {
            self.scanned.fetch_add(1, Ordering::Relaxed);
            if visit(key, row).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// A map as an activation holds it.
struct LoadedMap {
    map: Map<u64, u8>,
    source: EntrySource,
    /// The stored rows that scans have read.
    scanned: Arc<AtomicUsize>,
}

impl LoadedMap {
    fn with_stored_keys(len: u64) -> Self {
        let object = ObjectId { service: "Shelf".into(), key: "a".into() };
        let id = CollectionId::default();
        let value = Entries::encode_value(&EntryRow { value: "0".into() });
        let rows = (0..len).map(|number| (row_key(&object, id, &key::encode(&number).unwrap()), value.clone()));

        let scanned = Arc::default();
        let view = CountedRows { rows: rows.collect(), scanned: Arc::clone(&scanned) };
        let row = CollectionRow { id, head: CollectionHead { len, ..Default::default() }, ..Default::default() };
        let source = EntrySource::new(StoredCollections::new(object, vec![row], Box::new(view)));

        let map: Map<u64, u8> = EntrySource::attach(Some(&source), || serde_json::from_slice(&id.reference()).unwrap());
        map.handle.lock().field = Some("map".to_owned());
        Self { map, source, scanned }
    }

    fn save(&self) {
        let handles = [self.map.handle.clone()];
        let changes = take_changes(&handles, &mut Fields::new(), &mut None, || unreachable!("the map has an id"));
        self.source.apply(&changes.unwrap());
    }

    fn pop(&mut self, backward: bool) -> u64 {
        let (key, _) = if backward { self.map.iter().next_back() } else { self.map.iter().next() }.unwrap();
        self.map.remove(&key);
        key
    }
}

#[test]
fn pops_in_one_turn_or_in_many_read_few_rows_each() {
    const LEN: u64 = 600;
    for (backward, saves) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut loaded = LoadedMap::with_stored_keys(LEN);
        for number in 0..LEN {
            assert_eq!(loaded.pop(backward), if backward { LEN - 1 - number } else { number });
            if saves {
                loaded.save();
            }
        }
        let rows_per_pop = loaded.scanned.load(Ordering::Relaxed) / LEN as usize;
        assert!(rows_per_pop <= 3 * PAGE_ENTRIES_MIN as usize, "{rows_per_pop}, {backward}, {saves}");
    }
}

#[test]
fn first_of_many_unsaved_entries_copies_one_page() {
    let mut loaded = LoadedMap::with_stored_keys(0);
    loaded.map.extend((0..500).map(|number| (number, 0)));

    let mut cursor = EntryCursor::new(&loaded.map.handle, Bytes::new(), Bytes::from_static(&[u8::MAX]));
    cursor.next().unwrap();
    cursor.next_back().unwrap();
    assert!(cursor.front.len() + cursor.back.len() < 200);
    assert_eq!(cursor.count(), 498);
}

#[test]
fn ranges_between_changes_saves_and_reverts_match_a_model() {
    const KEYS: u64 = 120;
    for seed in 0..8 {
        let mut random = Random::new(seed);
        let mut below = |end: u64| random.u64() % end;
        let mut loaded = LoadedMap::with_stored_keys(KEYS - 20);
        let mut model: BTreeMap<u64, u8> = (0..KEYS - 20).map(|key| (key, 0)).collect();
        let mut saved = model.clone();

        for step in 0..100 {
            let first = below(KEYS);
            match below(12) {
                0..3 => {
                    let length = if below(3) == 0 { below(50) } else { 1 };
                    for key in first..first + length {
                        assert_eq!(loaded.map.insert(key, step), model.insert(key, step));
                    }
                }
                3..5 => {
                    for key in first..first + below(60) {
                        assert_eq!(loaded.map.remove(&key), model.remove(&key));
                    }
                }
                5 => {
                    loaded.save();
                    saved = model.clone();
                }
                6 if below(2) == 0 => {
                    loaded.map.revert();
                    model = saved.clone();
                }
                _ => {
                    let keys = first / 4..first + below(KEYS);
                    let mut actual = loaded.map.range(keys.clone());
                    let mut expected = model.range(keys).map(|(key, value)| (*key, *value));
                    // The scan runs forward, backward or from both ends.
                    let backward_share = below(3);
                    for _ in 0..below(KEYS) {
                        if below(2) < backward_share {
                            assert_eq!(actual.next_back(), expected.next_back(), "seed {seed}");
                        } else {
                            assert_eq!(actual.next(), expected.next(), "seed {seed}");
                        }
                    }
                }
            }
        }
        assert!(loaded.map.iter().eq(model), "seed {seed}");
    }
}
