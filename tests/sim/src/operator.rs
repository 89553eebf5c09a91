//! An operator's requests: orders, state edits, dead letters and schedules. The model checks their effects, so answers
//! are ignored.

use std::future::poll_fn;
use std::task::Poll;

use abide::testing::cluster::hooks::has_replica;
use abide::testing::cluster::{SimulatedCluster, now};
use abide::{CatchUp, Overlap, Schedule, ScheduleChange};
use abide_api::Time;
use abide_engine::engine::{Deployment, Engine, Order};
use abide_inspect::LetterAddress;
use abide_model::command::{FieldChange, StateEdit, StateVersion};
use abide_model::id::{InvocationId, ObjectId, PartitionId, ScheduleId};

use crate::app::scripts::{SCRIPTED, Script, any_key};
use crate::model::ModelStatus;
use crate::monitor::Monitor;
use crate::rng::Rng;

/// An upper bound for the delays that the workload requests.
const DELAY_MS_MAX: u64 = 5_000;

pub(crate) struct SimulatedOperator<'a> {
    pub(crate) cluster: &'a SimulatedCluster,
    pub(crate) monitor: &'a Monitor,
    /// The machine that receives the requests.
    pub(crate) place: usize,
}

impl SimulatedOperator<'_> {
    async fn submit<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        request: impl FnOnce(Engine) -> F,
    ) {
        let _ = self.cluster.with_engine(self.place, request).await;
    }

    /// Submits a request that reads `partition`, and abandons it unless the node has a replica. A remote read would
    /// block a thread, which stops virtual time.
    async fn submit_local<F: Future + Send + 'static>(
        &self,
        partition: PartitionId,
        request: impl FnOnce(Engine) -> F,
    ) {
        self.submit(|engine| {
            let mut request = Box::pin(request(engine.clone()));
            poll_fn(
                move |cx| {
                    if has_replica(&engine, partition) { request.as_mut().poll(cx).map(drop) } else { Poll::Ready(()) }
                },
            )
        })
        .await;
    }

    async fn control(&self, id: InvocationId, order: Order) {
        if !matches!(order, Order::Restart { .. }) {
            return self.submit(|engine| async move { engine.control(id, order).await }).await;
        }
        // The operator confirms a further repeat of some invocations, and is refused for the others.
        let confirms = !id.unique.is_multiple_of(4);
        let partitions = self.monitor.lock().history.model.parts.len() as u32;
        self.submit_local(PartitionId::of(id.partition_key, partitions), |engine| async move {
            if confirms { engine.control_confirmed(id, order).await } else { engine.control(id, order).await }
        })
        .await;
    }

    /// Gives a random order, usually to an invocation whose status fits it.
    pub(crate) async fn order(&self, rng: &mut Rng) {
        let deployment = rng.pick(&[Deployment::Keep, Deployment::Latest]);
        let order = match rng.below(13) {
            0 => Order::Kill,
            1 | 2 => Order::Cancel,
            3 | 4 => Order::Pause,
            5 | 6 => Order::Resume { deployment },
            7 => Order::Purge,
            8 => Order::PurgeJournal,
            9 => Order::Reschedule { at: now().plus(rng.below(1_000)) },
            _ => Order::Restart { from: rng.pick(&[0, 0, 1, 2, 3, 5]), deployment },
        };
        let any_status = rng.chance(2_000);
        let candidates = self.monitor.lock().history.model.select(|target, status| {
            let fits = match order {
                Order::Resume { .. } => {
                    matches!(status, Some(ModelStatus::Paused | ModelStatus::Suspended(_) | ModelStatus::BackingOff(_)))
                }
                Order::Reschedule { .. } => matches!(status, Some(ModelStatus::Scheduled(_))),
                Order::Purge => status.is_none(),
                Order::Restart { .. } | Order::PurgeJournal => status.is_none() && target.handler == "run",
                _ => status.is_some(),
            };
            SCRIPTED.contains(&target.service.as_str()) && (fits || any_status)
        });
        if !candidates.is_empty() {
            self.monitor.count("orders");
            self.control(rng.pick(&candidates), order).await;
        }
    }

    /// Restarts a recent flow that has state or a stream. Random orders meet such a flow too rarely.
    pub(crate) async fn restart(&self, rng: &mut Rng) {
        let (service, from) = rng.pick(&[("Feed", 0), ("Feed", 0), ("Feed", 2), ("Cart", 2)]);
        let candidates = self
            .monitor
            .lock()
            .history
            .model
            .select(|target, status| status.is_none() && target.service == service && target.handler == "run");
        if !candidates.is_empty() {
            self.control(rng.pick(&candidates), Order::Restart { from, deployment: Deployment::Keep }).await;
        }
    }

    /// Gives a random order to a flow that waits in `cx.until`, or that an earlier order has paused.
    pub(crate) async fn disturb_sluice(&self, rng: &mut Rng) {
        let order = match rng.below(5) {
            0 => Order::Kill,
            1 => Order::Cancel,
            2 => Order::Pause,
            _ => Order::Resume { deployment: Deployment::Keep },
        };
        let candidates = self.monitor.lock().history.model.select(|target, status| {
            target.service == "Sluice" && matches!(status, Some(ModelStatus::Suspended(_) | ModelStatus::Paused))
        });
        if !candidates.is_empty() {
            self.monitor.count("orders for waiters");
            self.control(rng.pick(&candidates), order).await;
        }
    }

    pub(crate) async fn edit(&self, rng: &mut Rng) {
        let object = ObjectId { service: rng.pick(&["Cart", "Cart", "Deal"]).into(), key: any_key(rng) };
        let (version, writer) = self.monitor.lock().history.model.object(&object).map_or((0, 0), |it| it.version);
        let change =
            FieldChange { field: "first".into(), value: rng.chance(7_000).then(|| rng.below(100).to_string().into()) };
        let expected = rng.chance(6_000).then_some(StateVersion { version, writer });
        let edit = StateEdit { expected, replace: rng.chance(4_000), changes: vec![change] };
        self.submit(|engine| async move { engine.edit(object, &edit).ok()?.1.await.ok() }).await;
    }

    /// Redrives or drops a dead letter of one of `services`.
    pub(crate) async fn handle_letter(&self, services: &[&str], rng: &mut Rng) {
        let mut letters = Vec::new();
        for (partition, part) in (0..).map(PartitionId).zip(&self.monitor.lock().history.model.parts) {
            let keys = part.letters.keys().filter(|(service, _)| services.contains(&service.as_str()));
            letters.extend(keys.cloned().map(|(service, seq)| LetterAddress { service, partition, seq }));
        }
        if letters.is_empty() {
            return;
        }
        let letter = rng.pick(&letters);
        let redrives = rng.chance(7_000);
        self.submit_local(letter.partition, |engine| async move {
            if redrives { engine.redrive(&letter).await } else { engine.drop_letter(&letter).await }
        })
        .await;
    }

    pub(crate) async fn change_schedule(&self, rng: &mut Rng) {
        let name = format!("s{}", rng.below(2));
        let action = if self.schedules().contains(&name) { rng.below(8) } else { 0 };
        let schedule = any_schedule(&name, rng);
        let partition =
            PartitionId::of(ScheduleId::of(&name).partition_key(), self.monitor.lock().history.partition_count);
        self.submit_local(partition, |engine| async move {
            match action {
                0 => engine.schedules().put(schedule).await,
                1 => engine.schedules().create(schedule).await,
                2 => engine.schedules().pause(&name).await,
                3 | 4 => engine.schedules().resume(&name).await,
                5 => engine.schedules().trigger(&name).await.map(drop),
                6 => {
                    let change = ScheduleChange { overlap: Some(schedule.overlap), ..ScheduleChange::default() };
                    engine.schedules().reschedule(&name, change).await
                }
                _ => engine.schedules().delete(&name).await,
            }
        })
        .await;
    }

    fn schedules(&self) -> Vec<String> {
        let model = &self.monitor.lock().history.model;
        model.parts.iter().flat_map(|part| part.schedules.values()).map(|it| it.definition.name.clone()).collect()
    }

    /// Returns the transactions that report a part whose handler has become a flow. They would wait for a rollback.
    fn outdated_transactions(&self) -> Vec<InvocationId> {
        let model = &self.monitor.lock().history.model;
        let outdated = model
            .parts
            .iter()
            .flat_map(|part| &part.invocations)
            .filter(|(_, invocation)| invocation.last_failure.as_ref().is_some_and(is_outdated_part));
        outdated.map(|(id, _)| *id).collect()
    }

    /// Resumes paused invocations and deletes the schedules that are not overdue, so that all work can end.
    pub(crate) async fn wind_down(&self) {
        let paused = self.monitor.lock().history.model.select(|_, status| status == Some(&ModelStatus::Paused));
        for id in paused {
            self.control(id, Order::Resume { deployment: Deployment::Keep }).await;
        }
        for id in self.outdated_transactions() {
            self.control(id, Order::Cancel).await;
        }
        // A sender with a wrong clock may have delayed a message by hours.
        let horizon = now().0 + DELAY_MS_MAX;
        let postponed = self
            .monitor
            .lock()
            .history
            .model
            .select(|_, status| matches!(status, Some(ModelStatus::Scheduled(at)) if *at > horizon));
        for id in postponed {
            self.control(id, Order::Reschedule { at: now() }).await;
        }
        let is_overdue = |due: u64| (1..now().0).contains(&due);
        if self
            .monitor
            .lock()
            .history
            .model
            .parts
            .iter()
            .flat_map(|part| part.schedules.values())
            .any(|it| is_overdue(it.due))
        {
            return;
        }
        for name in self.schedules() {
            self.submit(|engine| async move { engine.schedules().delete(&name).await }).await;
        }
    }
}

fn any_schedule(name: &str, rng: &mut Rng) -> Schedule {
    let schedule = match rng.below(5) {
        0 => Schedule::at(name, Time(now().plus(rng.range(500, 3_000))).to_string()),
        _ => Schedule::every(name, format!("{}s", rng.range(1, 3))),
    };
    let script = Script { seed: rng.next(), levels: 0 };
    let mut schedule = match rng.below(3) {
        0 => schedule.call("Counter", "add").key(any_key(rng)),
        1 => schedule.call("Cart", "run").key(any_key(rng)).input(&script),
        _ => schedule.call("Errand", "run").input(&script),
    };
    schedule.catch_up = rng.pick(&[CatchUp::Skip, CatchUp::One, CatchUp::All]);
    schedule.overlap = rng.pick(&[Overlap::Allow, Overlap::Skip, Overlap::CancelOther]);
    schedule.paused = rng.chance(1_000);
    schedule
}

pub(crate) fn is_outdated_part(failure: &abide_model::protocol::Failure) -> bool {
    failure.message.contains("a flow cannot be a part")
}
