//! `abide cluster`: nodes, partitions, leaders and cluster settings.

pub(crate) mod certs;
mod config;
mod hashes;
mod leaders;
mod level;
mod nodes;
mod partitions;
mod status;
mod wait;

use abide_api::{Cluster, Nodes, Partitions};
use clap::Subcommand;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::WatchArgs;
use crate::text::{Style, clean};
use crate::{erase, restore, snapshots};

#[derive(Subcommand)]
pub(crate) enum ClusterCommand {
    /// Show nodes, leaders and problems on one screen.
    Status {
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Wait until a release runs on all nodes and leads all partitions.
    ///
    /// The command keeps waiting while the node that it queries restarts. After the timeout, it exits with 4, or with 5
    /// if no node is reachable.
    Wait(wait::ReleaseArgs),
    /// Lift `upgrade.hold_level` on all nodes without restarts. This ends the chance to roll back an upgrade of Abide.
    RaiseLevel,
    /// List, drain, remove and replace nodes.
    #[command(args_conflicts_with_subcommands = true)]
    Nodes {
        #[command(flatten)]
        watch: WatchArgs,
        #[command(subcommand)]
        command: Option<nodes::NodesCommand>,
    },
    /// List partitions with their replicas and replication lag.
    Partitions {
        /// Show only these partitions, such as p0 or meta, each with its replicas.
        #[arg(value_name = "PARTITION")]
        ids: Vec<String>,
        #[command(flatten)]
        watch: WatchArgs,
    },
    /// Move, pin and balance partition leaders.
    #[command(subcommand)]
    Leader(leaders::LeaderCommand),
    /// Read and change cluster settings without a restart.
    #[command(subcommand)]
    Config(config::ConfigCommand),
    /// Check that replicas have the same state.
    #[command(subcommand)]
    Hash(hashes::HashCommand),
    /// Remove erased and deleted data from the files of all nodes. Exits with 1 if a node was not compacted.
    Compact,
    /// Create certificates for the ingress, the admin port and connections between nodes. Runs locally.
    #[command(name = "certificates", visible_alias = "certs")]
    Certs(certs::CertsArgs),
    /// Create, list and verify snapshots of partitions.
    #[command(subcommand)]
    Snapshots(snapshots::Online),
    /// Restore a lost cluster from its snapshots.
    ///
    /// Fills an empty folder with a valid snapshot of every partition, as the first node of a new cluster. Start a node
    /// on that folder, then let the others join. The command needs no running node and reports the data loss.
    Restore(restore::Args),
}

pub(crate) fn run(context: &CliContext, command: ClusterCommand) -> Result<(), CliError> {
    match command {
        ClusterCommand::Status { watch } => {
            let render = |cluster: &Cluster, style: &Style| status::render(cluster, context.admin.base(), style);
            context.show(&Path::of(["cluster"]), watch.watch, render)
        }
        ClusterCommand::Wait(args) => wait::run(context, &args),
        ClusterCommand::RaiseLevel => level::raise(context),
        ClusterCommand::Nodes { watch, command: None } => {
            let path = Path::of(["cluster", "nodes"]);
            context.show(&path, watch.watch, |all: &Nodes, style| nodes::list(&all.nodes, style))
        }
        ClusterCommand::Nodes { command: Some(command), .. } => nodes::run(context, command),
        ClusterCommand::Partitions { ids, watch } if ids.is_empty() => {
            let path = Path::of(["cluster", "partitions"]);
            context.show(&path, watch.watch, |all: &Partitions, style| partitions::list(&all.partitions, style))
        }
        ClusterCommand::Partitions { ids, watch } => {
            let fetch = || partitions::chosen(context, &ids);
            context.output.watch(watch.watch, fetch, |chosen, style| chosen.describe(style))
        }
        ClusterCommand::Leader(command) => leaders::run(context, &command),
        ClusterCommand::Config(command) => config::run(context, command),
        ClusterCommand::Hash(hashes::HashCommand::Check) => hashes::check(context),
        ClusterCommand::Compact => erase::compact(context),
        ClusterCommand::Certs(command) => certs::run(&context.output, &command),
        ClusterCommand::Snapshots(command) => snapshots::online(context, command),
        ClusterCommand::Restore(args) => restore::run(context, &args),
    }
}

fn names(names: &[String]) -> String {
    clean(&names.join(" "))
}

#[cfg(test)]
mod tests;
