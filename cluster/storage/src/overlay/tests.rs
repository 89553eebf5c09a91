use std::collections::BTreeSet;
use std::sync::{Mutex, atomic::AtomicUsize};

use abide_model::view::WriteOp;

use super::*;
use crate::{MemState, StateSnapshot};

fn put(key: &str) -> Write {
    Write { key: key.as_bytes().into(), op: WriteOp::Put(Bytes::from_static(b"value")) }
}

fn insert(key: &str) -> Write {
    Write { key: key.as_bytes().into(), op: WriteOp::Insert(Bytes::from_static(b"value")) }
}

fn delete(key: &str) -> Write {
    Write { key: key.as_bytes().into(), op: WriteOp::Delete }
}

/// The rows that a checkpoint writes after `writes`, as key and whether it has a value.
fn rows(writes: Vec<Write>) -> Vec<(Vec<u8>, bool)> {
    let mut overlay = Overlay::new(0x0102, Arc::new(MemState::new()));
    overlay.apply(writes);
    let rows = overlay.freeze().map(|checkpoint| checkpoint.writes()).unwrap_or_default();
    rows.into_iter().map(|(key, value)| (key.into(), value.is_some())).collect()
}

fn row(key: &str, value: bool) -> (Vec<u8>, bool) {
    ([&[1, 2], key.as_bytes()].concat(), value)
}

#[test]
fn fresh_row_deleted_leaves_no_tombstone() {
    assert_eq!(rows(vec![insert("a"), delete("a")]), []);
    assert_eq!(rows(vec![insert("a"), put("a"), delete("a")]), []);
    assert_eq!(rows(vec![insert("a"), delete("a"), insert("a")]), [row("a", true)]);
}

#[test]
fn possibly_stored_row_deleted_leaves_tombstone() {
    assert_eq!(rows(vec![put("a"), delete("a")]), [row("a", false)]);
    assert_eq!(rows(vec![delete("a")]), [row("a", false)]);
    assert_eq!(rows(vec![put("a"), insert("a"), delete("a")]), [row("a", false)]);
    assert_eq!(rows(vec![delete("a"), insert("a"), delete("a")]), [row("a", false)]);
}

#[test]
fn freshness_ends_with_the_checkpoint() {
    let base = Arc::new(MemState::new());
    let mut overlay = Overlay::new(0, base.clone());
    overlay.apply(vec![insert("a")]);
    let checkpoint = overlay.freeze().unwrap();
    overlay.apply(vec![delete("a")]);
    assert_eq!(overlay.get_raw(b"a").unwrap(), None);
    base.write(checkpoint.writes()).unwrap();
    overlay.checkpointed();
    assert_eq!(overlay.get_raw(b"a").unwrap(), None);
    base.write(overlay.freeze().unwrap().writes()).unwrap();
    overlay.checkpointed();
    assert_eq!(overlay.get_raw(b"a").unwrap(), None);
}

fn keys_of(export: &Export, page_bytes: usize) -> Vec<Bytes> {
    let rows = paged_rows(|after| export.page(after, page_bytes));
    rows.map(|row| row.unwrap().0).collect()
}

/// Pages of any size give the rows as of the export, whatever is written later.
#[test]
fn export_ignores_later_writes() {
    for size in [1, 7, 1_000] {
        let base = Arc::new(MemState::new());
        let mut overlay = Overlay::open(3, 2, base.clone());
        overlay.apply(vec![put("a"), put("c"), put("d")]);
        base.write(overlay.freeze().unwrap().writes()).unwrap();
        overlay.checkpointed();
        overlay.apply(vec![put("b"), delete("c"), put("e")]);
        let export = overlay.export().unwrap().unwrap();
        let checkpoint = overlay.freeze().unwrap();
        overlay.apply(vec![put("aa"), delete("d")]);
        base.write(checkpoint.writes()).unwrap();
        assert_eq!(keys_of(&export, size), ["a", "b", "d", "e"]);
    }
}

#[test]
fn second_export_waits_for_checkpoint() {
    let base = Arc::new(MemState::new());
    let mut overlay = Overlay::new(0, base.clone());
    overlay.apply(vec![put("a"), put("b")]);
    let first = overlay.freeze().unwrap();
    overlay.apply(vec![delete("a"), put("c")]);
    let export = overlay.export().unwrap().unwrap();
    assert!(overlay.is_sealed());
    assert_eq!(keys_of(&overlay.export().unwrap().unwrap(), 1), ["b", "c"], "nothing was written since");
    overlay.apply(vec![put("d"), delete("b")]);
    assert!(overlay.export().unwrap().is_none());
    base.write(first.writes()).unwrap();
    overlay.checkpointed();
    assert_eq!(keys_of(&export, 1), ["b", "c"]);
    let second = overlay.freeze().unwrap();
    assert_eq!(second.rows(), 2, "the writes up to the export");
    assert_eq!(keys_of(&overlay.export().unwrap().unwrap(), 1), ["c", "d"]);
    base.write(second.writes()).unwrap();
    overlay.checkpointed();
    base.write(overlay.freeze().unwrap().writes()).unwrap();
    overlay.checkpointed();
    assert_eq!((overlay.bytes(), overlay.is_sealed()), (0, false));
    assert_eq!(keys_of(&overlay.export().unwrap().unwrap(), 1), ["c", "d"]);
    assert_eq!(keys_of(&export, 1), ["b", "c"]);
}

#[test]
fn generations_are_isolated() {
    let base = Arc::new(MemState::new());
    let rows = |keys: &[&'static str]| -> Vec<(Bytes, Bytes)> {
        keys.iter().map(|key| (Bytes::from(*key), Bytes::from_static(b"v"))).collect()
    };
    load_rows(&*base, 1023, 63, rows(&["x"])).unwrap();
    load_rows(&*base, 7, 0, rows(&["a", "b"])).unwrap();
    load_rows(&*base, 7, 1, rows(&["c", "d", "e"])).unwrap();
    let mut overlay = Overlay::new(7, base.clone());
    assert!(overlay.get_raw(b"a").unwrap().is_some() && overlay.get_raw(b"c").unwrap().is_none());
    overlay.apply(vec![put("z")]);
    overlay.reopen(7, 1);
    assert!(overlay.get_raw(b"c").unwrap().is_some() && overlay.get_raw(b"z").unwrap().is_none());
    assert_eq!(generations(&*base).unwrap(), [(7, 0), (7, 1), (1023, 63)]);
    drop_rows(&*base, 7, 0).unwrap();
    drop_rows(&*base, 1023, 63).unwrap();
    assert_eq!(generations(&*base).unwrap(), [(7, 1)]);
    assert!(overlay.get_raw(b"e").unwrap().is_some());
    assert_eq!(Overlay::new(7, base).get_raw(b"b").unwrap(), None);
}

/// A store that counts the tombstones that scans skip.
struct Tombstones {
    rows: MemState,
    removed: Mutex<BTreeSet<Box<[u8]>>>,
    passed: AtomicUsize,
}

impl StateStore for Tombstones {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        self.rows.get(key)
    }

    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        let mut last = to.to_vec();
        self.rows.scan(from, to, &mut |key, value| {
            let flow = visit(key, value);
            if flow.is_break() {
                last = key.to_vec();
            }
            flow
        })?;
        let removed =
            self.removed.lock().unwrap().range::<[u8], _>((Bound::Included(from), Bound::Excluded(&*last))).count();
        self.passed.fetch_add(removed, Ordering::Relaxed);
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        self.rows.snapshot()
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        let removed = batch.iter().filter(|(_, value)| value.is_none()).map(|(key, _)| key.clone());
        self.removed.lock().unwrap().extend(removed);
        self.rows.write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.rows.sync()
    }
}

#[test]
fn sweep_resumes_after_its_tombstones() {
    let store = Tombstones { rows: MemState::new(), removed: Mutex::default(), passed: AtomicUsize::new(0) };
    let count = u32::try_from(2 * SWEEP_ROWS + 1).unwrap();
    let rows = (0..count).map(|n| (Bytes::copy_from_slice(&n.to_be_bytes()), Bytes::new()));
    load_rows(&store, 3, 1, rows).unwrap();
    drop_rows(&store, 3, 1).unwrap();
    assert_eq!(generations(&store.rows).unwrap(), []);
    assert_eq!(store.removed.lock().unwrap().len(), 2 * SWEEP_ROWS + 1);
    assert_eq!(store.passed.into_inner(), 0, "tombstones were scanned again");
}

#[test]
fn prepared_turns_once_absent_need_no_scan_until_one_appears() {
    let store = Arc::new(Tombstones { rows: MemState::new(), removed: Mutex::default(), passed: AtomicUsize::new(0) });
    let key = [Prepared::TAG, 1];
    let mut overlay = Overlay::new(0, store.clone());
    assert!(!overlay.has_prepared_turns().unwrap());
    for op in [WriteOp::Insert(Bytes::new()), WriteOp::Delete] {
        let is_prepared = op != WriteOp::Delete;
        overlay.apply([Write { key: key[..].into(), op }]);
        store.write(overlay.freeze().unwrap().writes()).unwrap();
        overlay.checkpointed();
        for _ in 0..3 {
            assert_eq!(overlay.has_prepared_turns().unwrap(), is_prepared);
            overlay.apply([put("other table")]);
        }
    }
    assert_eq!(store.passed.load(Ordering::Relaxed), 1);

    load_rows(&*store, 0, 1, [(Bytes::copy_from_slice(&key), Bytes::new())]).unwrap();
    overlay.reopen(0, 1);
    assert!(overlay.has_prepared_turns().unwrap());
}

#[test]
fn overlay_bytes_track_rows() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    overlay.apply(vec![insert("a"), put("bc")]);
    let expected = 2 * SLOT_OVERHEAD_BYTES + 1 + 2 + 5 + 5;
    assert_eq!((overlay.bytes(), overlay.active_bytes()), (expected, expected));
    overlay.apply(vec![put("bc"), delete("a")]);
    let expected = SLOT_OVERHEAD_BYTES + 2 + 5;
    assert_eq!(overlay.active_bytes(), expected);
    let checkpoint = overlay.freeze().unwrap();
    assert_eq!((checkpoint.rows(), checkpoint.bytes()), (1, expected));
    assert_eq!((overlay.bytes(), overlay.active_bytes()), (expected, 0));
    assert!(overlay.is_frozen());
    overlay.apply(vec![put("d")]);
    assert!(overlay.freeze().is_none(), "one checkpoint at a time");
    overlay.checkpointed();
    assert_eq!(overlay.bytes(), SLOT_OVERHEAD_BYTES + 1 + 5);
}

#[test]
fn get_long_key_finds_row() {
    let base = Arc::new(MemState::new());
    let long = [7; 200];
    base.write(vec![(join([0, 0], &long).into(), Some(Bytes::from_static(b"value")))]).unwrap();
    assert!(Overlay::new(0, base).get_raw(&long).unwrap().is_some());
}

#[test]
fn overlay_and_checkpoint_are_send() {
    fn is_send<T: Send>() {}
    is_send::<Overlay>();
    is_send::<Checkpoint>();
}
