//! The state of the backups, and their problems.

use std::time::Duration;

use abide_api::{Backups, Problem, Severity, Time};
use abide_engine::archive::whole_cut_at;
use abide_engine::clock;
use abide_engine::cluster::wire::BackupStatus;
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_model::setting::SNAPSHOT_INTERVAL;

use super::render::last_snapshot;
use super::text::span;
use super::view::ClusterView;

/// Snapshot intervals after which a snapshot is overdue.
const INTERVALS_MAX: u64 = 3;
/// Shorter intervals count as this many ms, because nodes pause between two cuts.
const INTERVAL_MS_MIN: u64 = 4_000;

/// Returns the reports of the live nodes. Older builds send none.
fn reports(view: &ClusterView) -> impl Iterator<Item = (NodeId, &BackupStatus)> {
    let alive = view.reports.iter().filter(|(node, _)| view.is_alive(**node));
    alive.filter_map(|(node, reported)| Some((*node, reported.status.backup.as_ref()?)))
}

fn nodes(view: &ClusterView, saving: bool) -> Vec<String> {
    let matching = reports(view).filter(|(_, report)| report.saves_since.is_some() == saving);
    matching.map(|(node, _)| node.to_string()).collect()
}

pub(super) fn summary(view: &ClusterView) -> Backups {
    let mut backups = Backups::new(nodes(view, true), whole_cut_at(view.reports.values()).map(Time));
    backups.encrypted = !backups.saving_nodes.is_empty() && saving_without_key(view).is_empty();
    backups
}

fn saving_without_key(view: &ClusterView) -> Vec<String> {
    let matching = reports(view).filter(|(_, report)| report.saves_since.is_some() && !report.encrypts);
    matching.map(|(node, _)| node.to_string()).collect()
}

/// Returns no problems for a cluster that has never had backups.
pub(super) fn problems(view: &ClusterView) -> Vec<Problem> {
    let saved_at = |id: PartitionId| last_snapshot(view, id).map(|saved| saved.created_at);
    let partitions = view.partitions();
    let saves_since = reports(view).filter_map(|(_, report)| report.saves_since).min();
    let Some(since) = saves_since.or_else(|| partitions.iter().copied().filter_map(saved_at).min()) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    let mut report = |severity, about: Vec<String>, cause: &str, action: Option<&str>| {
        if !about.is_empty() {
            let text = format!("{}: {cause}", about.join(", "));
            let problem = Problem { text, ..Problem::new(severity, about, cause.to_owned()) };
            found.push(match action {
                Some(action) => problem.with_action(action),
                None => problem,
            });
        }
    };
    let text = "`snapshot.to` is not set, so the partitions led there are not saved";
    report(Severity::Bad, nodes(view, false), text, Some("set it on every node"));
    if reports(view).any(|(_, report)| report.encrypts) {
        let text = "`snapshot.key` is not in use, but other nodes encrypt their snapshots";
        report(
            Severity::Bad,
            saving_without_key(view),
            text,
            Some("use the same build, location and key on every node"),
        );
    }
    let damaged = reports(view).flat_map(|(_, report)| &report.damaged).map(|id| PartitionId(*id).to_string());
    let text = "a snapshot in the store is damaged";
    report(Severity::Bad, damaged.collect(), text, Some("the next snapshot uploads the damaged parts again"));

    let interval_ms = view.wanted.number(&SNAPSHOT_INTERVAL);
    let limit = Duration::from_millis(interval_ms.max(INTERVAL_MS_MIN) * INTERVALS_MAX);
    let now = clock::wall().0;
    let age = |at: u64| Duration::from_millis(now.saturating_sub(at));
    let is_overdue = |at: Option<u64>| interval_ms > 0 && age(at.unwrap_or(since)) > limit;
    let (overdue, others): (Vec<_>, Vec<_>) = partitions.into_iter().partition(|id| is_overdue(saved_at(*id)));
    let text = format!("no snapshot in the last {}", span(limit));
    report(Severity::Bad, overdue.iter().map(ToString::to_string).collect(), &text, Some("see the leader's log"));
    let unsaved = others.into_iter().filter(|id| saved_at(*id).is_none());
    report(Severity::Note, unsaved.map(|id| id.to_string()).collect(), "no snapshot yet", None);

    let cut_at = whole_cut_at(view.reports.values()).map(|Millis(at)| at);
    if saves_since.is_some() && is_overdue(cut_at) {
        let state = match cut_at {
            Some(at) => format!("the newest consistent backup is {} old", span(age(at))),
            None => "there is no consistent backup".to_owned(),
        };
        let action = "check that all partitions are saved, and that all nodes use the same store";
        found.push(Problem::new(Severity::Bad, Vec::new(), state).with_action(action));
    }
    found.extend(failing(view));
    if let Some(clusters) = reports(view).find_map(|(_, report)| report.abandoned.as_ref()) {
        let cause = format!("this cluster started empty beside the backups of {clusters}");
        let action = "if a disk was lost, run `abide cluster restore --cluster ID`; move obsolete backups away";
        found.push(Problem::new(Severity::Warning, Vec::new(), cause).with_action(action));
    }
    found
}

/// Reports failed saves at once, before the snapshots are overdue.
fn failing(view: &ClusterView) -> Option<Problem> {
    let (nodes, times): (Vec<_>, Vec<_>) =
        reports(view).filter_map(|(node, report)| Some((node.to_string(), report.failing_since?))).unzip();
    let since = Some(Time(Millis(times.into_iter().min()?)));
    let cause = format!("{} cannot save snapshots", nodes.join(", "));
    let action = "`abide cluster snapshots create` and the node's log show the error";
    Some(Problem { since, ..Problem::new(Severity::Warning, nodes, cause).with_action(action) })
}
