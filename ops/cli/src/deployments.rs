//! `abide deployments`: services in any language that run elsewhere.

use std::time::Duration;

use abide_api::{DeployedService, Deployment, DeploymentBody, DeploymentChange, Deployments, Status};
use clap::{Args, Subcommand};
use ureq::http::{Method, StatusCode};

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::invocations::matching;
use crate::paging::WatchArgs;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean};

/// The polling interval while a deployment drains.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Subcommand)]
pub(crate) enum DeploymentsCommand {
    /// Register a deployment. Shows the changes and asks for confirmation.
    Register(Register),
    /// List deployments with their addresses and services, newest first.
    List {
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Show the details of a deployment.
    Describe {
        /// The deployment id.
        id: String,
    },
    /// Change a deployment's address or request options, or switch back to it.
    Update(Update),
    /// Remove a deployment.
    Remove {
        /// The deployment id.
        id: String,
        /// Remove it even if it receives new invocations. Flows that started on it wait until it is registered again.
        #[arg(long)]
        force: bool,
        /// Wait until all invocations that started on it have ended.
        #[arg(long, conflicts_with = "force")]
        wait: bool,
    },
}

/// The options of `deployments register`.
#[derive(Args)]
pub(crate) struct Register {
    /// The address: http://HOST:PORT, or the ARN of a version of an AWS Lambda function.
    uri: String,
    /// The role that nodes assume to invoke the Lambda function.
    #[arg(long, value_name = "ARN")]
    assume_role_arn: Option<String>,
    /// A header to send with every request to the deployment. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// Use HTTP/1.1 instead of HTTP/2.
    #[arg(long)]
    use_http_11: bool,
    /// Discover the services of a registered deployment again.
    #[arg(long)]
    force: bool,
    /// Allow services to change their kind.
    #[arg(long)]
    breaking: bool,
    /// Pass `proxy-authorization` to its handlers as well as `authorization` and `cookie`. All are stored with the
    /// request.
    #[arg(long)]
    credentials: bool,
    /// Remove `authorization` and `cookie` from requests to its handlers.
    #[arg(long, conflicts_with = "credentials")]
    no_credentials: bool,
}

/// The options of `deployments update`.
#[derive(Args)]
pub(crate) struct Update {
    /// The deployment id.
    id: String,
    /// The new address or ARN.
    #[arg(long)]
    uri: Option<String>,
    /// The role that nodes assume to invoke the Lambda function. An empty value removes it.
    #[arg(long, value_name = "ARN")]
    assume_role_arn: Option<String>,
    /// A header to send with every request to the deployment. Replaces all existing headers. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    header: Vec<(String, String)>,
    /// Whether to use HTTP/1.1 instead of HTTP/2.
    #[arg(long)]
    use_http_11: Option<bool>,
    /// Whether to pass the headers `authorization`, `proxy-authorization` and `cookie` to its handlers.
    #[arg(long)]
    credentials: Option<bool>,
    /// Allow the deployment to drop services and handlers. Invocations that need them fail until they return.
    #[arg(long)]
    overwrite: bool,
    /// Send new invocations of its services to this deployment again.
    #[arg(long)]
    activate: bool,
}

fn pair(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(name, _)| !name.is_empty());
    pair.map(|(name, value)| (name.to_owned(), value.to_owned())).ok_or_else(|| "expected NAME=VALUE".to_owned())
}

pub(crate) fn run(context: &CliContext, command: DeploymentsCommand) -> Result<(), CliError> {
    match command {
        DeploymentsCommand::Register(register) => {
            let path = Path::of(["deployments"]);
            let body = DeploymentBody {
                uri: register.uri,
                arn: None,
                assume_role_arn: register.assume_role_arn,
                additional_headers: Some(register.header.into_iter().collect()),
                metadata: None,
                use_http_11: register.use_http_11,
                force: Some(register.force),
                breaking: register.breaking,
                credentials: (register.credentials || register.no_credentials).then_some(register.credentials),
                dry_run: true,
            };
            let found = context.admin.request_with::<Deployment>(&Method::POST, &path, &body)?;
            if found.created_at.is_some() {
                return context.output.result(&found, |_| already_registered(&found));
            }
            context.output.note(preview(&found, &context.output.style()).trim_end());
            context.output.confirm("Register these services?")?;
            let body = DeploymentBody { dry_run: false, ..body };
            let made = context.admin.request_with::<Deployment>(&Method::POST, &path, &body)?;
            context.output.result(&made, |_| format!("registered as {}\n", clean(&made.id)))
        }
        DeploymentsCommand::List { watch } => context.show(&Path::of(["deployments"]), watch.watch, list),
        DeploymentsCommand::Describe { id } => context.show(&Path::of(["deployments", &id]), None, describe),
        DeploymentsCommand::Update(update) => {
            let path = Path::of(["deployments", &update.id]);
            let body = DeploymentChange {
                uri: update.uri,
                arn: None,
                assume_role_arn: update.assume_role_arn,
                additional_headers: (!update.header.is_empty()).then(|| update.header.into_iter().collect()),
                use_http_11: update.use_http_11,
                credentials: update.credentials,
                overwrite: update.overwrite,
                activate: update.activate,
                dry_run: true,
            };
            let found = context.admin.request_with::<Deployment>(&Method::PATCH, &path, &body)?;
            context.output.note(preview(&found, &context.output.style()).trim_end());
            context.output.confirm("Apply this change?")?;
            let body = DeploymentChange { dry_run: false, ..body };
            let made = context.admin.request_with::<Deployment>(&Method::PATCH, &path, &body)?;
            context.output.result(&made, |_| format!("changed {}\n", clean(&made.id)))
        }
        DeploymentsCommand::Remove { id, force, wait } => {
            context.output.confirm(&format!("Remove the deployment {}?", clean(&id)))?;
            if wait {
                remove_when_unused(context, &id)?;
            } else {
                let path = Path::of(["deployments", &id]).with("force", force.then_some(true));
                context.admin.send(&Method::DELETE, &path)?.success()?;
            }
            context.output.result(&serde_json::json!({ "removed": id }), |_| "removed\n".to_owned())
        }
    }
}

/// Repeats a refused removal, because only the nodes know of a flow whose first request is unanswered.
fn remove_when_unused(context: &CliContext, id: &str) -> Result<(), CliError> {
    let path = Path::of(["deployments", id]);
    let is_current = || -> Result<bool, CliError> {
        let services = context.admin.get::<Deployment>(&path)?.read().services;
        Ok(services.iter().any(|service| service.current.as_deref() == Some(id)))
    };
    let mut is_noted = false;
    loop {
        drain(context, id)?;
        let answer = context.admin.send(&Method::DELETE, &path)?;
        if answer.status != StatusCode::CONFLICT.as_u16() || is_current()? {
            return answer.success().map(drop);
        }
        if !std::mem::replace(&mut is_noted, true) {
            context.output.note("waiting for requests to this deployment that are in flight");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until all invocations that started on a deployment have ended.
fn drain(context: &CliContext, id: &str) -> Result<(), CliError> {
    let open: Vec<_> = Status::ALL.iter().filter(|it| **it != Status::Completed).map(|it| it.word()).collect();
    let filter = format!("version={id} status={}", open.join(","));
    let mut last_note = String::new();
    while let Some(first) = matching(context, &filter, Some(1)).next().transpose()? {
        let now = format!("waiting for invocations that started on this deployment, such as {}", clean(&first.id));
        if now != last_note {
            context.output.note(&now);
            last_note = now;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// Renders the effect of the registration on each service.
fn preview(found: &Deployment, style: &Style) -> String {
    let change = |service: &DeployedService| match service.current.as_deref() {
        None => "new".to_owned(),
        Some(current) if current == found.id => "updated".to_owned(),
        Some(current) => format!("replaces {}", clean(current)),
    };
    let mut out = format!("{}\n", style.paint(Tone::Strong, &clean(&found.uri)));
    for service in &found.services {
        let handlers: Vec<_> = service.service.handlers.iter().map(|it| clean(&it.name)).collect();
        let kind = service.service.kind.word();
        let name = clean(&service.service.name);
        out.push_str(&format!("  {kind} {name}: {} ({})\n", change(service), handlers.join(", ")));
    }
    out + &notices(found)
}

fn already_registered(found: &Deployment) -> String {
    let id = clean(&found.id);
    format!("already registered as {id}; use --force to discover its services again\n{}", notices(found))
}

fn notices(found: &Deployment) -> String {
    found.info.iter().map(|notice| clean(&notice.message) + "\n").collect()
}

const LIST: &[TableColumn] = &[
    TableColumn::new("ID"),
    TableColumn::new("URI").shrinks(20),
    TableColumn::new("SDK").optional(3).shrinks(12),
    TableColumn::new("CREATED").optional(2),
    TableColumn::new("SERVICES").optional(1).shrinks(12),
];

fn list(found: &Deployments, style: &Style) -> String {
    let identity = found.identity.as_deref().map(|key| format!("Requests to deployments are signed: {}\n", clean(key)));
    let identity = identity.unwrap_or_default();
    let row = |deployment: &Deployment| -> Vec<TableCell> {
        let names = deployment.services.iter().map(|service| match service.current.as_deref() {
            Some(current) if current == deployment.id => clean(&service.service.name),
            _ => format!("({})", clean(&service.service.name)),
        });
        vec![
            clean(&deployment.id).into(),
            clean(&deployment.uri).into(),
            deployment.sdk_version.as_deref().map(clean).into(),
            deployment.created_at.map(|at| style.time(at)).into(),
            names.collect::<Vec<_>>().join(", ").into(),
        ]
    };
    table::render_or("No deployments are registered.", LIST, found.deployments.iter().map(row), style) + &identity
}

fn describe(found: &Deployment, style: &Style) -> String {
    let mut out = format!("deployment {}\n", style.paint(Tone::Strong, &clean(&found.id)));
    let protocol = format!("{} to {}, {}", found.min_protocol_version, found.max_protocol_version, found.protocol_type);
    let facts = [
        ("address", Some(clean(&found.uri))),
        ("role", found.assume_role_arn.as_deref().map(clean)),
        ("compression", found.compression.as_deref().map(clean)),
        ("HTTP", Some(clean(&found.http_version))),
        ("service protocol", Some(clean(&protocol))),
        ("SDK", found.sdk_version.as_deref().map(clean)),
        ("created", found.created_at.map(|at| style.time(at))),
    ];
    out += &table::facts(20, facts);
    for service in &found.services {
        let handlers: Vec<_> = service.service.handlers.iter().map(|it| clean(&it.name)).collect();
        let elsewhere = service.current.as_deref().filter(|current| *current != found.id);
        let elsewhere = elsewhere.map(|current| format!("; new invocations run in {}", clean(current)));
        let kind = service.service.kind.word();
        let name = clean(&service.service.name);
        out.push_str(&format!("  {kind} {name}: {}{}\n", handlers.join(", "), elsewhere.unwrap_or_default()));
    }
    out
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use abide_api::{DeploymentNotice, Handler, Service, ServiceKind};

    use super::*;

    const PLAIN: Style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };

    fn cart(current: Option<&str>) -> Deployment {
        let handler = |name: &str| Handler { name: name.into(), ..Handler::default() };
        let kind = ServiceKind::VirtualObject;
        let handlers = vec![handler("add"), handler("show")];
        let service = Service { name: "Cart".into(), kind, handlers, ..Service::default() };
        let service = DeployedService { service, current: current.map(Into::into) };
        Deployment {
            id: "dp_2".into(),
            uri: "http://cart:9080".into(),
            services: vec![service],
            ..Deployment::default()
        }
    }

    #[test]
    fn preview_shows_the_effect_on_each_service() {
        for (current, expected) in [(None, "new"), (Some("dp_2"), "updated"), (Some("dp_1"), "replaces dp_1")] {
            let expected = format!("http://cart:9080\n  object Cart: {expected} (add, show)\n");
            assert_eq!(preview(&cart(current), &PLAIN), expected);
        }
    }

    #[test]
    fn repeated_registration_prints_its_notices() {
        let info = vec![DeploymentNotice { message: "Warning: calls go to dp_3.".into() }];
        let text = already_registered(&Deployment { info, ..cart(Some("dp_3")) });
        assert!(text.starts_with("already registered as dp_2;") && text.ends_with("\nWarning: calls go to dp_3.\n"));
    }

    #[test]
    fn list_marks_superseded_services() {
        let deployments = vec![cart(Some("dp_2")), Deployment { id: "dp_1".into(), ..cart(Some("dp_2")) }];
        assert_eq!(
            list(&Deployments { deployments, identity: Some("publickeyv1_x".into()) }, &PLAIN),
            "ID    URI               SERVICES\n\
             dp_2  http://cart:9080  Cart\n\
             dp_1  http://cart:9080  (Cart)\n\
             Requests to deployments are signed: publickeyv1_x\n"
        );
    }
}
