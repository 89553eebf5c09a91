//! The description of a bound service: its kind, handlers and options.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use abide_model::command::{Access, Form, Priority};
use abide_model::protocol::Failure;
use abide_model::trace::TraceParent;
use bytes::Bytes;

use crate::attempt::{AttemptStart, Execution, StoredJournal};
pub use abide_model::table::Fields;

use crate::index::declaration::{IndexDeclaration, UnfitIndex};
pub use crate::payload::{Media, Payload};
pub use crate::registry::{Registry, RegistryBuilder, UnknownTarget};
use crate::remote_turn::TurnResponse;
pub use crate::retry::{Exhausted, RetryPolicy};
pub use crate::state::StateError;
use crate::state::layout::StateLayout;
use crate::state::read_back::{ReadBack, Settlement};
use crate::{Flow, Read, Turn};

/// The encoded return value of a handler, or the failure that its caller receives.
pub type HandlerResult = Result<Bytes, Failure>;

/// The future returned by [`Instance::flow`]. It yields the updated instance and the handler's result.
#[doc(hidden)]
pub type FlowFuture = Pin<Box<dyn Future<Output = (Box<dyn Instance>, HandlerResult)>>>;

/// The kind of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Stateless handlers without a key.
    Service,
    /// Handlers with a key, and state per key.
    Object,
    /// An object whose `run` handler executes once per key, concurrently with its other handlers.
    Workflow,
}

impl Kind {
    /// Whether targets of this kind have a key.
    #[must_use]
    pub fn is_keyed(self) -> bool {
        matches!(self, Self::Object | Self::Workflow)
    }
}

/// At most `count` in any `per`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rate {
    /// The number of requests, at least 1.
    pub count: u32,
    /// The length of the interval.
    pub per: Duration,
}

/// Headers that authenticate a caller. [`Options::credentials`] selects those that a handler receives.
pub const CREDENTIALS: [&str; 3] = abide_model::protocol::credentials::NAMES;

/// The options of a service or handler. Handler options override service options, which override the node's settings.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Options {
    /// The retry policy for failed attempts.
    pub retry: Option<RetryPolicy>,
    /// How long results are kept: of requests with an idempotency key, of sends, and of a workflow's `run`.
    pub retention: Option<Duration>,
    /// How long journals of completed invocations are kept.
    pub journal_retention: Option<Duration>,
    /// The time after its last change at which an object's state expires. It cannot be set per handler.
    pub state_ttl: Option<Duration>,
    /// The mailbox priority of exclusive invocations, unless the request sets one. Normal by
    /// default.
    pub priority: Option<Priority>,
    /// Whether external requests may set their priority with the `x-abide-priority` header. Off by default, because any
    /// client could skip the queue. Other handlers may always set it.
    pub request_priority: Option<bool>,
    /// The [`CREDENTIALS`] that the handler receives from HTTP requests, in lower case. The default is `authorization`
    /// and `cookie`. They are stored with the request, so use an empty list for handlers that do not read them.
    pub credentials: Option<&'static [&'static str]>,
    /// Maximum concurrent flow attempts per node. Further ones wait.
    pub concurrency: Option<u32>,
    /// Maximum request rate per node. Further requests get 429.
    pub rate: Option<Rate>,
    /// As `rate`, for each key.
    pub key_rate: Option<Rate>,
    /// The idle time after which an attempt is asked to suspend. Deployments only; native flows use the node's
    /// settings.
    pub inactivity: Option<Duration>,
    /// The time that an attempt may take to suspend before it is aborted. Deployments only.
    pub abort: Option<Duration>,
    /// Whether attempts fetch state on demand instead of receiving it at the start. Deployments only.
    pub lazy_state: Option<bool>,
    /// The author's annotations for tools. Handlers do not inherit them from their service.
    ///
    /// The key `abide.require` holds the option `require`. On a service, it applies to all handlers without their own.
    /// The key `abide.authorize` marks the option `authorize`.
    /// The key `abide.eager_steps` holds the option `eager_steps`, and is inherited like `abide.require`.
    /// The key `abide.names` holds the later names of a renamed service or handler, separated by commas.
    pub metadata: BTreeMap<String, String>,
}

impl Options {
    /// Returns these options, with unset ones taken from `wider`.
    #[must_use]
    pub fn or(&self, wider: &Self) -> Self {
        Self {
            retry: self.retry.or(wider.retry),
            retention: self.retention.or(wider.retention),
            journal_retention: self.journal_retention.or(wider.journal_retention),
            state_ttl: self.state_ttl.or(wider.state_ttl),
            priority: self.priority.or(wider.priority),
            request_priority: self.request_priority.or(wider.request_priority),
            credentials: self.credentials.or(wider.credentials),
            concurrency: self.concurrency.or(wider.concurrency),
            rate: self.rate.or(wider.rate),
            key_rate: self.key_rate.or(wider.key_rate),
            inactivity: self.inactivity.or(wider.inactivity),
            abort: self.abort.or(wider.abort),
            lazy_state: self.lazy_state.or(wider.lazy_state),
            metadata: self.metadata.clone(),
        }
    }
}

/// The description of a handler.
#[derive(Clone, Debug, PartialEq)]
pub struct HandlerDescriptor {
    /// Its name in paths and journals; unique in its service. A renamed handler keeps its first name here.
    pub name: String,
    /// Whether the handler is exclusive or shared on its key.
    pub access: Access,
    /// Turn or flow.
    pub form: Form,
    /// The handler's own options. [`ServiceDescriptor::options_of`] returns the effective ones.
    pub options: Options,
    /// Whether the ingress may call it.
    pub public: bool,
    /// Its argument.
    pub input: Payload,
    /// Its result, when it succeeds.
    pub output: Payload,
    /// The documentation, in Markdown.
    pub documentation: Option<String>,
}

/// The description of a service. The host identifies handlers by their index in `handlers`.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceDescriptor {
    /// Its name in paths and journals; unique in a registry. A renamed service keeps its first name here.
    pub name: String,
    /// Whether it has keys.
    pub kind: Kind,
    /// The version of its code: flows finish on the version they started on. Empty for code without versions.
    pub version: String,
    /// The default options of the service's handlers.
    pub options: Options,
    /// Its handlers.
    pub handlers: Vec<HandlerDescriptor>,
    /// The documentation, in Markdown.
    pub documentation: Option<String>,
}

impl ServiceDescriptor {
    /// Returns the options of the handler at index `handler`, merged with those of the service.
    #[must_use]
    pub fn options_of(&self, handler: usize) -> Options {
        self.handlers[handler].options.or(&self.options)
    }
}

/// A type-erased service. All threads share it, but not its instances.
#[doc(hidden)]
pub trait Executable: Send + Sync + 'static {
    /// Returns the description of the service and its handlers.
    fn descriptor(&self) -> &ServiceDescriptor;

    /// Creates an instance with the state `fields`.
    ///
    /// # Errors
    /// [`StateError`] when the stored fields do not fit the type.
    fn instantiate(&self, fields: &Fields) -> Result<Box<dyn Instance>, StateError>;

    /// Describes the stored fields, as far as their types have a JSON Schema.
    #[doc(hidden)]
    fn state_schema(&self) -> Payload {
        Payload::Json
    }

    /// Returns the indexes of the service, or none if one is [unfit](Executable::unfit_index).
    #[doc(hidden)]
    fn indexes(&self) -> Vec<IndexDeclaration> {
        Vec::new()
    }

    /// Returns the layout of the type's state, without running user code.
    #[doc(hidden)]
    fn state_layout(&self) -> StateLayout {
        StateLayout::UNKNOWN
    }

    /// Describes the options that are probably mistakes. A node logs them at its start.
    #[doc(hidden)]
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }

    /// Returns the reason why the indexes cannot be declared. It becomes a [`Registry::conflict`].
    #[doc(hidden)]
    fn unfit_index(&self) -> Option<UnfitIndex> {
        None
    }

    /// Returns the fields that hold dependencies.
    #[doc(hidden)]
    fn provided_fields(&self) -> &'static [crate::provided::ProvidedField] {
        &[]
    }

    /// Returns a copy whose instances receive `values`, or `None` if the code has no dependencies.
    #[doc(hidden)]
    fn with_provided(&self, _values: &crate::provided::ProvidedValues) -> Option<std::sync::Arc<dyn Executable>> {
        None
    }

    /// Decodes the argument of the handler at index `handler`, and runs no handler. Code without types accepts every
    /// argument.
    ///
    /// # Errors
    /// The failure that the handler would return for this argument.
    #[doc(hidden)]
    fn check_argument(&self, _handler: usize, _input: &Bytes) -> Result<(), Failure> {
        Ok(())
    }

    /// Describes the types and operations of the code, if the macros generated it.
    #[doc(hidden)]
    fn outline(&self) -> Option<crate::outline::ServiceOutline> {
        None
    }

    /// Returns the executor of a service whose code runs in another process. Such a service has no instances.
    fn remote(&self) -> Option<&dyn Remote> {
        None
    }
}

/// Runs the handlers of a service elsewhere.
#[doc(hidden)]
pub trait Remote {
    /// Begins an attempt of handler number `handler`.
    fn begin(&self, start: AttemptStart, handler: usize) -> Box<dyn Execution>;

    /// Returns the time that the code may need to start before it reads a request.
    #[doc(hidden)]
    fn cold_start_time(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns a number that changes when the deployment is registered again or configured.
    #[doc(hidden)]
    fn edition(&self) -> Option<u64> {
        None
    }

    /// Like [`Remote::begin`]. The entries after those in `start` are read from `stored`; by default all at once.
    ///
    /// # Errors
    /// Fails when an entry cannot be read.
    #[doc(hidden)]
    fn begin_stored(
        &self,
        mut start: AttemptStart,
        stored: &StoredJournal,
        handler: usize,
    ) -> Result<Box<dyn Execution>, String> {
        for index in (0..stored.entries()).skip(start.journal.len()) {
            start.journal.push(stored.read(index)?);
        }
        Ok(self.begin(start, handler))
    }

    /// Like [`Remote::begin`] or [`Remote::begin_stored`]. `span` is the attempt's span, if its trace is sampled.
    ///
    /// # Errors
    /// Fails when an entry cannot be read.
    #[doc(hidden)]
    fn begin_traced(
        &self,
        start: AttemptStart,
        stored: Option<&StoredJournal>,
        handler: usize,
        _span: Option<TraceParent>,
    ) -> Result<Box<dyn Execution>, String> {
        match stored {
            Some(stored) => self.begin_stored(start, stored, handler),
            None => Ok(self.begin(start, handler)),
        }
    }

    /// Runs a handler whose form is [`Form::Turn`]. The code receives nothing after `start`.
    #[doc(hidden)]
    fn turn(&self, _start: AttemptStart, _handler: usize, _span: Option<TraceParent>) -> TurnResponse {
        Box::pin(async { Err(Failure::new(500, "this remote service runs only flows").into()) })
    }
}

/// An object (or service) in memory. `handler` is always an index into [`ServiceDescriptor::handlers`], and the method
/// that is called fits that handler's access and form.
#[doc(hidden)]
pub trait Instance: 'static {
    /// The current state, encoded.
    ///
    /// # Errors
    /// [`StateError`] when a field does not serialize to JSON.
    fn fields(&self) -> Result<Fields, StateError>;

    /// Checks that the fields of a turn load, and gives the struct the values that they load as.
    #[doc(hidden)]
    fn settle(&self, _check: ReadBack<'_>) -> Settlement {
        Settlement::Kept
    }

    /// Returns the stored names of its fields.
    #[doc(hidden)]
    fn layout(&self) -> StateLayout {
        StateLayout::UNKNOWN
    }

    /// Runs the `authorize` function of a handler, or of the type for `None`. Code without a function refuses.
    #[doc(hidden)]
    fn authorize(&self, _handler: Option<usize>, _request: &crate::AccessRequest<'_>) -> bool {
        false
    }

    /// Runs an exclusive turn, or a turn of an un-keyed service.
    fn turn(&mut self, handler: usize, cx: &mut Turn, input: Bytes) -> HandlerResult;

    /// Runs a shared turn.
    fn read(&self, handler: usize, cx: &Read, input: Bytes) -> HandlerResult;

    /// Starts a flow. The future is polled by [`crate::attempt::Attempt`] only.
    fn flow(self: Box<Self>, handler: usize, cx: Flow, input: Bytes) -> FlowFuture;
}
