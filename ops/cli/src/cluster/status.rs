//! The cluster on one screen.

use std::collections::BTreeMap;

use std::time::Duration;

use abide_api::{Backups, Cluster, ContinuousBackup, Node, NodeState, Partition, Problem, span};
use abide_model::codec;
use abide_model::hold::is_copy_id;

use super::nodes;
use crate::text::{Style, Tone, clean, count, date};

/// The settings shown in the status. `config get` shows all.
const SETTINGS: [&str; 3] = ["replication_factor", "partition_builds", "log_level"];

/// Renders the cluster as the node at `address` reports it.
pub(super) fn render(cluster: &Cluster, address: &str, style: &Style) -> String {
    let name = clean(cluster.cluster_id.as_deref().unwrap_or("unknown cluster"));
    let mut out = format!("{}\n", style.paint(Tone::Strong, &name));
    let continuous = cluster.backups.continuous.as_ref();
    let value = |name: &str| cluster.settings.get(name)?.as_ref();
    let settings = SETTINGS.into_iter().filter_map(|name| Some(format!("{name} {}", value(name)?)));
    for (label, value) in [
        ("source", format!("{address} ({})", cluster.asked)),
        ("nodes", count_nodes(&cluster.nodes)),
        ("partitions", count_partitions(&cluster.partitions)),
        cluster.rollout.as_ref().map_or_else(Default::default, crate::status::rollout),
        ("builds", builds(&cluster.nodes)),
        ("releases", releases(&cluster.nodes)),
        ("programs", programs(&cluster.nodes)),
        ("features", format!("level {}", cluster.features)),
        ("rollback", rollback(cluster)),
        ("backup", backup(&cluster.backups, &name, style)),
        ("restorable", continuous.map(restorable).unwrap_or_default()),
        ("settings", settings.collect::<Vec<_>>().join(", ")),
    ] {
        if !value.is_empty() {
            out.push_str(&format!("  {label:<12}{}\n", clean(&value)));
        }
    }
    out.push_str(&format!("\n{}\n{}", nodes::list(&cluster.nodes, style), problems(&cluster.problems, style)));
    out
}

/// Lists the distinct builds, because a narrow terminal drops that column of the table.
fn builds(nodes: &[Node]) -> String {
    let members = nodes.iter().filter(|node| node.state != Some(NodeState::Removed));
    let mut builds: Vec<_> = members.filter_map(|node| node.build.as_deref()).collect();
    builds.sort_unstable();
    builds.dedup();
    builds.join(", ")
}

/// `1.4 on n1 n2, 1.5 on n3`. A narrow terminal drops that column too.
fn releases(nodes: &[Node]) -> String {
    grouped(nodes, |node| node.release.as_deref()).join(", ")
}

/// Lists the fingerprints only if they differ, because they then decide which nodes lead.
fn programs(nodes: &[Node]) -> String {
    let groups = grouped(nodes, |node| node.fingerprint.as_deref());
    if groups.len() > 1 { groups.join(", ") } else { String::new() }
}

/// Returns `VALUE on NODES` for each value that members have.
fn grouped<'a>(nodes: &'a [Node], value: impl Fn(&'a Node) -> Option<&'a str>) -> Vec<String> {
    let mut by_value = BTreeMap::<_, Vec<_>>::new();
    for node in nodes.iter().filter(|node| node.state != Some(NodeState::Removed)) {
        if let Some(value) = value(node) {
            by_value.entry(value).or_default().push(node.id.as_str());
        }
    }
    by_value.iter().map(|(value, ids)| format!("{value} on {}", ids.join(" "))).collect()
}

/// Says whether the nodes can return to an earlier version of Abide.
fn rollback(cluster: &Cluster) -> String {
    let members = || cluster.nodes.iter().filter(|node| node.state != Some(NodeState::Removed));
    // A node of this release writes at least the floor, even while the level of an old cluster has not risen yet.
    let floor = u32::from(codec::FLOOR);
    let is_floor_written = members().any(|node| node.features > Some(floor));
    let level = if is_floor_written { cluster.features.max(floor) } else { cluster.features };
    if members().all(|node| node.features.is_none_or(|features| features <= level)) {
        return format!("not possible to a version of Abide below level {level}");
    }
    let holders: Vec<_> = members()
        .filter(|node| node.held_level.is_some_and(|held| held <= level))
        .map(|node| node.id.as_str())
        .collect();
    match holders.is_empty() {
        true => format!("possible to level {level}, until the last node is upgraded"),
        false => format!("possible to level {level}, while `upgrade.hold_level` is set on {}", holders.join(" ")),
    }
}

fn backup(backups: &Backups, cluster_id: &str, style: &Style) -> String {
    match backups.consistent_at {
        Some(at) if backups.encrypted => format!("all partitions as of {}, encrypted", style.time(at)),
        Some(at) => format!("all partitions as of {}, not encrypted", style.time(at)),
        None if is_copy_id(cluster_id) => "off: a copy for tests ignores `snapshot.to`".to_owned(),
        None if backups.saving_nodes.is_empty() => "off: `snapshot.to` is not set".to_owned(),
        None => "no consistent set of snapshots".to_owned(),
    }
}

fn restorable(continuous: &ContinuousBackup) -> String {
    let range = match continuous.ranges.last() {
        Some(range) => format!("every moment from {} to {}", date(range.from), date(range.until)),
        None => "waiting for the first cut".to_owned(),
    };
    let [lag, window] = [continuous.lag_ms, continuous.window_ms].map(|ms| span(Duration::from_millis(ms)));
    format!("{range} (lag {lag}, window {window})")
}

/// `3 nodes, 1 not alive`.
fn count_nodes(nodes: &[Node]) -> String {
    let there: Vec<_> = nodes.iter().filter(|node| node.state != Some(NodeState::Removed)).collect();
    let dead = there.iter().filter(|node| !node.alive).count();
    let all = count(there.len() as u64, "node");
    if dead > 0 { format!("{all}, {dead} not alive") } else { all }
}

/// `8 partitions, 1 without a leader`.
fn count_partitions(partitions: &[Partition]) -> String {
    let missing = partitions.iter().filter(|partition| partition.leader.is_none()).count();
    let (own, meta) = partitions.iter().partition::<Vec<_>, _>(|partition| partition.id != "meta");
    let mut out = count(own.len() as u64, "partition");
    if let Some(leader) = meta.first().and_then(|meta| meta.leader.as_ref()) {
        out.push_str(&format!(" and meta, which {leader} leads"));
    }
    if missing > 0 { format!("{out}; {missing} without a leader") } else { out }
}

fn problems(problems: &[Problem], style: &Style) -> String {
    if problems.is_empty() {
        return format!("{}\n", style.paint(Tone::Good, "No problems right now."));
    }
    problems.iter().map(|problem| format!("{} {}\n", style.mark(problem.severity), clean(&problem.text))).collect()
}
