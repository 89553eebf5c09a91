//! Sorts the iterators of `HashMap` and `HashSet` in flows and helpers, because a replay must repeat their order.
//!
//! A macro sees no types, so it wraps every expression that may be such an iterator, and the compiler selects the code.
//! [`each`] wraps the head of a `for` loop, whose type may be inferred only later. A [`Probe`] wraps the other
//! expressions, which keep their type unless they iterate over a hash table.

mod flattened;
mod keys;
mod sources;

use std::any::type_name;
use std::cell::Cell;
use std::collections::hash_map;
use std::fmt::{self, Debug};
use std::iter::{Enumerate, FusedIterator};
use std::marker::PhantomData;
use std::ops::Deref;
use std::vec;

use self::keys::{ByOrd, rearranged};
use self::sources::{HashIterator, HashTable, MapPointer, WithKey};
use crate::attempt::hash_order::{ItemOrder, check_operations, check_type};

thread_local! {
    /// The order of the keys of the map whose `values` are called next. That iterator does not reveal them. A local
    /// variable would need a block, which would drop the temporaries of the receiver too early.
    static KEY_ORDER: Cell<Option<Vec<usize>>> = const { Cell::new(None) };
}

/// Replaces an iterator over a hash table.
#[derive(Clone)]
#[must_use = "iterators are lazy and do nothing unless consumed"]
pub struct Sorted<T>(vec::IntoIter<T>);

impl<T> Iterator for Sorted<T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.0.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<T> ExactSizeIterator for Sorted<T> {}

impl<T> FusedIterator for Sorted<T> {}

/// An empty iterator, like the replaced one.
impl<T> Default for Sorted<T> {
    fn default() -> Self {
        Self(vec::IntoIter::default())
    }
}

/// Prints a list, like the replaced iterator.
impl<T: Debug> Debug for Sorted<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_slice().fmt(formatter)
    }
}

/// The iterator of a `for` loop.
#[derive(Clone, Debug)]
pub enum Each<I, T> {
    /// The loop's own iterator.
    Unchanged(I),
    /// Its items after a sort.
    Sorted(vec::IntoIter<T>),
}

impl<I: Iterator<Item = T>, T> Iterator for Each<I, T> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self {
            Self::Unchanged(items) => items.next(),
            Self::Sorted(items) => items.next(),
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        match self {
            Self::Unchanged(items) => items.size_hint(),
            Self::Sorted(items) => items.size_hint(),
        }
    }
}

/// Returns the items for a loop. Pass `(0, 0, 0)` for each choice, here and below; the module `keys` explains it.
#[inline]
pub fn each<I: IntoIterator<IntoIter: ByOrd<C>>, C>(items: I, _choice: C) -> Each<I::IntoIter, I::Item> {
    items.into_iter().sort()
}

/// Like [`each`], for a loop that starts operations. A hash iterator behind an adapter is sorted by its items, or else
/// fails the attempt.
pub fn each_operation<I, C, D>(items: I, choice: C, _item_choice: D) -> Each<I::IntoIter, I::Item>
where
    I: IntoIterator<IntoIter: ByOrd<C>>,
    WithKey<I::IntoIter, I::Item, I::Item>: ByOrd<D, Item = I::Item>,
{
    let mut items = match each(items, choice) {
        Each::Unchanged(items) => items,
        sorted @ Each::Sorted(_) => return sorted,
    };
    if ItemOrder::of(type_name::<I::IntoIter>()) == ItemOrder::Shuffled {
        items = match WithKey::whole_items(items).sort() {
            Each::Unchanged(unsorted) => unsorted.items,
            Each::Sorted(sorted) => return Each::Sorted(sorted),
        };
    }
    check_operations(&items);
    Each::Unchanged(items)
}

/// Returns the argument of a foreign `join_all`. Fails the attempt if it has the order of a hash table.
pub fn checked<I>(operations: I) -> I {
    check_type(type_name::<I>());
    operations
}

/// Returns `value`. It evaluates two expressions in order, without a block.
#[inline]
pub fn after<T>((): (), value: T) -> T {
    value
}

/// Selects the code for an expression of type `S`, where the surrounding code expects `R`.
///
/// Its methods apply only to hash tables, and only if `R` may be their sorted form. Otherwise method resolution continues with
/// [`Unchanged`].
pub struct Probe<S: ?Sized, R> {
    source: PhantomData<fn(&S)>,
    fallback: Unchanged<R>,
}

/// Returns the probe for `_source`.
#[inline]
pub fn probe<S: ?Sized, R>(_source: &S) -> Probe<S, R> {
    Probe { source: PhantomData, fallback: Unchanged(PhantomData) }
}

impl<S: ?Sized, R> Probe<S, R> {
    /// Infers `R` from a branch that never runs.
    #[must_use]
    pub fn expected(&self) -> R {
        unreachable!("the macros call it only under `if false`")
    }
}

impl<S: HashIterator<Item = T>, T> Probe<S, Sorted<T>> {
    /// Sorts the result of a method such as `iter`.
    pub fn iterator<C>(&self, source: S, _choice: C) -> Sorted<T>
    where
        S: ByOrd<C>,
    {
        let key_order = KEY_ORDER.take().filter(|order| S::HIDES_KEYS && order.len() == source.size_hint().0);
        if let Some(order) = key_order {
            return Sorted(rearranged(source.collect(), order));
        }
        match source.sort() {
            Each::Unchanged(items) => Sorted(Vec::from_iter(items).into_iter()),
            Each::Sorted(items) => Sorted(items),
        }
    }

    /// Like [`Probe::iterator`], for the receiver of another method, which has no expected type.
    pub fn receiver<C>(&self, source: S, choice: C) -> Sorted<T>
    where
        S: ByOrd<C>,
    {
        self.iterator(source, choice)
    }
}

impl<S: HashTable<Item = T>, T> Probe<S, Sorted<T>> {
    /// Sorts the argument of a method such as `extend`.
    pub fn collection<C>(&self, source: S, choice: C) -> Sorted<T>
    where
        S::IntoIter: ByOrd<C>,
    {
        Sorted(Vec::from_iter(each(source, choice)).into_iter())
    }
}

/// The keys of a map with their positions in its own order.
type KeyPositions<'a, K, V> = WithKey<Enumerate<hash_map::Keys<'a, K, V>>, (usize, &'a K), K>;

impl<S: MapPointer<P> + ?Sized, P> Probe<S, P> {
    /// Makes the next iterator over values follow the keys of `map`, so that it still matches `map.keys()`.
    pub fn note_keys<'a, C>(&self, map: &'a S, _choice: C)
    where
        S::Key: 'a,
        S::Value: 'a,
        KeyPositions<'a, S::Key, S::Value>: ByOrd<C, Item = (usize, &'a S::Key)>,
    {
        let positions = KeyPositions::<'a, S::Key, S::Value> { items: map.map_keys().enumerate(), key: |item| item.1 };
        KEY_ORDER.set(Some(positions.sort().map(|(position, _)| position).collect()));
    }
}

impl<S: ?Sized, R> Deref for Probe<S, R> {
    type Target = Unchanged<R>;

    #[inline]
    fn deref(&self) -> &Unchanged<R> {
        &self.fallback
    }
}

/// The methods of a [`Probe`] for all other types.
pub struct Unchanged<R>(PhantomData<fn() -> R>);

impl<R> Unchanged<R> {
    /// Returns `source`, which the compiler may still coerce to `R`.
    #[inline]
    pub fn iterator<S, C>(&self, source: S, _choice: C) -> S {
        source
    }

    /// Returns `source`.
    #[inline]
    pub fn receiver<C>(&self, source: R, _choice: C) -> R {
        source
    }

    /// Like [`Unchanged::iterator`].
    #[inline]
    pub fn tables<S, C>(&self, source: S, _choice: C) -> S {
        source
    }

    /// Like [`Unchanged::iterator`].
    #[inline]
    pub fn collection<S, C>(&self, source: S, _choice: C) -> S {
        source
    }
}

impl Unchanged<()> {
    /// Discards an order that no iterator has used.
    pub fn note_keys<S: ?Sized, C>(&self, _other: &S, _choice: C) {
        discard_key_order();
    }
}

fn discard_key_order() {
    KEY_ORDER.set(None);
}
