//! The public handlers, with the metadata that the ingress needs.
//!
//! For private handlers the directory keeps only the names, to explain refused calls. All other lookups treat these handlers and their
//! invocations as nonexistent, so call sites need no check of their own.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Once, PoisonError, RwLock};

use abide_model::command::{Access, Form, Target};
use abide_model::protocol::credentials::PASSED_BY_DEFAULT;
use abide_sdk::Registry;
#[cfg(doc)]
use abide_sdk::service::Options;
use abide_sdk::service::{Kind, Media, Payload, ServiceDescriptor};
use bytes::Bytes;
use http::HeaderValue;
use serde_json::json;

use abide_engine::activity::Activity;
use abide_engine::metrics::{HandlerMetrics, UNKNOWN};

/// All services.
pub(super) struct Directory {
    services: HashMap<String, Service>,
    /// The body of `/restate/health`.
    pub(super) health: Bytes,
    /// Requests that reach no public handler.
    pub(super) unknown: HandlerMetrics,
    /// Requests for results.
    pub(super) results: HandlerMetrics,
    /// Requests for ids.
    pub(super) lookups: HandlerMetrics,
    /// Completions of awakeables.
    pub(super) awakeables: HandlerMetrics,
    /// Named signals.
    pub(super) signals: HandlerMetrics,
    /// Requests for the node's health.
    pub(super) healths: HandlerMetrics,
}

/// The directory as of now: services come and go with their deployments.
pub(super) struct Directories {
    /// Absent where nothing changes.
    source: Option<(Registry, Activity)>,
    /// With the revision of the registry that it was made of.
    current: RwLock<(u64, Arc<Directory>)>,
}

impl Directories {
    /// Creates a directory that follows the changes of `registry`.
    pub(super) fn of(registry: Registry, activity: Activity) -> Self {
        let current = read(&registry, &activity);
        Self { source: Some((registry, activity)), current: RwLock::new(current) }
    }

    #[cfg(test)]
    pub(super) fn fixed<'a>(services: impl Iterator<Item = &'a ServiceDescriptor>) -> Self {
        let directory = Arc::new(Directory::new(services, &Activity::default()));
        Self { source: None, current: RwLock::new((0, directory)) }
    }

    pub(super) fn now(&self) -> Arc<Directory> {
        let (revision, directory) = self.current.read().unwrap_or_else(PoisonError::into_inner).clone();
        match &self.source {
            Some((registry, _)) if registry.revision() != revision => self.renew(),
            _ => directory,
        }
    }

    #[cold]
    fn renew(&self) -> Arc<Directory> {
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        if let Some((registry, activity)) = &self.source
            && registry.revision() != current.0
        {
            *current = read(registry, activity);
        }
        Arc::clone(&current.1)
    }
}

fn read(registry: &Registry, activity: &Activity) -> (u64, Arc<Directory>) {
    // Read the revision first, so that a concurrent change causes another refresh.
    let revision = registry.revision();
    let services: Vec<_> = registry.services().collect();
    (revision, Arc::new(Directory::new(services.iter().map(|service| service.descriptor()), activity)))
}

/// A service.
pub(super) struct Service {
    pub(super) kind: Kind,
    /// Those that are public.
    handlers: HashMap<String, Handler>,
    /// The names of the others.
    private: HashSet<String>,
}

/// A public handler.
pub(super) struct Handler {
    /// Whether it only reads the state of its key: it can neither change anything nor send.
    pub(super) reads: bool,
    /// Whether it is in a deployment, whose callers may use the methods of the service protocol.
    pub(super) is_deployed: bool,
    /// Whether requests may choose their priority.
    pub(super) request_priority: bool,
    /// Limits the warning about an ignored priority to one per handler.
    pub(super) priority_warning: Once,
    /// The input type that a deployment declares. `None` means JSON.
    pub(super) takes: Option<Media>,
    /// The output type that a deployment declares. `None` means JSON.
    pub(super) gives: Option<Given>,
    /// The credentials that it is given, in lower case ([`Options::credentials`]).
    pub(super) credentials: &'static [&'static str],
    /// Whether it is the run of a workflow.
    pub(super) run: bool,
    pub(super) metrics: HandlerMetrics,
}

/// How the answers of a handler are labelled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Given {
    /// `None` for none.
    pub(super) content_type: Option<HeaderValue>,
    /// Also when the answer is empty.
    pub(super) always: bool,
}

impl Given {
    fn of(payload: &Payload) -> Option<Self> {
        let media = media(payload)?;
        let content_type = media.content_type.as_deref().and_then(|it| it.parse().ok());
        Some(Self { content_type, always: media.always })
    }
}

/// The service label of operations that are not invocations; the prefix is reserved for the platform.
const PLATFORM: &str = "restate";

impl Directory {
    pub(super) fn new<'a>(services: impl Iterator<Item = &'a ServiceDescriptor>, activity: &Activity) -> Self {
        let services: HashMap<_, _> =
            services.map(|descriptor| (descriptor.name.clone(), Service::new(descriptor, activity))).collect();
        let public = services.iter().filter(|(_, service)| !service.handlers.is_empty());
        let mut names: Vec<_> = public.map(|(name, _)| name).collect();
        names.sort();
        let health = Bytes::from(json!({ "services": names }).to_string());
        Self {
            services,
            health,
            unknown: HandlerMetrics::new(UNKNOWN, UNKNOWN),
            results: HandlerMetrics::new(PLATFORM, "result"),
            lookups: HandlerMetrics::new(PLATFORM, "lookup"),
            awakeables: HandlerMetrics::new(PLATFORM, "awakeable"),
            signals: HandlerMetrics::new(PLATFORM, "signal"),
            healths: HandlerMetrics::new(PLATFORM, "health"),
        }
    }

    /// A service with public handlers.
    pub(super) fn get(&self, service: &str) -> Option<&Service> {
        self.services.get(service).filter(|found| !found.handlers.is_empty())
    }

    /// The kind of a service, private ones included.
    pub(super) fn kind(&self, service: &str) -> Option<Kind> {
        self.services.get(service).map(|found| found.kind)
    }

    /// Whether the outside may not call a handler that there is.
    pub(super) fn is_private(&self, service: &str, handler: &str) -> bool {
        self.services.get(service).is_some_and(|found| found.private.contains(handler))
    }

    /// Returns the handler of `target` if it is public. A service that this node lacks gives `None`, because it may be private.
    pub(super) fn handler(&self, target: &Target) -> Option<&Handler> {
        self.get(&target.service)?.handler(&target.handler)
    }
}

impl Service {
    fn new(descriptor: &ServiceDescriptor, activity: &Activity) -> Self {
        let public = descriptor.handlers.iter().enumerate().filter(|(_, handler)| handler.public);
        let handlers = public.map(|(number, handler)| {
            let options = descriptor.options_of(number);
            let entry = Handler {
                reads: descriptor.kind.is_keyed() && handler.access == Access::Shared && handler.form == Form::Turn,
                is_deployed: media(&handler.input).is_some(),
                takes: media(&handler.input).cloned(),
                gives: Given::of(&handler.output),
                request_priority: options.request_priority.unwrap_or_default(),
                priority_warning: Once::new(),
                credentials: options.credentials.unwrap_or(&PASSED_BY_DEFAULT),
                run: handler.access == Access::Workflow,
                metrics: HandlerMetrics::new(&descriptor.name, &handler.name)
                    .telling(activity.of(&descriptor.name, &handler.name)),
            };
            (handler.name.clone(), entry)
        });
        let handlers = handlers.collect();
        let private = descriptor.handlers.iter().filter(|handler| !handler.public);
        Self { kind: descriptor.kind, handlers, private: private.map(|handler| handler.name.clone()).collect() }
    }

    /// How the outside runs it as a workflow, if it can.
    pub(super) fn run(&self) -> Option<&Handler> {
        self.handlers.values().find(|handler| handler.run)
    }

    pub(super) fn handler(&self, name: &str) -> Option<&Handler> {
        self.handlers.get(name)
    }
}

fn media(payload: &Payload) -> Option<&Media> {
    match payload {
        Payload::Media(media) => Some(media),
        Payload::Nothing | Payload::Json | Payload::Described(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_follows_the_registry() {
        let registry = Registry::default();
        let directories = Directories::of(registry.clone(), Activity::default());
        let before = directories.now();
        assert!(Arc::ptr_eq(&before, &directories.now()));
        registry.deploy([], []);
        assert!(!Arc::ptr_eq(&before, &directories.now()));
    }
}
