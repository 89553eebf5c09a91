//! Untyped reads and writes of rows, below the tables.

mod row_key;

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::codec::CodecError;
pub use row_key::RowKey;

/// A store could not answer a read, or answered with bytes that do not decode.
///
/// Never a normal outcome: the state of the partition is not trustworthy, and the process has to stop.
#[derive(Clone, Debug, thiserror::Error)]
#[error("state of the partition cannot be read: {0}")]
pub struct ReadError(pub String);

impl From<CodecError> for ReadError {
    fn from(error: CodecError) -> Self {
        Self(error.to_string())
    }
}

/// One key changed by a committed command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// Table tag and table key, without the partition prefix (the store adds it).
    pub key: RowKey,
    pub op: WriteOp,
}

/// The operation that a [`Write`] performs on its key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteOp {
    /// Sets the value of a key that may or may not exist.
    Put(Bytes),
    /// Sets the value of a key that does not exist in any layer, which lets a write-back store forget the
    /// key without a trace when it is deleted before the next checkpoint.
    Insert(Bytes),
    /// Removes the key if it exists.
    Delete,
}

/// Reads of ordered bytes. Keys carry table tag and table key, without the partition prefix.
pub trait RawView {
    /// # Errors
    /// [`ReadError`] when the store fails; the caller must stop the process.
    fn get_raw(&self, key: &[u8]) -> Result<Option<Bytes>, ReadError>;

    /// Visits all pairs with `from <= key < to` in key order until `visit` breaks.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails; the caller must stop the process.
    fn scan_raw(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), ReadError>;

    /// As [`RawView::scan_raw`], but a view of a disk loads no value.
    ///
    /// # Errors
    /// [`ReadError`] when the store fails; the caller must stop the process.
    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        self.scan_raw(from, to, &mut |key, _| visit(key))
    }
}
