//! The machine's interface to storage: synchronous reads of bytes, ordered by table key.
//!
//! A store implements [`RawView`], and [`View`] adds typed access for the rules. Views are read-only: `apply` returns
//! [`Write`] values, which its caller stores.

use std::ops::ControlFlow;

pub use crate::raw::{RawView, ReadError, RowKey, Write, WriteOp};
use crate::table::Table;

/// Typed reads over a [`RawView`].
pub trait View: RawView {
    /// Returns the row of table `T` at `key`.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails or the row does not decode.
    fn get<T: Table>(&self, key: &T::Key) -> Result<Option<T::Value>, ReadError> {
        self.get_raw(&T::encode_key(key))?.map(|bytes| T::decode_value(&bytes)).transpose()
    }

    /// Returns whether table `T` has any row.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails.
    fn has_rows<T: Table>(&self) -> Result<bool, ReadError> {
        let (from, to) = T::whole();
        let mut is_found = false;
        self.scan_raw(&from, &to, &mut |_, _| {
            is_found = true;
            ControlFlow::Break(())
        })?;
        Ok(is_found)
    }

    /// Visits the rows of table `T` with `from <= key < to`, in key order, until `visit` breaks.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails or a row does not decode.
    fn scan<T: Table>(
        &self,
        from: &T::Key,
        to: &T::Key,
        visit: &mut dyn FnMut(T::Key, T::Value) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.scan_bytes::<T>(&T::encode_key(from), &T::encode_key(to), visit)
    }

    /// As [`View::scan`] between two encoded keys, for bounds that no key expresses (a prefix, a whole table).
    ///
    /// # Errors
    /// [`ReadError`] when the store fails or a row does not decode.
    fn scan_bytes<T: Table>(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(T::Key, T::Value) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let mut failed = None;
        self.scan_raw(from, to, &mut |key, value| match T::decode_key(key)
            .and_then(|key| Ok((key, T::decode_value(value)?)))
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
