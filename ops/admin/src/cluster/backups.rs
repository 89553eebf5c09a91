//! The state of the backups, and their problems.

use std::time::Duration;

use abide_api::{Backups, ContinuousBackup, Problem, RestorableRange, Severity, Time, UploadedLog};
use abide_engine::archive::{LogCoverage, whole_cut_at};
use abide_engine::clock;
use abide_engine::cluster::snapshot_interval;
use abide_engine::cluster::wire::{BackupStatus, RangeStatus};
use abide_model::hold::is_copy_id;
use abide_model::id::{Millis, NodeId, PartitionId};
use abide_model::setting::{NODES_WINDOW, SNAPSHOT_WINDOW};

use super::render::last_snapshot;
use super::text::span;
use super::view::ClusterView;

/// Snapshot intervals after which a snapshot is overdue.
const INTERVALS_MAX: u64 = 3;
/// Shorter intervals count as this many ms, because nodes pause between two cuts.
const INTERVAL_MS_MIN: u64 = 4_000;

/// A lag of the continuous backup that no failover or slow upload explains.
const LOG_LAG_MAX: Duration = Duration::from_secs(30);

/// Time after which a continuous backup should have its first cut.
const FIRST_CUT_MAX: Duration = Duration::from_mins(5);

/// Returns the reports of the live nodes.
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
    backups.continuous = coverage(view).map(|coverage| {
        let range =
            |range: &RangeStatus| RestorableRange { from: Time(Millis(range.from)), until: Time(Millis(range.until)) };
        ContinuousBackup {
            window_ms: Millis::of(coverage.window),
            lag_ms: Millis::of(coverage.lag),
            ranges: coverage.ranges.iter().map(range).collect(),
            uploaded: (0..view.wanted.cluster.partitions).map(|partition| uploaded(view, partition)).collect(),
        }
    });
    backups
}

fn uploaded(view: &ClusterView, partition: u32) -> UploadedLog {
    let marks = || reports(view).filter_map(|(_, report)| report.log_marks.get(&partition));
    UploadedLog {
        index: marks().map(|mark| mark.index).max().unwrap_or_default(),
        complete_at: Time(Millis(marks().map(|mark| mark.complete_at).max().unwrap_or_default())),
    }
}

fn coverage(view: &ClusterView) -> Option<LogCoverage> {
    LogCoverage::of(view.reports.values(), view.wanted.cluster.partitions)
}

fn log_problems(view: &ClusterView) -> Vec<Problem> {
    let Some(coverage) = coverage(view) else { return Vec::new() };
    let mut found = Vec::new();
    let mut report = |is_affected: &dyn Fn(&BackupStatus) -> bool, cause: &str, action: &str| {
        let affected = reports(view).filter(|(_, report)| report.saves_since.is_some() && is_affected(report));
        let nodes = Vec::from_iter(affected.map(|(node, _)| node.to_string()));
        if !nodes.is_empty() {
            let cause = format!("{}: {cause}", nodes.join(", "));
            found.push(Problem::new(Severity::Bad, nodes, cause).with_action(action));
        }
    };
    let action = "set it to a key file, or to `plain` to upload requests with their credentials unencrypted";
    report(&|report| report.lacks_key, "the continuous backup needs `snapshot.key`", action);
    let is_shorter = |report: &BackupStatus| report.window_ms < Millis::of(coverage.window);
    let action = "use the same value on every node, or the cluster setting `snapshot_window`";
    // The reports follow a change of the cluster setting one after the other.
    if !view.wanted.settings.contains_key(SNAPSHOT_WINDOW.name) {
        report(&is_shorter, "`snapshot.window` is shorter than on other nodes", action);
    }
    // A new window starts with the age of the last cut.
    if coverage.lag.min(coverage.age) > LOG_LAG_MAX {
        let cause = format!("the continuous backup lacks the last {}", span(coverage.lag));
        let action = "check that the nodes can write to the store at `snapshot.to` with their `snapshot.key`, that no \
                      rule expires its objects, and that every partition has a leader; see their logs and \
                      operate/continuous-backup.md";
        found.push(Problem::new(Severity::Bad, Vec::new(), cause).with_action(action).with_detail("backup-lag"));
    }
    if coverage.age > FIRST_CUT_MAX && coverage.ranges.last().is_none_or(|range| !range.is_open) {
        let cause = "the continuous backup has no cut to start from".to_owned();
        found.push(
            Problem::new(Severity::Warning, Vec::new(), cause).with_action("run `abide cluster snapshots create`"),
        );
    }
    let newest_gap = coverage.ranges.iter().rev().find(|range| !range.is_open);
    if let Some(before) = newest_gap.filter(|range| Millis(range.until) + coverage.window > clock::wall()) {
        let after = coverage.ranges.iter().find(|range| range.from > before.from);
        let end = after.map_or_else(|| "the next cut".to_owned(), |range| Millis(range.from).to_string());
        let cause = format!("the moments between {} and {end} cannot be restored", Millis(before.until));
        found.push(Problem::new(Severity::Note, Vec::new(), cause));
    }
    found
}

fn saving_without_key(view: &ClusterView) -> Vec<String> {
    let matching = reports(view).filter(|(_, report)| report.saves_since.is_some() && !report.encrypts);
    matching.map(|(node, _)| node.to_string()).collect()
}

/// Reports a stored window after all nodes have restarted without their store. They then remember no snapshot either.
fn lost_store(view: &ClusterView) -> Option<Problem> {
    let wanted = &view.wanted;
    let window = if wanted.settings.contains_key(SNAPSHOT_WINDOW.name) { &SNAPSHOT_WINDOW } else { &NODES_WINDOW };
    // A copy for tests must save no backups.
    let expects_backups = wanted.number(window) > 0 && !is_copy_id(&wanted.cluster.cluster_id);
    let storeless = nodes(view, false);
    if !expects_backups || storeless.is_empty() {
        return None;
    }

    let cause = "the continuous backup has stopped, because no node has `snapshot.to`".to_owned();
    let action = "set it on every node, or end the backup with `abide cluster config set snapshot_window 0`";
    Some(Problem::new(Severity::Bad, storeless, cause).with_action(action))
}

/// Returns no problems for a cluster that has never had backups.
pub(super) fn problems(view: &ClusterView) -> Vec<Problem> {
    let saved_at = |id: PartitionId| last_snapshot(view, id).map(|saved| saved.created_at);
    let partitions = view.partitions();
    let saves_since = reports(view).filter_map(|(_, report)| report.saves_since).min();
    let Some(since) = saves_since.or_else(|| partitions.iter().copied().filter_map(saved_at).min()) else {
        return Vec::from_iter(lost_store(view));
    };
    let mut found = Vec::new();
    let mut report = |severity, detail: &str, about: Vec<String>, cause: &str, action: Option<&str>| {
        if !about.is_empty() {
            let text = format!("{}: {cause}", about.join(", "));
            let problem = Problem { text, ..Problem::new(severity, about, cause.to_owned()).with_detail(detail) };
            found.push(match action {
                Some(action) => problem.with_action(action),
                None => problem,
            });
        }
    };
    let text = "`snapshot.to` is not set, so the partitions led there are not saved";
    report(Severity::Bad, "no-store", nodes(view, false), text, Some("set it on every node"));
    if reports(view).any(|(_, report)| report.encrypts) {
        let text = "`snapshot.key` is not in use, but other nodes encrypt their snapshots";
        report(
            Severity::Bad,
            "no-key",
            saving_without_key(view),
            text,
            Some("use the same build, location and key on every node"),
        );
    }
    let damaged = reports(view).flat_map(|(_, report)| &report.damaged).map(|id| PartitionId(*id).to_string());
    let text = "a snapshot in the store is damaged";
    report(
        Severity::Bad,
        "snapshot-damaged",
        damaged.collect(),
        text,
        Some("the next snapshot uploads the damaged parts again"),
    );

    let window = coverage(view).unwrap_or_default().window;
    let interval_ms = Millis::of(snapshot_interval(&view.wanted, window));
    let limit = Duration::from_millis(interval_ms.max(INTERVAL_MS_MIN) * INTERVALS_MAX);
    let now = clock::wall().0;
    let age = |at: u64| Duration::from_millis(now.saturating_sub(at));
    let is_overdue = |at: Option<u64>| interval_ms > 0 && age(at.unwrap_or(since)) > limit;
    let (overdue, others): (Vec<_>, Vec<_>) = partitions.into_iter().partition(|id| is_overdue(saved_at(*id)));
    let text = format!("no snapshot in the last {}", span(limit));
    report(
        Severity::Bad,
        "snapshot-old",
        overdue.iter().map(ToString::to_string).collect(),
        &text,
        Some("see the leader's log"),
    );
    let unsaved = others.into_iter().filter(|id| saved_at(*id).is_none());
    report(Severity::Note, "no-snapshot", unsaved.map(|id| id.to_string()).collect(), "no snapshot yet", None);

    let cut_at = whole_cut_at(view.reports.values()).map(|Millis(at)| at);
    if saves_since.is_some() && is_overdue(cut_at) {
        let state = match cut_at {
            Some(at) => format!("the newest consistent backup is {} old", span(age(at))),
            None => "there is no consistent backup".to_owned(),
        };
        let action = "check that all partitions are saved, and that all nodes use the same store";
        found.push(Problem::new(Severity::Bad, Vec::new(), state).with_action(action).with_detail("snapshot-old"));
    }
    found.extend(failing(view));
    found.extend(log_problems(view));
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
    Some(Problem {
        since,
        ..Problem::new(Severity::Warning, nodes, cause).with_action(action).with_detail("snapshot-failing")
    })
}
