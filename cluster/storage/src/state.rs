//! The interface to a node's state store: ordered keys, atomic batches and explicit syncs.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::{Compaction, StorageError};

/// A key with its partition prefix, and its new value; `None` deletes it.
///
/// A value begins with its version byte, which distinguishes it from a compressed row.
pub type StateWrite = (Box<[u8]>, Option<Bytes>);

/// The state of all partitions of a node. Shared between threads; the first two bytes of a key are its partition, big
/// endian.
///
/// Keys and bounds may have any length, so callers need not check what a client has passed.
pub trait StateStore: Send + Sync + 'static {
    /// The value of `key`.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// Visits all pairs with `from <= key < to` in key order until `visit` breaks, which may read the store meanwhile.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError>;

    /// As [`StateStore::scan`], but a store with files loads no value.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn scan_keys(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        self.scan(from, to, &mut |key, _| visit(key))
    }

    /// Returns an immutable view. It keeps the files and the write buffers of this moment, but no later ones.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn snapshot(&self) -> Result<Box<dyn StateSnapshot>, StorageError>;

    /// Writes a batch atomically and hands it to the operating system: it survives a crash of the process, not of the
    /// machine. Later writes of a batch win over earlier ones of the same key.
    ///
    /// # Errors
    /// [`StorageError::Indeterminate`]: the batch may or may not be there after a restart, and every later write fails.
    fn write(&self, batch: Vec<StateWrite>) -> Result<(), StorageError>;

    /// Makes everything written before durable.
    ///
    /// # Errors
    /// [`StorageError::Indeterminate`]: unsynced writes may be lost, and every later write fails.
    fn sync(&self) -> Result<(), StorageError>;

    /// Selects the feature level whose encodings later writes may use. Builds below it must never open those rows.
    ///
    /// A store opens at the lowest level, and always reads all encodings.
    fn set_level(&self, _level: u32) {}

    /// Returns a compaction that removes deleted rows from the files, or `None` for a store without files.
    fn compaction(&self) -> Option<Compaction> {
        None
    }
}

/// An immutable view of the state.
pub trait StateSnapshot: Send + Sync {
    /// As [`StateStore::get`].
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError>;

    /// As [`StateStore::scan`].
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn scan(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError>;

    /// As [`StateSnapshot::scan`], in descending order.
    ///
    /// # Errors
    /// Any [`StorageError`] is fatal.
    fn scan_backward(
        &self,
        from: &[u8],
        to: &[u8],
        visit: &mut dyn FnMut(&[u8], &Bytes) -> ControlFlow<()>,
    ) -> Result<(), StorageError>;
}
