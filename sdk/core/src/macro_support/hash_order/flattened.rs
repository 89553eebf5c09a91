//! Sorts each hash table behind `flatten` and `flat_map`, and keeps the order of the tables.
//!
//! The macros wrap the result of these methods, because only its type shows that the receiver was an iterator.

use std::iter::{FlatMap, Flatten, FusedIterator};
use std::vec;

use super::Probe;
use super::keys::ByOrd;
use super::sources::{HashIterator, StdIterator, WithKey};

/// An iterator over the items of several hash tables.
///
/// The lower bound of its `size_hint` is the number of items that the current table has left.
pub trait Tables: Iterator {
    /// The iterator of one table.
    type Table: StdIterator<Item = Self::Item>;
}

impl<I: Iterator<Item: IntoIterator<IntoIter = H, Item = H::Item>>, H: StdIterator + ExactSizeIterator> Tables
    for Flatten<I>
{
    type Table = H;
}

impl<I: Iterator, U: IntoIterator<IntoIter: StdIterator + ExactSizeIterator>, F: FnMut(I::Item) -> U> Tables
    for FlatMap<I, U, F>
{
    type Table = U::IntoIter;
}

/// Replaces an iterator over several hash tables. It reads one table at a time, because there may be no last one.
#[derive(Clone, Debug)]
#[must_use = "iterators are lazy and do nothing unless consumed"]
pub struct SortedTables<S, T> {
    source: S,
    /// The rest of the current table.
    table: vec::IntoIter<T>,
    sort: fn(Vec<T>) -> Vec<T>,
}

impl<S: Iterator<Item = T>, T> Iterator for SortedTables<S, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        if self.table.len() == 0 {
            let mut items = vec![self.source.next()?];
            let (remaining, _) = self.source.size_hint();
            items.extend(self.source.by_ref().take(remaining));
            self.table = (self.sort)(items).into_iter();
        }
        self.table.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let (least, most) = self.source.size_hint();
        let buffered = self.table.len();
        (least.saturating_add(buffered), most.and_then(|most| most.checked_add(buffered)))
    }
}

impl<S: FusedIterator<Item = T>, T> FusedIterator for SortedTables<S, T> {}

/// An empty iterator, like the replaced one.
impl<S: Default, T> Default for SortedTables<S, T> {
    fn default() -> Self {
        Self { source: S::default(), table: vec::IntoIter::default(), sort: |items| items }
    }
}

/// The items of one table of `S`.
type TableItems<S, T> = WithKey<vec::IntoIter<T>, T, <<S as Tables>::Table as HashIterator>::Key>;

impl<S: Tables<Item = T>, T> Probe<S, SortedTables<S, T>> {
    /// Sorts the result of `flatten` or `flat_map`.
    pub fn tables<C>(&self, source: S, _choice: C) -> SortedTables<S, T>
    where
        TableItems<S, T>: ByOrd<C, Item = T>,
    {
        let sort = |items: Vec<T>| {
            let table = TableItems::<S, T> { items: items.into_iter(), key: S::Table::static_key_function() };
            table.sort().collect()
        };
        SortedTables { source, table: vec::IntoIter::default(), sort }
    }
}
