//! Journals that are too large to load at once.
//!
//! An attempt reads such a journal once to learn its structure, and keeps only the small entries. It reads each large
//! entry again when replay reaches it.
//!
//! This applies to journals above 1 MiB.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use abide_model::protocol::{Code, RawMessage};
use abide_model::table::JournalRow;
use bytes::Bytes;

use super::compare;

/// A journal whose entries are read on demand, from any thread.
#[doc(hidden)]
#[derive(Clone)]
pub struct StoredJournal {
    entries: u32,
    read: Arc<dyn Fn(u32) -> Result<JournalRow, String> + Send + Sync>,
}

impl StoredJournal {
    /// Largest payload that an attempt keeps in memory until replay reaches it, in bytes.
    pub const KEPT_BYTES_MAX: usize = 256;

    /// Creates a journal of `entries` entries, which `read` returns by index.
    pub fn new(entries: u32, read: impl Fn(u32) -> Result<JournalRow, String> + Send + Sync + 'static) -> Self {
        Self { entries, read: Arc::new(read) }
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn entries(&self) -> u32 {
        self.entries
    }

    /// Reads one entry.
    ///
    /// # Errors
    /// Fails when the store does, or when the invocation has ended meanwhile.
    pub fn read(&self, index: u32) -> Result<JournalRow, String> {
        let mut entry = (self.read)(index)?;
        if entry.payload.len() <= Self::KEPT_BYTES_MAX {
            // A slice would keep the store's whole block alive.
            entry.payload = Bytes::copy_from_slice(&entry.payload);
        }
        Ok(entry)
    }
}

impl PartialEq for StoredJournal {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.read, &other.read)
    }
}

impl fmt::Debug for StoredJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredJournal").field("entries", &self.entries).finish_non_exhaustive()
    }
}

/// The entries whose payload an attempt has left in the store.
#[derive(Default)]
pub(super) struct UnloadedEntries {
    journal: Option<StoredJournal>,
    /// The completion ids of each unloaded command, by index.
    commands: BTreeMap<u32, Vec<u32>>,
}

impl UnloadedEntries {
    pub(super) fn new(journal: StoredJournal) -> Self {
        Self { journal: Some(journal), commands: BTreeMap::new() }
    }

    /// Drops the payload of a large command. Reads of state stay, because the attempt starts with their values.
    pub(super) fn unload(&mut self, index: u32, command: RawMessage) -> RawMessage {
        if command.payload.len() <= StoredJournal::KEPT_BYTES_MAX || command.code == Code::GET_EAGER_STATE {
            return command;
        }
        self.commands.insert(index, compare::completion_ids(&command));
        RawMessage { code: command.code, payload: Bytes::new() }
    }

    pub(super) fn read(&self, index: u32) -> Result<RawMessage, String> {
        let journal = self.journal.as_ref().expect("only entries of a stored journal are unloaded");
        journal.read(index).map(|entry| entry.message())
    }

    /// Returns the completion ids that a recorded command uses.
    pub(super) fn completion_ids(&self, index: u32, recorded: &RawMessage) -> Vec<u32> {
        self.commands.get(&index).cloned().unwrap_or_else(|| compare::completion_ids(recorded))
    }

    /// Returns a recorded command with its payload.
    pub(super) fn whole(&self, index: u32, recorded: &RawMessage) -> Result<RawMessage, String> {
        if self.commands.contains_key(&index) { self.read(index) } else { Ok(recorded.clone()) }
    }
}
