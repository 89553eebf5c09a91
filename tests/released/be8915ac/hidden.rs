//! The hidden items of this release. This file stops compiling when one is removed or changes its signature.
//!
//! `_` and [`unnamed`] stand for the types that `abide` does not export.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use abide::__private::{self, EntrySource, SavedState};
use abide::attempt::{self, Attempt, AttemptError, AttemptStart, StepProbe, StoredJournal, Weight};
use abide::prelude::{InvocationId, Millis};
use abide::service::{Executable, Fields, Instance};
use abide::testing::InvocationDetails;
use abide::testing::cluster::hooks::{self, ClusterHooks, FrameContents, HookedState};
use abide::testing::cluster::{ClusterPlan, NoAnswer, Rule, SimulatedCluster, WireCanary};
use abide::{EngineError, Schedule, ScheduleChange, ScheduleDetails, StateError};
use bytes::Bytes;

type EngineResult<T> = Result<T, EngineError>;

/// Stands for a value that a program parses, takes from `Default` or receives from another call.
fn unnamed<T>() -> T {
    unreachable!("no function of this file runs")
}

fn private(service: &dyn Executable, instance: &dyn Instance, fields: &Fields, source: &mut Option<EntrySource>) {
    let _: &str = __private::STREAM_METADATA;
    let _: fn(&dyn Executable, &Fields, &_) -> Result<(), String> = __private::check_edit;
    let _: fn(&str) -> Result<Bytes, String> = __private::encode_entry_key::<str>;
    let _: fn(&[u8]) -> Option<serde_json::Value> = __private::decode_entry_key;
    let _: fn(&u8) -> Result<Bytes, String> = __private::encode::<u8>;
    let _: fn(&dyn Executable) -> Result<Fields, StateError> = __private::default_fields;
    let _: Result<Result<SavedState, _>, StateError> =
        __private::state_after_turn(service, instance, fields, source, unnamed);
    let _ = SavedState { fields: Fields::new(), collections: Vec::new() };
    let _: fn(_) -> EntrySource = EntrySource::new;
    let _: u8 = EntrySource::attach(Some(&EntrySource::default().clone()), || 0);
    let _: fn(&EntrySource, &[_]) = EntrySource::apply;
    let _: fn(&EntrySource) -> usize = EntrySource::written_bytes;
}

fn attempts() {
    let _: &str = attempt::STEP_FAILURES_METADATA;
    let _: usize = StoredJournal::KEPT_BYTES_MAX;
    let _: StoredJournal = StoredJournal::new(0u32, |_: u32| Err(String::new())).clone();
    let _: fn(&StoredJournal) -> u32 = StoredJournal::entries;
    let _: fn(&StoredJournal, u32) -> Result<_, String> = StoredJournal::read;
    let _: fn(StepProbe) = StepProbe::attach;
    let _: Option<(u64, InvocationId, String)> = StepProbe::default().clone().current();
    let _: fn(
        AttemptStart,
        Option<StoredJournal>,
        Option<_>,
        &Arc<dyn Executable>,
        usize,
    ) -> Result<Attempt, AttemptError> = Attempt::start_stored;
    let _: fn(Attempt, Option<&_>) -> Attempt = Attempt::retrying;
    let _: fn(Attempt, u32, &[u8]) -> Option<Result<(), String>> = Attempt::check_awakeable;
    let _: fn(&Arc<AtomicUsize>, usize, Option<Arc<AtomicBool>>) -> Weight = Weight::with_contention;
    let _: fn(&Weight) -> Option<Arc<AtomicBool>> = Weight::contention;
}

fn rule(value: Rule) {
    use Rule::*;
    let _: [Rule; 13] = Rule::ALL;
    let _: &'static str = value.name();
    let (CopiesJoin | OrdersHaveTerms | StatesAreNew | LoadsEnd | LogsWait | ClocksAgree | TurnsFit | AppendsFit
    | FramesFit | RefusalsAreTrue | WaitsLast | RunsAnswer | RunsHaveOneCaller) = value;
}

fn wire_canary(value: WireCanary) -> bool {
    use WireCanary as Canary;
    matches!(
        value,
        Canary::StaleResults
            | Canary::ForeignRuns
            | Canary::UncheckedSends
            | Canary::UncheckedCalls
            | Canary::EarlyAcks
            | Canary::LostChanges
    )
}

struct Hooks;

impl ClusterHooks for Hooks {}

fn cluster_hooks(plan: &ClusterPlan, frame: &FrameContents, _: &HookedState) {
    let _: (&Duration, &usize, &Arc<dyn ClusterHooks>) = (&plan.idle, &plan.drivers, &plan.hooks);
    let _: (&Vec<(u32, _)>, &Vec<(u32, _)>, &u64) = (&frame.messages, &frame.commands, &frame.cut);
    let _: fn(&_, _) -> bool = hooks::has_replica;
    let _: fn(&Hooks, usize, &mut _, &_) -> Result<(), _> = Hooks::write_log;
    let _: fn(&Hooks, usize, &_, Vec<_>) -> Result<(), _> = Hooks::write_state;
    let _: fn(&Hooks, usize, &mut _, &_) = Hooks::crash;
    let _: fn(&Hooks, usize, _, &mut FrameContents) -> bool = Hooks::send;
    let _: fn(&Hooks, usize, &_) = Hooks::effect;
    let _: fn(&Hooks, usize, &_, &[(_, &_)]) = Hooks::after_pass;
    let _: fn(&Hooks, usize) = Hooks::before_handlers;
    let _: fn(&Hooks, _, _) = Hooks::captured;
    let _: fn(&Hooks, usize, &_) = Hooks::exited;
}

async fn cluster(nodes: &SimulatedCluster, place: usize, id: InvocationId) {
    let _: fn(&SimulatedCluster, usize, bool) -> Option<_> = SimulatedCluster::replace_disks;
    let _: fn(&SimulatedCluster, usize, Duration) = SimulatedCluster::pause;
    let _: fn(&SimulatedCluster, usize, u64) = SimulatedCluster::begin_cut;
    let _: fn(&SimulatedCluster, u64, Option<WireCanary>) = SimulatedCluster::disturb_forwarding;
    let () = nodes.hand_over_if(place, place, |_| true);
    let _: bool = nodes.purge(place, id).await;
    let _: Result<u32, NoAnswer> = nodes.with_engine(place, |engine| async move { engine.partitions() }).await;
    let _: Result<(), String> = nodes.known(place).unwrap().check_ready(1u32);
}

async fn engine_reads(nodes: &SimulatedCluster, id: InvocationId, text: &str, limit: usize) {
    let engine = nodes.with_engine(0, std::future::ready).await.unwrap();
    let _: EngineResult<Option<InvocationDetails>> = engine.describe(id).await;
    let _: EngineResult<Option<InvocationDetails>> = engine.describe_with_recent(id).await;
    let _: EngineResult<Option<_>> = engine.target(id).await;
    let _: Option<_> = engine.why(id).await;
    let _: EngineResult<Option<_>> = engine.journal(id, 0u32, limit).await;
    let _: EngineResult<Option<_>> = engine.recording(id).await;
    let _: EngineResult<_> = engine.list(Default::default(), limit, None).await;
    let _: EngineResult<Vec<InvocationId>> = engine.ids(Default::default(), limit, None).await.map(|page| page.items);
    let _: EngineResult<_> = engine.state(unnamed()).await;
    let _: EngineResult<Option<_>> = engine.entries(unnamed(), String::new(), vec![0u8], limit).await;
    let _: EngineResult<Vec<String>> = engine.keys(text, text, limit, Some(text)).await.map(|page| page.items);
    let _: EngineResult<Vec<String>> = engine.sorted_keys(text, text, limit, Some(text)).await.map(|page| page.items);
    let _: EngineResult<(u64, bool)> = engine.count_keys(text, text).await;
    let _: EngineResult<Option<String>> = engine.letters(Some(text), limit, Some(text)).await.map(|page| page.next);
    let _: EngineResult<Option<_>> = engine.letter(&unnamed()).await;
    let _: EngineResult<_> = engine.find(text, Default::default(), limit, Some(text)).await;
    let _: EngineResult<_> = engine.history(Duration::ZERO, None::<Millis>, Some(text), Some(text)).await;
    let _: EngineResult<()> = engine.check_edit(&unnamed(), &Default::default()).await;
    let _: EngineResult<u8> = engine.read_meta(|_| Ok(0)).await;
    let _ = engine.now().await;
}

async fn engine_schedules(nodes: &SimulatedCluster, name: &str, schedule: fn() -> Schedule, change: ScheduleChange) {
    let engine = nodes.with_engine(0, std::future::ready).await.unwrap();
    let _: EngineResult<()> = engine.schedules_put(schedule(), true).await;
    let _: EngineResult<_> = engine.schedules_declare(schedule()).await;
    let _: EngineResult<_> = engine.schedules_declare_at_start(schedule()).await;
    let _: EngineResult<Vec<ScheduleDetails>> = engine.schedules_list(Some(name), 1usize).await;
    let _: EngineResult<ScheduleDetails> = engine.schedules_describe(name).await;
    let _: EngineResult<()> = engine.schedules_pause(name).await;
    let _: EngineResult<()> = engine.schedules_resume(name).await;
    let _: EngineResult<InvocationId> = engine.schedules_trigger(name).await;
    let _: EngineResult<InvocationId> = engine.schedules_trigger_once(name, None).await;
    let _: EngineResult<()> = engine.schedules_reschedule(name, change).await;
    let _: EngineResult<()> = engine.schedules_delete(name).await;
}

async fn engine_operations(nodes: &SimulatedCluster, deployment: &str) {
    let engine = nodes.with_engine(0, std::future::ready).await.unwrap();
    let bytes: usize = engine.index_bytes();
    let () = engine.set_index_bytes(bytes);
    let _: bool = engine.has_access_tables();
    let _: EngineResult<()> = engine.confirm_access().await;
    let _: Vec<(String, _)> = engine.deployments();
    let _: Option<String> = engine.deployments_identity();
    let _: Option<u64> = engine.revision_of(deployment);
    let _: Result<_, _> = engine.register(Default::default()).await;
    let _: Result<_, _> = engine.change_deployment(deployment, Default::default()).await;
    let _: Result<(), _> = engine.configure(Default::default()).await;
    let _: EngineResult<()> = engine.unregister(deployment).await;
    let _: Option<&_> = engine.archive();
    let _: Vec<_> = engine.save(&[]).await;
}
