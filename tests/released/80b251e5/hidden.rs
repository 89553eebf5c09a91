//! The added hidden items. This file stops compiling when one is removed or changes its signature.
//!
//! `_` and [`unnamed`] stand for the types that `abide` does not export. The macros cover `macro_support`.

use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;

use abide::__private::outline::{
    self, Decodable, HandlerOutline, Member, NotDecodable, ServiceOutline, Shape, TypeOf, ValueType,
};
use abide::__private::{
    self, Baseline, CollectionField, EntryFit, EntryKeyError, FlowIncarnation, IndexDeclaration, QuerySlot,
    QuerySource, RemoteFailure, StateEditError, StateFit, StateRules, TurnResponse, UnknownMember,
};
use abide::attempt::{Attempt, AttemptStart, Execution, LatestState, ObjectVersion, RehearsalReport, StateSender};
use abide::client::IndexQuery;
use abide::prelude::*;
use abide::service::{Executable, Fields, Instance, Remote};
use abide::testing::cluster::hooks::observer::{self, AwaitPoint, DeployRule, Observer, ObserverGuard};
use abide::testing::cluster::{ClusterPlan, SimulatedCluster};
use abide::testing::{World, WorldBuilder};
use abide::{
    AccessOperation, Header, IndexRequest, KeyPage, Registry, RegistryBuilder, Schedule, StateError, Transport,
    TransportError,
};
use bytes::Bytes;

use crate::unnamed;

fn access(headers: &[Header], instance: &dyn Instance, transport: &dyn Transport, turn: &mut Turn, read: &Read) {
    let request = AccessRequest::new(AccessOperation::Invoke, "key", "handler", headers, true);
    let _: bool = instance.authorize(Some(0usize), &request);
    let _ = IndexRequest::new(unnamed(), headers);
    let _: fn() -> bool = __private::take_caller_read;
    let _: Option<u64> = transport.identity_hash();
    let _: Option<Box<_>> = turn.take_removal();
    let _: Option<&_> = read.uncompared_read();
}

fn services(service: &dyn Executable, instance: &dyn Instance, remote: &dyn Remote, start: AttemptStart) {
    let _: Vec<IndexDeclaration> = service.indexes();
    let _: Option<_> = service.unfit_index();
    let _: Result<(), _> = service.check_argument(0usize, &Bytes::new());
    let _: Option<ServiceOutline> = service.outline();
    let _ = instance.layout();
    let _: TurnResponse = remote.turn(start, 0usize, None);
    let _ = RemoteFailure { failure: unnamed(), next: None };
}

fn collections(field: CollectionField, fields: &Fields, error: EntryKeyError) {
    use EntryFit::*;
    let (Fits | UnreadableKey(_) | ChangedKey | UnreadableValue(_) | DroppedMembers(_)) = field.check(b"key", b"value");
    let (EntryKeyError::Json(_) | EntryKeyError::NamedFields) = error;
    let _: (String, bool, Option<_>, Vec<_>) = (field.name, field.is_log, field.id, field.unconverted);
    let _: fn(&dyn Executable, &Fields) -> Result<Vec<CollectionField>, StateError> = __private::collection_fields;
    let _: fn(&[u8], bool, Option<&[u8]>) -> BTreeMap<Bytes, Bytes> = __private::inline_entries;
    let _: bool = __private::needs_level_13(&[], fields.values());
    let _: fn(&str) -> Result<Bytes, EntryKeyError> = __private::entry_key_from_json;
    let _: fn(&[u8]) -> Option<String> = __private::entry_key_json;
}

fn state(service: &dyn Executable, instance: &dyn Instance, fields: &Fields, rules: StateRules) {
    let _: &str = __private::MOVES;
    let _: fn(&dyn Executable, &Fields, &_) -> Result<(), StateEditError> = __private::validate_edit;
    let _: fn(&dyn Executable, &Fields) -> Result<StateFit, StateError> = __private::state_fit;
    let (StateRules::Standalone | StateRules::BeforeLevel13 | StateRules::Level13) = rules;
    let _: Result<Vec<_>, StateError> = rules.migration(service, fields);
    let mut baseline = Baseline::default();
    let _: Result<(), StateError> = baseline.take(service, instance, fields, rules);
    let _: Fields = baseline.write(service, fields, Fields::new());
    let _: usize = baseline.bytes();
}

fn state_fit(value: StateFit) {
    let StateFit { hidden, removed, migrated, overwritten, unstable, renamed, renamed_members, unknown_members } =
        value;
    let _: [Vec<String>; 6] = [hidden, removed, migrated, overwritten, unstable, renamed_members];
    let _: (Vec<(String, String)>, Vec<UnknownMember>) = (renamed, unknown_members);
    let _ = UnknownMember { path: String::new(), is_kept: true };
}

fn state_edit_error(value: StateEditError) {
    use StateEditError::*;
    let (DuplicateField { field: _, other: _ }
    | OtherCollection { field: _ }
    | ChangedRest { field: _ }
    | Unreadable(_)
    | NotFinite { object: _, field: _ }
    | UnknownField { object: _, path: _ }) = value;
}

struct Source;

type SourceAnswer<T> = Pin<Box<dyn Future<Output = Result<T, TransportError>> + Send>>;

impl QuerySource for Source {
    fn query(&self, _: IndexQuery) -> SourceAnswer<Bytes> {
        unnamed()
    }

    fn keys(&self, _: &'static str, _: Option<String>, _: Option<String>) -> SourceAnswer<KeyPage> {
        unnamed()
    }

    fn unfinished(&self, _: Vec<FlowIncarnation>) -> SourceAnswer<BTreeSet<FlowIncarnation>> {
        unnamed()
    }

    fn founding(&self) -> Option<String> {
        None
    }
}

fn indexes(id: InvocationId, authorize: Option<fn(&IndexRequest<'_>) -> bool>) {
    let _ = IndexDeclaration { definition: unnamed(), is_public: true, require: Some("agent"), authorize };
    let _ = FlowIncarnation { id, incarnation: 0u64 };
    let () = QuerySlot::default().clone().connect(&Arc::new(Source));
}

fn outlines(shape: Shape) {
    let state: Option<ValueType> = TypeOf::<u8>(PhantomData).value_type();
    let handler = HandlerOutline { name: "add", argument: state, operations: &[("run", "step")] };
    let _: Option<&HandlerOutline> = ServiceOutline { state, handlers: vec![handler] }.handler("add");
    let _: fn(&ValueType) -> Shape = ValueType::shape;
    let _: (u8, BTreeSet<String>) = outline::ignored_members(|| 0);
    let _: (u8, Option<String>) = outline::first_undecoded(|| 0);
    let _ = Member { names: vec![String::new()], written: Some(String::new()), is_required: true, shape };
}

fn shape(value: Shape) {
    use Shape::*;
    let (Any
    | Unit
    | Bool
    | Signed(_)
    | Unsigned(_)
    | Float(_)
    | Text(_)
    | Option(_)
    | List(_)
    | Tuple(_)
    | Map(_, _)
    | Struct { members: _, is_strict: _ }
    | Enum(_)
    | DurableMap(_, _)
    | DurableLog(_)
    | Recursive(_)
    | Opaque) = value;
}

fn attempts(attempt: Attempt, execution: &dyn Execution) {
    let _: fn(Attempt, StateRules) -> Attempt = Attempt::with_state_rules;
    let _: fn(Attempt, Option<LatestState>) -> Attempt = Attempt::with_latest_state;
    let _: fn(Attempt, u64) -> Attempt = Attempt::with_incarnation;
    let _: fn(Attempt, Rc<QuerySlot>) -> Attempt = Attempt::with_queries;
    let report: RehearsalReport = attempt.rehearse_report();
    let _: (Result<(), _>, BTreeMap<String, bool>) = (report.result, report.gates);
    let _: Option<u64> = execution.wait_min();
    let sender: StateSender = LatestState::default().clone().sender();
    let _: bool = sender.is_closed();
    let () = sender.send(ObjectVersion { fields: Fields::new(), collections: None });
}

struct Watcher;

impl Observer for Watcher {
    fn dropped(&self, _: InvocationId, _: &[String]) {}

    fn cancels_at(&self, point: AwaitPoint) -> bool {
        point.runs_step()
    }
}

fn observers(rule: DeployRule, point: AwaitPoint) {
    let (DeployRule::KeepsUnknownFields | DeployRule::ComparesInCurrentTypes | DeployRule::ReadsKeepTheirPlace) = rule;
    let _: ObserverGuard = observer::install(Rc::new(Watcher));
    let _: [bool; 2] = [observer::is_installed(), Watcher.keeps(rule)];
    let () = Watcher.call_returned(point.invocation, 0u32);
    let _: Option<u32> = Watcher.cancels_after_call();
}

async fn testing(world: &World, nodes: &SimulatedCluster) {
    let _: fn(RegistryBuilder, Vec<Schedule>) -> WorldBuilder = WorldBuilder::with_bindings;
    let () = world.lower_feature_level(12u32).await;
    let _: fn(&mut ClusterPlan) = ClusterPlan::allow_stale_feeds;
    let _: fn(&SimulatedCluster, usize, Registry) = SimulatedCluster::deploy;
    let _: fn(&SimulatedCluster, usize, Registry) = SimulatedCluster::install;
    let () = nodes.lead_all(0usize).await;
}
