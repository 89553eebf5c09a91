//! Sorts a hash iterator by the `Ord` of its keys, or else by their JSON, or else by the bytes that they hash.
//!
//! Waiting flows depend on these orders, so they never change.
//!
//! Each of the three traits has an implementation for `i32`, which sorts, and one for `u8`, which tries the next trait.
//! The macros pass integer literals without a type. If both implementations apply, a literal becomes an `i32` at the
//! end of type inference. Otherwise the compiler infers `u8`. Unlike method resolution, this also works for a
//! `HashMap::new()` whose keys get their type after the loop.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::vec;

use serde::Serialize;
use serde_json::Value;

use super::Each;
use super::sources::HashIterator;
use crate::attempt::hash_order::{may_have_several, sorts_hash_tables};
use crate::polling;

/// The first choice, which every iterator implements.
pub trait ByOrd<C>: Iterator + Sized {
    /// Sorts the items, if they come from a hash table and their keys allow it.
    fn sort(self) -> Each<Self, Self::Item>;
}

impl<I: HashIterator<Key: Ord>, J, H> ByOrd<(i32, J, H)> for I {
    fn sort(self) -> Each<I, I::Item> {
        sort_with(self, |items, key| sorted_positions(items.len(), &|a, b| key(&items[a]).cmp(key(&items[b]))))
    }
}

impl<I: ByJson<J, H>, J, H> ByOrd<(u8, J, H)> for I {
    #[inline]
    fn sort(self) -> Each<I, I::Item> {
        self.sort_by_json()
    }
}

/// The second choice.
pub trait ByJson<J, H>: Iterator + Sized {
    /// See [`ByOrd::sort`].
    fn sort_by_json(self) -> Each<Self, Self::Item>;
}

impl<I: HashIterator<Key: Serialize>, H> ByJson<i32, H> for I {
    fn sort_by_json(self) -> Each<I, I::Item> {
        sort_with(self, |items, key| {
            // A key that fails to encode is sorted by its JSON up to the failure.
            positions_by_json(items.len(), &|position, json| drop(serde_json::to_writer(json, key(&items[position]))))
        })
    }
}

impl<I: ByHash<H>, H> ByJson<u8, H> for I {
    #[inline]
    fn sort_by_json(self) -> Each<I, I::Item> {
        self.sort_by_hash()
    }
}

/// The last choice.
pub trait ByHash<H>: Iterator + Sized {
    /// See [`ByOrd::sort`].
    fn sort_by_hash(self) -> Each<Self, Self::Item>;
}

impl<I: HashIterator<Key: Hash>> ByHash<i32> for I {
    fn sort_by_hash(self) -> Each<I, I::Item> {
        sort_with(self, |items, key| {
            positions_by_hash(items.len(), &|position, bytes| key(&items[position]).hash(bytes))
        })
    }
}

impl<I: Iterator> ByHash<u8> for I {
    #[inline]
    fn sort_by_hash(self) -> Each<I, I::Item> {
        Each::Unchanged(self)
    }
}

/// Takes items and the function that finds their keys, and returns their positions in sorted order.
type Sorter<T, K> = fn(&[T], fn(&T) -> &K) -> Vec<usize>;

fn sort_with<I: HashIterator>(source: I, sorter: Sorter<I::Item, I::Key>) -> Each<I, I::Item> {
    if !may_have_several(source.size_hint()) || !sorts_hash_tables() {
        return Each::Unchanged(source);
    }
    let key = source.key_function();
    // A loop compiles to less code than `collect`.
    let mut items = Vec::new();
    for item in source {
        items.push(item);
    }
    let order = sorter(&items, key);
    Each::Sorted(rearranged(items, order))
}

/// Returns the items at the positions `order`.
pub(super) fn rearranged<T>(mut items: Vec<T>, order: Vec<usize>) -> vec::IntoIter<T> {
    assert!(items.len() == order.len(), "every item has a position");
    swap_into(order, &mut |a, b| items.swap(a, b));
    items.into_iter()
}

// The functions below are not generic, so a program compiles no sort for each of its loops.

/// Follows each cycle of the permutation `order`.
fn swap_into(mut order: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..order.len() {
        let mut place = start;
        loop {
            let source = std::mem::replace(&mut order[place], place);
            if source == start {
                break;
            }
            swap(place, source);
            place = source;
        }
    }
}

fn sorted_positions(count: usize, compare: &dyn Fn(usize, usize) -> Ordering) -> Vec<usize> {
    let mut positions: Vec<_> = (0..count).collect();
    positions.sort_unstable_by(|a, b| compare(*a, *b));
    positions
}

fn positions_by_json(count: usize, encode: &dyn Fn(usize, &mut Vec<u8>)) -> Vec<usize> {
    let mut keys = Vec::with_capacity(count);
    for position in 0..count {
        let mut json = Vec::new();
        polling::outside(|| encode(position, &mut json));
        let canonical = serde_json::from_slice(&json).ok().as_ref().map(canonical_text);
        keys.push((canonical, json));
    }
    sorted_positions(count, &|a, b| keys[a].cmp(&keys[b]))
}

/// Returns a text that ignores the order of members and elements, because a value may contain hash tables itself.
fn canonical_text(value: &Value) -> String {
    let mut parts: Vec<_> = match value {
        Value::Array(elements) => elements.iter().map(canonical_text).collect(),
        Value::Object(members) => {
            members.iter().map(|(name, member)| format!("{name:?}:{}", canonical_text(member))).collect()
        }
        scalar => return scalar.to_string(),
    };
    parts.sort_unstable();
    format!("[{}]", parts.join(","))
}

fn positions_by_hash(count: usize, hash: &dyn Fn(usize, &mut HashedBytes)) -> Vec<usize> {
    let mut keys = vec![HashedBytes::default(); count];
    for (position, key) in keys.iter_mut().enumerate() {
        hash(position, key);
    }
    sorted_positions(count, &|a, b| keys[a].0.cmp(&keys[b].0))
}

/// Keeps the input of a hasher, which has no collisions and no seed.
#[derive(Clone, Default)]
struct HashedBytes(Vec<u8>);

impl Hasher for HashedBytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        0
    }
}
