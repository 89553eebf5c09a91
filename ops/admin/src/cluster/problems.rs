//! Detects cluster problems and describes them, most severe first.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_api::{Problem, ProblemKind, ProblemRow, Severity, Time, Verdict};
use abide_model::id::{Millis, NodeId, PartitionId, ReplicaId};
use abide_model::setting::REPLACE_AFTER;
use abide_model::table::{NodeRow, NodeState};
use abide_peer::{Bound, Refusal, RequestClass};
use abide_placement::{GroupSeen, PlanLimits};

use super::hashes::compare;
use super::render::lag;
use super::rollout;
use super::text::{named, short, span};
use super::view::ClusterView;
use abide_engine::clock;
use abide_engine::cluster::{Claim, Cluster, SILENCE_MAX, Unreached};
use abide_engine::config::units::friendly;

/// The time without progress after which a lagging replica counts as stalled. A snapshot that loads for longer also
/// deserves attention.
const STALL_MAX: Duration = Duration::from_secs(10);

/// The time that a new member has for its first report, in ms.
const JOIN_MS: u64 = 10_000;

/// The time before its expiry from which a certificate is reported.
const CERTIFICATE_NOTICE: Duration = Duration::from_hours(14 * 24);

/// Returns the problems that are more severe than a note, as rows for `/now`.
pub(crate) fn rows(cluster: &Cluster) -> Vec<ProblemRow> {
    let view = ClusterView::of(cluster);
    let partitions: Vec<_> = view.partitions().iter().map(ToString::to_string).collect();
    let all = find(&view).into_iter().chain(super::symptoms::problems(&view));
    let problems = all.filter(|problem| problem.severity < Severity::Note);
    let rows = problems.map(|Problem { severity, about, cause, action, since, detail, .. }| {
        let name = match &about {
            none if none.is_empty() => "cluster".to_owned(),
            all if *all == partitions => "all partitions".to_owned(),
            some => short(some),
        };
        let count = about.len().max(1) as u64;
        let subject = about.first().filter(|first| about.len() == 1 && !partitions.contains(first)).cloned();
        let kind = ProblemKind::Cluster;
        ProblemRow { kind, severity, detail, subject, name, cause, count, since, action, ..ProblemRow::default() }
    });
    rows.collect()
}

/// Returns the descriptions of all problems that are more severe than a note.
#[must_use]
pub fn serious(cluster: &Cluster) -> Vec<String> {
    let problems = find(&ClusterView::of(cluster)).into_iter().filter(|problem| problem.severity < Severity::Note);
    problems.map(|problem| problem.text).collect()
}

pub(super) fn find(view: &ClusterView) -> Vec<Problem> {
    if view.wanted.cluster.cluster_id.is_empty() {
        let text = format!("{} does not know the cluster yet: its meta replica has not started", view.own_node);
        return vec![Problem::new(Severity::Bad, vec![view.own_node.to_string()], text)];
    }
    let mut found = Vec::from_iter(claimed(view));
    if view.awaits_first_reports() {
        let text = format!("{} has just restarted, and waits for the reports of the other nodes", view.own_node);
        found.push(Problem::new(Severity::Note, vec![view.own_node.to_string()], text));
        return found;
    }
    for node in view.wanted.nodes.keys() {
        found.extend(of_node(view, *node));
        found.extend(wrong_clock(view, *node));
        found.extend(certificates(view, *node));
        found.extend(logs_ahead(view, *node));
        found.extend(view.full(*node).map(|(to, bound)| full(*node, to, bound)));
    }
    found.extend(few_nodes(view));
    found.extend(essential_zones(view));
    found.extend(builds(view));
    found.extend(rollout::idle_nodes(view));
    found.extend(access_rules(view));
    found.extend(super::backups::problems(view));
    found.extend(of_partitions(view));
    found.sort_by_key(|problem| problem.severity);
    found
}

/// Reports that another cluster claims this node. This happens when a node with an emptied data folder founds a second
/// cluster.
fn claimed(view: &ClusterView) -> Option<Problem> {
    let claim = view.claim.as_ref()?;
    let Claim { cluster_id, by, meant, address, .. } = claim;
    let at = address.as_deref().unwrap_or("ADDR");
    let text = format!(
        "{by} of cluster {cluster_id} expects {} to be {meant} of that cluster. If its data folder was emptied or \
         replaced, this is a second cluster without the data of the first",
        view.own_node
    );
    let action = format!("stop {}, and start it with an empty folder and `--join {at}`", view.own_node);
    Some(Problem::new(Severity::Bad, vec![view.own_node.to_string()], text).with_action(&action))
}

/// Returns the reason why a node is unreachable, unless it is simply down.
fn unreached(view: &ClusterView, node: NodeId) -> Option<String> {
    let row = view.wanted.nodes.get(&node)?;
    let Unreached { refusal, reason } = view.unreached.get(&node)?;
    let address = row.address();
    match refusal {
        Some(Refusal::OtherCluster) => Some(format!(
            "a node of another cluster answers at {address}: if the folder of {node} was emptied, stop that node and start it \
             with an empty folder and `--join`"
        )),
        Some(refusal @ Refusal::Unauthenticated) => Some(format!("{node} runs at {address}, but {refusal}")),
        Some(Refusal::WrongNode) => Some(format!("another node answers at {address}")),
        _ if view.silent(node).is_some_and(|silent| silent < SILENCE_MAX) => {
            Some(format!("{node} reported recently, but cannot be reached at {address}: {reason}"))
        }
        _ => None,
    }
}

/// Returns whether `node` runs, but its release cannot share a cluster with this one. The usual advice for an unreachable
/// node would replace or restore a healthy one.
fn is_of_distant_release(view: &ClusterView, node: NodeId) -> bool {
    view.unreached.get(&node).is_some_and(|unreached| unreached.refusal == Some(Refusal::NoCommonProtocol))
}

/// Returns a node that hears `node`, although this one has missed it for longer than their views can differ.
fn witness(view: &ClusterView, node: NodeId) -> Option<NodeId> {
    let is_missed = view.silent(node).is_none_or(|silent| silent >= 2 * SILENCE_MAX);
    let mut alive = view.reports.iter().filter(|(other, _)| is_missed && view.is_alive(**other));
    alive.find(|(_, report)| report.status.link_to(node).is_some()).map(|(other, _)| *other)
}

/// Returns whether a partition on `node` has no leader, and no majority on live nodes.
fn is_needed_for_quorum(view: &ClusterView, node: NodeId) -> bool {
    view.wanted.placements.iter().any(|(partition, row)| {
        let alive = row.wanted().filter(|replica| view.is_alive(replica.node)).count();
        row.on(node).is_some() && view.group(*partition).is_none() && alive <= row.wanted().count() / 2
    })
}

fn of_node(view: &ClusterView, node: NodeId) -> Option<Problem> {
    let about = vec![node.to_string()];
    let state = view.state(node)?;
    if state == NodeState::Removed {
        return None;
    }
    let is_new = clock::wall().0.abs_diff(view.wanted.nodes[&node].joined_at) < JOIN_MS;
    if is_new && !view.is_alive(node) && view.silent(node).is_none() {
        return Some(Problem::new(Severity::Note, about, format!("{node} is joining")));
    }
    if view.has_just_stopped(node) && witness(view, node).is_none() && !is_needed_for_quorum(view, node) {
        let stopped = Problem::new(Severity::Note, about, format!("{node} has just stopped gracefully"));
        let has_left = state == NodeState::Draining && view.is_empty(node);
        return Some(if has_left { stopped.with_action("it is empty: remove it") } else { stopped });
    }
    if !view.is_alive(node) && is_of_distant_release(view, node) {
        let cause = format!("the releases of {node} and {} are too far apart for a rolling upgrade", view.own_node);
        let action = "stop all nodes, then start all with the newer release";
        return Some(Problem::new(Severity::Bad, about, cause).with_action(action).with_detail("node-away"));
    }
    if !view.is_alive(node) {
        let since = view.silent(node).map_or_else(String::new, |silent| format!(" for {}", span(silent)));
        let next = match state {
            _ if let Some(witness) = witness(view, node) => {
                format!("it runs, and {witness} reaches it: check the network between it and {}", view.own_node)
            }
            NodeState::Draining if view.is_empty(node) && view.wanted.nodes[&node].replaced => {
                "it is replaced, and the cluster removes it".to_owned()
            }
            NodeState::Draining if view.is_empty(node) => "it is empty: remove it".to_owned(),
            _ if is_needed_for_quorum(view, node) => {
                "restart or reconnect it, because its replicas cannot be rebuilt without a quorum. If its disk is lost, stop the \
                 other nodes, save each with `abide snapshot create --data`, and restore with `--newest-of-each`"
                    .to_owned()
            }
            NodeState::Draining => view.stuck(node).unwrap_or_else(|| {
                format!("its replicas are moving to other nodes: {} left", named(&view.left_on(node)))
            }),
            _ => view.stalled_moves(node).unwrap_or_else(|| {
                format!(
                    "its replicas are rebuilt on other nodes after {} of downtime, if nodes are available; `abide \
                     cluster nodes replace {node}` does it now",
                    span(Duration::from_millis(view.wanted.number(&REPLACE_AFTER)))
                )
            }),
        };
        let cause = unreached(view, node).unwrap_or_else(|| format!("{node} has been unreachable{since}"));
        let silent = view.silent(node).map(Millis::of);
        let since = silent.map(|silent| Time(Millis(clock::wall().0.saturating_sub(silent))));
        return Some(Problem {
            since,
            ..Problem::new(Severity::Bad, about, cause).with_action(&next).with_detail("node-away")
        });
    }
    if view.is_stopping(node) {
        let awaits_steps = view.reports.get(&node).is_some_and(|report| report.status.awaits_steps);
        let only_waits = awaits_steps && view.led_by(node).next().is_none();
        let doing = if only_waits { "waits for its running steps" } else { "transfers its leaderships" };
        let text = format!("{node} is stopping and {doing}");
        return Some(Problem::new(Severity::Note, about, text));
    }
    if view.is_disk_low(node) {
        let text =
            format!("the disk of {node} is almost full, and partitions that need the node refuse new invocations");
        return Some(
            Problem::new(Severity::Bad, about, text)
                .with_action("free space or enlarge the disk")
                .with_detail("disk-full"),
        );
    }
    if let Some(peer) = view.reports.get(&node).and_then(|report| report.status.cut_off_from()) {
        let text = format!("the link between {peer} and {node} has broken: other nodes lead instead of {node}");
        return Some(Problem::new(Severity::Warning, about, text).with_action("check the network between them"));
    }
    if let Some(delay) = view.disk_delay_ms(node) {
        let led = view.led_by(node).count();
        let next = match led {
            0 => "other nodes lead until it recovers".to_owned(),
            _ => format!("it still leads {led} of the partitions, and their requests wait for it"),
        };
        let text = format!("the disk of {node} is slow ({} per sync): {next}", friendly(Duration::from_millis(delay)));
        return Some(Problem::new(Severity::Warning, about, text).with_detail("slow-disk"));
    }
    if state == NodeState::Active && view.reports.get(&node).is_some_and(|report| report.status.is_leaving) {
        let text = format!("{node} has closed its ingress for a removal, but is active");
        return Some(Problem::new(Severity::Bad, about, text).with_action("restart the node"));
    }
    if state == NodeState::Draining {
        let stuck = view.stuck(node);
        let severity = if stuck.is_some() { Severity::Warning } else { Severity::Note };
        let text = if view.is_empty(node) {
            format!("{node} is empty and can be stopped and removed")
        } else {
            stuck.unwrap_or_else(|| format!("{node} is draining: {} left", named(&view.left_on(node))))
        };
        return Some(Problem::new(severity, about, text));
    }
    None
}

/// Reports a system clock that differs from those of the other nodes.
fn wrong_clock(view: &ClusterView, node: NodeId) -> Option<Problem> {
    let off = view.clock_off_ms(node).filter(|off| !clock::is_near(*off, 0))?;
    let by = span(Duration::from_millis(off.unsigned_abs() + 500));
    let way = if off > 0 { "ahead" } else { "behind" };
    let (cause, action) = if view.majority_of_clocks().is_some() {
        (format!("the clock of {node} is {by} {way}"), "the node follows the other clocks until it is corrected")
    } else {
        (format!("the clock of {node} is {by} {way} compared to {}", view.own_node), "correct the one that is wrong")
    };
    Some(Problem::new(Severity::Warning, vec![node.to_string()], cause).with_action(action).with_detail("clock"))
}

/// Reports the certificates of a live node that have expired or expire soon.
fn certificates(view: &ClusterView, node: NodeId) -> impl Iterator<Item = Problem> {
    let reported = view.reports.get(&node).filter(|_| view.is_alive(node));
    reported.into_iter().flat_map(|reported| &reported.status.certificates).filter_map(move |(name, at)| {
        let (severity, verb) = match Duration::from_millis(at.saturating_sub(clock::wall().0)) {
            Duration::ZERO => (Severity::Bad, "expired"),
            left if left < CERTIFICATE_NOTICE => (Severity::Warning, "expires"),
            _ => return None,
        };
        let cause = format!("the {name} certificate of {node} {verb} at {}", Millis(*at));
        Some(
            Problem::new(severity, vec![node.to_string()], cause)
                .with_action("replace its files")
                .with_detail("certificate"),
        )
    })
}

/// Reports live nodes whose programs protect their handlers differently. That is normal during a deploy.
fn access_rules(view: &ClusterView) -> Option<Problem> {
    let rules = |node: NodeId| view.reports.get(&node).filter(|_| view.is_alive(node))?.status.access_rules.as_ref();
    let own = rules(view.own_node)?;
    let others =
        view.wanted.nodes.keys().filter(|node| rules(**node).is_some_and(|rules| rules.guards().ne(own.guards())));
    let others: Vec<_> = others.map(ToString::to_string).collect();
    (!others.is_empty()).then(|| {
        let cause = format!("`require` or `authorize` differs between {} and {}", view.own_node, others.join(", "));
        Problem::new(Severity::Note, others, cause).with_action("finish the deploy before you rely on a new rule")
    })
}

/// Reports log times that a fast clock has advanced.
fn logs_ahead(view: &ClusterView, node: NodeId) -> Option<Problem> {
    let ahead = view.logs_ahead_ms(node).filter(|ahead| *ahead > clock::TOLERANCE_MS)?;
    let ahead = Duration::from_millis(ahead);
    let text = format!(
        "the logs that {node} leads are {} ahead of the time of day because a clock was wrong; invocations with a \
         fixed start time start that much early. The gap closes in {}",
        span(ahead),
        span(ahead * 2)
    );
    Some(Problem::new(Severity::Warning, vec![node.to_string()], text).with_detail("log-time"))
}

/// Reports a full queue between two nodes.
fn full(from: NodeId, to: NodeId, bound: Bound) -> Problem {
    let (severity, cause, action) = match bound {
        Bound::Frames => (
            Severity::Warning,
            format!("the send queue from {from} to {to} is full, so replicas on {to} fall behind"),
            format!("check the network between them and the load on {to}"),
        ),
        Bound::Requests(class) => {
            let what = match class {
                RequestClass::Immediate => "requests",
                RequestClass::Work => "calls",
                RequestClass::Long => "long-running calls and attaches",
            };
            let text =
                format!("{from} has reached its limit of {what} forwarded to {to}, and refuses more with 429 (AB0429)");
            (Severity::Bad, text, "spread clients over more nodes, or reduce their concurrency".to_owned())
        }
    };
    Problem::new(severity, vec![from.to_string(), to.to_string()], cause).with_action(&action)
}

/// Reports fewer active nodes than the replication factor.
fn few_nodes(view: &ClusterView) -> Option<Problem> {
    let active = view.wanted.nodes.keys().filter(|node| view.state(**node) == Some(NodeState::Active)).count();
    let factor = view.factor();
    if active >= factor || active == 0 {
        return None;
    }
    // A single-node cluster is assumed to be intentional.
    if view.wanted.nodes.len() == 1 {
        let cause = "this cluster has a single node, so nothing is replicated".to_owned();
        return Some(Problem::new(Severity::Note, Vec::new(), cause).with_action("add two nodes to survive a failure"));
    }
    let nodes = if active == 1 { "1 node is".to_owned() } else { format!("{active} nodes are") };
    let votes = view.seen.groups.values().map(|group| group.voters.len()).min();
    let alone = if votes == Some(1) { "; a partition with a single voter stops while that node is down" } else { "" };
    let text = format!("{nodes} active of the {factor} that `replication_factor` requires{alone}");
    Some(Problem::new(Severity::Warning, Vec::new(), text))
}

/// Reports each zone without which some partitions would lack a quorum. A cluster in one zone is assumed to be intentional.
fn essential_zones(view: &ClusterView) -> Vec<Problem> {
    let nodes = view.wanted.nodes.values().filter(|row| row.state() != NodeState::Removed);
    let zones: BTreeSet<&str> = nodes.map(NodeRow::zone).collect();
    if zones.len() < 2 {
        return Vec::new();
    }
    let problems = zones.into_iter().filter_map(|zone| {
        let is_inside = |voter: &&ReplicaId| view.wanted.nodes.get(&voter.node).is_some_and(|row| row.zone() == zone);
        let needs_zone = |group: &GroupSeen| group.voters.iter().filter(is_inside).count() * 2 >= group.voters.len();
        let stopped = view.partitions().into_iter().filter(|partition| view.group(*partition).is_some_and(needs_zone));
        let about: Vec<_> = stopped.map(|partition| partition.to_string()).collect();
        let place = if zone.is_empty() { "the nodes without a zone".to_owned() } else { format!("zone `{zone}`") };
        let cause = format!("the loss of {place} would stop {}", short(&about));
        let action = "run nodes in three zones, with a `replication_factor` of at least 3";
        (!about.is_empty()).then(|| Problem::new(Severity::Note, about, cause).with_action(action))
    });
    problems.collect()
}

/// Reports nodes that hold back the feature level.
fn builds(view: &ClusterView) -> Option<Problem> {
    let nodes = view.wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed);
    let levels: BTreeMap<NodeId, u32> = nodes.map(|(node, row)| (*node, view.build_level(*node, row))).collect();
    let lowest = *levels.values().min()?;
    let highest = *levels.values().max()?;
    let behind: Vec<_> =
        levels.iter().filter(|(_, level)| **level < highest).map(|(node, _)| node.to_string()).collect();
    (lowest < highest).then(|| {
        let text = format!(
            "feature level {highest} needs newer builds on {}; the cluster runs at level {}",
            behind.join(", "),
            view.wanted.cluster.features
        );
        Problem::new(Severity::Note, behind, text)
    })
}

/// The severity, the text and the detail of a partition's problem.
type Finding = (Severity, String, &'static str);

/// Returns the problems of all partitions, with identical problems merged.
fn of_partitions(view: &ClusterView) -> Vec<Problem> {
    let mut found: BTreeMap<Finding, Vec<PartitionId>> = BTreeMap::new();
    for partition in view.partitions() {
        for finding in of_partition(view, partition) {
            found.entry(finding).or_default().push(partition);
        }
    }
    let problems = found.into_iter().map(|((severity, text, detail), partitions)| {
        let about: Vec<_> = partitions.iter().map(ToString::to_string).collect();
        Problem {
            text: format!("{}: {text}", short(&about)),
            ..Problem::new(severity, about, text).with_detail(detail)
        }
    });
    problems.collect()
}

fn of_partition(view: &ClusterView, partition: PartitionId) -> Vec<Finding> {
    let Some((group, leader)) = view.group(partition).and_then(|group| Some((group, group.leader?))) else {
        let severity = if view.is_changing_leader(partition) { Severity::Note } else { Severity::Bad };
        return vec![(severity, leaderless(view, partition), "no-leader")];
    };
    let mut found = Vec::new();
    let comparison = compare(view, partition);
    if comparison.verdict == Verdict::Different {
        let odd = comparison.different.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        found.push((Severity::Bad, format!("the state of {odd} differs from the other replicas"), "diverged"));
    }
    if group.joint {
        found.push((Severity::Note, "its members are changing".to_owned(), "members"));
    }
    let wanted = view.wanted.placements.get(&partition);
    let wanted_replicas: Vec<ReplicaId> = wanted.map(|row| row.wanted().collect()).unwrap_or_default();
    let coming: Vec<_> = wanted_replicas
        .iter()
        .filter(|replica| !group.contains(**replica) && view.is_alive(replica.node))
        .map(ToString::to_string)
        .collect();
    if !coming.is_empty() {
        found.push((Severity::Note, format!("waiting for {} to join", coming.join(", ")), "members"));
    }
    let away: Vec<_> = group.voters.iter().filter(|voter| !view.is_alive(voter.node)).collect();
    if !away.is_empty() {
        let votes = group.voters.len();
        let left = group.voters.len() - away.len();
        let text = format!("{left} of {votes} voters are reachable");
        let is_planned = away.iter().all(|voter| view.has_just_stopped(voter.node));
        let severity = if is_planned { Severity::Note } else { Severity::Warning };
        found.push(match left.cmp(&(votes / 2 + 1)) {
            Ordering::Less => (Severity::Bad, format!("{text}, which is no quorum"), "no-leader"),
            Ordering::Equal => (severity, format!("{text}; another failure stops requests"), "bare-quorum"),
            Ordering::Greater => (severity, text, "voters"),
        });
    }
    for replica in group.members().filter(|replica| view.is_alive(replica.node)) {
        let committed = view.leader_status(partition).map(|leader| leader.committed);
        let behind = lag(committed, view.status(partition, replica)).unwrap_or(0);
        let still = view.stalled_for(partition, replica);
        if behind > 0 && still >= STALL_MAX {
            let still = span(still);
            let node = replica.node;
            let text = format!(
                "{replica} has made no progress for {still} and is {behind} entries behind; check the logs of {node} \
                 and {}",
                leader.node
            );
            found.push((Severity::Warning, text, "replica-lag"));
        } else if behind > PlanLimits::default().caught_up_entries {
            // Each new replica begins as a learner that lags, and each restarted one must catch up.
            let has_restarted = view.reports.get(&replica.node).is_some_and(|report| report.status.has_just_restarted);
            let is_expected = has_restarted || !group.voters.contains(&replica);
            let severity = if is_expected { Severity::Note } else { Severity::Warning };
            found.push((severity, format!("{replica} is {behind} entries behind"), "replica-lag"));
        }
    }
    found.extend(not_where_pinned(view, partition, group, leader));
    found
}

fn leaderless(view: &ClusterView, partition: PartitionId) -> String {
    let wanted = view.wanted.placements.get(&partition);
    let nodes: Vec<NodeId> = wanted.map(|row| row.wanted().map(|of| of.node).collect()).unwrap_or_default();
    let away: Vec<_> = nodes.iter().filter(|node| !view.is_alive(**node)).map(ToString::to_string).collect();
    if away.is_empty() {
        "no leader; an election may be in progress".to_owned()
    } else {
        format!("no leader; unreachable: {}", away.join(", "))
    }
}

fn not_where_pinned(
    view: &ClusterView,
    partition: PartitionId,
    group: &GroupSeen,
    leader: ReplicaId,
) -> Option<Finding> {
    let pinned = view.wanted.placements.get(&partition)?.pinned_node()?;
    if leader.node == pinned {
        return None;
    }
    let can = group.voters.iter().any(|voter| voter.node == pinned && view.can_lead(group, *voter));
    let why = match view.state(pinned) {
        Some(NodeState::Active) if can => "a transfer is pending",
        Some(NodeState::Draining) => "that node is draining",
        _ => "that node has no replica that can lead",
    };
    Some((Severity::Note, format!("pinned to {pinned}, led by {}: {why}", leader.node), "pinned"))
}
