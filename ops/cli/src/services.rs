//! `abide services`: inspects and configures services.

use abide_api::{Handler, HandlerKind, NATIVE_DEPLOYMENT, RetryPolicy, Service, ServiceChange, Services};
use abide_model::protocol::EAGER_STEPS_METADATA;
use clap::{Args, Subcommand};
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::WatchArgs;
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, count, yes_no};

#[derive(Subcommand)]
pub(crate) enum ServicesCommand {
    /// List services with their kinds and handlers.
    List {
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Show a service with its handlers.
    Describe {
        /// The name of the service.
        name: String,
    },
    /// Override the options of a deployment's service.
    Configure(Configure),
}

/// The options to change. Times are durations, such as `1d` or `90s`.
#[derive(Args)]
pub(crate) struct Configure {
    /// The name of the service.
    name: String,
    /// Whether it can be called from outside.
    #[arg(long)]
    public: Option<bool>,
    /// How long results are kept.
    #[arg(long, value_name = "TIME")]
    idempotency_retention: Option<String>,
    /// How long the result and the state of a workflow are kept.
    #[arg(long, value_name = "TIME")]
    workflow_completion_retention: Option<String>,
    /// How long journals are kept.
    #[arg(long, value_name = "TIME")]
    journal_retention: Option<String>,
    /// How long an attempt may be inactive before it is asked to suspend.
    #[arg(long, value_name = "TIME")]
    inactivity_timeout: Option<String>,
    /// How long an attempt may take to suspend before it is aborted.
    #[arg(long, value_name = "TIME")]
    abort_timeout: Option<String>,
    /// Run these handlers as turns, and all others as flows. A turn has no steps, calls or sleeps.
    #[arg(long, value_name = "HANDLERS", value_delimiter = ',')]
    turns: Option<Vec<String>>,
    /// Run all handlers as flows.
    #[arg(long, conflicts_with = "turns")]
    no_turns: bool,
}

pub(crate) fn run(context: &CliContext, command: ServicesCommand) -> Result<(), CliError> {
    match command {
        ServicesCommand::List { watch } => context.show(&Path::of(["services"]), watch.watch, list),
        ServicesCommand::Describe { name } => context.show(&Path::of(["services", &name]), None, describe),
        ServicesCommand::Configure(args) => {
            let change = ServiceChange {
                public: args.public,
                idempotency_retention: args.idempotency_retention,
                workflow_completion_retention: args.workflow_completion_retention,
                journal_retention: args.journal_retention,
                inactivity_timeout: args.inactivity_timeout,
                abort_timeout: args.abort_timeout,
                turns: args.turns.or_else(|| args.no_turns.then(Vec::new)),
            };
            let path = Path::of(["services", &args.name]);
            let service = context.admin.request_with::<Service>(&Method::PATCH, &path, &change)?;
            context.output.result(&service, |style| describe(&service, style))
        }
    }
}

const LIST: &[TableColumn] = &[
    TableColumn::new("NAME"),
    TableColumn::new("KIND"),
    TableColumn::new("PUBLIC").optional(3),
    TableColumn::new("REVISION").optional(4).right(),
    TableColumn::new("DEPLOYMENT").optional(2).shrinks(10),
    TableColumn::new("HANDLERS").optional(1).shrinks(12),
];

fn list(services: &Services, style: &Style) -> String {
    table::render_or("No services yet.", LIST, services.services.iter().map(row), style)
}

fn row(service: &Service) -> Vec<TableCell> {
    let names: Vec<_> = service.handlers.iter().map(|handler| clean(&handler.name)).collect();
    vec![
        clean(&service.name).into(),
        service.kind.word().into(),
        yes_no(service.public).into(),
        service.revision.to_string().into(),
        clean(&service.deployment_id).into(),
        names.join(", ").into(),
    ]
}

const HANDLERS: &[TableColumn] = &[
    TableColumn::new("HANDLER"),
    TableColumn::new("ACCESS"),
    TableColumn::new("PUBLIC").optional(3),
    TableColumn::new("RETRIES").optional(2).shrinks(12),
    TableColumn::new("ABOUT").optional(1).shrinks(16),
];

fn describe(service: &Service, style: &Style) -> String {
    let mut out = format!("{} {}\n", service.kind.word(), style.paint(Tone::Strong, &clean(&service.name)));
    if let Some(about) = about(service.documentation.as_deref()) {
        out.push_str(&format!("  {about}\n"));
    }
    let text = |text: &Option<String>| text.as_deref().map(clean);
    let limits = &service.limits;
    let facts = [
        ("public", Some(yes_no(service.public).to_owned())),
        ("version", text(&service.version)),
        ("deployment", Some(clean(&service.deployment_id))),
        ("revision", Some(service.revision.to_string())),
        ("results are kept", Some(clean(&service.idempotency_retention))),
        ("workflows are kept", text(&service.workflow_completion_retention)),
        ("journals are kept", Some(clean(&service.journal_retention))),
        ("state is kept", text(&service.state_ttl)),
        ("rate", text(&limits.rate)),
        ("rate per key", text(&limits.key_rate)),
        ("concurrency", limits.concurrency.map(|most| most.to_string())),
        ("suspends after", Some(clean(&service.inactivity_timeout))),
        ("aborts after", Some(clean(&service.abort_timeout))),
        ("turns", handler_names(service, |handler| handler.turn)),
        ("eager steps", handler_names(service, |handler| has_eager_steps(service, handler))),
        ("retries", policy(&service.retry_policy)),
    ];
    out += &table::facts(20, facts);
    out.push_str(&format!("\n{}\n", style.paint(Tone::Strong, &count(service.handlers.len() as u64, "handler"))));
    out.push_str(&table::render(HANDLERS, service.handlers.iter().map(handler), style));
    out
}

fn handler_names(service: &Service, is_selected: impl Fn(&Handler) -> bool) -> Option<String> {
    let selected = service.handlers.iter().filter(|handler| is_selected(handler));
    let names: Vec<_> = selected.map(|handler| clean(&handler.name)).collect();
    (!names.is_empty()).then(|| names.join(", "))
}

/// A handler inherits the option from its service. Only native flows obey it.
fn has_eager_steps(service: &Service, handler: &Handler) -> bool {
    let option = handler.metadata.get(EAGER_STEPS_METADATA).or_else(|| service.metadata.get(EAGER_STEPS_METADATA));
    option.is_some_and(|value| value == "true") && !handler.turn && service.deployment_id == NATIVE_DEPLOYMENT
}

fn handler(handler: &Handler) -> Vec<TableCell> {
    vec![
        clean(&handler.name).into(),
        handler.kind.map_or_else(TableCell::default, |kind| HandlerKind::word(kind).into()),
        yes_no(handler.public).into(),
        policy(&handler.retry_policy).into(),
        about(handler.documentation.as_deref()).into(),
    ]
}

/// Returns the documentation on one line.
fn about(documentation: Option<&str>) -> Option<String> {
    Some(clean(&documentation?.split_whitespace().collect::<Vec<_>>().join(" ")))
}

/// Formats a policy as `500ms × 2 up to 1m, 70 attempts, then pause`.
fn policy(policy: &RetryPolicy) -> Option<String> {
    let mut out = policy.initial_interval.clone()?;
    if let Some(factor) = policy.exponentiation_factor {
        out.push_str(&format!(" × {factor}"));
    }
    if let Some(most) = &policy.max_interval {
        out.push_str(&format!(" up to {most}"));
    }
    match policy.max_attempts {
        Some(attempts) => {
            let then = policy.on_max_attempts.as_deref().unwrap_or_default().to_lowercase();
            out.push_str(&format!(", {attempts} attempts, then {then}"));
        }
        None => out.push_str(", unlimited attempts"),
    }
    Some(clean(&out))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use abide_api::ServiceKind;

    use super::*;

    const PLAIN: Style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };

    fn account() -> Service {
        let handler =
            |name: &str, kind| Handler { name: name.into(), kind: Some(kind), public: true, ..Handler::default() };
        Service {
            name: "Account".into(),
            kind: ServiceKind::VirtualObject,
            public: true,
            revision: 1,
            deployment_id: "dp_native".into(),
            idempotency_retention: "1d".into(),
            journal_retention: "0s".into(),
            inactivity_timeout: "1m".into(),
            abort_timeout: "10m".into(),
            retry_policy: RetryPolicy {
                initial_interval: Some("500ms".into()),
                exponentiation_factor: Some(2.0),
                max_attempts: Some(70),
                max_interval: Some("1m".into()),
                on_max_attempts: Some("Pause".into()),
            },
            handlers: vec![
                Handler {
                    documentation: Some("Adds.\nAnd tells.".into()),
                    ..handler("deposit", HandlerKind::Exclusive)
                },
                handler("balance", HandlerKind::Shared),
            ],
            ..Service::default()
        }
    }

    #[test]
    fn list_names_the_handlers() {
        assert_eq!(
            list(&Services { services: vec![account()] }, &PLAIN),
            "NAME     KIND    PUBLIC  REVISION  DEPLOYMENT  HANDLERS\n\
             Account  object  yes            1  dp_native   deposit, balance\n"
        );
        assert_eq!(list(&Services::default(), &PLAIN), "No services yet.\n");
    }

    #[test]
    fn description_shows_options_and_handlers() {
        assert_eq!(
            describe(&account(), &PLAIN),
            "object Account\n  \
               public              yes\n  \
               deployment          dp_native\n  \
               revision            1\n  \
               results are kept    1d\n  \
               journals are kept   0s\n  \
               suspends after      1m\n  \
               aborts after        10m\n  \
               retries             500ms × 2 up to 1m, 70 attempts, then pause\n\
             \n\
             2 handlers\n\
             HANDLER  ACCESS     PUBLIC  ABOUT\n\
             deposit  exclusive  yes     Adds. And tells.\n\
             balance  shared     yes\n"
        );
    }
}
