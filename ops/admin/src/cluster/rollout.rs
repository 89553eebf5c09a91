//! Detects a rolling deploy, and the differences between programs that outlast one.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_api::{NodeBuild, Problem, Rollout, RolloutProgram, Severity};
use abide_engine::clock;
use abide_engine::cluster::Cluster;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::NodeState;

use super::text::short;
use super::view::ClusterView;

/// The time without a restart after which a deploy no longer counts as in progress.
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The same with more than two programs. One deploy has only two, so the files of one release probably differ.
const ODD_PAUSE_MAX: Duration = Duration::from_secs(30);
/// The number of hexadecimal digits of a fingerprint in the name of a program.
const FINGERPRINT_DIGITS: usize = 8;

/// The members that run one program.
struct Program<'a> {
    /// `None` if no node has reported it.
    fingerprint: Option<u64>,
    build: NodeBuild<'a>,
    nodes: Vec<NodeId>,
    /// The time since the last of its nodes started.
    age: Duration,
}

/// Returns the rollout in progress, for `/now`.
pub(crate) fn current(cluster: &Cluster) -> Option<Rollout> {
    find(&ClusterView::of(cluster))
}

pub(super) fn find(view: &ClusterView) -> Option<Rollout> {
    let programs = programs(view);
    let restarting = restarting(view);

    let pause_max = if programs.len() > 2 { ODD_PAUSE_MAX } else { PAUSE_MAX };
    let is_deploy = programs.len() > 1 && programs.iter().any(|program| program.age < pause_max);
    if !is_deploy && restarting.is_empty() {
        return None;
    }

    let describe = |program: &Program<'_>| {
        let leads: BTreeSet<_> = program.nodes.iter().flat_map(|node| view.led_by(*node)).collect();
        RolloutProgram { name: name(program, &programs), nodes: names(&program.nodes), leads: names(leads) }
    };
    Some(Rollout {
        programs: programs.iter().map(describe).collect(),
        restarting: names(restarting),
        partitions: view.wanted.cluster.partitions as usize,
    })
}

/// Reports the nodes that may lead no partition because their program differs, unless a deploy explains that.
pub(super) fn idle_nodes(view: &ClusterView) -> Option<Problem> {
    let idle = names(members(view).filter(|node| is_excluded_from_leading(view, *node)));
    if idle.is_empty() || find(view).is_some() {
        return None;
    }

    let cause = format!("{} cannot lead any partition, because the leaders run another file or release", short(&idle));
    let action = "finish the deploy with the same file on all nodes; if they must differ, run `abide cluster config set \
                  partition_builds mixed`";
    Some(Problem::new(Severity::Warning, idle, cause).with_action(action))
}

fn members(view: &ClusterView) -> impl Iterator<Item = NodeId> {
    view.wanted.nodes.keys().copied().filter(|node| view.state(*node) != Some(NodeState::Removed))
}

/// A draining node is left out, because it stops for good.
fn restarting(view: &ClusterView) -> Vec<NodeId> {
    let active = members(view).filter(|node| view.state(*node) == Some(NodeState::Active));
    active.filter(|node| view.is_stopping(*node) || view.has_just_stopped(*node)).collect()
}

/// Groups the members by program, the most recently started first.
fn programs(view: &ClusterView) -> Vec<Program<'_>> {
    let (known, unknown): (Vec<_>, Vec<_>) = members(view).partition(|node| fingerprint(view, *node).is_some());

    // Nodes without handlers take no part in the deploys of a program.
    let unknown = unknown.into_iter().filter(|node| known.is_empty() || !lacks_handlers(view, *node));

    let mut programs: Vec<Program<'_>> = Vec::new();
    for node in known.iter().copied().chain(unknown) {
        let fingerprint = fingerprint(view, node);
        let build = NodeBuild::parse(view.wanted.nodes[&node].info.as_ref().map_or("", |info| &info.build));
        let age = age(view, node);

        let same = programs.iter_mut().find(|program| match fingerprint {
            Some(_) => program.fingerprint == fingerprint,
            None => program.build == build,
        });
        match same {
            Some(program) => {
                // A node announces its release shortly after its first report, so the oldest node has the right one.
                if age > program.age && fingerprint.is_some() {
                    program.build = build;
                }
                program.nodes.push(node);
                program.age = program.age.min(age);
            }
            None => programs.push(Program { fingerprint, build, nodes: vec![node], age }),
        }
    }

    programs.sort_by_key(|program| program.age);
    programs
}

fn fingerprint(view: &ClusterView, node: NodeId) -> Option<u64> {
    Some(view.reports.get(&node)?.status.handlers_build).filter(|build| *build != 0)
}

fn lacks_handlers(view: &ClusterView, node: NodeId) -> bool {
    view.reports.get(&node).is_some_and(|report| report.status.handlers_build == 0)
}

/// Returns the time since a member restarted or joined.
fn age(view: &ClusterView, node: NodeId) -> Duration {
    let since_join = Duration::from_millis(clock::wall().0.abs_diff(view.wanted.nodes[&node].joined_at));
    let Some(report) = view.reports.get(&node) else { return since_join };

    let silent = view.silent(node).unwrap_or_default();
    match report.status.since_restart_ms {
        Some(ms) => Duration::from_millis(ms).saturating_add(silent),
        None => since_join,
    }
}

/// Names a program so that it differs from the others in `all`.
fn name(program: &Program<'_>, all: &[Program<'_>]) -> String {
    let NodeBuild { version, release } = program.build;
    let is_unique = |same: &dyn Fn(&Program<'_>) -> bool| all.iter().filter(|other| same(other)).count() == 1;
    let digits = program.fingerprint.map(|fingerprint| format!("{fingerprint:016x}")[..FINGERPRINT_DIGITS].to_owned());

    match (release, digits) {
        (Some(release), _) if is_unique(&|other| other.build.release == Some(release)) => release.to_owned(),
        (Some(release), Some(digits)) => format!("{release} ({digits})"),
        (Some(release), None) => format!("{release} (Abide {version})"),
        (None, Some(digits)) => format!("program {digits}"),
        (None, None) => format!("Abide {version}"),
    }
}

/// Returns whether a running node leads nothing, and each partition in which it votes admits only another build.
fn is_excluded_from_leading(view: &ClusterView, node: NodeId) -> bool {
    let Some(own) = fingerprint(view, node) else { return false };
    if !view.is_alive(node) || view.state(node) != Some(NodeState::Active) || view.led_by(node).next().is_some() {
        return false;
    }

    let mut active_builds = Vec::new();
    for (partition, group) in &view.seen.groups {
        if *partition != PartitionId::META && group.voters.iter().any(|voter| voter.node == node) {
            active_builds.push(group.active_build);
        }
    }
    !active_builds.is_empty() && active_builds.iter().all(|active| *active != 0 && *active != own)
}

fn names(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}
