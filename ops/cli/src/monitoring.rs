//! `abide monitoring`: the alert rules and dashboards of this release, for users without the repository.
//!
//! The included files are symbolic links, because a packaged crate has only its own files.

use clap::{Subcommand, ValueEnum};

use crate::context::CliContext;
use crate::error::CliError;

const RULES: &str = include_str!("monitoring/rules.yaml");
/// The address in the links of [`RULES`].
const LOCAL_ADMIN: &str = "http://127.0.0.1:9070";

#[derive(Subcommand)]
pub(crate) enum MonitoringCommand {
    /// Print the Prometheus rules. Their runbooks link to the web UI at the first address of --admin.
    Rules,
    /// Print a Grafana dashboard.
    Dashboard {
        /// The dashboard: overview, services, cluster or storage.
        name: Dashboard,
    },
}

#[derive(Clone, Copy, ValueEnum)]
pub(crate) enum Dashboard {
    Overview,
    Services,
    Cluster,
    Storage,
}

impl Dashboard {
    fn json(self) -> &'static str {
        match self {
            Self::Overview => include_str!("monitoring/overview.json"),
            Self::Services => include_str!("monitoring/services.json"),
            Self::Cluster => include_str!("monitoring/cluster.json"),
            Self::Storage => include_str!("monitoring/storage.json"),
        }
    }
}

pub(crate) fn run(context: &CliContext, command: &MonitoringCommand) -> Result<(), CliError> {
    match command {
        MonitoringCommand::Rules if context.output.is_json() => {
            Err(CliError::Usage("the rules are YAML, so omit --json".to_owned()))
        }
        MonitoringCommand::Rules => context.output.write(&RULES.replace(LOCAL_ADMIN, context.admin.base())),
        MonitoringCommand::Dashboard { name } => context.output.write(name.json()),
    }
}
