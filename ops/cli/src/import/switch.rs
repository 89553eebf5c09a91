//! Moves Restate's deployments to Abide, and replaces each of them on Restate with a stand-in.
//!
//! The metadata of the stand-ins records the progress of the import.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use abide_api::{
    Cluster, Deployment, DeploymentBody, Hold, Holds, PauseBody, ResumeBody, RuleBody, RuleLimits, ServiceChange,
};
use abide_model::command::Access;
use abide_model::id::Millis;
use serde::Deserialize;
use serde::de::IgnoredAny;
use ureq::http::Method;

use super::courier;
use super::restate::{Restate, invalid};
use super::stand_in::StandIn;
use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::clean;

const CLUSTER_METADATA: &str = "abide.cluster";
const REPLACES_METADATA: &str = "abide.replaces";
const COPIED_METADATA: &str = "abide.copied";
/// Time in which all nodes of Restate learn of a deployment.
const SPREAD_TIME: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
pub(super) struct SourceDeployment<S = SourceService> {
    pub(super) id: String,
    uri: Option<String>,
    arn: Option<String>,
    assume_role_arn: Option<String>,
    http_version: Option<String>,
    additional_headers: Option<BTreeMap<String, String>>,
    #[serde(default)]
    metadata: BTreeMap<String, String>,
    created_at: String,
    pub(super) min_protocol_version: u32,
    pub(super) max_protocol_version: u32,
    pub(super) services: Vec<S>,
}

#[derive(Deserialize)]
pub(super) struct SourceService {
    pub(super) name: String,
    pub(super) ty: String,
    deployment_id: String,
    pub(super) handlers: Vec<SourceHandler>,
    #[serde(flatten)]
    pub(super) options: SourceOptions,
}

#[derive(Deserialize)]
pub(super) struct SourceHandler {
    pub(super) name: String,
    pub(super) ty: Option<String>,
    #[serde(flatten)]
    pub(super) options: SourceOptions,
}

#[derive(Deserialize)]
pub(super) struct SourceOptions {
    pub(super) public: bool,
    pub(super) idempotency_retention: Option<String>,
    pub(super) workflow_completion_retention: Option<String>,
    pub(super) journal_retention: Option<String>,
    inactivity_timeout: Option<String>,
    abort_timeout: Option<String>,
}

/// The deployments of Restate.
#[cfg_attr(test, derive(Default))]
pub(super) struct Catalog {
    cluster_id: String,
    /// The deployments that received new invocations before the switch, oldest first, with only those services.
    pub(super) deployments: Vec<SourceDeployment>,
    stand_ins: Vec<SourceDeployment<IgnoredAny>>,
}

/// Parses a duration of Restate's admin API.
pub(super) fn millis(text: &Option<String>) -> Option<u64> {
    Some(Millis::of(humantime::parse_duration(text.as_deref()?).ok()?))
}

fn current_services(restate: &Restate) -> Result<Vec<SourceService>, CliError> {
    #[derive(Deserialize)]
    struct Services {
        services: Vec<SourceService>,
    }
    Ok(restate.get::<Services>("/services")?.services)
}

impl Catalog {
    pub(super) fn read(restate: &Restate, context: &CliContext) -> Result<Self, CliError> {
        #[derive(Deserialize)]
        struct Deployments {
            deployments: Vec<SourceDeployment<IgnoredAny>>,
        }
        let cluster_id = match context.admin.get::<Cluster>(&Path::of(["cluster"])) {
            Err(CliError::Answered { status: 404, .. }) => {
                return Err(CliError::Usage(format!("{} is not an Abide node; set --admin", context.admin.base())));
            }
            cluster => cluster?.read().cluster_id.unwrap_or_default(),
        };
        let mut stand_ins = restate.get::<Deployments>("/deployments")?.deployments;
        stand_ins.retain(|deployment| deployment.metadata.contains_key(REPLACES_METADATA));
        if stand_ins.iter().any(|stand_in| stand_in.metadata.get(CLUSTER_METADATA) != Some(&cluster_id)) {
            return Err(CliError::Local("this Restate server has begun to move into another cluster".to_owned()));
        }
        let mut names: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for SourceService { name, deployment_id, .. } in current_services(restate)? {
            let stand_in = stand_ins.iter().find(|stand_in| stand_in.id == deployment_id);
            let original = stand_in.map_or(&deployment_id, |stand_in| &stand_in.metadata[REPLACES_METADATA]);
            if name != courier::SERVICE {
                names.entry(original.clone()).or_default().push(name);
            } else if stand_in.is_none() {
                return Err(CliError::Local(format!("the import needs the name `{name}`; rename that service")));
            }
        }
        let mut deployments = Vec::new();
        for (id, names) in names {
            let mut deployment: SourceDeployment = restate.get(&format!("/deployments/{id}"))?;
            deployment.services.retain(|service| names.contains(&service.name));
            deployments.push(deployment);
        }
        deployments.sort_by(|a, b| a.created_at.cmp(&b.created_at));
        Ok(Self { cluster_id, deployments, stand_ins })
    }

    pub(super) fn is_switched(&self) -> bool {
        !self.stand_ins.is_empty()
    }

    /// Returns whether the first copy is complete, so that Abide may have changed the data.
    pub(super) fn is_copied(&self) -> bool {
        self.stand_ins.iter().any(|stand_in| stand_in.metadata.contains_key(COPIED_METADATA))
    }

    /// Returns the time of Restate, in ms, at which the last deployment had its stand-in.
    pub(super) fn switched_at(&self) -> Result<u64, CliError> {
        let courier = self.stand_ins.iter().find(|stand_in| stand_in.metadata[REPLACES_METADATA] == courier::SERVICE);
        let created_at = &courier.ok_or_else(|| invalid("the courier's deployment is missing"))?.created_at;
        Ok(Millis::from(humantime::parse_rfc3339_weak(created_at).map_err(invalid)?).0)
    }

    pub(super) fn is_stand_in(&self, deployment: &str) -> bool {
        self.stand_ins.iter().any(|stand_in| stand_in.id == deployment)
    }

    pub(super) fn stand_in_uri(&self) -> Option<&str> {
        self.stand_ins.first()?.uri.as_deref()
    }

    pub(super) fn services(&self) -> impl Iterator<Item = &SourceService> {
        self.deployments.iter().flat_map(|deployment| &deployment.services)
    }

    /// Returns the id of the deployment that has the code of `service`.
    pub(super) fn code_of(&self, service: &str) -> Option<&str> {
        let has_service = |deployment: &&SourceDeployment| deployment.services.iter().any(|it| it.name == service);
        self.deployments.iter().find(has_service).map(|deployment| deployment.id.as_str())
    }

    fn handler(&self, service: &str, handler: &str) -> Option<(&SourceService, &SourceHandler)> {
        let service = self.services().find(|it| it.name == service)?;
        Some((service, service.handlers.iter().find(|it| it.name == handler)?))
    }

    pub(super) fn journal_retention_ms(&self, service: &str, handler: &str) -> Option<u64> {
        let (service, handler) = self.handler(service, handler)?;
        millis(&handler.options.journal_retention).or_else(|| millis(&service.options.journal_retention))
    }

    pub(super) fn access(&self, service: &str, handler: &str) -> Option<Access> {
        let (_, found) = self.handler(service, handler)?;
        Some(match found.ty.as_deref() {
            Some("Exclusive") => Access::Exclusive,
            Some("Workflow") => Access::Workflow,
            _ => Access::Shared,
        })
    }

    /// Fails if Restate can start the user's code again.
    pub(super) fn check_switched(&self, restate: &Restate) -> Result<(), CliError> {
        match current_services(restate)?.iter().find(|service| !self.is_stand_in(&service.deployment_id)) {
            None => Ok(()),
            Some(SourceService { name, deployment_id, .. }) => Err(CliError::Local(clean(&format!(
                "{deployment_id} was registered on Restate during the import, so `{name}` can run on both servers; \
                 remove that deployment, compare the objects that it has changed, and import again"
            )))),
        }
    }
}

impl SourceDeployment {
    pub(super) fn address(&self) -> &str {
        self.uri.as_deref().or(self.arn.as_deref()).unwrap_or_default()
    }

    /// Registers the deployment on Abide. It replaces an earlier registration, whose code may be outdated.
    pub(super) fn register(&self, context: &CliContext, dry_run: bool) -> Result<Deployment, CliError> {
        let body = DeploymentBody {
            uri: self.uri.clone().unwrap_or_default(),
            arn: self.arn.clone(),
            assume_role_arn: self.assume_role_arn.clone(),
            additional_headers: self.additional_headers.clone(),
            metadata: Some(self.metadata.clone()),
            use_http_11: self.uri.is_some() && self.http_version.as_deref() == Some("HTTP/1.1"),
            force: Some(true),
            dry_run,
            ..DeploymentBody::default()
        };
        let registered = context.admin.request_with::<Deployment>(&Method::POST, &Path::of(["deployments"]), &body);
        let registered = registered
            .map_err(|error| CliError::Local(format!("Abide cannot register {}: {error}", clean(self.address()))))?;
        let is_missing =
            |service: &&SourceService| registered.services.iter().all(|it| it.service.name != service.name);
        if let Some(service) = self.services.iter().find(is_missing) {
            return Err(CliError::Local(clean(&format!("{} no longer has `{}`", self.address(), service.name))));
        }
        Ok(registered.read())
    }
}

/// Prepares Abide, and then stops Restate from starting code.
pub(super) fn begin(
    restate: &Restate,
    catalog: &mut Catalog,
    stand_in: &StandIn,
    context: &CliContext,
) -> Result<(), CliError> {
    for deployment in &catalog.deployments {
        deployment.register(context, false)?;
        for service in &deployment.services {
            let pause = PauseBody {
                service: service.name.clone(),
                handler: None,
                key: None,
                reason: Some(Hold::IMPORT_REASON.to_owned()),
            };
            context.admin.request_with::<IgnoredAny>(&Method::POST, &Path::of(["holds", "pause"]), &pause)?;
        }
    }
    for service in catalog.services() {
        copy_options(service, context)?;
    }
    copy_rules(restate, context)?;
    register_stand_ins(restate, catalog, stand_in, None)?;
    std::thread::sleep(SPREAD_TIME);
    *catalog = Catalog::read(restate, context)?;
    catalog.check_switched(restate)
}

/// Copies the options that an operator or Restate's own defaults have set.
fn copy_options(service: &SourceService, context: &CliContext) -> Result<(), CliError> {
    let path = Path::of(["services", &service.name]);
    let here = context.admin.get::<SourceService>(&path)?.read().options;
    let there = &service.options;
    let if_different =
        |here: &Option<String>, there: &Option<String>| there.clone().filter(|_| millis(here) != millis(there));
    let change = ServiceChange {
        public: (here.public != there.public).then_some(there.public),
        idempotency_retention: if_different(&here.idempotency_retention, &there.idempotency_retention),
        workflow_completion_retention: if_different(
            &here.workflow_completion_retention,
            &there.workflow_completion_retention,
        ),
        journal_retention: if_different(&here.journal_retention, &there.journal_retention),
        inactivity_timeout: if_different(&here.inactivity_timeout, &there.inactivity_timeout),
        abort_timeout: if_different(&here.abort_timeout, &there.abort_timeout),
        ..ServiceChange::default()
    };
    if change != ServiceChange::default() {
        context.admin.request_with::<IgnoredAny>(&Method::PATCH, &path, &change)?;
    }
    Ok(())
}

fn copy_rules(restate: &Restate, context: &CliContext) -> Result<(), CliError> {
    #[derive(Deserialize)]
    struct SourceRule {
        pattern: String,
        concurrency: Option<NonZeroU32>,
        description: Option<String>,
        disabled: bool,
    }
    let rules = restate.query("SELECT pattern, concurrency, description, disabled FROM sys_rules")?;
    let body = |SourceRule { pattern, concurrency, description, disabled }| RuleBody {
        pattern,
        limits: RuleLimits { concurrency },
        description: description.map(|mut text| {
            text.truncate(text.floor_char_boundary(abide_model::scope_rule::DESCRIPTION_BYTES_MAX));
            text
        }),
        disabled,
        ..RuleBody::default()
    };
    let bodies: Vec<_> = rules.into_iter().map(body).collect();
    context.admin.request_with::<IgnoredAny>(&Method::PUT, &Path::of(["limits", "rules"]), &bodies).map(drop)
}

pub(super) fn mark_copied(restate: &Restate, catalog: &Catalog, stand_in: &StandIn) -> Result<(), CliError> {
    register_stand_ins(restate, catalog, stand_in, Some(COPIED_METADATA))
}

fn register_stand_ins(
    restate: &Restate,
    catalog: &Catalog,
    stand_in: &StandIn,
    mark: Option<&str>,
) -> Result<(), CliError> {
    let replaced = catalog.deployments.iter().map(|deployment| deployment.id.as_str());
    for id in replaced.chain(mark.is_none().then_some(courier::SERVICE)) {
        let metadata = [(CLUSTER_METADATA, catalog.cluster_id.as_str()), (REPLACES_METADATA, id)];
        let metadata = metadata.into_iter().chain(mark.map(|name| (name, "true")));
        let body = DeploymentBody {
            uri: stand_in.uri(id),
            metadata: Some(metadata.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()),
            use_http_11: true,
            force: Some(true),
            ..DeploymentBody::default()
        };
        restate.post::<IgnoredAny>("/deployments", &body).map_err(|error| {
            CliError::Local(format!("cannot register the stand-in (check --listen and --advertise): {error}"))
        })?;
    }
    Ok(())
}

/// Returns the services that [`begin`] has paused.
pub(super) fn paused_services(context: &CliContext) -> Result<Vec<String>, CliError> {
    let holds = context.admin.get::<Holds>(&Path::of(["holds"]))?.read().holds;
    Ok(holds.into_iter().filter(Hold::is_import).map(|hold| hold.service).collect())
}

pub(super) fn resume_services(context: &CliContext) -> Result<(), CliError> {
    for service in paused_services(context)? {
        let resume = ResumeBody { service, handler: None, key: None, invocation: None };
        let path = Path::of(["holds", "resume"]).with("force", Some(true));
        context.admin.request_with::<IgnoredAny>(&Method::POST, &path, &resume)?;
    }
    Ok(())
}
