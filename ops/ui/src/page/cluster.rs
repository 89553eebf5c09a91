//! The cluster page: nodes, partitions and problems.

use abide_api::{Cluster, Node, NodeState, Partition, Severity, span};
use maud::{Markup, html};

use super::PageContent;
use crate::api::{AdminClient, ApiError};
use crate::controls::{button, confirmed};
use crate::text::{self, TimeFormat};

pub(super) async fn page(api: &AdminClient) -> Result<PageContent, ApiError> {
    let cluster: Cluster = api.get("/cluster").await?;
    Ok(PageContent::new(
        "Cluster",
        html! {
            h1 { "Cluster" }
            @for problem in &cluster.problems { div class={ "trouble " (class(problem.severity)) } { p { (problem.text) } } }
            @if cluster.problems.is_empty() { p class="calm-now" { "No problems right now." } }
            h2 { "Nodes" }
            div class="wide" {
                table {
                    thead { tr { th { "Node" } th { "Status" } th { "Address" } th class="number" { "Leads" } th class="number" { "Replicas" } th { "Build" } th { span class="unseen" { "Actions" } } } }
                    tbody { @for node in cluster.nodes.iter().filter(|node| node.state != Some(NodeState::Removed)) { (self::node(node)) } }
                }
            }
            h2 { "Partitions" }
            @if cluster.nodes.len() > 1 { (button("Balance leaders", &[("of", "leaders"), ("back", "/ui/cluster")])) }
            div class="wide" {
                table class="partitions" {
                    thead {
                        tr {
                            th { "Partition" }
                            @for node in current_nodes(&cluster) { th { (node.id) } }
                            th class="number" { "Log" } th { "Last snapshot" }
                        }
                    }
                    tbody { @for partition in &cluster.partitions { (self::partition(&cluster, partition)) } }
                }
            }
            p class="faint" { "As a command: " code { "abide cluster status" } }
        },
    ))
}

pub(super) fn class(severity: Severity) -> &'static str {
    match severity {
        Severity::Bad => "bad",
        Severity::Warning => "warn",
        Severity::Note => "calm",
    }
}

fn current_nodes(cluster: &Cluster) -> impl Iterator<Item = &Node> {
    cluster.nodes.iter().filter(|node| node.state != Some(NodeState::Removed))
}

fn node(node: &Node) -> Markup {
    let about = |order| [("of", "node"), ("order", order), ("id", node.id.as_str()), ("back", "/ui/cluster")];
    let silent = node.silent_ms.map(|ms| span(std::time::Duration::from_millis(ms)));
    html! {
        tr id=(node.id) {
            td { strong { (node.id) } @if let Some(zone) = &node.zone { " " span class="faint" { (zone) } } }
            td {
                @match (node.alive, node.state) {
                    (false, _) => span class="status bad" { "unreachable" @if let Some(silent) = silent { " for " (silent) } },
                    (true, _) if node.stopping => span class="status warn" { "stopping" },
                    (true, Some(NodeState::Draining)) => span class="status warn" { "draining" },
                    (true, _) => span class="status good" { "alive" },
                }
            }
            td { (node.address.as_deref().unwrap_or_default()) }
            td class="number" { (node.leaders) }
            td class="number" { (node.replicas) }
            td { (node.build.as_deref().unwrap_or_default()) }
            td class="acts" {
                @match node.state {
                    Some(NodeState::Active) => (confirmed("Drain", "Move all leaders and replicas off this node?", &about("drain"))),
                    Some(NodeState::Draining) => (button("Activate", &about("activate"))),
                    _ => {}
                }
            }
        }
    }
}

fn partition(cluster: &Cluster, partition: &Partition) -> Markup {
    let on = |node: &Node| partition.replicas.iter().find(|replica| replica.node == node.id);
    html! {
        tr {
            td { (partition.id) @if partition.leader.is_none() { " " span class="status bad" { "no leader" } } }
            @for node in current_nodes(cluster) {
                td {
                    @match on(node) {
                        Some(_) if partition.leader.as_ref() == Some(&node.id) => strong { "leads" },
                        Some(replica) if !replica.alive => span class="faint" { "unreachable" },
                        Some(replica) if replica.snapshot_in_progress => "receiving a snapshot",
                        Some(replica) => {
                            "follows" @if let Some(lag) = replica.lag.filter(|lag| *lag > 0) { ", " (lag) " behind" }
                        }
                        None => {}
                    }
                }
            }
            td class="number" { @if let Some(entries) = partition.size.log_entries { (entries) } }
            td { @if let Some(at) = partition.last_snapshot { (text::time(at, TimeFormat::Ago)) } }
        }
    }
}
