//! Reports a driver's outputs to a simulation and injects its faults.
//!
//! The components contain no fault switches. A canary breaks a [`Rule`] by altering their inputs or dropping their
//! outputs.

use std::sync::Arc;

use abide_model::command::{Invoke, Target};
use abide_model::id::PartitionId;
use abide_model::table::{InvocationRow, Invocations};
use abide_model::view::View as _;
use abide_partition::Output;

use super::event::Event;
use super::inspect::Probe;
use super::peers::PeerInput;
use super::replicas::Replicas;
use super::requests::Query;
use super::rule::Rule;
use crate::clock;

pub(super) struct DriverCanary {
    probe: Arc<dyn Probe>,
}

impl DriverCanary {
    pub(super) fn new(probe: Arc<dyn Probe>) -> Self {
        Self { probe }
    }

    fn breaks(&self, rule: Rule) -> bool {
        !self.probe.keeps(rule)
    }

    pub(super) fn alter_event(&self, event: Event, replicas: &Replicas) -> Event {
        match event {
            Event::HostRequest(mut request) if self.breaks(Rule::OrdersHaveTerms) => {
                request.leadership = replicas.leadership(request.partition).unwrap_or(request.leadership);
                Event::HostRequest(request)
            }
            Event::Query(query) => Event::Query(Box::new(self.alter_query(*query, replicas))),
            event => event,
        }
    }

    fn alter_query(&self, mut query: Query, replicas: &Replicas) -> Query {
        let is_run = |invoke: &Invoke| invoke.target.as_ref().and_then(Target::run_object).is_some();
        if let Query::Again { partition, invoke, .. } | Query::PassedOn { partition, invoke, .. } = &mut query
            && self.breaks(Rule::RunsHaveOneCaller)
            && is_run(invoke)
            && let Some(row) = active_row(*partition, invoke, replicas)
        {
            // Every caller appears to be the one that started the run.
            invoke.idempotency_key = row.idempotency_key;
        }
        let repeats =
            |invoke: &Invoke| self.breaks(Rule::CopiesJoin) || (self.breaks(Rule::RunsAnswer) && is_run(invoke));
        match query {
            // The retry appears to be a new call.
            Query::Again { partition, invoke, responder, .. }
                if repeats(&invoke) && active_row(partition, &invoke, replicas).is_some() =>
            {
                Query::Call { partition, invoke, leadership: None, responder }
            }
            query => query,
        }
    }

    pub(super) fn alter_peer_input(&self, mut input: PeerInput) -> PeerInput {
        if let PeerInput::Status { status, .. } = &mut input
            && self.breaks(Rule::ClocksAgree)
        {
            // Every peer appears to confirm the local clock.
            status.clock = clock::system().0;
        }
        input
    }

    pub(super) fn before_tick(&self, replicas: &mut Replicas) {
        if self.breaks(Rule::LogsWait) {
            replicas.hide_sent_bytes();
        }
        if self.breaks(Rule::LoadsEnd) {
            replicas.hide_interrupted_loads();
        }
    }

    /// Reports an output to the probe. Returns whether to drop it.
    pub(super) fn intercept(&self, id: PartitionId, output: &Output, replicas: &Replicas) -> bool {
        match output {
            Output::Deliver { to, .. } => return self.probe.is_lost(id, *to),
            Output::SnapshotWanted => return self.breaks(Rule::StatesAreNew) && replicas.offers_export(id),
            Output::Effect(effect) => self.probe.effect(effect),
            Output::Dropped(dropped) => self.probe.refused(*dropped),
            _ => {}
        }
        false
    }
}

fn active_row(partition: PartitionId, invoke: &Invoke, replicas: &Replicas) -> Option<InvocationRow> {
    replicas.get(partition)?.view().get::<Invocations>(&invoke.id()?).ok()?
}
