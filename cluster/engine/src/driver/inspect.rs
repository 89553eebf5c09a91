//! Lets simulations observe a driver.

use abide_api::InvocationDetails;
use abide_inspect::describe;
use abide_model::collection::StoredCollections;
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, ObjectId, PartitionId, PartitionKey, ScheduleId};
use abide_model::table::{Fields, Invocations, ScheduleRow, Schedules};
use abide_model::view::View as _;
use abide_partition::{Dropped, Partition};

use super::fatal::{Fatal, check_read};
use super::load;
use super::replicas::Replicas;
use super::rule::Rule;

/// Observes a driver and selects its faults.
pub(crate) trait Probe: Send + Sync {
    /// Receives each effect before the driver handles it.
    fn effect(&self, _: &Effect) {}
    /// Returns whether to drop a delivery between partitions. The sender retries it.
    fn is_lost(&self, _from: PartitionId, _to: PartitionId) -> bool {
        false
    }
    /// Receives the reason for each message that a replica drops.
    fn refused(&self, _: Dropped) {}
    /// Returns `false` to break a rule.
    fn keeps(&self, _: Rule) -> bool {
        true
    }
}

/// Reads the applied tables of the local replicas.
pub(crate) struct Inspector<'a> {
    replicas: &'a Replicas,
}

impl<'a> Inspector<'a> {
    pub(super) fn new(replicas: &'a Replicas) -> Self {
        Self { replicas }
    }

    pub(crate) fn partitions(self) -> impl Iterator<Item = (PartitionId, &'a Partition)> {
        self.replicas.iter()
    }

    pub(crate) fn state(&self, object: &ObjectId) -> Result<(Fields, Option<StoredCollections>), Fatal> {
        let partition = self.replicas.partition_of(PartitionKey::of(&object.key));
        check_read(partition, load::state(self.replicas.view(partition), object, false))
    }

    pub(crate) fn invocation(&self, id: InvocationId) -> Result<Option<InvocationDetails>, Fatal> {
        let partition = self.replicas.partition_of(id.partition_key);
        let mut found = check_read(partition, describe(self.replicas.view(partition), id))?;
        if let Some(details) = &mut found {
            details.summary.fill_aliases();
        }
        Ok(found)
    }

    pub(crate) fn schedule(&self, id: ScheduleId) -> Result<Option<ScheduleRow>, Fatal> {
        let partition = self.replicas.partition_of(id.partition_key());
        check_read(partition, self.replicas.view(partition).get::<Schedules>(&id))
    }

    pub(crate) fn unfinished(&self) -> Result<Vec<InvocationId>, Fatal> {
        let mut ids = Vec::new();
        for partition in self.replicas.ids() {
            let rows = check_read(partition, self.replicas.view(partition).all::<Invocations>())?;
            ids.extend(rows.into_iter().map(|(id, _)| id));
        }
        Ok(ids)
    }
}
