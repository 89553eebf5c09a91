//! Reports the objects and index rows that applied entries have changed, on leaders and followers alike.

use abide_model::effect::Effect;
use abide_model::id::ObjectId;
use abide_model::index;
use abide_model::table::{Objects, Table as _};
use abide_model::view::Write;
use xxhash_rust::xxh3::xxh3_64;

use super::Partition;

/// Identifies an object in reports of changes. A collision only causes a needless report.
#[must_use]
pub fn object_hash(object: &ObjectId) -> u64 {
    xxh3_64(&Objects::encode_key(object))
}

/// Every change of state gives the object's row a new version, or removes it.
pub(super) fn record(changed: &mut Vec<u64>, writes: &[Write]) {
    changed.extend(
        writes.iter().filter(|write| write.key.first() == Some(&Objects::TAG)).map(|write| xxh3_64(&write.key)),
    );
    for write in writes {
        index::key::add_topics(&write.key, changed);
    }
}

/// The end of a run closes the streams of its workflow, even if it writes no state.
pub(super) fn record_ended_runs(changed: &mut Vec<u64>, effects: &[Effect]) {
    for effect in effects {
        if let Effect::Completed { target, .. } = effect {
            changed.extend(target.run_object().as_ref().map(object_hash));
        }
    }
}

impl Partition {
    /// Starts or stops the collection of changes.
    pub fn collect_changes(&mut self, is_on: bool) {
        if self.changed.is_some() != is_on {
            self.changed = is_on.then(Vec::new);
        }
    }

    /// Returns the [`object_hash`] of each object that may have changed since the last call.
    pub fn take_changes(&mut self) -> Vec<u64> {
        self.changed.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Makes a leader report each commit to its followers at once. By default they learn of it with the next entry or
    /// heartbeat.
    pub fn announce_commits(&mut self, is_on: bool) {
        self.raft.skip_bcast_commit(!is_on);
    }
}
