use std::collections::{BTreeSet, VecDeque};
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use abide_model::collection::gaps::successor;
use abide_model::table::IndexRows;
use abide_model::view::{RowKey, Write, WriteOp};
use proptest::prelude::*;

use super::*;
use crate::MemState;

fn key(number: u8) -> RowKey {
    RowKey::from(&[IndexRows::TAG, number][..])
}

/// Returns a snapshot that reports every range between two rows.
fn eager(overlay: &Overlay) -> IndexSnapshot {
    IndexSnapshot { slow_step: SlowStep::ANY, ..overlay.indexes().unwrap() }
}

fn rows(view: &IndexSnapshot, range: Range<u8>, backward: bool, limit: usize) -> Vec<u8> {
    let mut seen = Vec::new();
    let visit: &mut EntryVisitor<'_> = &mut |key, _| {
        seen.push(key[1]);
        if seen.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    view.scan(&key(range.start), &key(range.end), backward, visit).unwrap();
    seen
}

fn put(overlay: &mut Overlay, number: u8) {
    overlay.apply(vec![Write { key: key(number), op: WriteOp::Put(Bytes::new()) }]);
}

#[test]
fn second_scan_skips_the_store_on_both_sides_of_a_recent_row() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    put(&mut overlay, 100);
    assert_eq!(rows(&eager(&overlay), 0..200, false, 1), [100]);
    let gaps = eager(&overlay).gaps.known();
    assert_eq!(gaps.skip((&key(0), &key(200)), false), Some(&*key(100)));
    assert_eq!(gaps.skip((&key(0), &key(200)), true), Some(&*successor(&key(100))));
}

#[test]
fn report_after_too_many_writes_hides_no_row() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    let early = eager(&overlay);
    put(&mut overlay, 5);
    (0..20_000).for_each(|_| put(&mut overlay, 100));
    assert!(rows(&early, 0..10, false, 10).is_empty());
    assert_eq!(rows(&eager(&overlay), 0..10, false, 10), [5]);
}

proptest! {
    #[test]
    fn scans_between_writes_and_checkpoints_show_their_moment(
        steps in prop::collection::vec((0..8, 0..24_u8, 0..24_u8, any::<bool>()), 0..120),
    ) {
        let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
        let mut model = BTreeSet::new();
        let mut views = VecDeque::new();
        let mut checkpoint = None::<crate::Checkpoint>;
        for (action, number, length, backward) in steps {
            match action {
                0..3 => {
                    let op = if model.remove(&number) {
                        WriteOp::Delete
                    } else {
                        model.insert(number);
                        WriteOp::Insert(Bytes::new())
                    };
                    overlay.apply(vec![Write { key: key(number), op }]);
                }
                3 => match checkpoint.take() {
                    Some(frozen) => {
                        overlay.base().write(frozen.writes()).unwrap();
                        overlay.checkpointed();
                    }
                    None => checkpoint = overlay.freeze(),
                },
                4 => views.push_back((eager(&overlay), model.clone())),
                _ => {
                    let (view, model) = views.pop_front().unwrap_or_else(|| (eager(&overlay), model.clone()));
                    let mut expected = Vec::from_iter(model.range(number..number + length).copied());
                    if backward {
                        expected.reverse();
                    }
                    expected.truncate(4);
                    prop_assert_eq!(rows(&view, number..number + length, backward, 4), expected);
                }
            }
        }
    }
}
