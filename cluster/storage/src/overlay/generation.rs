//! Generations of rows. Each holds one installed snapshot and all later writes.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::{PARTITIONS_MAX, StateStore, StateWrite, StorageError};

/// Maximum rows per [`Sweep::step`], because a step blocks other writers.
pub const SWEEP_ROWS: usize = 10_000;

/// Writes the rows of a snapshot into a generation that is not in use yet.
pub fn load_rows(
    store: &dyn StateStore,
    partition: u32,
    generation: u8,
    rows: impl IntoIterator<Item = (Bytes, Bytes)>,
) -> Result<(), StorageError> {
    let prefix = prefix(partition, generation);
    store.write(rows.into_iter().map(|(key, value)| (join(prefix, &key).into(), Some(value))).collect())
}

/// Removes all rows of an unused generation, in batches.
pub fn drop_rows(store: &dyn StateStore, partition: u32, generation: u8) -> Result<(), StorageError> {
    let mut sweep = Sweep::new(partition, generation);
    while sweep.step(store)? {}
    Ok(())
}

/// Removes a generation's rows incrementally, so that the caller can interleave other work.
#[derive(Debug)]
pub struct Sweep {
    /// Resuming here avoids scanning the tombstones of earlier steps.
    from: Vec<u8>,
    to: Vec<u8>,
}

impl Sweep {
    /// Starts at the first row of an unused generation.
    #[must_use]
    pub fn new(partition: u32, generation: u8) -> Self {
        let prefix = prefix(partition, generation);
        Self { from: prefix.to_vec(), to: end(prefix) }
    }

    /// Removes up to [`SWEEP_ROWS`] rows. Returns whether more may remain.
    pub fn step(&mut self, store: &dyn StateStore) -> Result<bool, StorageError> {
        let mut deletions: Vec<StateWrite> = Vec::new();
        store.scan_keys(&self.from, &self.to, &mut |key| {
            deletions.push((key.into(), None));
            if deletions.len() < SWEEP_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let Some((last, _)) = deletions.last() else { return Ok(false) };
        self.from = key_after(last);
        let more = deletions.len() == SWEEP_ROWS;
        store.write(deletions)?;
        Ok(more)
    }
}

/// Returns each partition and generation that has rows, with one seek for each.
pub fn generations(store: &dyn StateStore) -> Result<Vec<(u32, u8)>, StorageError> {
    let mut found = Vec::new();
    let mut from = Vec::new();
    loop {
        let mut next = None;
        store.scan_keys(&from, &end([0xFF; 2]), &mut |key| {
            next = key.first_chunk::<2>().copied();
            ControlFlow::Break(())
        })?;
        let Some(prefix) = next else { return Ok(found) };
        let number = u32::from(u16::from_be_bytes(prefix));
        let generation = u8::try_from(number / PARTITIONS_MAX).expect("generations are below their bound");
        found.push((number % PARTITIONS_MAX, generation));
        from = end(prefix);
    }
}

/// Packs six bits of generation above ten bits of partition.
pub(super) fn prefix(partition: u32, generation: u8) -> [u8; 2] {
    let number = u32::from(generation) * PARTITIONS_MAX + partition;
    u16::try_from(number).expect("partitions and generations are below their bounds").to_be_bytes()
}

/// Returns an upper bound for the keys with `prefix`. No table has the tag 0xFF.
pub(super) fn end(prefix: [u8; 2]) -> Vec<u8> {
    join(prefix, &[0xFF])
}

/// Returns the smallest key after `key`.
pub(super) fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(super) fn join(prefix: [u8; 2], key: &[u8]) -> Vec<u8> {
    [&prefix, key].concat()
}
