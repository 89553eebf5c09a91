//! Builds the services of deployments from the meta tables, and rebuilds them when the tables change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use abide_model::table::DeploymentRow;
use abide_placement::Wanted;
use abide_remote::function::{FunctionTarget, is_arn};
use abide_remote::{CallerSettings, Defaults, Endpoint, InvalidUri, Manifest, SilentHandler};
use abide_sdk::Registry;
use abide_sdk::host::Executable;

/// Publishes deployments in the node's registry. Clones share it.
#[derive(Clone)]
pub struct DeploymentPublisher(Arc<PublisherInner>);

struct PublisherInner {
    registry: Registry,
    caller: CallerSettings,
    /// Options for services that do not set their own.
    defaults: Defaults,
    /// Published deployments by id.
    known: Mutex<BTreeMap<String, PublishedDeployment>>,
    /// Includes the endpoints of replaced deployments, for as long as attempts use them.
    endpoints: Mutex<Vec<PublishedEndpoint>>,
}

#[derive(Clone)]
struct PublishedEndpoint {
    deployment: String,
    endpoint: Weak<Endpoint>,
}

struct PublishedDeployment {
    edition: Edition,
    services: Vec<Arc<dyn Executable>>,
}

/// The services of a deployment are rebuilt when either value changes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Edition {
    /// The number of its registration.
    revision: u64,
    /// The count of later changes.
    changes: u64,
}

impl DeploymentPublisher {
    #[must_use]
    pub fn new(registry: Registry, caller: CallerSettings, defaults: Defaults) -> Self {
        Self(Arc::new(PublisherInner {
            registry,
            caller,
            defaults,
            known: Mutex::default(),
            endpoints: Mutex::default(),
        }))
    }

    /// Returns the client for requests to deployments.
    pub(crate) fn caller(&self) -> CallerSettings {
        self.0.caller.clone()
    }

    /// Creates the endpoint of `row`. Discovery has no `manifest` yet.
    pub(crate) fn endpoint(&self, row: &DeploymentRow, manifest: Option<&Manifest>) -> Result<Endpoint, InvalidUri> {
        match function_target(row, manifest) {
            Some(target) => Endpoint::function(target, &row.headers, self.caller()),
            None => Endpoint::new(&row.uri, row.http1, &row.headers, self.caller()),
        }
    }

    pub(crate) fn silent_handlers(&self) -> Vec<SilentHandler> {
        let endpoints = self.0.endpoints.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let endpoints = endpoints.iter().filter_map(|published| published.endpoint.upgrade());
        SilentHandler::merge_all(endpoints.flat_map(|endpoint| endpoint.silent_handlers()))
    }

    /// Returns the ids of the deployments on which this node runs attempts.
    pub(crate) fn busy_deployments(&self) -> Vec<String> {
        let endpoints = self.0.endpoints.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let is_busy = |published: &PublishedEndpoint| published.endpoint.upgrade().is_some_and(|it| it.runs_attempts());
        endpoints.into_iter().filter(is_busy).map(|published| published.deployment).collect()
    }

    /// Updates the registry from `wanted`. If two deployments offer a service, the later registration is current. Flows
    /// that started on the earlier one finish there. Returns whether the registry has changed.
    pub(crate) fn publish(&self, wanted: &Wanted) -> bool {
        self.0.caller.rules.set(&wanted.scope_rules);
        let mut known = self.0.known.lock().unwrap_or_else(PoisonError::into_inner);
        let edition = |row: &DeploymentRow| Edition { revision: row.revision, changes: row.changes };
        let now = wanted.deployments.iter().map(|(id, row)| (id, edition(row)));
        if known.iter().map(|(id, known)| (id, known.edition)).eq(now) {
            return false;
        }
        self.0.endpoints.lock().unwrap_or_else(PoisonError::into_inner).retain(|it| it.endpoint.strong_count() > 0);
        known.retain(|id, known| wanted.deployments.get(id).is_some_and(|row| edition(row) == known.edition));
        for (id, row) in &wanted.deployments {
            known
                .entry(id.clone())
                .or_insert_with(|| PublishedDeployment { edition: edition(row), services: self.services(id, row) });
        }
        let mut by_revision: Vec<_> = known.values().collect();
        by_revision.sort_by_key(|known| std::cmp::Reverse(known.edition));
        let mut names = BTreeSet::new();
        let services = by_revision.into_iter().flat_map(|known| known.services.iter().cloned());
        let (current, older): (Vec<_>, Vec<_>) =
            services.partition(|service| names.insert(service.descriptor().name.clone()));
        self.0.registry.deploy(current, older);
        self.0.caller.rules.count_deploy();
        true
    }

    fn services(&self, id: &str, row: &DeploymentRow) -> Vec<Arc<dyn Executable>> {
        let made = || {
            let mut manifest = Manifest::parse(&row.manifest).map_err(|error| error.to_string())?;
            manifest.apply_overrides(&row.overrides);
            manifest.edition = (row.revision << 32) | row.changes;
            let endpoint = self.endpoint(row, Some(&manifest));
            let endpoint = Arc::new(endpoint.map_err(|error| error.to_string())?);
            let published = PublishedEndpoint { deployment: id.to_owned(), endpoint: Arc::downgrade(&endpoint) };
            self.0.endpoints.lock().unwrap_or_else(PoisonError::into_inner).push(published);
            let credentials = row.credentials_choice();
            let defaults = self.0.defaults;
            Ok::<_, String>(abide_remote::services(id, &manifest, credentials, defaults, &endpoint))
        };
        made().unwrap_or_else(|reason| {
            tracing::error!(deployment = id, reason, "the services of a deployment cannot be used; register it again");
            Vec::new()
        })
    }
}

/// Returns the Lambda function of `row`, unless it has a URL.
pub(crate) fn function_target(row: &DeploymentRow, manifest: Option<&Manifest>) -> Option<FunctionTarget> {
    is_arn(&row.uri).then(|| FunctionTarget {
        arn: row.uri.clone(),
        role: Some(row.assume_role_arn.clone()).filter(|role| !role.is_empty()),
        compresses: manifest.is_some_and(Manifest::offers_compression),
    })
}
