use std::collections::{BTreeSet, VecDeque};
use std::ops::{Bound, ControlFlow, Range};
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;

use abide_model::view::{Write, WriteOp};
use proptest::prelude::*;

use super::*;
use crate::{Checkpoint, MemState, StateWrite, StorageError};

fn object() -> ObjectId {
    ObjectId { service: "Ledger".into(), key: "a".into() }
}

fn write(overlay: &mut Overlay, key: u8, value: Option<u8>) {
    let op = value.map_or(WriteOp::Delete, |value| WriteOp::Put(vec![value].into()));
    overlay.apply(vec![Write { key: row_key(&object(), CollectionId::default(), &[key]), op }]);
}

fn checkpoint(overlay: &mut Overlay) {
    let writes = overlay.freeze().unwrap().writes();
    overlay.base().write(writes).unwrap();
    overlay.checkpointed();
}

fn values(view: &dyn EntryView, backward: bool) -> Vec<u8> {
    let [from, to] = [0, 0xFF].map(|key| row_key(&object(), CollectionId::default(), &[key]));
    let mut seen = Vec::new();
    view.scan(&from, &to, backward, &mut |_, value| {
        seen.push(value[0]);
        ControlFlow::Continue(())
    })
    .unwrap();
    seen
}

#[test]
fn entries_after_later_writes_and_checkpoints_are_unchanged() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    (1..=3).for_each(|key| write(&mut overlay, key, Some(key)));
    checkpoint(&mut overlay);
    write(&mut overlay, 2, None);
    write(&mut overlay, 4, Some(4));
    let frozen = overlay.freeze().unwrap();
    write(&mut overlay, 4, Some(40));
    let view = overlay.entries(&object()).unwrap();

    overlay.base().write(frozen.writes()).unwrap();
    overlay.checkpointed();
    write(&mut overlay, 1, None);
    write(&mut overlay, 5, Some(5));
    checkpoint(&mut overlay);
    assert_eq!(values(view.as_ref(), false), [1, 3, 40]);
    assert_eq!(values(view.as_ref(), true), [40, 3, 1]);
    assert_eq!(values(overlay.live_entries(&object()).as_ref(), false), [3, 40, 5]);
}

/// A store that keeps tombstones, like fjall, and counts the rows and tombstones that its snapshots scan.
#[derive(Clone, Default)]
struct MeteredStore {
    rows: Arc<Mutex<WrittenEntries>>,
    scanned: Arc<AtomicUsize>,
}

impl MeteredStore {
    fn take_scanned(&self) -> usize {
        self.scanned.swap(0, Ordering::Relaxed)
    }

    fn visit_rows(&self, from: &[u8], to: &[u8], backward: bool, visit: &mut EntryVisitor<'_>) {
        let rows = self.rows.lock().unwrap().clone();
        let mut rows = rows.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
        while let Some((key, value)) = if backward { rows.next_back() } else { rows.next() } {
            self.scanned.fetch_add(1, Ordering::Relaxed);
            if value.as_ref().is_some_and(|value| visit(key, value).is_break()) {
                return;
            }
        }
    }
}

impl StateSnapshot for MeteredStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.rows.lock().unwrap().get(key).cloned().flatten())
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut EntryVisitor<'_>) -> Result<(), StorageError> {
        self.visit_rows(from, to, false, visit);
        Ok(())
    }

    fn scan_backward(&self, from: &[u8], to: &[u8], visit: &mut EntryVisitor<'_>) -> Result<(), StorageError> {
        self.visit_rows(from, to, true, visit);
        Ok(())
    }
}

impl StateStore for MeteredStore {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        StateSnapshot::get(self, key)
    }

    fn scan(&self, from: &[u8], to: &[u8], visit: &mut EntryVisitor<'_>) -> Result<(), StorageError> {
        StateSnapshot::scan(self, from, to, visit)
    }

    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError> {
        let rows = self.rows.lock().unwrap().clone();
        Ok(Box::new(Self { rows: Arc::new(Mutex::new(rows)), scanned: Arc::clone(&self.scanned) }))
    }

    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError> {
        let mut rows = self.rows.lock().unwrap();
        batch.into_iter().for_each(|(key, value)| rows.insert_mut(key, value));
        Ok(())
    }

    fn sync(&self) -> Result<(), StorageError> {
        Ok(())
    }
}

fn entry_key(number: u16) -> RowKey {
    row_key(&object(), CollectionId::default(), &number.to_be_bytes())
}

fn put(overlay: &mut Overlay, numbers: Range<u16>) {
    overlay.apply(numbers.map(|number| Write { key: entry_key(number), op: WriteOp::Put(Bytes::new()) }));
}

fn delete(overlay: &mut Overlay, numbers: Range<u16>) {
    overlay.apply(numbers.map(|number| Write { key: entry_key(number), op: WriteOp::Delete }));
}

fn pinned(overlay: &Overlay, slow_step: SlowStep) -> ObjectEntries {
    let base = EntryBase::Pinned(overlay.base().snapshot().unwrap());
    ObjectEntries { slow_step, ..overlay.entries_over(&object(), base) }
}

fn page(view: &ObjectEntries, numbers: Range<u16>, backward: bool, limit: usize) -> Vec<u16> {
    let mut seen = Vec::new();
    let visit: &mut EntryVisitor<'_> = &mut |key, _| {
        seen.push(u16::from_be_bytes(*key.last_chunk().unwrap()));
        if seen.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    view.scan(&entry_key(numbers.start), &entry_key(numbers.end), backward, visit).unwrap();
    seen
}

/// Returns a map whose stored rows 0 to 499 and 501 to 999 are deleted.
fn map_with_one_row_left() -> (Overlay, MeteredStore) {
    let store = MeteredStore::default();
    let mut overlay = Overlay::new(0, Arc::new(store.clone()));
    put(&mut overlay, 0..1_000);
    checkpoint(&mut overlay);
    delete(&mut overlay, 0..500);
    delete(&mut overlay, 501..1_000);
    (overlay, store)
}

#[track_caller]
fn assert_skips_deleted_rows(view: &ObjectEntries, store: &MeteredStore) {
    for (numbers, backward) in [(0..1_000, false), (0..1_000, true), (250..750, false), (250..750, true)] {
        store.take_scanned();
        assert_eq!(page(view, numbers, backward, 8), [500]);
        assert_eq!(store.take_scanned(), 1);
    }
}

#[test]
fn deleted_rows_are_passed_once_also_across_a_checkpoint() {
    let (mut overlay, store) = map_with_one_row_left();
    let first = pinned(&overlay, SlowStep::NONE);
    assert_eq!(page(&first, 0..1_000, false, 8), [500]);

    assert_skips_deleted_rows(&first, &store);
    assert_skips_deleted_rows(&pinned(&overlay, SlowStep::NONE), &store);
    checkpoint(&mut overlay);
    assert_skips_deleted_rows(&pinned(&overlay, SlowStep::NONE), &store);
}

#[test]
fn tombstones_of_the_store_are_found_by_their_time() {
    let (mut overlay, store) = map_with_one_row_left();
    checkpoint(&mut overlay);
    assert_eq!(page(&pinned(&overlay, SlowStep::ANY), 0..1_000, true, 8), [500]);
    assert_skips_deleted_rows(&pinned(&overlay, SlowStep::NONE), &store);
}

#[test]
fn gap_of_an_old_view_hides_no_later_row() {
    let (mut overlay, _) = map_with_one_row_left();
    let old = pinned(&overlay, SlowStep::NONE);
    put(&mut overlay, 7..8);
    assert_eq!(page(&old, 0..1_000, false, 8), [500]);
    assert_eq!(page(&pinned(&overlay, SlowStep::NONE), 0..1_000, false, 8), [7, 500]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// A step writes up to 24 rows, so that layers have more rows than one slow step reports pieces.
    #[test]
    fn scans_between_writes_and_checkpoints_show_their_moment(
        steps in prop::collection::vec((0..10, 0..48_u16, 0..48_u16, any::<bool>()), 0..60),
    ) {
        let mut overlay = Overlay::new(0, Arc::new(MeteredStore::default()));
        let mut model = BTreeSet::new();
        let mut views = VecDeque::new();
        let mut live_view = None::<ObjectEntries>;
        let mut running = None::<Checkpoint>;
        for (action, first, length, backward) in steps {
            let written = first..first + if backward { 1 } else { length / 2 };
            let scanned = first / 2..first + length;
            match action {
                0..2 => {
                    model.extend(written.clone());
                    put(&mut overlay, written);
                }
                2..4 => {
                    model.retain(|number| !written.contains(number));
                    delete(&mut overlay, written);
                }
                4 => match running.take() {
                    Some(frozen) => {
                        overlay.base().write(frozen.writes()).unwrap();
                        overlay.checkpointed();
                    }
                    None => running = overlay.freeze(),
                },
                5 => views.push_back((pinned(&overlay, SlowStep::ANY), model.clone())),
                // A live view has no fixed moment, so only later views can check its reports.
                6 => match live_view.take() {
                    Some(view) => drop(page(&view, scanned, backward, usize::MAX)),
                    None => {
                        let view = overlay.entries_over(&object(), EntryBase::Live(Arc::clone(overlay.base())));
                        live_view = Some(ObjectEntries { slow_step: SlowStep::ANY, ..view });
                    }
                },
                _ => {
                    let newest = || (pinned(&overlay, SlowStep::ANY), model.clone());
                    let (view, model) = views.pop_front().unwrap_or_else(newest);
                    let mut expected = Vec::from_iter(model.range(scanned.clone()).copied());
                    if backward {
                        expected.reverse();
                    }
                    prop_assert_eq!(page(&view, scanned.clone(), backward, 1), &expected[..expected.len().min(1)]);
                    prop_assert_eq!(page(&view, scanned, backward, usize::MAX), expected);
                }
            }
        }
        prop_assert_eq!(page(&pinned(&overlay, SlowStep::NONE), 0..100, false, usize::MAX), Vec::from_iter(model));
    }
}
