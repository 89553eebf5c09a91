//! All services that one process can run.

use std::any::{TypeId, type_name};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use crate::entity::{Executor, Handlers, KeptHandlers};
use crate::service::Executable;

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
    conflict: Option<String>,
}

#[derive(Clone, Default)]
struct Catalog {
    services: BTreeMap<String, Arc<dyn Executable>>,
    /// Code of earlier versions, by service and version.
    kept: BTreeMap<(String, String), Arc<dyn Executable>>,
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

    /// Describes two bound types that share one service name. A node does not start with such a registry.
    #[must_use]
    pub fn conflict(&self) -> Option<&str> {
        self.0.conflict.as_deref()
    }

    /// Returns the current code of a service.
    #[must_use]
    pub fn get(&self, service: &str) -> Option<Arc<dyn Executable>> {
        self.catalog().services.get(service).cloned()
    }

    /// Returns the code of a current or kept version. Unversioned code serves all versions that are not kept.
    #[must_use]
    pub fn version(&self, service: &str, version: &str) -> Option<Arc<dyn Executable>> {
        let catalog = self.catalog();
        let current = catalog.services.get(service);
        let is = |version: &str| current.filter(|current| current.descriptor().version == version);
        let kept = || catalog.kept.get(&(service.to_owned(), version.to_owned()));
        is(version).or_else(kept).or_else(|| is("")).cloned()
    }

    /// Returns the kept earlier versions, ordered by service and version.
    pub fn kept(&self) -> impl Iterator<Item = Arc<dyn Executable>> {
        self.catalog().kept.values().cloned().collect::<Vec<_>>().into_iter()
    }

    /// Returns the service and the index of the handler.
    ///
    /// # Errors
    /// [`UnknownTarget`] if the service or the handler does not exist.
    pub fn handler(&self, service: &str, handler: &str) -> Result<(Arc<dyn Executable>, usize), UnknownTarget> {
        let found = self.get(service).ok_or_else(|| UnknownTarget::Service { name: service.to_owned() })?;
        let index = found.descriptor().handlers.iter().position(|known| known.name == handler);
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

    /// Returns a counter that increases with every change, so that caches can detect that they are stale.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.revision.load(Ordering::Acquire)
    }

    /// Replaces the services of deployments: the current ones, and older versions kept for unfinished flows. A service bound by the program
    /// takes precedence over a deployed service with the same name.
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

/// Collects services for a [`Registry`]. Binding a type again replaces its earlier binding. Two types with one name are a
/// [conflict](Registry::conflict).
#[derive(Default)]
pub struct RegistryBuilder {
    services: BTreeMap<String, Arc<dyn Executable>>,
    kept: BTreeMap<(String, String), Arc<dyn Executable>>,
    /// The bound types, by service name and kept version.
    types: BTreeMap<(&'static str, Option<&'static str>), (TypeId, &'static str)>,
    conflict: Option<String>,
}

impl RegistryBuilder {
    fn reserve_name<T: Handlers>(mut self, kept: Option<&'static str>) -> Self {
        let (id, name) = (TypeId::of::<T>(), type_name::<T>());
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

    /// Adds the un-keyed service `T`, whose instances `make` creates. Use this to pass in dependencies, such as a connection pool.
    #[must_use]
    pub fn bind_with<T: Handlers + crate::Service>(self, make: impl Fn() -> T + Send + Sync + 'static) -> Self {
        self.reserve_name::<T>(None).with(Arc::new(Executor::with(move |_| Ok(make()))))
    }

    /// Adds the object or workflow `T` with dependencies that are not state. `prepare` runs after
    /// each load and stores them in fields with `#[serde(skip)]`.
    ///
    /// ```
    /// # extern crate abide_sdk as abide;
    /// use std::sync::Arc;
    ///
    /// use abide::prelude::*;
    ///
    /// trait Bank: Send + Sync {
    ///     fn pay(&self, amount: i64) -> Result<(), std::io::Error>;
    /// }
    ///
    /// #[object]
    /// struct Account {
    ///     balance: i64,
    ///     #[serde(skip)]
    ///     bank: Option<Arc<dyn Bank>>,
    /// }
    ///
    /// #[handlers]
    /// impl Account {
    ///     async fn pay_out(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
    ///         let (bank, amount) = (self.bank.clone(), self.balance);
    ///         cx.run("bank", || async move { Ok(bank.ok_or(StepError::retryable("no bank"))?.pay(amount)?) }).await?;
    ///         self.balance = 0;
    ///         Ok(())
    ///     }
    /// }
    ///
    /// # struct Paper;
    /// # impl Bank for Paper {
    /// #     fn pay(&self, _: i64) -> Result<(), std::io::Error> {
    /// #         Ok(())
    /// #     }
    /// # }
    /// # fn main() {
    /// let bank: Arc<dyn Bank> = Arc::new(Paper);
    /// let registry = abide::Registry::builder()
    ///     .bind_prepared::<Account>(move |account| account.bank = Some(Arc::clone(&bank)))
    ///     .build();
    /// # assert!(registry.get("Account").is_some());
    /// # }
    /// ```
    #[must_use]
    pub fn bind_prepared<T: Handlers + crate::Keyed>(self, prepare: impl Fn(&mut T) + Send + Sync + 'static) -> Self {
        self.reserve_name::<T>(None).with(Arc::new(Executor::with(move |fields| {
            let mut instance = T::load(fields)?;
            prepare(&mut instance);
            Ok(instance)
        })))
    }

    /// Adds an erased service, replacing any service of the same name.
    #[must_use]
    pub fn with(mut self, service: Arc<dyn Executable>) -> Self {
        self.services.insert(service.descriptor().name.clone(), service);
        self
    }

    /// Keeps the earlier version `T` for the flows that started on it.
    #[must_use]
    pub fn keep<T: KeptHandlers>(self) -> Self {
        self.reserve_name::<T>(Some(T::VERSION)).keep_with(Arc::new(Executor::<T>::new()))
    }

    /// Like [`RegistryBuilder::keep`], for a type-erased service.
    #[must_use]
    pub fn keep_with(mut self, service: Arc<dyn Executable>) -> Self {
        let descriptor = service.descriptor();
        self.kept.insert((descriptor.name.clone(), descriptor.version.clone()), service);
        self
    }

    /// Builds the registry.
    #[must_use]
    pub fn build(self) -> Registry {
        let bound = Catalog { services: self.services, kept: self.kept };
        Registry(Arc::new(RegistryState {
            current: RwLock::new(Arc::new(bound.clone())),
            bound,
            revision: AtomicU64::new(0),
            conflict: self.conflict,
        }))
    }
}
