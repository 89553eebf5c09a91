//! The entry point of a running node, for the ingress, the admin API and in-process clients.
//!
//! The engine finds the handler, assigns the invocation id and chooses the shortest durable path. A turn goes directly
//! to its object's handler thread and enters the log with its result. All other requests enter the log first.
//!
//! Every other duty belongs to a component with its own state. The engine creates the components and hands them out,
//! and none of them refers back to it.
//!
//! | component | duty |
//! |---|---|
//! | `RequestRouter` | delivers requests to leaders, and retries after a failover |
//! | [`PartitionReader`] | reads tables, from a local replica or through the leader |
//! | [`Inspection`], [`Search`], [`Overview`] | queries for operators: single items and pages, sorted lists, problems |
//! | `Watches` | evaluates read handlers again when their objects change |
//! | [`Presence`] | knows the members that are connected to objects |
//! | [`Indexes`] | finds objects by their fields; adds and drops indexes |
//! | [`Feeds`], [`Projections`] | list the changes of a service, and copy them into sinks |
//! | [`Schedules`], [`Deployments`], [`Access`], [`ClusterLimits`], [`Snapshots`], [`Erasures`] | the operations on each of these |
//! | [`SubscriptionSources`] | stores the definitions and offsets of Kafka subscriptions |
//! | [`Imports`] | stores the data that `abide import` moves from Restate |
//! | [`Holds`] | pauses, resumes and quarantines handlers |
//! | [`Authorizer`] | runs `authorize` functions for sends, flows, results and signals |
//! | [`Validator`] | checks outside values against the types of the handlers |
//! | [`QuotaUsage`] | measures stored bytes |
//! | [`Compactor`] | removes erased bytes from the files of all nodes |
//! | [`StepWait`] | lets the steps of a stopping node finish |

mod access;
mod authorize;
mod batch;
mod code;
mod compaction;
mod delegations;
mod deployments;
mod digest;
mod entries;
mod erasures;
mod feeds;
mod flow_queries;
mod follower_starts;
mod holds;
mod imports;
mod indexes;
mod inspection;
mod limiter;
mod limits;
mod now;
mod once;
mod order;
mod presence;
mod projections;
mod read;
mod relay;
mod repeat;
pub(crate) mod replay;
mod resolve;
mod restore;
mod route;
mod schedules;
mod search;
mod serve;
mod snapshots;
mod sources;
mod stopping;
mod transaction;
mod usage;
mod validate;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use abide_host::admission::{HandlerRequest, admit, check_lengths};
use abide_host::argument::{self, NewArgument};
use abide_host::request_log::RequestStage;
use abide_host::trace::Tracer;
use abide_host::{Completion, HostHandle, Refusal};
use abide_inspect::LetterAddress;
use abide_macros::boxed;
use abide_model::command::{self, Body, Form, Invoke, LetterCommand, MigrationMark, Signal, StateEdit, Target};
use abide_model::effect::Answer;
use abide_model::error::UNSUPPORTED;
use abide_model::hold::CodeSite;
use abide_model::id::{AwakeableId, InvocationId, Millis, NodeId, ObjectId, PartitionId, PartitionKey};
use abide_model::level;
use abide_model::protocol::{Failure, SignalId, SignalResult, caller};
use abide_model::repeat::Repeat;
use abide_sdk::service::Kind;
use abide_sdk::{Registry, UnknownTarget};
use bytes::Bytes;
use prost::Message as _;
use tokio::runtime::Handle;

pub use self::access::Access;
pub use self::authorize::{Authorizer, Requester};
use self::authorize::{ResolvedHandler, SendVerdict};
pub use self::batch::{ItemAnswer, ItemError, ItemRequest};
pub use self::compaction::{CompactionReport, Compactor};
pub use self::deployments::{DeploymentChange, DeploymentError, Deployments, NewDeployment, Registered};
pub use self::erasures::{ErasureProgress, Erasures};
pub use self::feeds::Feeds;
pub(crate) use self::follower_starts::FollowerStarts;
pub use self::holds::{Holds, NodeCall};
pub use self::imports::Imports;
pub use self::indexes::{Indexes, LiveQuery, QueryCaller, StoredIndex};
pub use self::inspection::{Inspection, KeyCount};
use self::limiter::Limiter;
pub use self::limits::ClusterLimits;
pub use self::now::Overview;
pub use self::once::OrderKey;
pub use self::order::{Deployment, Order};
pub use self::presence::{MemberChanges, Membership, MembershipEnd, NewMember, Presence};
use self::projections::ProjectionBoard;
pub use self::projections::Projections;
pub use self::read::{PartitionReader, PartitionTables};
use self::route::{RequestRouter, TurnSubmission};
pub use self::schedules::{Declared, SCHEDULES_PER_PAGE_MAX, Schedules};
pub use self::search::Search;
use self::serve::Serving;
pub use self::snapshots::Snapshots;
pub use self::sources::{BrokerError, Brokers, RecordHandler, SeekTarget, StoredSources, SubscriptionSources};
pub use self::stopping::{StepWait, StopRole};
pub use self::usage::QuotaUsage;
pub use self::validate::Validator;
use self::watch::Watches;
pub use self::watch::{EvaluationWindow, Subscription, is_watchable_turn};
use crate::clock;
use crate::cluster::wire::PeerRequest;
use crate::cluster::{Cluster, NotReady, PeerRequester, ReadyScope, Route};
use crate::driver::DriverHandle;
use crate::random;
use crate::request::{Accepted, CallTimer, EngineError, Freshness, InvokeRequest, Pending, Retention};
use crate::tasks::Tasks;
use crate::transport::Transport;

/// The entry point of a running node. Clones share it.
#[derive(Clone)]
pub struct Engine(Arc<EngineInner>);

struct EngineInner {
    /// Identifies this node's code in the digests of requests.
    build: u64,
    registry: Registry,
    retention: Retention,
    limiter: Limiter,
    router: RequestRouter,
    watches: Watches,
    presence: Presence,
    reader: PartitionReader,
    inspection: Inspection,
    search: Search,
    schedules: Schedules,
    access: Access,
    authorizer: Authorizer,
    deployments: Arc<Deployments>,
    snapshots: Snapshots,
    compactor: Compactor,
    limits: ClusterLimits,
    overview: Overview,
    validator: Validator,
    usage: QuotaUsage,
    erasures: Erasures,
    indexes: Indexes,
    feeds: Feeds,
    holds: Holds,
    projections: Projections,
    sources: SubscriptionSources,
    /// Forwarded invocations in flight on this node.
    serving: Serving,
    follower_starts: FollowerStarts,
}

/// The resources for sending requests to other nodes.
#[derive(Clone)]
pub struct PeerAccess {
    pub(crate) requester: Arc<dyn PeerRequester>,
    /// Runs the tasks that await responses.
    pub(crate) runtime: Tasks,
    /// Time a request waits for its partition to have a leader.
    pub(crate) leader_patience: Duration,
}

impl PeerAccess {
    #[must_use]
    pub fn new(transport: Transport, runtime: Handle, leader_patience: Duration) -> Self {
        Self { requester: Arc::new(transport), runtime: runtime.into(), leader_patience }
    }
}

/// The handler name of state edits. The form distinguishes them from a user's handler of this name.
const EDIT: &str = "edit";
/// The start of the idempotency keys that a test world adds, so that it can repeat requests after a crash.
pub(crate) const WORLD_KEY_PREFIX: &str = "world-";

impl Engine {
    #[must_use]
    pub fn new(
        registry: Registry,
        driver: DriverHandle,
        host: HostHandle,
        partitions: u32,
        retention: Retention,
        cluster: Cluster,
        peers: Option<PeerAccess>,
    ) -> Self {
        cluster.own_names().add_bound(&registry);
        let limiter = Limiter::new(&registry);
        let router = RequestRouter::new(registry.clone(), driver, host, partitions, cluster, peers);
        relay::connect(&router);
        let reader = PartitionReader::new(router.clone());
        let holds = Holds::new(router.clone(), reader.clone(), registry.clone());
        let deployments = Arc::new(Deployments::new(router.clone(), reader.clone(), registry.clone()));
        let inspection = Inspection::new(router.clone(), reader.clone(), holds.clone(), Arc::clone(&deployments));
        let search = Search::new(router.clone(), reader.clone(), inspection.clone());
        let watches = Watches::new(router.clone(), reader.clone(), registry.clone());
        let presence = Presence::new(router.clone(), reader.clone(), watches.clone(), registry.clone(), retention);
        let schedules = Schedules::new(router.clone(), reader.clone(), registry.clone(), retention);
        let access = Access::new(router.clone(), reader.clone());
        let authorizer = Authorizer::new(router.clone(), reader.clone(), registry.clone());
        let snapshots = Snapshots::new(router.clone());
        let compactor = Compactor::new(router.clone(), reader.clone());
        let limits = ClusterLimits::new(router.clone(), reader.clone(), inspection.clone());
        let indexes = Indexes::new(router.clone(), reader.clone(), watches.clone(), registry.clone());
        let board = ProjectionBoard::new(router.clone());
        let feeds = Feeds::new(router.clone(), reader.clone(), registry.clone(), board.clone());
        let validator = Validator::new(router.clone(), reader.clone(), inspection.clone(), registry.clone());
        let projections =
            Projections::new(router.clone(), reader.clone(), feeds.clone(), validator.clone(), holds.clone(), board);
        let overview = Overview::new(
            router.clone(),
            inspection.clone(),
            limits.clone(),
            indexes.clone(),
            projections.clone(),
            registry.clone(),
        );
        let usage = QuotaUsage::new(router.clone(), reader.clone());
        let erasures = Erasures::new(router.clone(), reader.clone(), holds.clone(), registry.clone());
        let sources = SubscriptionSources::new(router.clone(), reader.clone(), registry.clone(), retention);
        // A test world has no program of its own, but each of its deploys starts a new engine.
        let build = holds.fingerprint().unwrap_or_else(|| clock::now().0);
        let inner = Arc::new(EngineInner {
            build,
            registry,
            retention,
            limiter,
            router,
            watches,
            presence,
            reader,
            inspection,
            search,
            schedules,
            access,
            authorizer,
            deployments,
            snapshots,
            compactor,
            limits,
            overview,
            validator,
            usage,
            erasures,
            indexes,
            feeds,
            holds,
            projections,
            sources,
            serving: Serving::default(),
            follower_starts: FollowerStarts::default(),
        });
        inner.router.host().queries().connect(&inner);
        Self(inner)
    }

    /// Returns this node's view of the cluster.
    pub fn cluster(&self) -> &Cluster {
        self.0.router.cluster()
    }

    #[must_use]
    pub fn driver(&self) -> &DriverHandle {
        self.0.router.driver()
    }

    /// Returns the tracer, if the node exports traces.
    #[must_use]
    pub fn tracer(&self) -> Option<&Tracer> {
        self.0.router.tracer()
    }

    /// Samples a request that does not come through the ingress.
    #[must_use]
    pub fn traced(&self, mut request: InvokeRequest) -> InvokeRequest {
        if let Some(tracer) = self.tracer() {
            tracer.begin(&mut request.headers, random::u128);
        }
        request
    }

    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.0.registry
    }

    #[must_use]
    pub fn clock(&self) -> Millis {
        clock::now()
    }

    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.0.router.partitions()
    }

    /// Checks that requests to this node would succeed. An operator's pause is intended, so it does not count.
    ///
    /// # Errors
    /// Returns the first obstacle.
    pub fn check_readiness(&self, scope: ReadyScope) -> Result<(), NotReady> {
        if self.holds().is_paused_after_crashes() {
            return Err(NotReady::PausedAfterCrashes);
        }
        if self.holds().awaits_admission() {
            return Err(NotReady::Unadmitted);
        }
        self.cluster().check_readiness(self.partitions(), scope)
    }

    /// Returns for each partition whether this node leads it.
    pub fn leaderships(&self) -> impl Iterator<Item = bool> {
        (0..self.partitions()).map(|partition| self.cluster().route(PartitionId(partition)) == Route::Here)
    }

    #[must_use]
    pub fn reader(&self) -> &PartitionReader {
        &self.0.reader
    }

    #[must_use]
    pub fn presence(&self) -> &Presence {
        &self.0.presence
    }

    #[must_use]
    pub fn inspection(&self) -> &Inspection {
        &self.0.inspection
    }

    #[must_use]
    pub fn search(&self) -> &Search {
        &self.0.search
    }

    #[must_use]
    pub fn schedules(&self) -> &Schedules {
        &self.0.schedules
    }

    #[must_use]
    pub fn access(&self) -> &Access {
        &self.0.access
    }

    #[must_use]
    pub fn authorizer(&self) -> &Authorizer {
        &self.0.authorizer
    }

    pub(crate) fn follower_starts(&self) -> &FollowerStarts {
        &self.0.follower_starts
    }

    #[must_use]
    pub fn deployed(&self) -> &Deployments {
        &self.0.deployments
    }

    #[must_use]
    pub fn snapshots(&self) -> &Snapshots {
        &self.0.snapshots
    }

    #[must_use]
    pub fn compactor(&self) -> &Compactor {
        &self.0.compactor
    }

    #[must_use]
    pub fn limits(&self) -> &ClusterLimits {
        &self.0.limits
    }

    #[must_use]
    pub fn overview(&self) -> &Overview {
        &self.0.overview
    }

    #[must_use]
    pub fn validator(&self) -> &Validator {
        &self.0.validator
    }

    #[must_use]
    pub fn quota_usage(&self) -> &QuotaUsage {
        &self.0.usage
    }

    #[must_use]
    pub fn erasures(&self) -> &Erasures {
        &self.0.erasures
    }

    #[must_use]
    pub fn indexes(&self) -> &Indexes {
        &self.0.indexes
    }

    #[doc(hidden)]
    #[must_use]
    pub fn imports(&self) -> Imports {
        Imports { router: self.0.router.clone(), reader: self.0.reader.clone() }
    }

    #[must_use]
    pub fn holds(&self) -> &Holds {
        &self.0.holds
    }

    #[must_use]
    pub fn feeds(&self) -> &Feeds {
        &self.0.feeds
    }

    #[must_use]
    pub fn projections(&self) -> &Projections {
        &self.0.projections
    }

    #[must_use]
    pub fn sources(&self) -> &SubscriptionSources {
        &self.0.sources
    }

    /// Submits a call and returns its id and the receiver of its durable result. An error means that nothing was
    /// accepted.
    pub fn call(&self, request: InvokeRequest) -> Result<(InvocationId, Pending), EngineError> {
        if request.execute_at.is_some() {
            return Err(EngineError::invalid("a call cannot be delayed; use send"));
        }
        let freshness = freshness_of(&request)?;
        self.submit_call(self.prepare(request, Delivery::Call)?, freshness, &mut TurnSubmission::AtOnce)
    }

    fn submit_call(
        &self,
        prepared: Prepared,
        freshness: Option<Freshness>,
        submission: &mut TurnSubmission,
    ) -> Result<(InvocationId, Pending), EngineError> {
        let Prepared { id, partition, invoke, form, handler, held } = prepared;
        if let Some(refusal) = held {
            return Ok((id, self.0.authorizer.call_held(id, *invoke, *refusal)));
        }
        let turn = invoke.target.as_ref().filter(|_| form == Form::Turn);
        let activity = self.0.router.driver().activity();
        let timer = turn.and_then(|turn| activity.of_bound(&turn.service, &turn.handler)).map(CallTimer::start);
        let receiver = match freshness {
            _ if Authorizer::intercepts(form, &invoke) => {
                self.0.authorizer.call(partition, form, invoke, handler, submission)?
            }
            Some(freshness) => self.0.router.invoke_read(partition, form, *invoke, freshness)?,
            None => self.0.router.invoke_with(partition, form, invoke, submission)?,
        };
        Ok((id, receiver.counted(self.0.router.callers().enter(form), timer)))
    }

    /// Submits a one-way invocation and returns once it is durable.
    ///
    /// # Errors
    /// After [`EngineError::Unknown`], the invocation may or may not have been accepted.
    pub async fn send(&self, request: InvokeRequest) -> Result<Accepted, EngineError> {
        self.send_with(request, SendOptions::default()).await
    }

    /// Like [`Engine::send`], with the options of an operator's request.
    pub async fn send_with(&self, request: InvokeRequest, options: SendOptions) -> Result<Accepted, EngineError> {
        let mut prepared = self.prepare(request, Delivery::OneWay)?;
        prepared.invoke.retention_ms = prepared.invoke.retention_ms.max(Millis::of(options.retention));
        if !options.awaited.is_zero() && self.cluster().level().has(level::AWAITED_SENDS) {
            prepared.invoke.awaited_ms = Millis::of(options.awaited);
        }
        if let Some(repeat) = options.repeat {
            // One command must accept the request and record the repeat. A key already selects that partition.
            let has_key = prepared.invoke.target.as_ref().is_some_and(|target| target.key.is_some());
            if !has_key && let Some(original) = InvocationId::from_bytes(&repeat.original.id) {
                prepared.id.partition_key = original.partition_key;
                prepared.invoke.id = Bytes::copy_from_slice(&prepared.id.to_bytes());
                prepared.partition = self.0.router.partition(prepared.id);
            }
            prepared.invoke.repeat = Some(repeat);
        }
        self.submit_send(prepared, DecodingThread::Side).await
    }

    /// Like [`Engine::send`], for the program's own code. Its sends reach the driver in the order of their first polls.
    pub(crate) async fn send_in_process(&self, request: InvokeRequest) -> Result<Accepted, EngineError> {
        self.submit_send(self.prepare(request, Delivery::OneWay)?, DecodingThread::Caller).await
    }

    async fn submit_send(&self, prepared: Prepared, thread: DecodingThread) -> Result<Accepted, EngineError> {
        let Prepared { id: invocation, partition, mut invoke, handler: (code, index), .. } = prepared;
        let refused = |refusal| match refusal {
            Refusal::OutcomeUnknown | Refusal::Interrupted => EngineError::Unknown { invocation },
            refusal => refusal.into(),
        };
        let mut repeatable = None;
        if Authorizer::is_marked(&invoke) {
            // Boxed, so that the future of every other send stays small.
            match Box::pin(self.0.authorizer.check_send(&invoke)).await.map_err(refused)? {
                SendVerdict::Allowed(send) => repeatable = send,
                SendVerdict::AcceptedEarlier(accepted) => return Ok(accepted),
            }
            // The machine must know that `check_joined` can refuse the send, and a transaction has no mark yet.
            invoke.needs_authorize |= repeatable.is_some();
        }
        let host = self.0.router.host();
        // No caller can repeat a send. If this build reads its argument, a leader that cannot must wait for other code.
        if invoke.target.as_ref().is_some_and(|target| target.part.is_none()) {
            let argument = NewArgument::of(&code, index, &invoke);
            let is_readable = match thread {
                DecodingThread::Side => argument.is_readable(host.containment()).await,
                DecodingThread::Caller => argument.is_readable_here(host.containment()),
            };
            if is_readable {
                argument::wait_for_code(&mut invoke);
            }
        }
        let accepted = self.0.router.route_send(partition, *invoke).await.map_err(refused)?;
        if let Some(send) = repeatable.filter(|_| accepted.known) {
            Box::pin(self.0.authorizer.check_joined(&send)).await.map_err(|refusal| refused(refusal.after_write()))?;
        }
        Ok(accepted)
    }

    /// Subscribes to the results of a read handler, or of a deployment's shared turn. The request counts once towards
    /// rate limits.
    ///
    /// # Errors
    /// Fails like [`Engine::call`], and with [`EngineError::Invalid`] for any other kind of handler.
    pub fn watch(&self, request: InvokeRequest) -> Result<Subscription, EngineError> {
        let Prepared { partition, invoke, handler, .. } = self.prepare_watch(request)?;
        let (code, _) = &handler;
        if code.remote().is_some() {
            return self.0.watches.subscribe_to_deployment(partition, *invoke, handler);
        }
        self.0.watches.subscribe(partition, *invoke)
    }

    /// Makes the caller a member of a handler with the option `presence`, and returns once the room lists it.
    ///
    /// # Errors
    /// The handler's failure, or an error as for [`Engine::watch`].
    #[boxed]
    pub async fn join(&self, request: InvokeRequest, member: NewMember) -> Result<Membership, MembershipEnd> {
        let Prepared { partition, invoke, handler: (code, index), .. } = self.prepare_watch(request)?;
        let descriptor = code.descriptor();
        let handler = &descriptor.handlers[index];
        if handler.options.presence.is_none() {
            let reason =
                format!("`{}/{}` lacks the option `presence`, so it has no members", descriptor.name, handler.name);
            return Err(EngineError::invalid(reason).into());
        }
        self.0.presence.join(partition, *invoke, member).await
    }

    fn prepare_watch(&self, request: InvokeRequest) -> Result<Prepared, EngineError> {
        let prepared = self.prepare(request, Delivery::Call)?;
        if let Some(refusal) = prepared.held {
            return Err((*refusal).into());
        }
        if let Some(target) = prepared.invoke.target.as_ref().filter(|_| caller::is_outside(&prepared.invoke.headers)) {
            self.0.authorizer.check_code(target)?;
        }
        Ok(prepared)
    }

    /// Waits for the result of an invocation. Fails with [`EngineError::NotFound`] for an unknown id.
    pub async fn attach(&self, id: InvocationId) -> Result<Completion, EngineError> {
        let attach = || self.0.router.route_attach(self.0.router.partition(id), id);
        let first = found(id, attach().await)?;
        if !first.outcome.refused_another_caller(&[]) {
            return Ok(first);
        }
        // A trusted send that had joined the refused request now runs under this id.
        match attach().await {
            Err(Refusal::NotFound) => Ok(first),
            second => found(id, second),
        }
    }

    /// Like [`Engine::attach`], but returns `None` instead of waiting.
    pub async fn output(&self, id: InvocationId) -> Result<Option<Completion>, EngineError> {
        found(id, self.0.router.route_output(self.0.router.partition(id), id).await)
    }

    /// Sends a program's named signal to an invocation, without checking its type.
    pub async fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> Result<Answer, EngineError> {
        self.send_signal(target, SignalId::Name(name), result).await
    }

    /// Sends an operator's signal. Operators may complete an awakeable by number without its token.
    ///
    /// # Errors
    /// Returns [`EngineError::Invalid`] if the flow waits for a value of another type.
    pub async fn answer(
        &self,
        target: InvocationId,
        signal: SignalId,
        mut result: SignalResult,
    ) -> Result<Answer, EngineError> {
        self.0.validator.check_answer(target, signal.clone(), None, &mut result).await?;
        self.send_signal(target, signal, result).await
    }

    async fn send_signal(
        &self,
        target: InvocationId,
        signal: SignalId,
        result: SignalResult,
    ) -> Result<Answer, EngineError> {
        let body = Body::Signal(Signal {
            target: Bytes::copy_from_slice(&target.to_bytes()),
            signal: Some(signal),
            result: Some(result),
            awakeable_token: None,
        });
        self.0.router.propose_at(target.partition_key, body).await
    }

    /// Completes an awakeable. Returns [`Answer::NotFound`] if the invocation did not issue this id.
    ///
    /// # Errors
    /// Returns [`EngineError::Invalid`] if the flow cannot decode the value. The awakeable then stays open.
    pub async fn complete_awakeable(&self, id: AwakeableId, mut result: SignalResult) -> Result<Answer, EngineError> {
        let signal = SignalId::Index(id.signal);
        self.0.validator.check_answer(id.invocation, signal, Some(id.token_bytes()), &mut result).await?;
        let body = Body::Signal(Signal::completing(id, Some(result)));
        self.0.router.propose_at(id.invocation.partition_key, body).await
    }

    /// Applies an operator's order. Fails with [`EngineError::Invalid`] if it names a version that is not bound.
    pub async fn control(&self, target: InvocationId, order: Order) -> Result<Answer, EngineError> {
        self.control_once(target, order, None, None).await
    }

    /// Like [`Engine::control`]. Restarts with the same key create one invocation, and other orders ignore the key.
    ///
    /// A restart of an invocation that was already repeated is refused, unless `again` is its latest repeat.
    pub async fn control_once(
        &self,
        target: InvocationId,
        mut order: Order,
        key: Option<OrderKey>,
        again: Option<InvocationId>,
    ) -> Result<Answer, EngineError> {
        if let Some(deployment) = order.deployment_mut() {
            self.name_latest(target, deployment).await?;
        }
        if let Some(version) = order.named_version() {
            let known = self.0.inspection.target(target).await?;
            if let Some(service) = known.map(|target| target.service)
                && self.0.registry.version(&service, version).is_none_or(|found| found.descriptor().version != version)
            {
                let reason = format!(
                    "version `{version}` of `{service}` is not bound; bind it beside the current one, or use `latest`"
                );
                return Err(EngineError::Invalid { reason });
            }
        }
        let fresh = fresh_id(target.partition_key);
        let is_restart = matches!(order, Order::Restart { .. });
        let mut control = order.into_command(target, fresh);
        if is_restart {
            control.receipt = key.map(|key| key.receipt(fresh));
            control.repeat = self.plan_repeat(target, again).await?;
        }
        self.0.router.propose_at(target.partition_key, Body::Control(control)).await
    }

    /// Queues a state edit after the object's earlier exclusive invocations. Returns like [`Engine::call`].
    ///
    /// Removing all state needs no code, because the type may have been removed. Any other edit does.
    pub fn edit(&self, object: ObjectId, edit: &StateEdit) -> Result<(InvocationId, Pending), EngineError> {
        let kind = if edit.replace && edit.changes.is_empty() { EditKind::Reset } else { EditKind::Change };
        self.queue_edit(object, edit.encode_to_vec().into(), kind)
    }

    /// Like [`Engine::edit`], for the result of `migrate`. It may set unique fields.
    ///
    /// # Errors
    /// As for [`Engine::edit`].
    pub fn migrate(&self, object: ObjectId, edit: &StateEdit) -> Result<(InvocationId, Pending), EngineError> {
        let input = [edit.encode_to_vec(), MigrationMark { is_migration: true }.encode_to_vec()].concat();
        self.queue_edit(object, input.into(), EditKind::Change)
    }

    fn queue_edit(
        &self,
        object: ObjectId,
        input: Bytes,
        kind: EditKind,
    ) -> Result<(InvocationId, Pending), EngineError> {
        let service = self.0.registry.get(&object.service);
        let descriptor = match service.as_ref().map(|service| service.descriptor()) {
            Some(descriptor) if descriptor.kind.is_keyed() => Some(descriptor),
            _ if kind == EditKind::Reset => None,
            Some(_) => return Err(EngineError::invalid(format!("`{}` is a service: it has no state", object.service))),
            None => return Err(self.unknown_target(UnknownTarget::Service { name: object.service })),
        };
        check_lengths(Some(&object.key), None, input.len()).map_err(|error| EngineError::invalid(error.to_string()))?;
        let id = fresh_id(PartitionKey::of(&object.key));
        let invoke = Invoke {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(Target {
                service: self.0.registry.stored_name(&object.service).to_owned(),
                handler: EDIT.to_owned(),
                key: Some(object.key),
                access: command::Access::Exclusive.into(),
                form: Form::Edit.into(),
                workflow: descriptor.is_some_and(|descriptor| descriptor.kind == Kind::Workflow),
                ..Target::default()
            }),
            input,
            retention_ms: self.0.retention.completed_ms,
            state_ttl_ms: descriptor.and_then(|descriptor| descriptor.options.state_ttl).map_or(0, Millis::of),
            ..Invoke::default()
        };
        Ok((id, self.0.router.invoke(self.0.router.partition(id), Form::Edit, invoke)?))
    }

    /// Invokes a dead letter again under a new id and drops the letter. Refuses a workflow run, whose id is fixed.
    pub async fn redrive(&self, at: &LetterAddress) -> Result<Answer, EngineError> {
        self.redrive_once(at, None).await
    }

    /// Like [`Engine::redrive`], but a repeated key returns the first answer.
    pub async fn redrive_once(&self, at: &LetterAddress, key: Option<OrderKey>) -> Result<Answer, EngineError> {
        let Some(letter) = self.0.inspection.letter(at).await? else {
            return Ok(self.created_with(key, at.partition).await?.map_or(Answer::NotFound, Answer::Created));
        };
        if letter.row.target.is_some_and(|target| target.access() == command::Access::Workflow) {
            let reason = "a workflow runs once per key: purge its run, and start it again";
            return Ok(Answer::Refused(Failure::new(u32::from(UNSUPPORTED.0), reason)));
        }
        let Some(failed) = InvocationId::from_bytes(&letter.row.invocation) else { return Ok(Answer::NotFound) };
        let fresh = fresh_id(failed.partition_key);
        let command = LetterCommand {
            service: at.service.clone(),
            seq: at.seq,
            redrive_as: Bytes::copy_from_slice(&fresh.to_bytes()),
            awakeable_token: random::awakeable_token(),
            records_repeat: self.cluster().level().has(level::RECORDED_REPEATS),
            receipt: key.map(|key| key.receipt(fresh)),
        };
        self.propose_in(at.partition, Body::Letter(command)).await
    }

    pub async fn drop_letter(&self, at: &LetterAddress) -> Result<Answer, EngineError> {
        if at.partition.0 >= self.partitions() {
            return Ok(Answer::NotFound);
        }
        let body = Body::Letter(LetterCommand { service: at.service.clone(), seq: at.seq, ..LetterCommand::default() });
        self.propose_in(at.partition, body).await
    }

    /// Begins the wait of a stopping node for its steps.
    #[must_use]
    pub fn step_wait(&self) -> StepWait {
        StepWait::begin(self.0.router.clone())
    }

    /// Makes another node finish its requests before its removal, and waits for that up to `timeout`.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    #[boxed]
    pub async fn request_leave(&self, node: NodeId, timeout: Duration) -> Result<(), EngineError> {
        self.0.router.request(node, PeerRequest::Leave(true), timeout).await?;
        Ok(())
    }

    /// Sends a command to the partition's leader and waits for its answer.
    pub async fn propose_in(&self, partition: PartitionId, body: Body) -> Result<Answer, EngineError> {
        self.0.router.propose_in(partition, body).await
    }

    /// Returns whether a test world has added `key`. The test's request had none, so the rules of keys must not apply.
    fn is_key_of_world(&self, key: &str) -> bool {
        cfg!(feature = "testing") && self.0.router.peers().is_none() && key.starts_with(WORLD_KEY_PREFIX)
    }

    /// Builds the invocation for a request. Every refusal here precedes the first copy, so nothing was accepted.
    fn prepare(&self, request: InvokeRequest, delivery: Delivery) -> Result<Prepared, EngineError> {
        let one_way = delivery == Delivery::OneWay;
        let InvokeRequest { service, handler, key, input, headers, idempotency_key, execute_at } = request;
        let mut request = HandlerRequest {
            key,
            input,
            headers,
            execute_at: execute_at.unwrap_or_default(),
            idempotency_key,
            attachable: one_way,
            one_way,
            home: None,
        };
        if abide_model::transaction::is_target(&service, &handler) {
            return self.prepare_transaction(request);
        }
        let (executable, index) =
            self.0.registry.handler(&service, &handler).map_err(|unknown| self.unknown_target(unknown))?;
        let described = &executable.descriptor().handlers[index];
        let options = executable.descriptor().options_of(index);
        let access = described.access;
        let form = described.form;
        request.home = self.0.router.host().locality().near_node(&request, &options, random::u64);
        let admitted = admit(&*executable, index, &options, request, self.0.retention, self.clock(), random::u128);
        let (id, mut invoke) = match admitted {
            Ok((id, invoke)) => (id, Box::new(invoke)),
            Err(error) => return Err(EngineError::invalid(error.to_string())),
        };
        RequestStage::Received { is_send: one_way }.log(id, invoke.target.as_ref());
        authorize::check_claims(&invoke.headers)?;
        let rules = self.0.router.host().cluster_rules();
        rules.add_random_secrets(&mut invoke, random::u64);
        if !rules.peer_rules().is_empty() {
            self.0.authorizer.apply_peer_rules(&mut invoke)?;
        }
        if executable.descriptor().authorizes(Some(index)) {
            authorize::mark(&mut invoke);
        }
        if invoke.idempotency_key.as_deref().is_some_and(|key| !self.is_key_of_world(key)) {
            let is_deployed = executable.remote().is_some();
            let digest =
                if is_deployed { digest::of_deployed(&invoke) } else { digest::of_native(&invoke, self.0.build) };
            invoke.digest = digest.0;
        }
        if !one_way
            && let Err(refusal) = self.0.router.host().containment().holds().admit(|| CodeSite::of_invoke(&invoke))
        {
            // A stored result needs no code, unless `authorize` guards it.
            if invoke.idempotency_key.is_none() || invoke.needs_authorize {
                return Err(refusal.into());
            }
            let partition = self.0.router.partition(id);
            return Ok(Prepared {
                id,
                partition,
                invoke,
                form,
                handler: (executable, index),
                held: Some(Box::new(refusal)),
            });
        }
        // Reads write nothing, so they continue on a full disk.
        let writes = one_way || !route::is_read(&invoke);
        if writes {
            self.cluster().check_space(self.0.router.partition(id))?;
        }
        let key = invoke.target.as_ref().and_then(|target| target.key.as_deref());
        if let Some(charge) = self.0.limiter.charge(&executable.descriptor().name, index, key) {
            let admitted = self.0.limiter.admit_all(&[charge], clock::steady());
            admitted.map_err(|retry_after| Refusal::RateLimited { retry_after })?;
        }
        if access == command::Access::Workflow && !one_way {
            // Only the call that starts a workflow receives its result. All calls share one id, so this key
            // distinguishes retries of this call from other calls.
            invoke.idempotency_key = Some(format!("{:032x}", random::u128()));
        }
        Ok(Prepared {
            id,
            partition: self.0.router.partition(id),
            invoke,
            form,
            handler: (executable, index),
            held: None,
        })
    }
}

/// The options of an operator's send.
#[derive(Default)]
pub struct SendOptions {
    /// The shortest retention of the result.
    pub retention: Duration,
    /// The time for which the operator waits for the result. Unless it is zero, an error leaves no dead letter.
    pub awaited: Duration,
    /// The result of [`Engine::plan_repeat`], if the request runs an invocation again.
    pub repeat: Option<Box<Repeat>>,
}

/// Whether a request is a call or a send.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Delivery {
    Call,
    /// No caller awaits the result.
    OneWay,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EditKind {
    Change,
    /// Removes all state, so it needs no code.
    Reset,
}

/// The thread that runs the user's `Deserialize` on the argument of a send.
#[derive(Clone, Copy)]
enum DecodingThread {
    Side,
    Caller,
}

struct Prepared {
    id: InvocationId,
    partition: PartitionId,
    /// The same box reaches the log, so the request is not copied on its way.
    invoke: Box<Invoke>,
    form: Form,
    handler: ResolvedHandler,
    /// The refusal of a hold. The call may only receive a stored result.
    held: Option<Box<Refusal>>,
}

fn freshness_of(request: &InvokeRequest) -> Result<Option<Freshness>, EngineError> {
    Freshness::of_headers(&request.headers).map_err(|error| EngineError::invalid(error.to_string()))
}

fn fresh_id(partition_key: PartitionKey) -> InvocationId {
    InvocationId::fresh(partition_key, clock::now(), random::u128())
}

fn found<T>(id: InvocationId, result: Result<T, Refusal>) -> Result<T, EngineError> {
    result.map_err(|refusal| match refusal {
        Refusal::NotFound => EngineError::NotFound(id),
        refusal => EngineError::Refused(refusal),
    })
}

#[cfg(test)]
mod tests;
