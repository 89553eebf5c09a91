//! Caches which results the journals of long flows contain.
//!
//! The machine needs this whenever a flow reports a step result or suspends. Without the cache it would read thousands
//! of entries each time, on the thread that all partitions share. The cache derives only from the journal, so a
//! restarted machine rebuilds it with one read and reaches the same decisions.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::protocol::{Code, Notification, NotificationId, PlainCommand, RawMessage};

/// Shorter journals are read each time.
const LONG: u32 = 64;
/// Maximum cached results and open steps across all journals, about 1 to 2 MB.
const REMEMBERED_MAX: usize = 1 << 17;

/// The results in one journal, as far as it was read.
#[derive(Clone, Debug)]
pub(crate) struct JournalProgress {
    /// Entries before this one were read.
    pub(crate) next: u32,
    done: BTreeSet<u32>,
    open_steps: BTreeSet<u32>,
}

impl Default for JournalProgress {
    /// Starts at entry 1, because entry 0 is the input.
    fn default() -> Self {
        Self { next: 1, done: BTreeSet::new(), open_steps: BTreeSet::new() }
    }
}

impl JournalProgress {
    /// Reads the next journal entry. Ignores entries that do not decode.
    pub(crate) fn read(&mut self, message: &RawMessage) {
        if message.code == Code::RUN {
            if let Ok(run) = message.decode::<PlainCommand>() {
                self.open_steps.insert(run.result_completion_id);
            }
        } else if message.code.is_notification()
            && message.code != Code::SIGNAL
            && let Ok(Notification { id: Some(NotificationId::Completion(completion)), .. }) = message.decode()
        {
            self.done.insert(completion);
            if message.code == Code::RUN_DONE {
                self.open_steps.remove(&completion);
            }
        }
    }

    /// Returns whether a command has its result.
    pub(crate) fn is_done(&self, completion: u32) -> bool {
        self.done.contains(&completion)
    }

    /// Returns whether a step has begun and has no result.
    pub(crate) fn is_open_step(&self, completion: u32) -> bool {
        self.open_steps.contains(&completion)
    }

    pub(crate) fn count_open_steps(&self) -> u32 {
        u32::try_from(self.open_steps.len()).unwrap_or(u32::MAX)
    }

    fn size(&self) -> usize {
        self.done.len() + self.open_steps.len()
    }
}

/// Cached progress, keyed by the invocation's incarnation.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlowProgress {
    by_incarnation: BTreeMap<u64, JournalProgress>,
    size: usize,
}

impl FlowProgress {
    /// Takes a journal's progress out of the cache. The result is empty if the journal is new, short or was evicted.
    pub(crate) fn take(&mut self, incarnation: u64) -> JournalProgress {
        let known = self.by_incarnation.remove(&incarnation).unwrap_or_default();
        self.size -= known.size();
        known
    }

    /// Caches the progress of a long journal. Skips invocations accepted by older builds, which all have
    /// `incarnation` 0.
    pub(crate) fn keep(&mut self, incarnation: u64, progress: JournalProgress) {
        if incarnation == 0 || progress.next < LONG {
            return;
        }
        self.size += progress.size();
        self.by_incarnation.insert(incarnation, progress);
        while self.size > REMEMBERED_MAX
            && let Some((_, oldest)) = self.by_incarnation.pop_first()
        {
            self.size -= oldest.size();
        }
    }
}

#[cfg(test)]
mod tests;
