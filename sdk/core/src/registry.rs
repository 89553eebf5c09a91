//! All services that one process can run.

mod dependencies;
mod names;

use std::any::{Any, TypeId, type_name};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use self::dependencies::Dependencies;
use crate::executable::Executable;
use crate::executor::{Executor, Handlers, KeptHandlers};
use crate::fields::{Fields, StateError};

/// The kept version that takes the flows without a version, unless another one has the option `unversioned`.
const FIRST_VERSION: &str = "1";

/// All services that this process can run, native or deployed, by name. Clones share the same services.
#[derive(Clone, Default)]
pub struct Registry(Arc<RegistryState>);

#[derive(Default)]
struct RegistryState {
    /// The services bound by the program. They never change.
    bound: Catalog,
    /// The bound and the deployed services.
    current: RwLock<Arc<Catalog>>,
    revision: AtomicU64,
    /// The names of the schedules that the program declares.
    schedules: BTreeSet<String>,
    accepted_losses: Vec<String>,
    conflict: Option<String>,
}

#[derive(Clone, Default)]
struct Catalog {
    services: BTreeMap<String, Arc<dyn Executable>>,
    /// Code of earlier versions, by service and version.
    kept: BTreeMap<(String, String), Arc<dyn Executable>>,
    /// The stored names of renamed services, by their later names.
    stored_names: BTreeMap<String, String>,
    /// The kept code that takes the flows without a version, by service.
    unversioned: BTreeMap<String, Arc<dyn Executable>>,
}

impl Catalog {
    fn stored_name<'a>(&'a self, service: &'a str) -> &'a str {
        self.stored_names.get(service).map_or(service, String::as_str)
    }

    /// Records the later names of all services. Returns a description of a name that two services have.
    fn add_later_names(&mut self) -> Option<String> {
        let mut conflict = None;
        for (stored, service) in &self.services {
            for name in service.descriptor().names().skip(1) {
                if self.services.contains_key(name) || self.stored_names.contains_key(name) {
                    conflict = Some(format!(
                        "`{name}` is a later name of `{stored}`, and also names another type; rename that type with \
                         `name = \"…\"` in its attribute"
                    ));
                } else {
                    self.stored_names.insert(name.to_owned(), stored.clone());
                }
            }
        }
        conflict
    }

    fn unfit_index(&self) -> Option<String> {
        self.services.iter().find_map(|(name, service)| {
            service.unfit_index().map(|reason| format!("`{name}` cannot be indexed: {reason}"))
        })
    }

    /// Describes a kept handler that no stored flow can reach, because it has a later name of the current handler.
    fn misnamed_kept_handler(&self) -> Option<String> {
        self.kept.iter().find_map(|((service, version), kept)| {
            let current = self.services.get(service)?.descriptor();
            kept.descriptor().handlers.iter().find_map(|handler| {
                let name = &handler.name;
                let stored = &current.handlers[current.handler_index(name)?].name;
                (stored != name).then(|| {
                    format!(
                        "version {version} of `{service}` keeps the handler `{name}`, whose flows are stored as `{stored}`; \
                         write `#[handler(name = \"{stored}\")]` on the kept handler"
                    )
                })
            })
        })
    }
}

/// No such service or handler is bound.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownTarget {
    /// No service of this name.
    #[error("service `{name}` is not bound; bind it when building the server, or check the spelling")]
    Service {
        /// The requested name.
        name: String,
    },
    /// The service has no handler of this name.
    #[error("service `{service}` has no handler `{name}`")]
    Handler {
        /// The service, which exists.
        service: String,
        /// The requested name.
        name: String,
    },
}

impl Registry {
    /// Creates an empty builder.
    #[must_use]
    pub fn builder() -> RegistryBuilder {
        RegistryBuilder::default()
    }

    /// Describes bindings that contradict each other, such as two types with one name, an invalid index or a missing
    /// dependency. A node does not start with such a registry.
    #[must_use]
    pub fn conflict(&self) -> Option<&str> {
        self.0.conflict.as_deref()
    }

    /// Returns the arguments of [`RegistryBuilder::accept_loss`].
    #[doc(hidden)]
    #[must_use]
    pub fn accepted_losses(&self) -> &[String] {
        &self.0.accepted_losses
    }

    /// Returns the current code of a service. A renamed service is found under each of its names.
    #[must_use]
    pub fn get(&self, service: &str) -> Option<Arc<dyn Executable>> {
        let catalog = self.0.current.read().unwrap_or_else(PoisonError::into_inner);
        catalog.services.get(catalog.stored_name(service)).cloned()
    }

    /// Returns the name under which a service is stored. It differs from `service` only for a later name of a renamed
    /// type.
    #[must_use]
    pub fn stored_name<'a>(&'a self, service: &'a str) -> &'a str {
        self.0.bound.stored_name(service)
    }

    /// Returns the code of a current or kept version. Unversioned code serves all versions that are not kept.
    #[must_use]
    pub fn version(&self, service: &str, version: &str) -> Option<Arc<dyn Executable>> {
        let catalog = self.catalog();
        let service = catalog.stored_name(service);
        let current = catalog.services.get(service);
        let is = |version: &str| current.filter(|current| current.descriptor().version == version);
        let kept = || catalog.kept.get(&(service.to_owned(), version.to_owned()));
        is(version).or_else(kept).or_else(|| is("")).cloned()
    }

    /// Returns the kept code for flows of `handler` that began before the service had a version. If there is none, they
    /// continue on the current code.
    #[must_use]
    pub fn unversioned(&self, service: &str, handler: &str) -> Option<Arc<dyn Executable>> {
        let kept = self.0.bound.unversioned.get(self.stored_name(service))?;
        kept.descriptor().handler_index(handler).map(|_| Arc::clone(kept))
    }

    /// Returns the kept earlier versions, ordered by service and version.
    pub fn kept(&self) -> impl Iterator<Item = Arc<dyn Executable>> {
        self.catalog().kept.values().cloned().collect::<Vec<_>>().into_iter()
    }

    /// Returns the service and the index of the handler. Both are found under each of their names.
    ///
    /// # Errors
    /// [`UnknownTarget`] if the service or the handler does not exist.
    pub fn handler(&self, service: &str, handler: &str) -> Result<(Arc<dyn Executable>, usize), UnknownTarget> {
        let found = self.get(service).ok_or_else(|| UnknownTarget::Service { name: service.to_owned() })?;
        let index = found.descriptor().handler_index(handler);
        let index =
            index.ok_or_else(|| UnknownTarget::Handler { service: service.to_owned(), name: handler.to_owned() })?;
        Ok((found, index))
    }

    /// Returns all services, ordered by name.
    pub fn services(&self) -> impl Iterator<Item = Arc<dyn Executable>> {
        self.catalog().services.values().cloned().collect::<Vec<_>>().into_iter()
    }

    /// Returns the services bound by the program itself. They never change.
    pub fn bound(&self) -> impl Iterator<Item = &Arc<dyn Executable>> {
        self.0.bound.services.values()
    }

    /// Returns the earlier versions that the program itself keeps.
    pub fn bound_kept(&self) -> impl Iterator<Item = &Arc<dyn Executable>> {
        self.0.bound.kept.values()
    }

    /// Returns the names of the schedules that the program declares.
    #[doc(hidden)]
    pub fn declared_schedules(&self) -> impl Iterator<Item = &str> {
        self.0.schedules.iter().map(String::as_str)
    }

    /// Returns a counter that increases with every change, so that caches can detect that they are stale.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.revision.load(Ordering::Acquire)
    }

    /// Replaces the services of deployments: the current ones, and older versions kept for unfinished flows. A service
    /// bound by the program takes precedence over a deployed service with the same name.
    pub fn deploy(
        &self,
        services: impl IntoIterator<Item = Arc<dyn Executable>>,
        kept: impl IntoIterator<Item = Arc<dyn Executable>>,
    ) {
        let mut next = self.0.bound.clone();
        for service in services {
            next.services.entry(service.descriptor().name.clone()).or_insert(service);
        }
        for service in kept {
            let descriptor = service.descriptor();
            next.kept.entry((descriptor.name.clone(), descriptor.version.clone())).or_insert(service);
        }
        *self.0.current.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(next);
        self.0.revision.fetch_add(1, Ordering::Release);
    }

    fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.0.current.read().unwrap_or_else(PoisonError::into_inner))
    }
}

impl std::fmt::Debug for Registry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.catalog().services.keys()).finish()
    }
}

/// Collects services for a [`Registry`]. Binding a type again replaces its earlier binding. Two types with one name are
/// a [conflict](Registry::conflict).
#[derive(Clone, Default)]
pub struct RegistryBuilder {
    services: BTreeMap<String, Arc<dyn Executable>>,
    /// The constructors of the services that are bound with one.
    constructors: BTreeMap<String, Constructor>,
    kept: BTreeMap<(String, String), KeptBinding>,
    /// The bound types, by service name and kept version.
    types: BTreeMap<(&'static str, Option<&'static str>), (TypeId, &'static str)>,
    dependencies: Dependencies,
    schedules: BTreeSet<String>,
    accepted_losses: Vec<String>,
    conflict: Option<String>,
}

/// Creates an instance of a bound type from its stored fields.
type Constructor = Arc<dyn Fn(&Fields) -> Result<Box<dyn Any>, StateError> + Send + Sync>;

/// An earlier version, before the binding of its current version is known.
#[derive(Clone)]
struct KeptBinding {
    /// The code, if the current version has no constructor.
    plain: Arc<dyn Executable>,
    /// Creates the code from the constructor of the current version.
    constructed: Option<fn(Constructor) -> Arc<dyn Executable>>,
    takes_unversioned: bool,
}

fn constructed<T: KeptHandlers>(constructor: Constructor) -> Arc<dyn Executable> {
    // The current version may be another Rust type, whose instances the kept code cannot use.
    Arc::new(Executor::with(move |fields| T::__wrap(constructor(fields)?).map_or_else(|| T::load(fields), Ok)))
}

impl RegistryBuilder {
    fn bind_constructed<T: Handlers>(
        self,
        make: impl Fn(&Fields) -> Result<T, StateError> + Send + Sync + 'static,
    ) -> Self {
        let make = Arc::new(make);
        let make_current = Arc::clone(&make);
        let current = Executor::with(move |fields| make_current(fields));
        let mut builder = self.reserve_name::<T>(None).with(Arc::new(current));
        let constructor: Constructor = Arc::new(move |fields| Ok(Box::new(make(fields)?) as Box<dyn Any>));
        builder.constructors.insert(T::NAME.to_owned(), constructor);
        builder
    }

    fn reserve_name<T: Handlers>(mut self, kept: Option<&'static str>) -> Self {
        let id = TypeId::of::<T>();
        let name = type_name::<T>();
        if let Some((_, other)) = self.types.insert((T::NAME, kept), (id, name)).filter(|(other, _)| *other != id) {
            self.conflict = Some(format!(
                "`{other}` and `{name}` are both bound as `{}`; rename one with `name = \"…\"` in its attribute",
                T::NAME
            ));
        }
        self
    }

    /// Adds the object, service or workflow `T`.
    #[must_use]
    pub fn bind<T: Handlers>(self) -> Self {
        self.reserve_name::<T>(None).with(Arc::new(Executor::<T>::new()))
    }

    /// Adds the un-keyed service `T`, whose instances `make` creates. For a dependency that all instances share, use
    /// [`RegistryBuilder::provide`].
    #[must_use]
    pub fn bind_with<T: Handlers + crate::entity::Service>(self, make: impl Fn() -> T + Send + Sync + 'static) -> Self {
        self.bind_constructed(move |_| Ok(make()))
    }

    /// Adds the object or workflow `T`. `prepare` runs after each load, and can fill fields with `#[serde(skip)]` from
    /// the state. For a dependency, use [`RegistryBuilder::provide`].
    #[must_use]
    pub fn bind_prepared<T: Handlers + crate::entity::Keyed>(
        self,
        prepare: impl Fn(&mut T) + Send + Sync + 'static,
    ) -> Self {
        self.bind_constructed(move |fields| {
            let mut instance = T::load(fields)?;
            prepare(&mut instance);
            Ok(instance)
        })
    }

    /// Provides `value` to all fields of type [`abide::Provided<T>`](crate::Provided). The types may be bound before or
    /// after this call. A second `T`, or one that no field receives, is a [conflict](Registry::conflict).
    #[must_use]
    pub fn provide<T: Send + Sync + 'static>(mut self, value: T) -> Self {
        self.dependencies.provide(value);
        self
    }

    /// Like [`RegistryBuilder::provide`], but replaces an earlier `T`, for test worlds. An unused value is a conflict only
    /// with `needs_field`.
    #[doc(hidden)]
    #[must_use]
    pub fn __provide_double<T: Send + Sync + 'static>(mut self, value: T, needs_field: bool) -> Self {
        self.dependencies.replace(value, needs_field);
        self
    }

    /// Records the names of the program's schedules. A leader needs them before it fires any stored schedule.
    #[doc(hidden)]
    #[must_use]
    pub fn __declare_schedules<'a>(mut self, names: impl IntoIterator<Item = &'a str>) -> Self {
        self.schedules = names.into_iter().map(str::to_owned).collect();
        self
    }

    /// Adds an erased service, replacing any service of the same name.
    #[must_use]
    pub fn with(mut self, service: Arc<dyn Executable>) -> Self {
        self.constructors.remove(&service.descriptor().name);
        self.services.insert(service.descriptor().name.clone(), service);
        self
    }

    /// Keeps the earlier version `T` for the flows that started on it. Version 1 also takes the flows that started
    /// without a version, unless another version has `#[handlers(version = …, unversioned)]`.
    ///
    /// Its instances come from the function that [`RegistryBuilder::bind_prepared`] or [`RegistryBuilder::bind_with`]
    /// gets for the current version. The order of the calls does not matter.
    #[must_use]
    pub fn keep<T: KeptHandlers>(self) -> Self {
        self.reserve_name::<T>(Some(T::VERSION)).keep_binding(KeptBinding {
            plain: Arc::new(Executor::<T>::new()),
            constructed: Some(constructed::<T>),
            takes_unversioned: T::TAKES_UNVERSIONED,
        })
    }

    /// Like [`RegistryBuilder::keep`], for a type-erased service.
    #[must_use]
    pub fn keep_with(self, service: Arc<dyn Executable>) -> Self {
        self.keep_binding(KeptBinding { plain: service, constructed: None, takes_unversioned: false })
    }

    fn keep_binding(mut self, binding: KeptBinding) -> Self {
        let descriptor = binding.plain.descriptor();
        self.kept.insert((descriptor.name.clone(), descriptor.version.clone()), binding);
        self
    }

    /// Lets a node start although this code cannot read or keep the stored data at `path`, such as `Cart.lines[].note`.
    /// A path also covers everything inside it.
    #[must_use]
    pub fn accept_loss(mut self, path: impl Into<String>) -> Self {
        self.accepted_losses.push(path.into());
        self
    }

    /// Builds the registry.
    #[must_use]
    pub fn build(self) -> Registry {
        let Self { services, constructors, kept, dependencies, schedules, accepted_losses, mut conflict, .. } = self;
        let mut bound = Catalog { services, ..Catalog::default() };
        let mut chosen = BTreeMap::new();
        for ((service, version), binding) in kept {
            let constructed = binding.constructed.zip(constructors.get(&service));
            let code = constructed.map_or(binding.plain, |(create, constructor)| create(Arc::clone(constructor)));
            if binding.takes_unversioned
                && let Some(other) = chosen.insert(service.clone(), version.clone())
            {
                conflict = Some(format!(
                    "versions {other} and {version} of `{service}` both have the option `unversioned`; remove it from one"
                ));
            }
            bound.kept.insert((service, version), code);
        }
        let conflict = conflict.or(dependencies.supply(&mut bound));
        // A service without a current version starts its own flows without one.
        for (service, _) in bound.services.iter().filter(|(_, current)| !current.descriptor().version.is_empty()) {
            let version = chosen.get(service).map_or(FIRST_VERSION, String::as_str);
            if let Some(code) = bound.kept.get(&(service.clone(), version.to_owned())) {
                bound.unversioned.insert(service.clone(), Arc::clone(code));
            }
        }
        let conflict = conflict.or(bound.add_later_names()).or_else(|| bound.misnamed_kept_handler());
        let conflict = conflict.or_else(|| bound.unfit_index());
        Registry(Arc::new(RegistryState {
            current: RwLock::new(Arc::new(bound.clone())),
            bound,
            revision: AtomicU64::new(0),
            schedules,
            accepted_losses,
            conflict,
        }))
    }
}
