//! Reads a range of a map in the order of its key type.

use std::ops::{Bound, Range};

use abide_model::collection::KEY_END;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cursor::{EntryCursor, key_after};
use super::handle::{CollectionHandle, decode_key};
use super::key;
use super::order::{KeyOrder, disorder, is_plain, warn_of_whole_sort};
use super::sorted::SortedCursor;
use crate::attempt::scope;

/// Yields keys with their encoded values.
pub(super) enum MapRange<'a, K> {
    /// The keys need no check.
    Plain(EntryCursor<'a>),
    /// Each key must lie between the bounds, or the last keys that were read from each end.
    Checked {
        rows: EntryCursor<'a>,
        front: Option<K>,
        back: Option<K>,
    },
    Sorted(Box<SortedCursor<'a, K>>),
}

fn stored_bounds(start: Bound<Bytes>, end: Bound<Bytes>) -> Range<Bytes> {
    let from = match start {
        Bound::Included(key) => key,
        Bound::Excluded(key) => key_after(&key),
        Bound::Unbounded => Bytes::new(),
    };
    let to = match end {
        Bound::Included(key) => key_after(&key),
        Bound::Excluded(key) => key,
        Bound::Unbounded => Bytes::from_static(KEY_END),
    };
    from..to
}

/// Returns the entries between two encoded keys, in stored order.
pub(super) fn stored_range<K: Serialize + DeserializeOwned>(
    map: &CollectionHandle,
    start: Bound<Bytes>,
    end: Bound<Bytes>,
) -> EntryCursor<'_> {
    let Range { start: from, end: to } = stored_bounds(start, end);
    // A scan of the whole map misses no entry.
    if !from.is_empty() || to != KEY_END {
        map.current().lock().check_keys::<K>();
    }
    EntryCursor::new(map, from, to)
}

impl<'a, K: Ord + Serialize + DeserializeOwned> MapRange<'a, K> {
    /// `start` and `end` are encoded values of `Q`, which is `K` or a borrowed form of it.
    pub(super) fn new<Q: ?Sized>(map: &'a CollectionHandle, start: Bound<Bytes>, end: Bound<Bytes>) -> Self {
        let is_invalid = |bound: &Bound<Bytes>| match bound {
            Bound::Included(stored) | Bound::Excluded(stored) => key::decode_as::<K>(stored).is_err(),
            Bound::Unbounded => false,
        };
        let order = match KeyOrder::of::<K>() {
            // A sort cannot compare such a bound. `Borrow` promises that `K` sorts like `Q`.
            KeyOrder::Grouped(_) if (is_invalid(&start) || is_invalid(&end)) && is_plain::<Q>() => KeyOrder::Stored,
            order => order,
        };
        match order {
            KeyOrder::Stored => {
                // A borrowed form may have values that are not valid keys.
                let [front, back] = [&start, &end].map(|bound| match bound {
                    Bound::Included(stored) | Bound::Excluded(stored) => key::decode_as(stored).ok(),
                    Bound::Unbounded => None,
                });
                Self::Checked { rows: stored_range::<K>(map, start, end), front, back }
            }
            KeyOrder::Grouped(_) if has_stored_bounds::<K>(&start, &end) => {
                Self::Plain(stored_range::<K>(map, start, end))
            }
            KeyOrder::Grouped(grouping) if may_sort(map, &stored_bounds(start.clone(), end.clone())) => {
                if grouping.elements == 0 {
                    warn_of_whole_sort::<K>();
                } else if start != Bound::Unbounded || end != Bound::Unbounded {
                    map.current().lock().check_keys::<K>();
                }
                Self::Sorted(Box::new(SortedCursor::new(map, grouping, start, end)))
            }
            KeyOrder::Plain | KeyOrder::Grouped(_) => Self::Plain(stored_range::<K>(map, start, end)),
        }
    }
}

/// Returns whether the bounds ascend only in stored order. Programs of `be8915ac` were written for that order.
fn has_stored_bounds<K: Ord + DeserializeOwned>(start: &Bound<Bytes>, end: &Bound<Bytes>) -> bool {
    let (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) = (start, end)
    else {
        return false;
    };
    start < end
        && matches!((key::decode_as::<K>(start), key::decode_as::<K>(end)), (Ok(start), Ok(end)) if start > end)
        && scope::journaling().is_none_or(|replay| replay.borrow_mut().follows_stored_bounds())
}

/// Returns `false` while a flow replays a range that it first read in stored order.
fn may_sort(map: &CollectionHandle, stored: &Range<Bytes>) -> bool {
    let read = map.current().lock().id.filter(|_| !stored.is_empty());
    scope::journaling().is_none_or(|replay| replay.borrow_mut().sorts_keys(read))
}

/// Decodes a key and makes it the `last` one. Panics unless it lies between `last` and `other_end`.
fn advance<K: Ord + DeserializeOwned>(
    stored: &[u8],
    last: &mut Option<K>,
    other_end: Option<&K>,
    is_ordered: fn(&K, &K) -> bool,
) -> K {
    let key = decode_key(stored);
    if last.as_ref().is_some_and(|last| !is_ordered(last, &key)) || other_end.is_some_and(|end| !is_ordered(&key, end))
    {
        disorder::<K>(stored);
    }
    // A key type need not be `Clone`.
    *last = Some(decode_key(stored));
    key
}

impl<K: Ord + DeserializeOwned> Iterator for MapRange<'_, K> {
    type Item = (K, Bytes);

    fn next(&mut self) -> Option<Self::Item> {
        match self {
            Self::Plain(rows) => rows.next().map(|(stored, value)| (decode_key(&stored), value)),
            Self::Checked { rows, front, back } => {
                rows.next().map(|(stored, value)| (advance(&stored, front, back.as_ref(), K::le), value))
            }
            Self::Sorted(cursor) => cursor.next(),
        }
    }
}

impl<K: Ord + DeserializeOwned> DoubleEndedIterator for MapRange<'_, K> {
    fn next_back(&mut self) -> Option<Self::Item> {
        match self {
            Self::Plain(rows) => rows.next_back().map(|(stored, value)| (decode_key(&stored), value)),
            Self::Checked { rows, front, back } => {
                rows.next_back().map(|(stored, value)| (advance(&stored, back, front.as_ref(), K::ge), value))
            }
            Self::Sorted(cursor) => cursor.next_back(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::borrow::Borrow;

    use serde::Deserialize;

    use super::*;
    use crate::collection::Map;

    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    #[serde(try_from = "String")]
    struct OrderId(String);

    impl TryFrom<String> for OrderId {
        type Error = &'static str;

        fn try_from(text: String) -> Result<Self, Self::Error> {
            if text.ends_with("-order") { Ok(Self(text)) } else { Err("not an order") }
        }
    }

    impl Borrow<str> for OrderId {
        fn borrow(&self) -> &str {
            &self.0
        }
    }

    #[test]
    fn range_with_a_borrowed_bound_that_is_no_key_yields_its_entries() {
        let mut map = Map::new();
        map.extend(["a-order", "b-order", "c-order"].map(|id| (OrderId(id.to_owned()), ())));
        let range = map.range::<str, _>((Bound::Included("b"), Bound::Unbounded));
        assert_eq!(range.map(|(id, ())| id.0).collect::<Vec<_>>(), ["b-order", "c-order"]);
    }
}
