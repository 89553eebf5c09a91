//! The hash tables of `std`, and their iterators.

use std::collections::{HashMap, HashSet, hash_map, hash_set};
use std::hash::{BuildHasher, Hash};
use std::ops::Deref;

/// An iterator whose order differs in every attempt.
pub trait HashIterator: Iterator {
    /// The part of an item that decides its position.
    type Key;

    /// Whether the items are the values of a map. Each is then its own `Key`.
    const HIDES_KEYS: bool = false;

    /// Returns the function that finds the key of an item.
    fn key_function(&self) -> fn(&Self::Item) -> &Self::Key;
}

/// A [`HashIterator`] of `std`.
pub trait StdIterator: HashIterator {
    /// Like [`HashIterator::key_function`], where an adapter hides the iterator.
    fn static_key_function() -> fn(&Self::Item) -> &Self::Key;
}

macro_rules! hash_iterators {
    (hides_keys: $hides:literal, $parameters:tt, $key:ty, $function:expr, $($iterator:ty),+) => {$(
        hash_iterators!(@one $hides, $parameters, $key, $function, $iterator);
    )+};
    (@one $hides:literal, [$($parameters:tt)*], $key:ty, $function:expr, $iterator:ty) => {
        impl<$($parameters)*> HashIterator for $iterator {
            type Key = $key;

            const HIDES_KEYS: bool = $hides;

            fn key_function(&self) -> fn(&Self::Item) -> &$key {
                Self::static_key_function()
            }
        }

        impl<$($parameters)*> StdIterator for $iterator {
            fn static_key_function() -> fn(&Self::Item) -> &$key {
                $function
            }
        }
    };
}

hash_iterators!(hides_keys: false, [K, V], K, |item| item.0, hash_map::Iter<'_, K, V>, hash_map::IterMut<'_, K, V>);
hash_iterators!(hides_keys: false, [K, V], K, |item| &item.0, hash_map::IntoIter<K, V>, hash_map::Drain<'_, K, V>);
hash_iterators!(hides_keys: false, [K, V], K, |item| item, hash_map::Keys<'_, K, V>, hash_map::IntoKeys<K, V>);
hash_iterators!(
    hides_keys: true, [K, V], V, |item| item,
    hash_map::Values<'_, K, V>, hash_map::ValuesMut<'_, K, V>, hash_map::IntoValues<K, V>
);
hash_iterators!(
    hides_keys: false, [K], K, |item| item,
    hash_set::Iter<'_, K>, hash_set::IntoIter<K>, hash_set::Drain<'_, K>
);
hash_iterators!(
    hides_keys: false, [K: Eq + Hash, S: BuildHasher], K, |item| item,
    hash_set::Union<'_, K, S>, hash_set::Intersection<'_, K, S>,
    hash_set::Difference<'_, K, S>, hash_set::SymmetricDifference<'_, K, S>
);

/// Makes any iterator sortable, by a `K` in each item `T`.
pub struct WithKey<I, T, K> {
    pub(super) items: I,
    pub(super) key: fn(&T) -> &K,
}

impl<I, T> WithKey<I, T, T> {
    pub(super) fn whole_items(items: I) -> Self {
        Self { items, key: |item| item }
    }
}

impl<I: Iterator<Item = T>, T, K> Iterator for WithKey<I, T, K> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.items.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.items.size_hint()
    }
}

impl<I: Iterator<Item = T>, T, K> HashIterator for WithKey<I, T, K> {
    type Key = K;

    fn key_function(&self) -> fn(&T) -> &K {
        self.key
    }
}

/// A hash table, or a reference to one.
pub trait HashTable: IntoIterator {}

impl<K, V, S> HashTable for HashMap<K, V, S> {}
impl<K, V, S> HashTable for &HashMap<K, V, S> {}
impl<K, V, S> HashTable for &mut HashMap<K, V, S> {}
impl<K, S> HashTable for HashSet<K, S> {}
impl<K, S> HashTable for &HashSet<K, S> {}

/// A `HashMap`, or a pointer to one. `P` is `()` inside one tuple per pointer, which keeps the implementations apart.
pub trait MapPointer<P> {
    /// The type of the map's keys.
    type Key;
    /// The type of its values.
    type Value;

    /// Returns its keys.
    fn map_keys(&self) -> hash_map::Keys<'_, Self::Key, Self::Value>;
}

impl<K, V, S> MapPointer<()> for HashMap<K, V, S> {
    type Key = K;
    type Value = V;

    fn map_keys(&self) -> hash_map::Keys<'_, K, V> {
        self.keys()
    }
}

impl<T: Deref<Target: MapPointer<P>> + ?Sized, P> MapPointer<(P,)> for T {
    type Key = <T::Target as MapPointer<P>>::Key;
    type Value = <T::Target as MapPointer<P>>::Value;

    fn map_keys(&self) -> hash_map::Keys<'_, Self::Key, Self::Value> {
        <T::Target as MapPointer<P>>::map_keys(self)
    }
}
