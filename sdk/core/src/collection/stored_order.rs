//! The entries of a map in the order of their stored keys.

use std::borrow::Borrow;
use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::handle::{CollectionHandle, decode, decode_key};
use super::key;
use super::range::stored_range;

/// The entries of a [`Map`](crate::Map), ordered by the JSON of their keys: numbers by value, strings by bytes and
/// tuples by element.
///
/// A map dereferences to this type. Its `range` and `iter` therefore have this order where the key type is not known to
/// be `Ord`.
pub struct StoredOrder<K, V> {
    pub(crate) handle: CollectionHandle,
    pub(super) types: PhantomData<fn() -> (K, V)>,
}

impl<K: Serialize + DeserializeOwned, V: DeserializeOwned> StoredOrder<K, V> {
    /// Iterates over a range of keys, reading entries as it goes. Use `rev` to start at the end.
    ///
    /// # Panics
    /// Panics if a bound is not a valid key.
    pub fn range<Q, R>(&self, range: R) -> impl DoubleEndedIterator<Item = (K, V)> + use<'_, K, V, Q, R>
    where
        K: Borrow<Q>,
        Q: Serialize + ?Sized,
        R: RangeBounds<Q>,
    {
        let rows = stored_range::<K>(&self.handle, encode_bound(range.start_bound()), encode_bound(range.end_bound()));
        rows.map(|(key, value)| (decode_key(&key), decode(&value)))
    }

    /// Iterates over all entries, like [`StoredOrder::range`].
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (K, V)> {
        self.range::<K, _>(..)
    }
}

pub(super) fn encode_bound<Q: Serialize + ?Sized>(bound: Bound<&Q>) -> Bound<Bytes> {
    bound.map(|key| key::encode(key).unwrap_or_else(|reason| panic!("the bound of a range: {reason}")))
}

impl<K, V> fmt::Debug for StoredOrder<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredOrder").finish_non_exhaustive()
    }
}
