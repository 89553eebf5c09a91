//! `abide cluster wait`: waits until a release runs on all nodes and leads all partitions.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use abide_api::{Cluster, Node, NodeState};
use abide_model::setting::{ONE_BUILD, PARTITION_BUILDS};
use clap::Args;
use serde::Serialize;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::text::{clean, count};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait for one response, so that a frozen node does not use up the whole timeout.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(crate) struct ReleaseArgs {
    /// The name that the new program gives to its release.
    #[arg(long, value_name = "NAME", value_parser = release_name)]
    release: String,
    /// Wait at most this long.
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = abide_api::input::duration)]
    timeout: Duration,
}

/// The progress of a release. `--json` prints it.
#[derive(Serialize)]
struct ReleaseProgress {
    release: String,
    done: bool,
    /// The number of nodes that must run it.
    nodes: usize,
    /// The nodes that are down, are stopping, or run another release.
    nodes_left: Vec<String>,
    /// The number of partitions, excluding meta.
    partitions: usize,
    /// The partitions that no node with the release leads.
    partitions_left: Vec<String>,
    /// Whether its nodes run different files, although each partition admits only one.
    files_differ: bool,
}

/// Polls the cluster until the release leads everywhere, and prints each change of its progress.
///
/// # Errors
/// Fails after the timeout, and at once if the node refuses the request for good.
pub(super) fn run(context: &CliContext, args: &ReleaseArgs) -> Result<(), CliError> {
    let admin = context.admin.with_timeout(context.timeout.min(REQUEST_TIME_MAX));
    let begun = Instant::now();
    let mut last_note = String::new();

    let progress = loop {
        let polled = match admin.get::<Cluster>(&Path::of(["cluster"])) {
            Ok(cluster) => Ok(ReleaseProgress::of(&cluster, &args.release)),
            Err(error) if is_temporary(&error) => Err(error),
            Err(error) => return Err(error),
        };

        let is_done = polled.as_ref().is_ok_and(|progress| progress.done);
        if is_done || begun.elapsed() >= args.timeout {
            break polled?;
        }

        let note = match &polled {
            Ok(progress) => progress.sentence(),
            Err(_) => format!("waiting for {} to respond", admin.bases().join(", ")),
        };
        if note != last_note {
            context.output.note(&note);
            last_note = note;
        }
        std::thread::sleep(POLL_INTERVAL);
    };

    context.output.result(&progress, |_| format!("{}\n", progress.sentence()))?;
    if progress.done {
        return Ok(());
    }
    let message = format!("timed out before {} was deployed everywhere", clean(&args.release));
    Err(CliError::Shown { message, exit: Exit::Conflict })
}

/// The deploy also restarts the node that this command queries. A proxy in front of it then answers with 502 or 504.
fn is_temporary(error: &CliError) -> bool {
    matches!(error, CliError::Unreachable { .. } | CliError::Answered { status: 429 | 502..=504, .. })
}

/// Trims the name as nodes do. An empty one usually comes from an unset variable, and no node could ever match it.
fn release_name(text: &str) -> Result<String, &'static str> {
    match text.trim() {
        "" => Err("the name is empty"),
        name => Ok(name.to_owned()),
    }
}

impl ReleaseProgress {
    fn of(cluster: &Cluster, release: &str) -> Self {
        let has_release = |node: &Node| node.release.as_deref() == Some(release);
        let members = cluster.nodes.iter().filter(|node| !has_left(node));
        let (bystanders, nodes): (Vec<&Node>, Vec<&Node>) =
            members.partition(|node| lacks_handlers(node) && node.release.is_none());
        let (deployed, left): (Vec<&Node>, Vec<&Node>) =
            nodes.iter().partition(|node| has_release(node) && node.alive && !node.stopping);

        let mut partitions = 0;
        let mut partitions_left = Vec::new();
        for partition in cluster.partitions.iter().filter(|partition| partition.id != "meta") {
            partitions += 1;
            if !deployed.iter().chain(&bystanders).any(|node| partition.leader.as_ref() == Some(&node.id)) {
                partitions_left.push(partition.id.clone());
            }
        }

        let builds = cluster.settings.get(PARTITION_BUILDS.name).and_then(Option::as_deref);
        let files: BTreeSet<_> = deployed.iter().filter_map(|node| node.fingerprint.as_ref()).collect();
        let files_differ = builds == Some(ONE_BUILD) && files.len() > 1;

        // A node that is still joining knows neither nodes nor partitions.
        let is_known = !deployed.is_empty() && partitions > 0;
        Self {
            release: release.to_owned(),
            done: is_known && left.is_empty() && partitions_left.is_empty() && !files_differ,
            nodes: nodes.len(),
            nodes_left: left.iter().map(|node| node.id.clone()).collect(),
            partitions,
            partitions_left,
            files_differ,
        }
    }

    fn sentence(&self) -> String {
        let mut text = format!(
            "{} runs on {} of {} and leads {} of {}",
            self.release,
            self.nodes - self.nodes_left.len(),
            count(self.nodes as u64, "node"),
            self.partitions - self.partitions_left.len(),
            count(self.partitions as u64, "partition"),
        );
        if !self.nodes_left.is_empty() {
            text.push_str(&format!("; waiting for {}", self.nodes_left.join(", ")));
        }
        if self.files_differ {
            text.push_str("; its nodes run different files");
        }
        clean(&text)
    }
}

/// Returns whether a node is removed, or only waits for its removal.
fn has_left(node: &Node) -> bool {
    node.state == Some(NodeState::Removed) || (node.state == Some(NodeState::Draining) && node.empty && !node.alive)
}

/// Returns whether a node runs no program, as with `abide serve`.
fn lacks_handlers(node: &Node) -> bool {
    node.alive && node.fingerprint.is_none()
}
