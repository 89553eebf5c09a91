use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use abide_model::id::PartitionKey;
use abide_model::view::RawView;
use proptest::prelude::*;

use super::*;
use crate::{MemState, Overlay};

type RowModel = BTreeMap<RowKey, Bytes>;

fn id(unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey(1), unique }
}

fn listing(status: StatusKind, at: u8, id: InvocationId) -> RowKey {
    RowKey::from(&*[&[Listings::TAG, status as u8, at][..], &id.to_bytes()].concat())
}

fn flow_keys(id: InvocationId, entries: u32) -> Vec<RowKey> {
    let mut keys = vec![Invocations::encode_key(&id), Ready::encode_key(&id), listing(StatusKind::Running, 0, id)];
    keys.extend((0..entries).map(|index| Journals::encode_key(&(id, index))));
    keys
}

fn any_key() -> impl Strategy<Value = RowKey> {
    let mut keys = [flow_keys(id(1), 3), flow_keys(id(2), 2)].concat();
    keys.extend([listing(StatusKind::Running, 1, id(1)), listing(StatusKind::Paused, 0, id(1))]);
    prop::sample::select(keys)
}

fn any_bound() -> impl Strategy<Value = RowKey> {
    let lengths = prop::sample::select(vec![0, 1, 2, 25, 40, 40]);
    (any_key(), lengths).prop_map(|(key, len)| RowKey::from(&key[..len.min(key.len())]))
}

fn insert(key: RowKey) -> Write {
    Write { key, op: WriteOp::Insert("value".into()) }
}

#[track_caller]
fn assert_scan(view: &dyn RawView, model: &RowModel, from: &[u8], to: &[u8]) {
    let mut rows = Vec::new();
    let scanned = view.scan_raw(from, to, &mut |key, value| {
        rows.push((RowKey::from(key), value.clone()));
        ControlFlow::Continue(())
    });
    scanned.unwrap();
    assert_eq!(rows, Vec::from_iter(model.clone().into_iter().filter(|(key, _)| (from..to).contains(&&**key))));
}

fn checkpoint(overlay: &mut Overlay) {
    while let Some(checkpoint) = overlay.freeze() {
        overlay.base().write(checkpoint.writes()).unwrap();
        overlay.checkpointed();
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn random_writes_read_like_one_ordered_map(
        steps in prop::collection::vec((0..40_u8, any_key(), any_bound(), any_bound()), 150),
    ) {
        const TAGS: &[u8] = &[Invocations::TAG, Journals::TAG, Ready::TAG, Listings::TAG];
        let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
        let mut model = RowModel::new();
        for (number, (action, key, from, to)) in steps.into_iter().enumerate() {
            match action {
                0 => {
                    checkpoint(&mut overlay);
                    assert_scan(&overlay.stored(), &model, &[], &[u8::MAX]);
                    prop_assert_eq!(overlay.bytes(), 0);
                }
                1 => if let Some(export) = overlay.export().unwrap() {
                    let rows = export.page(None, usize::MAX).unwrap();
                    prop_assert!(rows.iter().map(|(_, value)| value).eq(model.values()));
                }
                2..6 => assert_scan(&overlay.snapshot(TAGS).unwrap(), &model, &key[..1], &[key[0] + 1]),
                6..20 => {
                    model.remove(&key);
                    overlay.apply([Write { key: key.clone(), op: WriteOp::Delete }]);
                }
                _ => {
                    let value = Bytes::from(number.to_string());
                    let is_new = model.insert(key.clone(), value.clone()).is_none();
                    let op = if is_new && action > 22 { WriteOp::Insert(value) } else { WriteOp::Put(value) };
                    overlay.apply([Write { key: key.clone(), op }]);
                }
            }
            prop_assert_eq!(overlay.get_raw(&key).unwrap(), model.get(&key).cloned());
            assert_scan(&overlay, &model, &from, &to);
        }
    }
}

#[test]
fn short_flow_never_enters_the_ordered_map() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    overlay.apply(flow_keys(id(1), 6).into_iter().map(insert));
    assert!(overlay.active.slots.is_empty() && overlay.active_bytes() > 0);
    overlay.apply(flow_keys(id(1), 6).into_iter().map(|key| Write { key, op: WriteOp::Delete }));
    assert!(overlay.recent.by_id.is_empty() && overlay.bytes() == 0);
    assert!(overlay.freeze().is_none());
}

#[test]
fn flows_one_after_another_share_a_record_and_no_row() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    for (unique, entries) in [(1, 6), (2, 2), (1, 3)] {
        let keys = flow_keys(id(unique), entries);
        overlay.apply(keys.iter().cloned().map(insert));
        assert_scan(&overlay, &keys.iter().map(|key| (key.clone(), "value".into())).collect(), &[], &[u8::MAX]);
        overlay.apply(keys.into_iter().map(|key| Write { key, op: WriteOp::Delete }));
    }
    assert_eq!(overlay.recent.records.len(), 1);
}

#[test]
fn rows_beyond_the_limits_move_to_the_ordered_map() {
    let mut overlay = Overlay::new(0, Arc::new(MemState::new()));
    let mut keys = flow_keys(id(0), JOURNAL_ENTRIES_MAX as u32 + 5);
    overlay.apply(keys.iter().cloned().map(insert));
    assert_eq!(overlay.active.slots.len(), 5);
    for unique in 1..INVOCATIONS_MAX as u128 + 7 {
        keys.extend(flow_keys(id(unique), 1));
        overlay.apply(flow_keys(id(unique), 1).into_iter().map(insert));
    }
    assert_eq!(overlay.recent.by_id.len(), 7);
    let model = keys.into_iter().map(|key| (key, "value".into())).collect();
    assert_scan(&overlay, &model, &[], &[u8::MAX]);
    assert_eq!(overlay.bytes(), overlay.freeze().unwrap().bytes());
}
