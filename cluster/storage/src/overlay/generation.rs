//! Generations of rows. Each holds one installed snapshot and all later writes.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::{PARTITIONS_MAX, StateStore, StateWrite, StorageError};

/// Most rows that [`Sweep::step`] removes: other writers wait for so long.
pub const SWEEP_ROWS: usize = 10_000;

/// Writes the rows of a snapshot into a generation that is not in use yet.
///
/// # Errors
/// As [`StateStore::write`].
pub fn load_rows<S: StateStore + ?Sized>(
    store: &S,
    partition: u32,
    generation: u8,
    rows: impl IntoIterator<Item = (Bytes, Bytes)>,
) -> Result<(), StorageError> {
    let prefix = prefix(partition, generation);
    store.write(rows.into_iter().map(|(key, value)| (join(prefix, &key).into(), Some(value))).collect())
}

/// Removes all rows of an unused generation, in batches.
///
/// # Errors
/// As [`StateStore::write`].
pub fn drop_rows<S: StateStore + ?Sized>(store: &S, partition: u32, generation: u8) -> Result<(), StorageError> {
    let mut sweep = Sweep::new(partition, generation);
    while sweep.step(store)? {}
    Ok(())
}

/// Removes a generation's rows incrementally, so that the caller can interleave other work.
#[derive(Debug)]
pub struct Sweep {
    /// Everything before this key is removed. A store takes long to pass over what was just removed.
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

    /// Removes the next rows, at most [`SWEEP_ROWS`]. Whether there may be more.
    ///
    /// # Errors
    /// As [`StateStore::write`].
    pub fn step<S: StateStore + ?Sized>(&mut self, store: &S) -> Result<bool, StorageError> {
        let mut doomed: Vec<StateWrite> = Vec::new();
        store.scan(&self.from, &self.to, &mut |key, _| {
            doomed.push((key.into(), None));
            if doomed.len() < SWEEP_ROWS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        let Some((last, _)) = doomed.last() else { return Ok(false) };
        self.from = behind(last);
        let more = doomed.len() == SWEEP_ROWS;
        store.write(doomed)?;
        Ok(more)
    }
}

/// The generations that have rows, each with its partition. Takes one look for each of them, not for each row.
///
/// # Errors
/// As [`StateStore::scan`].
pub fn generations<S: StateStore + ?Sized>(store: &S) -> Result<Vec<(u32, u8)>, StorageError> {
    let (mut found, mut from) = (Vec::new(), Vec::new());
    loop {
        let mut next = None;
        store.scan(&from, &end([0xFF; 2]), &mut |key, _| {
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

/// Ten bits of partition below six of generation, so that the first generation has the partition's number alone.
pub(super) fn prefix(partition: u32, generation: u8) -> [u8; 2] {
    let number = u32::from(generation) * PARTITIONS_MAX + partition;
    u16::try_from(number).expect("partitions and generations are below their bounds").to_be_bytes()
}

/// Behind all keys with a prefix: no table has this tag.
pub(super) fn end(prefix: [u8; 2]) -> Vec<u8> {
    join(prefix, &[0xFF])
}

/// The smallest key behind another one.
pub(super) fn behind(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

pub(super) fn join(prefix: [u8; 2], key: &[u8]) -> Vec<u8> {
    [&prefix, key].concat()
}
