//! The description of a bound service: its kind, handlers and options.

mod metadata;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_model::command::{Access, Form, Priority};
use abide_model::protocol::Failure;
use bytes::Bytes;

use crate::payload::Payload;
use crate::retry::{RetryArguments, RetryPolicy};

/// The encoded return value of a handler, or the failure that its caller receives.
pub type HandlerResult = Result<Bytes, Failure>;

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

/// The options `presence` and `occupied` of a read handler, whose members see each other.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Presence {
    /// The stored name of the private turn that receives whether the handler has members.
    pub occupied: Option<String>,
    /// The type of a member's value.
    pub value: Payload,
}

/// Headers that authenticate a caller. [`Options::credentials`] selects those that a handler receives.
pub const CREDENTIALS: [&str; 3] = abide_model::protocol::credentials::NAMES;

/// The options of a service or handler. Handler options override service options, which override the node's settings.
///
/// Later releases may add fields, so start from [`Options::default`] and assign those that you need.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Options {
    /// The retry policy for failed attempts. If it comes from an attribute, it shows the defaults for omitted options, which
    /// [`Options::retry_policy`] replaces with the node's settings.
    pub retry: Option<RetryPolicy>,
    /// The arguments from which an attribute made `retry`. `None` for a policy that inherits nothing.
    retry_arguments: Option<RetryArguments>,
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
    /// and `cookie`. They are stored with the request. A handler whose code reads no header receives none, unless it has
    /// a list of its own.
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
    /// The role or claim that an outside caller needs.
    pub require: Option<String>,
    /// Whether an `authorize` function decides on requests from outside.
    pub authorize: bool,
    /// Whether a native read needs no token. It then ignores its service's `require`. Handlers only.
    pub anonymous: bool,
    /// The indexes that need no token. Services only.
    pub anonymous_indexes: Vec<String>,
    /// Whether a step may start before the results of earlier steps commit. Off by default.
    pub eager_steps: Option<bool>,
    /// The time that an invocation may take from its due time to its end. Longer work is reported, but continues.
    pub overdue_after: Option<Duration>,
    /// Whether the handler returns a [`crate::LogPage`], which clients can follow. Handlers only.
    pub stream: bool,
    /// Present if clients can [join](crate::client::PresenceRequest::join) the handler. Native reads of objects only.
    pub presence: Option<Arc<Presence>>,
    /// The names that a renamed service or handler received after its stored one. Handlers do not inherit them.
    pub later_names: Vec<String>,
    /// The author's annotations for tools. Handlers do not inherit them from their service.
    ///
    /// A key such as `abide.require` sets the option of that name, because a deployment has no other way to declare it.
    pub metadata: BTreeMap<String, String>,
}

impl Options {
    /// Returns these options, with unset ones taken from `wider`.
    #[must_use]
    pub fn or(&self, wider: &Self) -> Self {
        let is_set = self.retry.is_some() || wider.retry.is_some();
        let retry_arguments = match (self.retry, wider.retry) {
            (None, _) => wider.written_retry(),
            (Some(_), None) => self.written_retry(),
            (Some(_), Some(_)) => self.written_retry().zip(wider.written_retry()).map(|(own, wider)| own.or(wider)),
        };
        Self {
            retry: is_set.then(|| self.retry_policy(wider.retry.unwrap_or_default())),
            retry_arguments,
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
            require: self.require.as_ref().or(wider.require.as_ref()).cloned(),
            authorize: self.authorize || wider.authorize,
            anonymous: self.anonymous,
            anonymous_indexes: self.anonymous_indexes.clone(),
            eager_steps: self.eager_steps.or(wider.eager_steps),
            overdue_after: self.overdue_after.or(wider.overdue_after),
            stream: self.stream,
            presence: self.presence.clone(),
            later_names: self.later_names.clone(),
            metadata: self.metadata.clone(),
        }
    }

    /// Returns the retry policy on a node whose settings give the policy `wider`.
    #[must_use]
    pub fn retry_policy(&self, wider: RetryPolicy) -> RetryPolicy {
        match self.written_retry() {
            Some(arguments) => arguments.apply_to(wider),
            None => self.retry.unwrap_or(wider),
        }
    }

    #[doc(hidden)]
    pub fn __set_retry(&mut self, arguments: RetryArguments) {
        self.retry = Some(arguments.apply_to(RetryPolicy::default()));
        self.retry_arguments = Some(arguments);
    }

    /// Returns the arguments of the attribute, unless code has since assigned another policy to `retry`.
    fn written_retry(&self) -> Option<RetryArguments> {
        self.retry_arguments.filter(|arguments| self.retry == Some(arguments.apply_to(RetryPolicy::default())))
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
