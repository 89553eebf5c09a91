//! The `abide` command, which inspects and controls a cluster through the admin API.
//!
//! It creates certificates locally, and can create, read and restore snapshots without a running node. `abide serve`
//! runs a node without native handlers.

mod api;
mod audit;
mod backup_keys;
mod call;
mod cluster;
mod context;
mod credentials;
mod deadletters;
mod deployments;
mod editor;
mod erase;
mod error;
mod feeds;
mod holds;
mod import;
mod indexes;
mod invocations;
mod kafka_clusters;
mod limits;
#[cfg(test)]
mod manual;
mod monitoring;
mod output;
mod paging;
mod parallel;
mod projections;
mod quotas;
mod ranges;
mod restore;
mod schedules;
mod services;
mod snapshots;
mod sql;
mod state;
mod status;
mod store;
mod subscriptions;
mod table;
mod target;
mod text;
mod tokens;
mod transaction;

use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, CommandFactory, FromArgMatches as _, Parser, Subcommand};
use clap_complete::Shell;

use crate::api::{HttpClient, ListenerKind};
use crate::context::CliContext;
use crate::credentials::{CredentialArgs, Credentials, login};
use crate::error::CliError;
use crate::output::Console;

const EXIT_CODES: &str = "\
Exit codes:
  0    success
  1    the operation failed completely or in part
  2    invalid command line or value (400)
  3    not found (404)
  4    conflict with the current state (409, 410, 422, 425), or there is no result yet
  5    the server cannot be reached
  130  confirmation declined";

const GLOBAL_HEADING: &str = "Global options";
const INGRESS_DEFAULT: &str = "http://127.0.0.1:8080";

/// Inspect and control an Abide node or cluster.
#[derive(Parser)]
#[command(name = "abide", version = abide::VERSION, after_help = EXIT_CODES, propagate_version = false)]
struct Cli {
    #[command(flatten)]
    global: Global,
    #[command(subcommand)]
    command: CliCommand,
}

/// Removes the comment from a list of addresses. Clap has split the list, and the comment too if it has commas.
fn addresses(parts: &[String]) -> Vec<String> {
    abide_api::input::without_comment(&parts.join(",")).split(',').map(str::to_owned).collect()
}

#[derive(Args)]
struct Global {
    /// Address of the admin API. With several, separated by commas, the first that responds is used.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "ABIDE_ADMIN", hide_env_values = true, default_value = "http://127.0.0.1:9070", value_name = "URL", value_delimiter = ',')]
    admin: Vec<String>,
    /// Address of the ingress, or several. Only `call`, `attach` and `output` use it.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, env = "ABIDE_INGRESS", hide_env_values = true, default_value = INGRESS_DEFAULT, value_name = "URL", value_delimiter = ',')]
    ingress: Vec<String>,
    #[command(flatten)]
    credentials: CredentialArgs,
    /// The timeout of each request.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING, default_value = "30s", value_name = "TIME", value_parser = abide_api::input::duration)]
    request_timeout: Duration,
    /// Print one JSON document instead of text (with --watch, one line each time).
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    json: bool,
    /// Skip confirmation prompts.
    #[arg(short, long, global = true, help_heading = GLOBAL_HEADING)]
    yes: bool,
    /// Show dates instead of `3m ago`.
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    absolute: bool,
}

#[derive(Subcommand)]
enum CliCommand {
    /// Show health, problems, and the rate, errors, duration and backlog of handlers.
    Status,
    /// Manage nodes, partitions and leaders.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Inspect and configure services.
    #[command(subcommand, visible_alias = "svc")]
    Services(services::ServicesCommand),
    /// Manage deployments, which run services in other processes and languages.
    #[command(subcommand, visible_alias = "dp")]
    Deployments(deployments::DeploymentsCommand),
    /// Inspect and control invocations.
    #[command(subcommand, visible_alias = "inv")]
    Invocations(invocations::InvocationsCommand),
    /// Call a handler once, or once for each line of a JSON Lines file.
    Call(call::CallArgs),
    /// Pause a service, a handler or a key. Calls get 503, and stored work waits.
    Pause(holds::PauseArgs),
    /// End all pauses, quarantines and holds on stuck code within a scope.
    Resume(holds::ResumeArgs),
    /// List paused, quarantined and stuck code, and the calls that block threads.
    Holds,
    /// Manage schedules.
    #[command(subcommand, visible_alias = "sched")]
    Schedules(schedules::SchedulesCommand),
    /// Manage the Kafka clusters that subscriptions read from.
    #[command(subcommand)]
    KafkaClusters(kafka_clusters::KafkaClustersCommand),
    /// Manage the subscriptions of handlers to Kafka topics.
    #[command(subcommand)]
    Subscriptions(subscriptions::SubscriptionsCommand),
    /// Read and edit the state of objects.
    #[command(subcommand)]
    State(state::StateCommand),
    /// Manage indexes, and find objects by their fields.
    #[command(subcommand)]
    Indexes(indexes::IndexesCommand),
    /// Manage and read the feeds of changed objects.
    #[command(subcommand)]
    Feeds(feeds::FeedsCommand),
    /// Check and reset the projections into Postgres.
    #[command(subcommand)]
    Projections(projections::ProjectionsCommand),
    /// Move services and their data from Restate.
    #[command(subcommand)]
    Import(import::ImportSubcommand),
    /// Permanently erase a key or a key prefix, with its history and pending messages.
    Erase(erase::EraseArgs),
    /// Run a read-only SQL query over invocations, state and the cluster.
    Sql(sql::SqlCommand),
    /// Manage one-way invocations that failed permanently.
    #[command(subcommand, visible_alias = "dl")]
    Deadletters(deadletters::LettersCommand),
    /// Inspect cluster-wide limits, release permits, and set the rules of scopes.
    #[command(subcommand)]
    Limits(limits::LimitsCommand),
    /// Create, list and revoke access tokens.
    #[command(subcommand)]
    Tokens(tokens::TokensCommand),
    /// Show the audit log: changes, reads of payloads and refusals, newest first.
    Audit(audit::AuditArgs),
    /// Limit the requests and stored bytes of tokens and services.
    #[command(subcommand)]
    Quotas(quotas::QuotasCommand),
    /// Create, list, verify and restore snapshots, with or without a running node.
    #[command(subcommand)]
    Snapshot(snapshots::SnapshotCommand),
    /// Check a token and store it for the addresses in --admin and --ingress.
    ///
    /// The token comes from --token, --token-file, their variables or standard input. The authorities of --ca are
    /// stored with it.
    Login,
    /// Remove the stored token of the addresses in --admin. The token stays valid.
    Logout {
        /// Remove the tokens of all addresses.
        #[arg(long)]
        all: bool,
    },
    /// Run a node that gets all its services from deployments.
    #[command(disable_help_flag = true)]
    Serve {
        /// Settings of the node; `--help` explains them.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "SETTINGS")]
        settings: Vec<OsString>,
    },
    /// Print the Prometheus rules or a Grafana dashboard. It needs no running node.
    #[command(subcommand)]
    Monitoring(monitoring::MonitoringCommand),
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: Shell,
    },
}

/// Runs the command line of this process and prints the result.
///
/// Exits the process directly on a usage error (2), and after printing the help or the version (0).
pub fn main() -> ExitCode {
    let matches = Cli::command().get_matches();
    let Cli { global, command } = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let CliCommand::Serve { settings } = command {
        return serve([listener_flags(&matches), settings].concat());
    }
    let output = Console::new(global.json, global.yes, global.absolute);
    let Err(error) = run(global, command) else { return ExitCode::SUCCESS };
    // `Partly` and `Shown` have already printed their document.
    if output.is_json() && !matches!(error, CliError::Partly { .. } | CliError::Shown { .. }) {
        // `--json` always prints a document. If standard output is closed, the exit code still reports the failure.
        let _ = output.write(&format!("{:#}\n", error.json()));
    }
    output.note(&text::printable(&format!("abide: {error}")));
    if matches!(error, CliError::Answered { status: 401, .. }) {
        output.note("Run `abide login`, or pass a token with --token-file or ABIDE_TOKEN.");
    }
    if let Some(page) = error.manual_page() {
        output.note(&format!("Manual: {page}"));
    }
    ExitCode::from(error.exit() as u8)
}

fn run(global: Global, command: CliCommand) -> Result<(), CliError> {
    let output = Console::new(global.json, global.yes, global.absolute);
    // Local commands need no client.
    if let CliCommand::Cluster(cluster::ClusterCommand::Certs(command)) = &command {
        return cluster::certs::run(&output, command);
    }
    if let CliCommand::Completions { shell } = command {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut Cli::command(), "abide", &mut script);
        return output.write(&String::from_utf8_lossy(&script));
    }
    // These commands replay backups in `TMPDIR`, or in the folder that they restore.
    if matches!(command, CliCommand::State(_) | CliCommand::Snapshot(_) | CliCommand::Cluster(_)) {
        output::clean_up_on_signals()?;
    }
    let credentials = Credentials::load(global.credentials)?;
    let admin =
        HttpClient::new(ListenerKind::Admin, &addresses(&global.admin), Some(global.request_timeout), &credentials)?;
    let context =
        CliContext { admin, ingress: addresses(&global.ingress), credentials, timeout: global.request_timeout, output };
    match command {
        CliCommand::Status => status::run(&context),
        CliCommand::Cluster(command) => cluster::run(&context, command),
        CliCommand::Services(command) => services::run(&context, command),
        CliCommand::Deployments(command) => deployments::run(&context, command),
        CliCommand::Invocations(command) => invocations::run(&context, command),
        CliCommand::Call(args) => call::run(&context, args),
        CliCommand::Pause(args) => holds::pause(&context, args),
        CliCommand::Resume(args) => holds::resume(&context, args),
        CliCommand::Holds => holds::list(&context),
        CliCommand::Schedules(command) => schedules::run(&context, command),
        CliCommand::KafkaClusters(command) => kafka_clusters::run(&context, command),
        CliCommand::Subscriptions(command) => subscriptions::run(&context, command),
        CliCommand::Sql(command) => sql::run(&context, command),
        CliCommand::State(command) => state::run(&context, command),
        CliCommand::Indexes(command) => indexes::run(&context, command),
        CliCommand::Feeds(command) => feeds::run(&context, command),
        CliCommand::Projections(command) => projections::run(&context, command),
        CliCommand::Import(command) => import::run(&context, command),
        CliCommand::Erase(args) => erase::run(&context, args),
        CliCommand::Deadletters(command) => deadletters::run(&context, command),
        CliCommand::Limits(command) => limits::run(&context, command),
        CliCommand::Tokens(command) => tokens::run(&context, command),
        CliCommand::Audit(args) => audit::run(&context, args),
        CliCommand::Quotas(command) => quotas::run(&context, command),
        CliCommand::Snapshot(command) => snapshots::run(&context, command),
        CliCommand::Monitoring(command) => monitoring::run(&context, &command),
        CliCommand::Login => login::login(&context),
        CliCommand::Logout { all } => login::logout(&context, all),
        CliCommand::Serve { .. } | CliCommand::Completions { .. } => Ok(()),
    }
}

/// Returns the `--admin` and `--ingress` that precede the other settings of `serve`. Clap takes those for the command's
/// global options. A URL is meant for a client, as in an alias of the command.
fn listener_flags(matches: &ArgMatches) -> Vec<OsString> {
    let given =
        ["admin", "ingress"].into_iter().filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
    let flags = given.filter_map(|id| {
        let address = Vec::from_iter(matches.get_many::<String>(id)?.map(String::as_str)).join(",");
        (!address.contains("://")).then(|| [format!("--{id}"), address])
    });
    flags.flatten().map(OsString::from).collect()
}

/// Runs a node that gets all its services from deployments.
fn serve(settings: Vec<OsString>) -> ExitCode {
    let hint = |node: &abide::Running| {
        format!(
            "\nRegister a service:\n  abide deployments register http://localhost:9080 --admin {}",
            node.admin_url()
        )
    };
    abide::Server::builder().hint(hint).serve_with(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clap_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn serve_with_leading_addresses_passes_them_to_the_node() {
        let flags = |line: &str| listener_flags(&Cli::command().get_matches_from(line.split(' ')));
        assert_eq!(
            flags("abide serve --ingress a:1 --json --admin b:2 --data d"),
            ["--admin", "b:2", "--ingress", "a:1"]
        );
        assert!(flags("abide serve --data d --admin b:2").is_empty(), "the settings have that flag");
        assert!(flags("abide --admin http://b:2 serve").is_empty());
    }
}
