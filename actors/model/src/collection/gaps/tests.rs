use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Bound;

use proptest::prelude::*;

use super::*;
use crate::collection::scan_layered;

/// One layer of writes above nothing.
#[derive(Default)]
struct GappedLayer<const TOMBSTONES_MIN: u64> {
    writes: BTreeMap<[u8; 2], Option<Bytes>>,
    gaps: GapSet<TOMBSTONES_MIN>,
    /// The rows and tombstones that scans have read.
    read: usize,
}

impl<const TOMBSTONES_MIN: u64> GappedLayer<TOMBSTONES_MIN> {
    fn with_tombstones(keys: Range<u16>) -> Self {
        Self { writes: keys.map(|key| (key.to_be_bytes(), None)).collect(), ..Self::default() }
    }

    fn put(&mut self, key: u16) {
        self.writes.insert(key.to_be_bytes(), Some(Bytes::new()));
        self.gaps.split_at(&key.to_be_bytes());
    }

    fn delete(&mut self, key: u16) {
        self.writes.insert(key.to_be_bytes(), None);
    }

    fn scan(&mut self, keys: Range<u16>, backward: bool, limit: usize) -> Vec<u16> {
        let mut seen = Vec::new();
        let visit: &mut EntryVisitor<'_> = &mut |key, _| {
            seen.push(u16::from_be_bytes(key.try_into().unwrap()));
            if seen.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let [from, to] = [keys.start, keys.end].map(u16::to_be_bytes);
        let Ok(found) = self.gaps.scan((&from, &to), backward, visit, |(from, to), count, visit| {
            let writes = self.writes.range::<[u8], _>((Bound::Included(from), Bound::Excluded(to)));
            let writes = writes.inspect(|_| self.read += 1);
            scan_layered(count.counting(writes), backward, visit, |_| Ok::<_, Infallible>(()))
        });
        found.into_iter().for_each(|gap| self.gaps.insert(gap));
        seen
    }

    fn first(&mut self, backward: bool) -> u16 {
        self.scan(0..u16::MAX, backward, 1)[0]
    }
}

#[test]
fn queue_reads_few_tombstones_per_row() {
    let mut layer = GappedLayer::<8>::default();
    for key in 0..2_000 {
        layer.put(key);
        assert_eq!(layer.first(false), key);
        layer.delete(key);
    }
    assert!(layer.read < 8 * 2_000, "{}", layer.read);
}

#[test]
fn stack_that_grows_into_its_gap_passes_it_once() {
    for backward in [false, true] {
        let key = |height: u16| if backward { height } else { 5_000 - height };
        let mut layer = GappedLayer::<8>::with_tombstones(0..5_001);
        for height in (0..200).step_by(10) {
            (height..height + 20).for_each(|height| layer.put(key(height)));
            for height in (height + 10..height + 20).rev() {
                assert_eq!(layer.first(backward), key(height));
                layer.delete(key(height));
            }
        }
        assert!(layer.read < 5_000 + 8 * 200, "{}", layer.read);
    }
}

#[test]
fn rows_that_enter_and_leave_a_gap_anywhere_keep_it() {
    let mut layer = GappedLayer::<8>::with_tombstones(0..5_000);
    layer.put(5_000);
    assert_eq!(layer.first(false), 5_000);
    for number in 0..300 {
        let key = number * 211 % 5_000;
        layer.put(key);
        assert_eq!(layer.first(false), key);
        layer.delete(key);
        assert_eq!(layer.first(false), 5_000);
    }
    assert!(layer.read < 5_000 + 8 * 300, "{}", layer.read);
}

#[test]
fn full_set_keeps_its_largest_gap() {
    let key = |number: usize| RowKey::from(&number.to_be_bytes()[..]);
    let mut gaps = GapSet::<8>::default();
    for number in 0..2 * GAPS_MAX {
        let tombstones = if number == 100 { 1_000 } else { 8 };
        gaps.insert(Gap { keys: key(2 * number)..key(2 * number + 1), tombstones });
    }
    assert!(gaps.gaps.len() <= GAPS_MAX);
    assert!(gaps.contains(&key(200)) && !gaps.contains(&key(201)));
}

proptest! {
    #[test]
    fn scans_between_writes_show_every_row(
        steps in prop::collection::vec((0..6, 0..32_u16, 0..32_u16, any::<bool>()), 0..100),
    ) {
        let mut layer = GappedLayer::<1>::with_tombstones(0..32);
        for (action, key, length, backward) in steps {
            match action {
                0..2 => layer.put(key),
                2 => (key..key + length % 4).for_each(|key| layer.delete(key)),
                _ => {
                    let has_row = |key: &u16| matches!(layer.writes.get(&key.to_be_bytes()), Some(Some(_)));
                    let mut expected = Vec::from_iter((key..key + length).filter(has_row));
                    if backward {
                        expected.reverse();
                    }
                    expected.truncate(4);
                    prop_assert_eq!(layer.scan(key..key + length, backward, 4), expected);
                }
            }
            let bounds = layer.gaps.gaps.iter().flat_map(|gap| [&gap.keys.start, &gap.keys.end]);
            prop_assert!(bounds.is_sorted_by(|one, other| one < other));
        }
    }
}
