//! State shared by all tasks of one shard.

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use abide_model::command::{Access, Form, HandlerForm, Next, Outcome, Target};
use abide_model::hold::{CodeSite, Hold, HoldCause};
use abide_model::id::{Millis, PartitionId, PartitionKey};
use abide_model::index::IndexDefinition;
use abide_model::limits;
use abide_model::protocol::Failure;
use abide_sdk::host::{Clock, Executable, QuerySlot};
use abide_sdk::service::{HandlerDescriptor, Kind, Options, Registry, RetryPolicy};
use bytes::Bytes;

use crate::clock::NodeClock;
use crate::containment::marker::{self, Marker};
use crate::containment::{JobSource, KnownHolds, LaneKey};
use crate::deployed::RequestBudget;
use crate::event::StartAttempt;
use crate::fault::AttemptFault;
use crate::metrics::{FailureKind, ServiceMetrics, ShardMetrics};
use crate::port::{DirectCall, HostRequest, Job, Port, ReadCounter, Refusal, Refused};
use crate::random::SeededRandom;
use crate::settings::HostSettings;

/// Maximum attempts of a panicking turn while a caller waits for it.
const PANICS_AWAITED_MAX: u32 = 3;

/// Time in turns after which a key or handler lets the other work of its thread run.
const SLICE: Duration = Duration::from_millis(2);
/// The [`Env::loader`] of side threads.
const SIDE_LOADER: u32 = u32::MAX;

/// A bound service with its metrics and options.
pub(crate) struct BoundService {
    pub(crate) executable: Arc<dyn Executable>,
    pub(crate) metrics: ServiceMetrics,
    /// The effective options of each handler.
    options: Vec<Options>,
    /// Whether each handler has sent a message in a turn on this thread.
    senders: Vec<Cell<bool>>,
    /// The earliest time of the next warning about an argument that does not decode.
    pub(crate) next_warning: Cell<Millis>,
    /// Whether the service or any handler has an `authorize` function.
    pub(crate) has_authorize: bool,
    /// Whether such a function applies to each handler.
    authorized: Vec<bool>,
    /// The earliest time of the next warning about a function that could not decide.
    pub(crate) next_access_warning: Cell<Millis>,
    /// The unique indexes that the code declares.
    pub(crate) unique: Vec<IndexDefinition>,
    /// Limits the turns that this thread runs in the service's deployment.
    pub(crate) requests: RequestBudget,
    read_counters: Vec<OnceCell<ReadCounter>>,
}

/// Minimum time between two warnings of a thread about the turns of one service, in ms.
const WARNING_INTERVAL_MS: u64 = 60_000;

impl BoundService {
    /// Returns whether a warning about work that waits for other code is due, and starts the next interval.
    pub(crate) fn may_warn(&self, now: Millis) -> bool {
        let is_due = now >= self.next_warning.get();
        if is_due {
            self.next_warning.set(now.plus(WARNING_INTERVAL_MS));
        }
        is_due
    }

    fn new(executable: &Arc<dyn Executable>) -> Self {
        let descriptor = executable.descriptor();
        let indexes = executable.indexes().into_iter().map(|declared| declared.definition);
        Self {
            executable: Arc::clone(executable),
            metrics: ServiceMetrics::new(descriptor),
            options: (0..descriptor.handlers.len()).map(|handler| descriptor.options_of(handler)).collect(),
            senders: vec![Cell::new(false); descriptor.handlers.len()],
            next_warning: Cell::default(),
            has_authorize: descriptor.has_authorize(),
            authorized: (0..descriptor.handlers.len()).map(|handler| descriptor.authorizes(Some(handler))).collect(),
            next_access_warning: Cell::default(),
            unique: indexes.filter(|definition| definition.is_unique).collect(),
            requests: RequestBudget::default(),
            read_counters: descriptor.handlers.iter().map(|_| OnceCell::new()).collect(),
        }
    }

    /// Returns the options of the handler at index `handler`, merged with those of the service.
    pub(crate) fn options(&self, handler: usize) -> &Options {
        &self.options[handler]
    }

    pub(crate) fn handler_index(&self, name: &str) -> Option<usize> {
        self.executable.descriptor().handler_index(name)
    }

    /// Like [`abide_sdk::service::ServiceDescriptor::authorizes`].
    pub(crate) fn authorizes(&self, handler: Option<usize>) -> bool {
        handler.map_or_else(|| self.executable.descriptor().authorizes(None), |handler| self.authorized[handler])
    }

    pub(crate) fn note_sender(&self, handler: usize) {
        self.senders[handler].set(true);
    }

    pub(crate) fn version(&self) -> &str {
        &self.executable.descriptor().version
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.executable.descriptor().kind.is_keyed()
    }

    pub(crate) fn is_deployed(&self) -> bool {
        self.executable.remote().is_some()
    }

    /// Returns whether `handler` can run an invocation in the form in which it was accepted. A deployment can run any
    /// handler as a flow, so its flows finish after an operator has made their handler a turn.
    fn fits(&self, handler: &HandlerDescriptor, target: &Target) -> bool {
        let fits_form = handler.form == target.form() || (target.form() == Form::Flow && self.is_deployed());
        fits_form && handler.access == target.access()
    }

    /// Returns the index of the handler that `target` names.
    ///
    /// Fails if the handler is missing, or has changed its kind since the invocation was accepted.
    pub(crate) fn resolve(&self, target: &Target) -> Result<usize, Failure> {
        let handlers = &self.executable.descriptor().handlers;
        let found = handlers.iter().position(|handler| handler.name == target.handler);
        let number = found.ok_or_else(|| not_registered(&target.service, &target.handler))?;
        if target.part.is_some() {
            // A part holds its key whether its handler reads or writes.
            let obstacle = crate::transaction::obstacle(&*self.executable, number);
            return obstacle.map_or(Ok(number), |reason| Err(Failure::new(400, reason)));
        }
        let handler = &handlers[number];
        if !self.fits(handler, target) {
            let word = |access, form| match form {
                Form::Turn => format!("{access:?} turn").to_lowercase(),
                Form::Flow => format!("{access:?} flow").to_lowercase(),
                Form::Edit => "an edit of the state".to_owned(),
            };
            let text = format!(
                "{target} was accepted as {} but is registered as {}: restore the old handler, or \
                 end the invocation",
                word(target.access(), target.form()),
                word(handler.access, handler.form),
            );
            return Err(Failure::new(500, text));
        }
        Ok(number)
    }
}

/// Returns the failure of an attempt that needs a handler which the current code lacks.
#[must_use]
pub fn not_registered(service: &str, handler: &str) -> Failure {
    Failure::new(404, format!("{service}/{handler} is not registered"))
}

pub(crate) struct Env<P> {
    pub(crate) settings: HostSettings,
    pub(crate) clock: Rc<dyn Clock>,
    /// Attempts clone the `Rc`, so threads do not contend for one reference count.
    pub(crate) queries: Rc<QuerySlot>,
    pub(crate) random: SeededRandom,
    pub(crate) metrics: ShardMetrics,
    /// Set when the node begins to shut down. No new work starts after that.
    pub(crate) draining: Cell<bool>,
    /// Bytes of state that activated objects hold.
    pub(crate) memory: Rc<Cell<usize>>,
    /// This thread's part of the gauge of active flows.
    pub(crate) flows_counted: Arc<AtomicUsize>,
    /// See [`Job::Activate`].
    pub(crate) loader: u32,
    pub(crate) marker: Arc<Marker>,
    /// Time in turns since [`Env::begin_slice`].
    slice: Cell<Duration>,
    shard: usize,
    pub(crate) registry: Registry,
    known: RefCell<RegistryCache>,
    port: P,
}

/// A cached view of the registry.
#[derive(Default)]
struct RegistryCache {
    revision: Option<u64>,
    /// Each turn and flow looks its service up, so the hasher is a quick one. Only the registry supplies keys.
    services: HashMap<String, Rc<BoundService>, foldhash::fast::RandomState>,
    /// Code of earlier versions, by service and version.
    kept: BTreeMap<(String, String), Rc<BoundService>>,
}

impl RegistryCache {
    /// Refreshes the cache if the registry has changed. Entries that are still registered are reused.
    fn refresh(&mut self, registry: &Registry) {
        let revision = Some(registry.revision());
        if self.revision == revision {
            return;
        }
        let name = |executable: &Arc<dyn Executable>| executable.descriptor().name.clone();
        let again = |known: Option<Rc<BoundService>>, executable: &Arc<dyn Executable>| {
            let same = known.filter(|known| Arc::ptr_eq(&known.executable, executable));
            same.unwrap_or_else(|| Rc::new(BoundService::new(executable)))
        };
        let services = registry.services().map(|service| {
            let name = name(&service);
            (name.clone(), again(self.services.remove(&name), &service))
        });
        self.services = services.collect();
        let kept = registry.kept().map(|old| {
            let key = (name(&old), old.descriptor().version.clone());
            (key.clone(), again(self.kept.remove(&key), &old))
        });
        self.kept = kept.collect();
        self.revision = revision;
    }
}

impl<P: Port> Env<P> {
    pub(crate) fn new(registry: &Registry, port: P, settings: HostSettings, shard: usize) -> Self {
        let mut known = RegistryCache::default();
        // Register the services' metrics at startup.
        known.refresh(registry);
        Self {
            registry: registry.clone(),
            known: RefCell::new(known),
            memory: Rc::default(),
            flows_counted: Arc::default(),
            loader: 0,
            marker: marker::current(),
            slice: Cell::default(),
            shard,
            random: SeededRandom::new(settings.seed, shard),
            clock: Rc::new(NodeClock(settings.clock)),
            queries: Rc::new(settings.queries.clone()),
            metrics: ShardMetrics::new(shard),
            draining: Cell::new(false),
            settings,
            port,
        }
    }

    /// Returns a function that builds the environment of a worker thread of this shard.
    pub(crate) fn for_worker(&self) -> impl FnOnce() -> Self + Send + use<P> {
        // With the same seed, two threads would make the same invocation ids.
        let settings = HostSettings { seed: self.settings.seed.map(|_| self.random.u64()), ..self.settings.clone() };
        let registry = self.registry.clone();
        let port = self.port.clone();
        let shard = self.shard;
        move || Self::new(&registry, port, settings, shard)
    }

    /// Runs `job` on a side thread, with an environment of that thread.
    pub(crate) fn run_aside(&self, lane: LaneKey, source: JobSource, job: impl FnOnce(&Rc<Self>) + Send + 'static) {
        let make_env = self.for_worker();
        self.settings.containment.run_aside(lane, source, move |cache| {
            let env = cache.get_or_insert_with(|| Box::new(Rc::new(Self { loader: SIDE_LOADER, ..make_env() })));
            job(env.downcast_ref().expect("all threads of a host have the same port"));
        });
    }

    /// Returns whether this is a side thread, which has no event loop.
    pub(crate) fn is_aside(&self) -> bool {
        self.loader == SIDE_LOADER
    }

    #[inline]
    pub(crate) fn must_run_aside<'a>(&self, site: impl FnOnce() -> CodeSite<'a>) -> bool {
        let containment = &self.settings.containment;
        containment.is_slow(site) && !self.is_aside() && containment.is_watched()
    }

    pub(crate) fn holds(&self) -> &KnownHolds {
        self.settings.containment.holds()
    }

    /// Returns the hold that refuses a direct call which is about to run. A stuck key does not, because its hold outlives
    /// the call before this one by a sample. A stuck handler does, because it must take no further threads.
    #[inline]
    pub(crate) fn refusing_hold(&self, site: CodeSite<'_>) -> Option<Arc<Hold>> {
        let hold = self.holds().find(|| site)?;
        if !hold.cause().is_transient() {
            return Some(hold);
        }
        self.holds()
            .find(|| CodeSite { key: "", invocation: None, ..site })
            .filter(|hold| hold.cause() == HoldCause::Stuck)
    }

    pub(crate) fn is_abandoned(&self) -> bool {
        self.marker.is_abandoned()
    }

    /// Returns whether no new work may start on this thread.
    pub(crate) fn is_draining(&self) -> bool {
        self.draining.get() || self.is_abandoned() || (self.is_aside() && !self.settings.containment.is_watched())
    }

    pub(crate) fn begin_slice(&self) {
        self.slice.set(Duration::ZERO);
    }

    /// Records the duration of a turn or read.
    pub(crate) fn count_turn(&self, service: &BoundService, handler: usize, took: Duration) {
        service.metrics.turn(handler, took);
        self.slice.set(self.slice.get().saturating_add(took));
    }

    /// A simulation never yields, because real time would make its runs differ.
    pub(crate) fn is_slice_spent(&self) -> bool {
        self.slice.get() >= SLICE && self.settings.containment.is_watched()
    }

    pub(crate) fn now(&self) -> Millis {
        self.clock.now()
    }

    pub(crate) fn service(&self, name: &str) -> Option<Rc<BoundService>> {
        let mut known = self.known.borrow_mut();
        known.refresh(&self.registry);
        known.services.get(name).cloned()
    }

    /// Returns the current code of a turn, and the index of its handler.
    pub(crate) fn resolve(&self, target: &Target) -> Result<(Rc<BoundService>, usize), Failure> {
        let service = self.service(&target.service).ok_or_else(|| not_registered(&target.service, &target.handler))?;
        let handler = service.resolve(target)?;
        Ok((service, handler))
    }

    /// Like [`Env::service`], but also accepts the later names of a renamed service.
    pub(crate) fn callee(&self, name: &str) -> Option<Rc<BoundService>> {
        self.service(name).or_else(|| self.service(self.registry.stored_name(name)))
    }

    /// Pins the attempt of a flow that began without a version to the kept code that takes such flows, if there is any.
    pub(crate) fn pin_unversioned(&self, start: &mut StartAttempt) {
        let Target { service, handler, .. } = &start.work.target;
        if start.version.is_none()
            && let Some(kept) = self.registry.unversioned(service, handler)
            && start.has_begun()
        {
            start.version = Some(kept.descriptor().version.clone());
        }
    }

    /// Returns the code that continues an invocation: its pinned version or the current one, see [`Registry::version`].
    pub(crate) fn code(
        &self,
        name: &str,
        handler: &str,
        pinned: Option<&str>,
    ) -> Result<Rc<BoundService>, AttemptFault> {
        let current = self.service(name);
        let found = match pinned {
            None => return current.ok_or_else(|| AttemptFault::missing(not_registered(name, handler))),
            Some(version) => {
                let is = |version: &str| current.clone().filter(|current| current.version() == version);
                let kept = || self.known.borrow().kept.get(&(name.to_owned(), version.to_owned())).cloned();
                is(version).or_else(kept).or_else(|| is(""))
            }
        };
        found.ok_or_else(|| {
            AttemptFault::no_code(name, pinned.unwrap_or_default(), current.as_ref().map(|current| current.version()))
        })
    }

    /// Returns the form of the handler of `target` if it has changed, and the kind of its service has not.
    pub(crate) fn changed_form(&self, service: &BoundService, target: &Target) -> Option<Box<HandlerForm>> {
        let descriptor = service.executable.descriptor();
        let handler = descriptor.handlers.iter().find(|handler| handler.name == target.handler)?;
        let same_kind =
            service.is_keyed() == target.key.is_some() && (descriptor.kind == Kind::Workflow) == target.workflow;
        if !same_kind || target.part.is_some() || service.fits(handler, target) {
            return None;
        }
        let awakeable_token = match handler.form == Form::Flow && service.executable.remote().is_none() {
            true => Bytes::copy_from_slice(&self.random.u128().to_be_bytes()),
            false => Bytes::new(),
        };
        Some(Box::new(HandlerForm { access: handler.access.into(), form: handler.form.into(), awakeable_token }))
    }

    /// Returns whether an accepted turn must wait for disk space, because its handler has sent messages before.
    pub(crate) fn slows(&self, service: &BoundService, target: &Target) -> bool {
        self.settings.sends.is_spent() && service.resolve(target).is_ok_and(|handler| service.senders[handler].get())
    }

    /// Returns how long the workflow `name` keeps the promises of a key without a run, in ms.
    pub(crate) fn early_promise_ms(&self, name: &str) -> u64 {
        let retention = self.settings.retention;
        let of_run = self.service(name).and_then(|service| {
            let handlers = &service.executable.descriptor().handlers;
            let run = handlers.iter().position(|handler| handler.access == Access::Workflow)?;
            Some(retention.result_ms(Access::Workflow, service.options(run)))
        });
        limits::early_promise_ms(of_run.unwrap_or(retention.workflow_ms))
    }

    pub(crate) fn partition_of(&self, key: &str) -> PartitionId {
        PartitionId::of(PartitionKey::of(key), self.settings.partitions)
    }

    /// Returns the retry decision after `failures` failed attempts (at least 1) of `handler`.
    pub(crate) fn next(&self, handler: Option<(&BoundService, usize)>, failures: u32) -> Next {
        let wider = self.settings.retry;
        let policy = handler.map_or(wider, |(service, handler)| service.options(handler).retry_policy(wider));
        policy.after(failures.max(1), self.random.fraction())
    }

    /// Returns the retry decision for an invocation whose code is missing. The first delays are short, because a
    /// deployment may be about to register, or a node with the code may be about to lead.
    pub(crate) fn without_code(&self, attempt: u32) -> Next {
        let policy = RetryPolicy::forever().max_interval(self.settings.code_wait);
        policy.after(attempt.max(1), self.random.fraction())
    }

    /// Returns the retry decision after `fault` in the turn's `attempt`. A turn that panics commits nothing, so it panics
    /// again on the same input. A waiting caller therefore gets an error after a few attempts, unless the handler or its
    /// service has its own retry policy.
    pub(crate) fn next_for(
        &self,
        fault: &AttemptFault,
        of: Option<(&BoundService, usize)>,
        attempt: u32,
        failures: u32,
        awaited: bool,
    ) -> Next {
        if fault.is_uncounted() {
            return self.without_code(attempt);
        }
        let has_policy = of.is_some_and(|(service, handler)| service.options(handler).retry.is_some());
        if fault.kind == FailureKind::Panic && awaited && !has_policy && failures >= PANICS_AWAITED_MAX {
            return Next::Fail(true);
        }
        self.next(of, failures)
    }

    pub(crate) fn submit(&self, mut request: HostRequest) -> Result<(), Box<Refused>> {
        if !self.marker.begin_submission() {
            return Err(Box::new(Refused { request, refusal: Refusal::ShuttingDown }));
        }
        if let Job::Answer { call, .. } = &mut request.job {
            call.responder.unpark();
        }
        self.port.submit(request).inspect_err(|refused| {
            if refused.refusal == Refusal::Overloaded {
                self.metrics.overloaded_log.increment(1);
            }
        })
    }

    /// See [`Port::read`].
    pub(crate) fn read_committed(&self, call: DirectCall) {
        self.port.read(call);
    }

    /// See [`Port::read_counter`].
    pub(crate) fn count_read(&self, service: &BoundService, handler: usize, outcome: &Outcome) {
        let count = service.read_counters[handler].get_or_init(|| {
            let descriptor = service.executable.descriptor();
            self.port.read_counter(&descriptor.name, &descriptor.handlers[handler].name)
        });
        count(outcome);
    }

    /// Submits a request that matters only to a waiting caller. A refusal goes to that caller.
    pub(crate) fn submit_or_refuse(&self, request: HostRequest) -> bool {
        match self.submit(request) {
            Ok(()) => true,
            Err(refused) => {
                self.metrics.calls_refused.increment(1);
                refused.reply();
                false
            }
        }
    }
}
