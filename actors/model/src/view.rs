//! The machine's interface to storage: synchronous reads of bytes, ordered by table key.
//!
//! A store implements [`RawView`], and [`View`] adds typed access for the rules. Views are read-only: `apply` returns
//! [`Write`] values, which its caller stores.

mod first_slots;

use std::ops::ControlFlow;

use bytes::Bytes;

pub use self::first_slots::{FirstSlot, SlotTable, first_slots};
pub use crate::raw::{RawView, ReadError, RowKey, Write, WriteOp};
use crate::table::{Completions, Table, result};

/// Rows of table `T` in key order.
pub type KeyedRows<T> = Vec<KeyedRow<T>>;
pub type KeyedRow<T> = (<T as Table>::Key, <T as Table>::Value);

/// Decodes a stored row of `T`. If it is a [pointer](result), `read` fetches the row that holds its value.
///
/// # Errors
/// [`ReadError`] when `read` fails or finds no row, or when the value does not decode.
#[inline]
pub fn decode_row<T: Table>(
    key: &[u8],
    value: &Bytes,
    read: impl FnOnce(&RowKey) -> Result<Option<Bytes>, ReadError>,
) -> Result<T::Value, ReadError> {
    // Other tables pay nothing, because the compiler decides this condition.
    if T::TAG == Completions::TAG { T::decode_value(&follow(key, value, read)?) } else { T::decode_value(value) }
}

/// Returns the encoded value of a stored row of any table. If it is a [pointer](result), `read` fetches that value.
fn follow(
    key: &[u8],
    value: &Bytes,
    read: impl FnOnce(&RowKey) -> Result<Option<Bytes>, ReadError>,
) -> Result<Bytes, ReadError> {
    let Some(target) = result::pointee(key, value) else { return Ok(value.clone()) };
    read(&target)?.ok_or_else(|| ReadError(format!("a pointer leads to the missing result {:02x?}", &target[..])))
}

/// Typed reads over a [`RawView`]. A range includes `from` and excludes `to`.
///
/// Each method returns a [`ReadError`] when the store fails or a row does not decode.
pub trait View: RawView {
    /// Returns the row of table `T` at `key`.
    fn get<T: Table>(&self, key: &T::Key) -> Result<Option<T::Value>, ReadError> {
        let key = T::encode_key(key);
        self.get_raw(&key)?.map(|value| self.decode_stored::<T>(&key, &value)).transpose()
    }

    /// Decodes a row of `T` that a raw read of this view has returned. It follows a [pointer](result).
    #[inline]
    fn decode_stored<T: Table>(&self, key: &[u8], value: &Bytes) -> Result<T::Value, ReadError> {
        decode_row::<T>(key, value, |target| self.get_raw(target))
    }

    /// As [`View::decode_stored`] for a row of any table, but the value stays encoded.
    fn resolve(&self, key: &[u8], value: &Bytes) -> Result<Bytes, ReadError> {
        follow(key, value, |target| self.get_raw(target))
    }

    /// As [`RawView::get_raw`], but it follows a [pointer](result).
    fn get_resolved(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError> {
        self.get_raw(key)?.map(|value| self.resolve(key, &value)).transpose()
    }

    /// Returns whether table `T` has any row.
    fn has_rows<T: Table>(&self) -> Result<bool, ReadError> {
        let (from, to) = T::whole();
        Ok(self.first_key(&from, &to)?.is_some())
    }

    /// Returns the first encoded key of a range, and decodes nothing.
    fn first_key(&self, from: &[u8], to: &[u8]) -> Result<Option<RowKey>, ReadError> {
        let mut first = None;
        self.scan_keys(from, to, &mut |key| {
            first = Some(key.into());
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    /// Returns up to `limit` keys between two encoded keys, and reads no value.
    fn key_page<T: Table>(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<T::Key>, ReadError> {
        let mut keys = Vec::new();
        if limit > 0 {
            self.scan_keys(from, to, &mut |key| {
                keys.push(T::decode_key(key));
                if keys.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        keys.into_iter().collect()
    }

    /// Returns the first row between two encoded keys.
    fn first<T: Table>(&self, from: &[u8], to: &[u8]) -> Result<Option<KeyedRow<T>>, ReadError> {
        let mut first = None;
        self.scan_bytes::<T>(from, to, &mut |key, value| {
            first = Some((key, value));
            ControlFlow::Break(())
        })?;
        Ok(first)
    }

    /// Returns up to `limit` rows between two encoded keys, and reads no further row.
    fn page<T: Table>(&self, from: &[u8], to: &[u8], limit: usize) -> Result<KeyedRows<T>, ReadError> {
        let mut rows = Vec::new();
        if limit > 0 {
            self.scan_bytes::<T>(from, to, &mut |key, value| {
                rows.push((key, value));
                if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            })?;
        }
        Ok(rows)
    }

    /// Loads a whole table into memory, so the table must be small.
    fn all<T: Table>(&self) -> Result<KeyedRows<T>, ReadError> {
        let (from, to) = T::whole();
        self.page::<T>(&from, &to, usize::MAX)
    }

    /// Visits the rows of table `T` with `from <= key < to`, in key order, until `visit` breaks.
    fn scan<T: Table>(
        &self,
        from: &T::Key,
        to: &T::Key,
        visit: &mut dyn FnMut(T::Key, T::Value) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.scan_bytes::<T>(&T::encode_key(from), &T::encode_key(to), visit)
    }

    /// As [`View::scan`] between two encoded keys, for bounds that no key expresses (a prefix, a whole table).
    fn scan_bytes<T: Table>(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(T::Key, T::Value) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let mut failed = None;
        self.scan_raw(from, to, &mut |key, value| match T::decode_key(key)
            .and_then(|decoded| Ok((decoded, self.decode_stored::<T>(key, value)?)))
        {
            Ok((key, value)) => visit(key, value),
            Err(error) => {
                failed = Some(error);
                ControlFlow::Break(())
            }
        })?;
        failed.map_or(Ok(()), Err)
    }
}

impl<V: RawView + ?Sized> View for V {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::Settings;
    use crate::testing::CountingView;

    #[test]
    fn page_with_any_limit_reads_only_its_rows() {
        let key = |name: &str| Settings::encode_key(&name.to_owned());
        let put = |name| Write { key: key(name), op: WriteOp::Put(Settings::encode_value(&Default::default())) };
        let mut view = CountingView::default();
        view.write(["a", "b", "c", "d"].map(put).into());
        for (limit, expected) in [(0, ""), (1, "b"), (3, "bc")] {
            let page = view.page::<Settings>(&key("b"), &key("d"), limit).unwrap();
            assert_eq!(String::from_iter(page.into_iter().map(|(name, _)| name)), expected);
            assert_eq!(view.take_visited(), expected.len());
        }
    }
}
