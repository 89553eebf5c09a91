//! The state of a shard that outlives its thread. Everything else is a cache of the partitions' tables.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use abide_model::id::PartitionId;
use parking_lot::Mutex;
use tokio::sync::mpsc::UnboundedReceiver;

use super::Inbound;
use super::late::LateTurn;
use crate::activation::AwayObjects;
use crate::backlog::ShardBacklog;
use crate::flow::{FlowRoutes, WorkerSet};
use crate::port::{DirectCall, Refusal};
use crate::service::tickets::AttemptTickets;

pub(crate) struct ShardEstate {
    /// Counts of queued inputs, which senders use to admit or refuse calls.
    pub(crate) queued: Arc<ShardBacklog>,
    pub(crate) routes: Arc<FlowRoutes>,
    pub(super) away: AwayObjects,
    pub(super) tickets: AttemptTickets,
    pub(super) flows_counted: Arc<AtomicUsize>,
    /// The shard holds this lock while it routes inputs, but not while it runs turns.
    pub(super) state: Mutex<RoutingState>,
}

pub(super) struct RoutingState {
    pub(super) inputs: UnboundedReceiver<Inbound>,
    /// The calls that the previous thread has left to its successor.
    pub(super) inherited: Vec<DirectCall>,
    /// At most one for each replaced thread.
    pub(super) late: Vec<LateTurn>,
    /// The number of shards that have had this estate.
    pub(super) shards: u32,
    workers: Box<WorkerSet>,
    leaderships: BTreeMap<PartitionId, u64>,
}

impl ShardEstate {
    pub(crate) fn new(inputs: UnboundedReceiver<Inbound>) -> Self {
        let state = RoutingState {
            inputs,
            inherited: Vec::new(),
            late: Vec::new(),
            shards: 0,
            workers: Box::default(),
            leaderships: BTreeMap::new(),
        };
        Self {
            queued: Arc::default(),
            routes: Arc::default(),
            away: AwayObjects::default(),
            tickets: AttemptTickets::default(),
            flows_counted: Arc::default(),
            state: Mutex::new(state),
        }
    }

    /// Refuses further inputs, and lets the workers end. The drivers may outlive the shard.
    pub(super) fn close(&self) {
        self.routes.clear();
        self.away.lock().clear();
        let mut state = self.state.lock();
        *state.workers = WorkerSet::default();
        state.late.drain(..).for_each(|turn| turn.abandon(&Refusal::ShuttingDown));
        state.inputs.close();
        while state.inputs.try_recv().is_ok() {}
    }
}

impl RoutingState {
    /// Lends the workers, leaderships and late turns to the shard, or takes them back.
    pub(super) fn exchange(
        &mut self,
        workers: &mut Box<WorkerSet>,
        leaderships: &mut BTreeMap<PartitionId, u64>,
        late: &mut Vec<LateTurn>,
    ) {
        std::mem::swap(&mut self.late, late);
        std::mem::swap(&mut self.workers, workers);
        std::mem::swap(&mut self.leaderships, leaderships);
    }
}
