//! Registers deployments: fetches their manifests, validates them and stores them in the meta group.

mod confirmations;
mod lasting;

use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::time::Duration;

use abide_host::Refusal;
use abide_inspect::Filter;
use abide_macros::boxed;
use abide_model::command::{Access, Body, Deploy, MetaAction, MetaCommand, Undeploy};
use abide_model::effect::Answer;
use abide_model::error::{CONFLICT, UNSUPPORTED};
use abide_model::id::{DeploymentId, PartitionId};
use abide_model::protocol::{Failure, Header};
use abide_model::table::{DeploymentRow, ServiceOverrides};
use abide_remote::discovery::{Discovered, DiscoveryError, discover};
use abide_remote::function::{InvokeError, is_arn};
use abide_remote::{InvalidUri, Manifest, ManifestError, SilentHandler, resembles_require};
use abide_sdk::Registry;
use abide_sdk::service::{Kind, ServiceDescriptor};
use tokio::time::{Instant, timeout};

use self::confirmations::{CONFIRM_TIME, Confirmations};
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::deployments::{DeploymentPublisher, function_target};
use crate::request::EngineError;

/// Maximum time a registration waits for this node to publish the new services, and then again for the other nodes.
const PUBLISH_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewDeployment {
    /// For example `http://host:9080`, or the ARN of a Lambda function.
    pub uri: String,
    /// The role with which nodes invoke a Lambda function.
    pub assume_role_arn: Option<String>,
    /// Sent with every request to the deployment.
    pub headers: Vec<Header>,
    /// Whether it supports only HTTP/1.1.
    pub http1: bool,
    /// Repeats discovery for a deployment that is already registered.
    pub force: bool,
    /// Allows services to change their kind.
    pub breaking: bool,
    /// Whether its handlers receive all credential headers or none. `None` passes `authorization` and `cookie`.
    pub credentials: Option<bool>,
    pub metadata: BTreeMap<String, String>,
    /// Returns the result without storing it.
    pub dry_run: bool,
}

/// Changes to a registered deployment. `None` keeps the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeploymentChange {
    pub uri: Option<String>,
    /// An empty text removes the role.
    pub assume_role_arn: Option<String>,
    pub headers: Option<Vec<Header>>,
    pub http1: Option<bool>,
    /// See [`NewDeployment::credentials`].
    pub credentials: Option<bool>,
    /// Accepts a manifest that lacks existing services or handlers. Their invocations fail until they return.
    pub overwrite: bool,
    pub dry_run: bool,
}

/// A failure to register or change a deployment. Nothing was changed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum DeploymentError {
    /// The address or a header is invalid.
    #[error(transparent)]
    Address(#[from] InvalidUri),
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error(
        "`{service}` is {before} and would become {after}, which makes its state unreachable: set `breaking` to allow \
         this, or `overwrite` in an update"
    )]
    Kind { service: String, before: &'static str, after: &'static str },
    /// Existing invocations could not continue with the deployment's new manifest.
    #[error("{0}: existing invocations could not continue; set `overwrite` to allow this")]
    Incomplete(ManifestError),
    #[error(transparent)]
    Engine(#[from] EngineError),
}

/// The result of a registration or its dry run.
#[derive(Clone, Debug, PartialEq)]
pub struct Registered {
    pub id: String,
    pub row: DeploymentRow,
    /// Whether it was registered before.
    pub known: bool,
}

/// The revision of a stored deployment. The highest revision of a service receives its new invocations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Revision {
    Next,
    Same,
}

/// Registers, changes and removes deployments.
pub struct Deployments {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
    /// Unset on a node that does not support deployments.
    publisher: OnceLock<DeploymentPublisher>,
    confirmations: Confirmations,
}

impl Deployments {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, registry: Registry) -> Self {
        Self { router, reader, registry, publisher: OnceLock::new(), confirmations: Confirmations::default() }
    }

    /// Enables registrations. Only the first call has an effect.
    pub fn set_publisher(&self, publisher: DeploymentPublisher) {
        let _ = self.publisher.set(publisher);
    }

    #[must_use]
    pub fn list(&self) -> Vec<(String, DeploymentRow)> {
        let wanted = self.router.cluster().wanted();
        wanted.deployments.iter().map(|(id, row)| (id.clone(), row.clone())).collect()
    }

    /// Adds the current deployments of all services to a filter that needs them.
    pub(super) fn resolve(&self, filter: Filter) -> Filter {
        filter.with_deployments(|| {
            let deployed = self.registry.services().filter(|code| code.remote().is_some());
            deployed.map(|code| (code.descriptor().name.clone(), code.descriptor().version.clone())).collect()
        })
    }

    /// Returns the handlers to which this node has silent requests.
    pub(super) fn silent_handlers(&self) -> Vec<SilentHandler> {
        self.publisher.get().map(DeploymentPublisher::silent_handlers).unwrap_or_default()
    }

    pub(super) fn busy_deployments(&self) -> Vec<String> {
        self.publisher.get().map(DeploymentPublisher::busy_deployments).unwrap_or_default()
    }

    /// Returns the public key with which deployments verify requests.
    #[must_use]
    pub fn identity(&self) -> Option<String> {
        let identity = self.publisher.get()?.caller().identity?;
        Some(identity.public_key().to_owned())
    }

    /// Returns the sequence number of a deployment's registration.
    #[must_use]
    pub fn revision_of(&self, deployment: &str) -> Option<u64> {
        self.router.cluster().wanted().deployments.get(deployment).map(|row| row.revision)
    }

    /// Registers a deployment and waits until all live nodes offer its services. A known deployment changes only with
    /// `force`.
    #[boxed]
    pub async fn register(&self, new: NewDeployment) -> Result<Registered, DeploymentError> {
        let wanted = self.router.cluster().wanted();
        let uri = new.uri.trim_end_matches('/').to_owned();
        let known =
            wanted.deployments.iter().find(|(_, row)| row.uri == uri).map(|(id, row)| (id.clone(), row.clone()));
        if let Some((id, row)) = known.clone().filter(|_| !new.force) {
            // The first request may still be waiting.
            self.until_in_effect_elsewhere().await;
            return Ok(Registered { id, row, known: true });
        }
        if let Some(name) = new.metadata.keys().find(|name| resembles_require(name)) {
            let text = format!(
                "the metadata `{name}` protects nothing on a whole deployment: declare `abide.require` in the code of a \
                 service or handler"
            );
            return Err(EngineError::invalid(text).into());
        }
        let address = DeploymentRow {
            uri,
            http1: new.http1,
            headers: new.headers,
            assume_role_arn: new.assume_role_arn.unwrap_or_default(),
            ..DeploymentRow::default()
        };
        let Discovered { manifest, json, sdk } = self.discover(&address).await?;
        self.check_registration(&manifest, new.breaking)?;
        let (id, known) = match known {
            Some((id, row)) => (id, Some(row)),
            None => (new_id(&address.uri, &wanted.deployments), None),
        };
        // An operator's choice survives `force`, because Restate's tools cannot repeat it.
        let credentials = new.credentials.or_else(|| known.as_ref()?.credentials_choice());
        let mut row = DeploymentRow {
            manifest: json,
            sdk: sdk.unwrap_or_default(),
            credentials: credentials == Some(true),
            withholds_credentials: credentials == Some(false),
            revision: self.next_revision(),
            metadata: new.metadata,
            ..address
        };
        lasting::inherit(&mut row, &self.router.cluster().wanted().deployments);
        if new.dry_run {
            return Ok(Registered { id, row, known: known.is_some() });
        }
        self.deploy(id, row, known, Revision::Next).await
    }

    /// Changes a deployment and keeps its revision.
    #[boxed]
    pub async fn change(&self, id: &str, change: DeploymentChange) -> Result<Registered, DeploymentError> {
        self.update(id, change, Revision::Same).await
    }

    /// Changes a deployment and makes it the latest registration. Unlike a registration with `force`, this keeps its
    /// request options, metadata and overrides.
    #[boxed]
    pub async fn activate(&self, id: &str, change: DeploymentChange) -> Result<Registered, DeploymentError> {
        self.update(id, change, Revision::Next).await
    }

    async fn update(
        &self,
        id: &str,
        change: DeploymentChange,
        revision: Revision,
    ) -> Result<Registered, DeploymentError> {
        let before = self.deployment(id)?;
        let uri = change.uri.map_or_else(|| before.uri.clone(), |uri| uri.trim_end_matches('/').to_owned());
        let kept_role = is_arn(&uri).then(|| before.assume_role_arn.clone());
        let address = DeploymentRow {
            uri,
            http1: change.http1.unwrap_or(before.http1),
            headers: change.headers.unwrap_or_else(|| before.headers.clone()),
            assume_role_arn: change.assume_role_arn.or(kept_role).unwrap_or_default(),
            ..before.clone()
        };
        let Discovered { manifest, json, sdk } = self.discover(&address).await?;
        self.check_registration(&manifest, change.overwrite)?;
        if let (Ok(old), false) = (Manifest::parse(&before.manifest), change.overwrite) {
            manifest.replaces(&old).map_err(DeploymentError::Incomplete)?;
        }
        let mut row = DeploymentRow {
            manifest: json,
            sdk: sdk.unwrap_or_default(),
            credentials: change.credentials.unwrap_or(before.credentials),
            withholds_credentials: change.credentials.map_or(before.withholds_credentials, |pass| !pass),
            revision: if revision == Revision::Next { self.next_revision() } else { before.revision },
            ..address
        };
        lasting::inherit(&mut row, &self.router.cluster().wanted().deployments);
        if change.dry_run {
            return Ok(Registered { id: id.to_owned(), row, known: true });
        }
        self.deploy(id.to_owned(), row, Some(before), revision).await
    }

    /// Returns the revision that a dry run shows. The machine assigns the real one.
    fn next_revision(&self) -> u64 {
        self.router.cluster().wanted().deployments.values().map(|row| row.revision).max().unwrap_or(0) + 1
    }

    /// Overrides the options of a deployment's service. Options absent from `overrides` keep their values. A new
    /// registration resets all overrides except `public = false` and the retentions of results.
    ///
    /// # Errors
    /// Returns [`EngineError::UnknownService`], or [`EngineError::Refused`] for a native service, whose options are set
    /// in code.
    #[boxed]
    pub async fn configure(&self, overrides: ServiceOverrides) -> Result<(), DeploymentError> {
        let service = self.registry.get(&overrides.service);
        let service = service.ok_or_else(|| EngineError::UnknownService { service: overrides.service.clone() })?;
        let id = &service.descriptor().version;
        if self.is_bound(&overrides.service) {
            let text = format!("`{}` is a native service: set its options in its code", overrides.service);
            return Err(refused(UNSUPPORTED.0, text).into());
        }
        if overrides.workflow_completion_retention.is_some() && service.descriptor().kind != Kind::Workflow {
            tracing::warn!(
                service = overrides.service,
                "`workflow_completion_retention` has an effect only on workflows"
            );
        }
        if let Some(turns) = &overrides.turns {
            turns.names.iter().try_for_each(|name| check_turn(service.descriptor(), name))?;
        }
        let before = self.deployment(id)?;
        let mut row = before.clone();
        let known = lasting::overrides_of(&mut row, &overrides.service);
        known.public = overrides.public.or(known.public);
        known.idempotency_retention = overrides.idempotency_retention.or(known.idempotency_retention);
        known.workflow_completion_retention =
            overrides.workflow_completion_retention.or(known.workflow_completion_retention);
        known.journal_retention = overrides.journal_retention.or(known.journal_retention);
        known.inactivity_timeout = overrides.inactivity_timeout.or(known.inactivity_timeout);
        known.abort_timeout = overrides.abort_timeout.or(known.abort_timeout);
        known.turns = overrides.turns.or(known.turns.take());
        self.deploy(id.clone(), row, Some(before), Revision::Same).await.map(drop)
    }

    fn deployment(&self, id: &str) -> Result<DeploymentRow, EngineError> {
        let found = self.router.cluster().wanted().deployments.get(id).cloned();
        found.ok_or_else(|| refused(404, format!("The requested deployment '{id}' does not exist")))
    }

    async fn discover(&self, address: &DeploymentRow) -> Result<Discovered, DeploymentError> {
        let Some(publisher) = self.publisher.get() else {
            return Err(refused(UNSUPPORTED.0, "this node does not support deployments").into());
        };
        self.check_function(publisher, address)?;
        Ok(discover(&publisher.endpoint(address, None)?).await?)
    }

    /// Checks the ARN and the role of a deployment, if it has any.
    fn check_function(&self, publisher: &DeploymentPublisher, address: &DeploymentRow) -> Result<(), EngineError> {
        let Some(target) = function_target(address, None) else {
            if address.assume_role_arn.is_empty() {
                return Ok(());
            }
            return Err(EngineError::invalid("`assume_role_arn` needs the ARN of a Lambda function, not a URL"));
        };
        let invoker = publisher.caller().functions;
        let invoker = invoker.ok_or_else(|| refused(UNSUPPORTED.0, InvokeError::Unsupported.to_string()))?;
        invoker.check(&target).map_err(|error| EngineError::invalid(error.to_string()))
    }

    /// Stores the deployment in the meta group and waits until all live nodes have applied it.
    async fn deploy(
        &self,
        id: String,
        row: DeploymentRow,
        before: Option<DeploymentRow>,
        revision: Revision,
    ) -> Result<Registered, DeploymentError> {
        let known = before.is_some();
        let edition = |row: &DeploymentRow| (row.revision, row.changes);
        let before = before.as_ref().map_or((0, 0), edition);
        let after = (revision == Revision::Same).then_some(before.1);
        self.propose_meta(MetaAction::Deploy(Deploy { id: id.clone(), row: Some(row), after })).await?;
        let row = self.until(|rows| rows.get(&id).filter(|row| edition(row) > before).cloned()).await;
        let row = row.ok_or_else(|| {
            refused(CONFLICT.0, "the change is stored, but this node has not applied it yet: check again later")
        })?;
        self.until_in_effect_elsewhere().await;
        Ok(Registered { id, row, known })
    }

    /// Removes a deployment. Flows that are pinned to it wait until it is registered again.
    #[boxed]
    pub async fn unregister(&self, id: &str) -> Result<(), DeploymentError> {
        let wanted = self.router.cluster().wanted();
        for (successor, row) in lasting::successors(id, &wanted.deployments) {
            let before = wanted.deployments.get(&successor).cloned();
            self.deploy(successor, row, before, Revision::Same).await?;
        }
        self.propose_meta(MetaAction::Undeploy(Undeploy { id: id.to_owned() })).await?;
        self.until(|rows| (!rows.contains_key(id)).then_some(())).await;
        self.until_in_effect_elsewhere().await;
        Ok(())
    }

    /// Waits until this node offers the services of all registrations that returned before this call. A request for an
    /// unknown service must call this first, because a registration does not wait for a node that is unreachable.
    ///
    /// # Errors
    /// Fails if this node still lags behind another one after one or two seconds. A missing quorum is no error.
    #[boxed]
    pub async fn confirm(&self) -> Result<(), EngineError> {
        let cluster = self.router.cluster();
        if cluster.contacts().is_empty() {
            return Ok(());
        }
        let confirm = async {
            let has_read = self.reader.read_local(PartitionId::META, |_| Ok(())).await.is_ok();
            has_read && cluster.until_published_here(Instant::now() + CONFIRM_TIME).await
        };
        let is_current = self.confirmations.share(confirm).await || !cluster.lags_in_meta();
        if is_current { Ok(()) } else { Err(Refusal::NotLeader.into()) }
    }

    /// Waits until the other live nodes have this node's deployments, for at most [`PUBLISH_TIME`].
    async fn until_in_effect_elsewhere(&self) {
        if !self.router.cluster().until_published_elsewhere(Instant::now() + PUBLISH_TIME).await {
            tracing::warn!("a node lags behind the latest change of deployments; see `abide cluster status`");
        }
    }

    /// Checks the manifest for conflicts with existing services.
    fn check_registration(&self, manifest: &Manifest, breaking: bool) -> Result<(), DeploymentError> {
        for (name, kind, _) in manifest.services() {
            if self.is_bound(name) {
                let text = format!("`{name}` is already a native service of this node: rename one of them");
                return Err(refused(CONFLICT.0, text).into());
            }
            let before = self.registry.get(name).map(|known| known.descriptor().kind);
            if let Some(before) = before.filter(|before| *before != kind && !breaking) {
                let before = word(before);
                let after = word(kind);
                return Err(DeploymentError::Kind { service: name.to_owned(), before, after });
            }
        }
        Ok(())
    }

    /// Returns whether `name` is a native service.
    fn is_bound(&self, name: &str) -> bool {
        self.registry.bound().any(|bound| bound.descriptor().names().any(|known| known == name))
    }

    async fn propose_meta(&self, action: MetaAction) -> Result<(), EngineError> {
        match self.router.propose_in(PartitionId::META, Body::Meta(MetaCommand::new(action))).await? {
            Answer::Refused(failure) => Err(EngineError::Refused(Refusal::Invalid(failure))),
            _ => Ok(()),
        }
    }

    /// Waits until `found` matches this node's deployments, for at most [`PUBLISH_TIME`].
    async fn until<T>(&self, found: impl Fn(&BTreeMap<String, DeploymentRow>) -> Option<T>) -> Option<T> {
        let mut changes = self.router.cluster().changes();
        let wait = async {
            loop {
                if let Some(found) = found(&self.router.cluster().wanted().deployments) {
                    return Some(found);
                }
                if changes.changed().await.is_err() {
                    return None;
                }
            }
        };
        timeout(PUBLISH_TIME, wait).await.ok().flatten()
    }
}

/// Checks that the handler `name` exists and can be a turn.
fn check_turn(service: &ServiceDescriptor, name: &str) -> Result<(), EngineError> {
    let reason = match service.handlers.iter().find(|handler| handler.name == name) {
        None => "there is no such handler",
        Some(handler) if handler.access == Access::Workflow => "it runs a workflow",
        Some(_) => return Ok(()),
    };
    Err(EngineError::invalid(format!("`{}/{name}` cannot be a turn: {reason}", service.name)))
}

/// Returns an unused deployment id. A deployment that moved keeps the id derived from its first address.
fn new_id(uri: &str, known: &BTreeMap<String, DeploymentRow>) -> String {
    let mut id = DeploymentId::of(uri).to_string();
    while known.contains_key(&id) {
        id = DeploymentId::of(&id).to_string();
    }
    id
}

fn word(kind: Kind) -> &'static str {
    match kind {
        Kind::Service => "a service",
        Kind::Object => "an object",
        Kind::Workflow => "a workflow",
    }
}

fn refused(code: u16, text: impl Into<String>) -> EngineError {
    EngineError::Refused(Refusal::Invalid(Failure::new(u32::from(code), text)))
}
