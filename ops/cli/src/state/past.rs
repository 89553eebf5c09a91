//! Reads the past of objects from the continuous backup. Nothing here writes to the terminal.

pub(super) mod backup;
pub(super) mod cause;
pub(super) mod change;
pub(super) mod crossing;
pub(super) mod difference;
pub(super) mod plan;
pub(super) mod spool;

use abide_model::id::{ObjectId, PartitionId, PartitionKey};
use abide_model::image::StateImage;
use abide_model::view::{RawView, ReadError};
use abide_restore::SavedErasures;
use abide_restore::replay::Replay;

use crate::error::CliError;

const KEYS_PER_PAGE: usize = 256;

/// The objects that a command concerns.
#[derive(Clone, Debug)]
pub(crate) struct ObjectSelection {
    /// The stored name.
    pub(super) service: String,
    pub(super) key: String,
    pub(super) is_prefix: bool,
}

impl ObjectSelection {
    fn contains(&self, object: &ObjectId) -> bool {
        object.service == self.service
            && if self.is_prefix { object.key.starts_with(&self.key) } else { object.key == self.key }
    }

    pub(super) fn object(&self, key: &str) -> ObjectId {
        ObjectId { service: self.service.clone(), key: key.to_owned() }
    }

    /// Visits pages of the selected keys that have state at either time. A single key needs no state.
    fn visit_keys(
        &self,
        earlier: &PastTables,
        later: &PastTables,
        mut visit: impl FnMut(Vec<String>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        if !self.is_prefix {
            return visit(vec![self.key.clone()]);
        }
        for partition in self.partitions(earlier.partition_count) {
            let earlier = earlier.partition(partition);
            self.visit_pages(earlier, &mut visit)?;
            self.visit_pages(later.partition(partition), |keys| {
                let mut created = Vec::new();
                for key in keys {
                    let existed = StateImage::read(earlier, &self.object(&key))?.exists();
                    created.extend((!existed).then_some(key));
                }
                visit(created)
            })?;
        }
        Ok(())
    }

    fn visit_pages(
        &self,
        view: &dyn RawView,
        mut visit: impl FnMut(Vec<String>) -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        let mut after = None::<String>;
        loop {
            let (keys, next) = abide_inspect::keys(view, &self.service, &self.key, after.as_deref(), KEYS_PER_PAGE)?;
            visit(keys)?;
            after = next;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    fn partitions(&self, count: u32) -> Vec<PartitionId> {
        if self.is_prefix { (0..count).map(PartitionId).collect() } else { vec![partition_of(&self.key, count)] }
    }
}

/// The partitions of a selection at one moment.
pub(crate) struct PastTables {
    replay: Replay,
    partition_count: u32,
}

impl PastTables {
    /// Returns the tables that hold a selected key.
    pub(super) fn of(&self, key: &str) -> &dyn RawView {
        self.partition(partition_of(key, self.partition_count))
    }

    fn add_logged_erasures(&self, selection: &ObjectSelection, erasures: &mut SavedErasures) -> Result<(), CliError> {
        for partition in selection.partitions(self.partition_count) {
            let tables = self.partition(partition);
            erasures.add_active(tables)?;
            erasures.add_unrecorded(partition, tables, |id, facts| match selection.is_prefix {
                true => facts.service == selection.service,
                false => facts.covers(id, &selection.service, &selection.key),
            })?;
        }
        Ok(())
    }

    fn partition(&self, partition: PartitionId) -> &dyn RawView {
        self.replay.tables(partition).expect("the replay has every partition of its selection")
    }
}

fn digest(view: &dyn RawView, object: &ObjectId) -> Result<String, ReadError> {
    StateImage::read(view, object)?.digest(view, object)
}

fn partition_of(key: &str, count: u32) -> PartitionId {
    PartitionId::of(PartitionKey::of(key), count)
}

impl From<ReadError> for CliError {
    fn from(error: ReadError) -> Self {
        Self::Offline { message: error.to_string(), code: "RS005" }
    }
}
