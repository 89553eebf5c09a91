//! Changes tickets, and adds and drops indexes.

use std::time::Duration;

use abide::testing::cluster::SimulatedCluster;
use abide_model::command::{Body, StateEdit};
use abide_model::id::{ObjectId, PartitionId, PartitionKey};
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, IndexOrigin, ValueKind};
use abide_model::table::FIELDS_HERE_BYTES_MAX;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::REQUEST_TIMEOUT;
use crate::app::ticket::old::Ticket;
use crate::app::ticket::{TicketStage, TicketValues};
use crate::monitor::Monitor;
use crate::rng::Rng;
use crate::scenario::Scenario;

/// More tickets than one chunk of a backfill visits.
const IDLE_TICKETS: usize = 260;
/// The partition of the idle tickets.
const FULL_PARTITION: PartitionId = PartitionId(0);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Changes that accompany each command for an index, so that some meet its backfill.
const CHANGES_PER_ORDER: usize = 4;

pub(super) struct TicketWriter<'a> {
    pub(super) scenario: Scenario,
    pub(super) cluster: &'a SimulatedCluster,
    pub(super) monitor: &'a Monitor,
}

impl TicketWriter<'_> {
    /// Creates the idle tickets. Their keys sort between those of the changing ones, and so does a backfill's cursor.
    pub(super) async fn fill(&self) {
        let partition = |key: &str| PartitionId::of(PartitionKey::of(key), self.scenario.partition_count);
        let keys = (0..u32::MAX).map(|number| format!("m{number}")).filter(|key| partition(key) == FULL_PARTITION);
        let values = TicketValues { stage: TicketStage::Closed, ..TicketValues::default() };
        join_all(keys.take(IDLE_TICKETS).map(|key| self.set_with_retries(key, values.clone()))).await;
    }

    pub(super) async fn set_with_retries(&self, key: String, values: TicketValues) {
        while !self.set(0, key.clone(), values.clone()).await {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Returns whether the write was acknowledged.
    async fn set(&self, place: usize, key: String, values: TicketValues) -> bool {
        let set = self.cluster.ask(place, |client| async move { client.object::<Ticket>(key).set(values).await });
        matches!(timeout(REQUEST_TIMEOUT, set).await, Ok(Ok(Ok(()))))
    }

    /// Changes or deletes a random ticket.
    pub(super) async fn change(&self, seed: u64) {
        let rng = &mut Rng::stream(seed, "ticket");
        let place = rng.index(self.cluster.len());
        let key = format!("{}{}", rng.pick(&['a', 'z']), rng.below(5));
        if rng.chance(1_500) {
            let object = ObjectId { service: "Ticket".into(), key };
            let edit = StateEdit { replace: true, ..StateEdit::default() };
            let delete =
                self.cluster.with_engine(place, |engine| async move { engine.edit(object, &edit).ok()?.1.await.ok() });
            let _ = timeout(REQUEST_TIMEOUT, delete).await;
        } else {
            let note = "n".repeat(rng.pick(&[0, 1, 2, FIELDS_HERE_BYTES_MAX]));
            let values = TicketValues { stage: any_stage(rng), owner: any_owner(rng), rank: any_rank(rng), note };
            self.set(place, key, values).await;
        }
    }

    /// Indexes the carts, which flows, edits and expiry change. Then adds and drops an index of tickets until the calm.
    pub(super) async fn change_indexes(&self) {
        let mut rng = Rng::stream(self.scenario.seed, "index orders");
        let carts = IndexCommand::adding(definition("Cart", ["second", "first"]), IndexOrigin::Operator);
        for partition in (0..self.scenario.partition_count).map(PartitionId) {
            while !self.propose(0, partition, carts.clone()).await {
                sleep(RETRY_INTERVAL).await;
            }
        }
        let mut command = IndexCommand::adding(definition("Ticket", ["rank", "owner"]), IndexOrigin::Operator);
        while !self.monitor.lock().is_calm {
            self.propose(rng.index(self.cluster.len()), FULL_PARTITION, command.clone()).await;
            join_all((0..CHANGES_PER_ORDER).map(|_| self.change(rng.next()))).await;
            command.drops = !command.drops;
            // Without a pause, the next command meets the unfinished work of this one.
            if rng.chance(7_000) {
                sleep(rng.millis(1_000, 5_000)).await;
            }
        }
    }

    /// Returns whether the partition answered. The admin API would refuse the command, because the services are native.
    async fn propose(&self, place: usize, partition: PartitionId, command: IndexCommand) -> bool {
        let body = Body::Index(Box::new(command));
        let answer = self.cluster.with_engine(place, |engine| async move { engine.propose_in(partition, body).await });
        matches!(timeout(REQUEST_TIMEOUT, answer).await, Ok(Ok(Ok(_))))
    }
}

fn definition(service: &str, fields: [&str; 2]) -> IndexDefinition {
    IndexDefinition {
        service: service.into(),
        name: format!("by_{}", fields[0]),
        fields: fields.map(|name| IndexField::new(name, ValueKind::Any)).into(),
        is_counted: true,
        is_unique: false,
    }
}

pub(super) fn any_stage(rng: &mut Rng) -> TicketStage {
    rng.pick(&[TicketStage::Open, TicketStage::Closed])
}

pub(super) fn any_owner(rng: &mut Rng) -> Option<String> {
    rng.pick(&[None, Some("ä"), Some("ä\0")]).map(str::to_owned)
}

/// Small ranks collide. Large ones identify their write, so an outdated hit cannot pass for a new one.
pub(super) fn any_rank(rng: &mut Rng) -> i64 {
    rng.next() as i64 % rng.pick(&[2, 1_000, 1_000_000_000])
}
