//! The state of the continuous backup that the drivers and the archive share.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_model::level;
use abide_model::setting::{NODES_PLAIN, NODES_WINDOW, SNAPSHOT_INTERVAL, SNAPSHOT_KEEP, SNAPSHOT_WINDOW};
use abide_model::table::NodeState;
use abide_placement::Wanted;
use abide_snapshot::{LogGap, SegmentTime};
use abide_storage::StorageError;
use tokio::time::Instant;

use super::Cluster;
use super::unsaved_erasures::UnsavedErasures;
use super::wire::{BackupStatus, CutUploads, GapStatus, LogMark};
use crate::clock;

/// Cuts per window, at least. They bound the replay of a restore.
const CUTS_PER_WINDOW: u32 = 24;
/// A short window makes cuts at most this frequent.
const CUT_INTERVAL_MIN: Duration = Duration::from_secs(60);
/// A long window postpones a cut at most this long. Retention and erasures advance only with the cuts.
const POSTPONEMENT_MAX: Duration = Duration::from_hours(4);

/// Returns the longest time between two cuts of a healthy cluster with this `window`; zero if `snapshot_interval` is.
/// Alerts and checks count in these intervals.
#[must_use]
pub fn snapshot_interval(wanted: &Wanted, window: Duration) -> Duration {
    let interval = Duration::from_millis(wanted.number(&SNAPSHOT_INTERVAL));
    interval.max(postponement(wanted, window).unwrap_or_default())
}

/// Returns the age up to which the log may stand in for the next cut, if it may.
fn postponement(wanted: &Wanted, window: Duration) -> Option<Duration> {
    // Many kept snapshots would hold erased data for weeks if they were hours apart.
    let keeps_few = wanted.number(&SNAPSHOT_KEEP) <= SNAPSHOT_KEEP.number(None);
    let is_allowed = !window.is_zero() && keeps_few && !wanted.settings.contains_key(SNAPSHOT_INTERVAL.name);
    is_allowed.then(|| (window / CUTS_PER_WINDOW).clamp(CUT_INTERVAL_MIN, POSTPONEMENT_MAX))
}

/// The settings of a node that saves backups.
#[derive(Clone, Debug, Default)]
pub struct LogBackupSettings {
    /// Applies while the cluster setting is unset. With zero, the window that the nodes had last applies.
    pub window: Duration,
    /// Whether the operator has chosen a key, or accepted a plain log.
    pub has_key: bool,
    /// Whether that choice is `plain`.
    pub is_plain: bool,
    /// The data folder, which keeps unsaved erasures across a restart.
    pub folder: Option<PathBuf>,
}

pub(super) struct LogBackup {
    settings: LogBackupSettings,
    erasures: UnsavedErasures,
    /// The highest order of a segment or date of a cut, less half of the steady time when it became known. Like log time,
    /// the order thus advances at half speed until the time of day catches up.
    order_base: AtomicU64,
}

impl LogBackup {
    fn lowest_order(&self) -> Millis {
        Millis(self.order_base.load(Ordering::Relaxed)).plus(clock::steady().0 / 2)
    }
}

impl Cluster {
    /// Call this before the drivers start, because they must keep the entries and erasures that the store lacks.
    pub fn enable_log_backup(&self, settings: LogBackupSettings) -> Result<(), StorageError> {
        let erasures = UnsavedErasures::load(settings.folder.clone())?;
        self.backup().accepts_plain = settings.is_plain;
        self.backup().configured_window_ms = Millis::of(settings.window);
        self.0.log_backup.get_or_init(|| LogBackup { settings, erasures, order_base: AtomicU64::new(0) });
        Ok(())
    }

    /// Returns `None` on a node that saves no backups.
    pub(crate) fn unsaved_erasures(&self) -> Option<&UnsavedErasures> {
        self.0.log_backup.get().map(|backup| &backup.erasures)
    }

    /// Returns the name of the cluster's continuous log, once this node has the meta tables.
    pub(crate) fn log_name(&self) -> Option<u64> {
        let created_at = self.wanted().cluster.created_at;
        (created_at > 0).then_some(created_at)
    }

    /// Returns the window that applies to this node; zero if it is off.
    pub(crate) fn backup_window(&self) -> Duration {
        let Some(backup) = self.0.log_backup.get().filter(|_| self.log_name().is_some()) else { return Duration::ZERO };
        let wanted = self.wanted();
        if wanted.settings.contains_key(SNAPSHOT_WINDOW.name) {
            Duration::from_millis(wanted.number(&SNAPSHOT_WINDOW))
        } else if backup.settings.window.is_zero() {
            Duration::from_millis(wanted.number(&NODES_WINDOW))
        } else {
            backup.settings.window
        }
    }

    /// Returns the next value of [`NODES_WINDOW`] in ms, if it must change. It never returns to zero, and shrinks only
    /// while all members are alive, because a silent one may have the longest window.
    pub(crate) fn window_to_store(&self) -> Option<u64> {
        if !self.level().has(level::STORED_BACKUP_WINDOW) {
            return None;
        }
        let wanted = self.wanted();
        let statuses = self.statuses();
        let now = Instant::now();
        let mut longest = 0;
        let mut has_all = true;
        for (node, _) in wanted.nodes.iter().filter(|(_, row)| row.state() != NodeState::Removed) {
            let alive = statuses.get(node).filter(|report| report.is_alive(now));
            match alive.and_then(|report| report.status.backup.as_ref()) {
                Some(backup) => longest = longest.max(backup.configured_window_ms),
                None => has_all = false,
            }
        }
        let stored = wanted.number(&NODES_WINDOW);
        let shrinks = has_all && longest > 0 && longest < stored;
        (longest > stored || shrinks).then_some(longest)
    }

    /// Returns the next value of [`NODES_PLAIN`], if it must change. One node with a key withdraws the acceptance.
    pub(crate) fn plain_to_store(&self) -> Option<u64> {
        if !self.level().has(level::STORED_BACKUP_WINDOW) {
            return None;
        }
        let statuses = self.statuses();
        let now = Instant::now();
        let alive = statuses.values().filter(|report| report.is_alive(now));
        let reports = Vec::from_iter(alive.filter_map(|report| report.status.backup.as_ref()));
        let has_key_file = reports.iter().any(|report| report.encrypts);

        if self.has_accepted_plain() {
            has_key_file.then_some(0)
        } else {
            (!has_key_file && reports.iter().any(|report| report.accepts_plain)).then_some(1)
        }
    }

    fn has_accepted_plain(&self) -> bool {
        self.wanted().number(&NODES_PLAIN) == 1
    }

    /// Returns whether this node saves backups, but may not upload the log with its credentials.
    fn lacks_key(&self) -> bool {
        self.0.log_backup.get().is_some_and(|backup| !backup.settings.has_key && !self.has_accepted_plain())
    }

    /// Updates the window in the status of the backups, and returns that status.
    ///
    /// Returns `None` until the meta tables list this node. A joining node would otherwise report that it has no window.
    pub(crate) fn review_backup(&self) -> Option<BackupStatus> {
        if !self.wanted().nodes.contains_key(&self.node()) {
            return None;
        }
        let window_ms = Millis::of(self.backup_window());
        let lacks_key = self.lacks_key();
        let mut status = self.backup();
        status.window_ms = window_ms;
        status.lacks_key = lacks_key;
        status.segment_order = self.0.log_backup.get().map_or(0, |backup| backup.lowest_order().0);
        status.window_since = (window_ms > 0).then(|| status.window_since.unwrap_or(clock::wall().0));
        Some(status.clone())
    }

    pub(crate) fn uploads_log(&self) -> bool {
        !self.backup_window().is_zero() && !self.lacks_key()
    }

    /// Returns the age up to which this node may postpone the next cut, if it may.
    pub(crate) fn cut_postponement(&self) -> Option<Duration> {
        let window = self.backup_window();
        postponement(&self.wanted(), window).filter(|_| self.uploads_log())
    }

    /// See [`snapshot_interval`].
    pub(crate) fn snapshot_interval(&self) -> Duration {
        let window = self.backup_window();
        snapshot_interval(&self.wanted(), window)
    }

    pub(crate) fn note_uploads(&self, uploads: CutUploads) {
        self.backup().cut_uploads.get_or_insert_default().add(uploads);
    }

    /// Returns the time after which a cut is due unless it is postponed; zero if none are taken by time.
    pub(crate) fn cut_interval(&self) -> Duration {
        let interval = Duration::from_millis(self.wanted().number(&SNAPSHOT_INTERVAL));
        let window = self.backup_window();
        let for_window = (!window.is_zero()).then(|| (window / CUTS_PER_WINDOW).max(CUT_INTERVAL_MIN));
        for_window.filter(|shorter| interval.is_zero() || *shorter < interval).unwrap_or(interval)
    }

    /// Returns the age up to which the log and its cuts stay. The start of the window needs a cut before it, which may be
    /// older by one interval and by one period of the thinned cuts.
    ///
    /// Without the cluster setting, the longest window of any node counts, so one wrong node removes nothing.
    pub(crate) fn log_retention(&self) -> Duration {
        let now = Instant::now();
        let alive = self.statuses().into_values().filter(|report| report.is_alive(now));
        let windows = alive.filter_map(|report| Some(Duration::from_millis(report.status.backup.as_ref()?.window_ms)));
        let mut window = windows.fold(self.backup_window(), Duration::max);
        let wanted = self.wanted();
        if !wanted.settings.contains_key(SNAPSHOT_WINDOW.name) {
            window = window.max(Duration::from_millis(wanted.number(&NODES_WINDOW)));
        }
        if window.is_zero() { window } else { window + 3 * (window / CUTS_PER_WINDOW).max(CUT_INTERVAL_MIN) }
    }

    /// Returns the time for the name of a segment that is uploaded now. Log time keeps its order across restarts and failovers.
    pub(crate) fn segment_time(&self) -> SegmentTime {
        let date = clock::wall();
        let lowest = self.0.log_backup.get().map(LogBackup::lowest_order).unwrap_or_default();
        SegmentTime { order: clock::now().max(lowest).max(date), date }
    }

    /// Keeps the names of later segments at or above `order`.
    pub(crate) fn raise_segment_order(&self, order: Millis) {
        if let Some(backup) = self.0.log_backup.get() {
            backup.order_base.fetch_max(order.0.saturating_sub(clock::steady().0 / 2), Ordering::Relaxed);
        }
    }

    /// Ends the reported range at a gap that this node has just found. Returns the gap with its place among the cuts.
    pub(crate) fn note_gap(&self, gap: LogGap) -> LogGap {
        let cut = self.cut();
        let mut status = self.backup();
        let unlisted = status.last_gap.filter(|earlier| earlier.cut >= status.listed_cut);
        let from = unlisted.map_or(gap.from.0, |earlier| earlier.from.min(gap.from.0));
        status.last_gap = Some(GapStatus { from, cut });
        gap.after_cut(cut)
    }

    pub(crate) fn log_mark(&self, partition: PartitionId) -> Option<LogMark> {
        self.backup().log_marks.get(&partition.0).copied()
    }

    /// Returns the index after which a replica must keep its entries for the backup, if it must.
    pub(crate) fn unsaved_after(&self, partition: PartitionId) -> Option<u64> {
        self.uploads_log().then(|| self.log_mark(partition).unwrap_or_default().index)
    }

    pub(crate) fn note_log_marks(&self, marks: &BTreeMap<u32, LogMark>) {
        if !marks.is_empty() && self.uploads_log() {
            let mut status = self.backup();
            for (partition, mark) in marks {
                status.log_marks.entry(*partition).or_default().merge(*mark);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::NodeId;
    use abide_model::table::NodeRow;

    use super::*;
    use crate::cluster::wire::NodeStatus;

    const DAY_MS: u64 = 86_400_000;

    /// Returns the first of two nodes, which has no window of its own.
    fn node_with(settings: &[(&str, u64)]) -> Cluster {
        let cluster = Cluster::new(NodeId(1));
        cluster.enable_log_backup(LogBackupSettings { has_key: true, ..LogBackupSettings::default() }).unwrap();
        let nodes = [1, 2].map(|node| (NodeId(node), NodeRow::default())).into();
        let settings = settings.iter().map(|(name, ms)| ((*name).to_owned(), ms.to_string())).collect();
        let mut wanted = Wanted { nodes, settings, ..Wanted::default() };
        wanted.cluster.created_at = 1;
        wanted.cluster.features = abide_model::codec::features();
        cluster.set_wanted(wanted);
        cluster
    }

    #[test]
    fn node_without_a_window_keeps_the_stored_one_until_the_cluster_setting_ends_it() {
        let cluster = node_with(&[(NODES_WINDOW.name, DAY_MS)]);
        assert!(cluster.uploads_log() && cluster.log_retention() > Duration::from_millis(DAY_MS));

        let cluster = node_with(&[(NODES_WINDOW.name, DAY_MS), (SNAPSHOT_WINDOW.name, 0)]);
        assert!(!cluster.uploads_log() && cluster.log_retention().is_zero());
    }

    #[tokio::test(start_paused = true)]
    async fn stored_window_grows_at_once_and_shrinks_only_with_all_reports() {
        let next = |days: &[u64]| {
            let cluster = node_with(&[(NODES_WINDOW.name, 7 * DAY_MS)]);
            for (node, days) in (1..).zip(days) {
                let backup = Some(BackupStatus { configured_window_ms: days * DAY_MS, ..BackupStatus::default() });
                cluster.record_status(NodeId(node), NodeStatus { backup, ..NodeStatus::default() });
            }
            cluster.window_to_store().map(|ms| ms / DAY_MS)
        };
        assert_eq!([next(&[30]), next(&[1, 2]), next(&[0, 1])], [Some(30), Some(2), Some(1)]);
        assert_eq!([next(&[1]), next(&[1, 7]), next(&[0, 0])], [None; 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn plain_log_stays_accepted_until_a_node_has_a_key() {
        let next = |stored: u64, nodes: &[(bool, bool)]| {
            let cluster = node_with(&[(NODES_PLAIN.name, stored)]);
            for (node, &(accepts_plain, encrypts)) in (1..).zip(nodes) {
                let backup = Some(BackupStatus { accepts_plain, encrypts, ..BackupStatus::default() });
                cluster.record_status(NodeId(node), NodeStatus { backup, ..NodeStatus::default() });
            }
            cluster.plain_to_store()
        };
        let (plain, key, unset) = ((true, false), (false, true), (false, false));
        assert_eq!([next(0, &[plain, unset]), next(1, &[key, unset])], [Some(1), Some(0)]);
        assert_eq!([next(0, &[unset, unset]), next(0, &[plain, key]), next(1, &[unset, unset])], [None; 3]);
    }

    #[test]
    fn snapshot_interval_with_a_window_and_no_setting_follows_the_window() {
        let mut wanted = Wanted::default();
        let minutes = |wanted: &Wanted, hours| snapshot_interval(wanted, Duration::from_hours(hours)).as_secs() / 60;
        assert_eq!([0, 1, 24, 168].map(|hours| minutes(&wanted, hours)), [10, 10, 60, 240]);

        for (name, value) in [(SNAPSHOT_INTERVAL.name, SNAPSHOT_INTERVAL.default), (SNAPSHOT_KEEP.name, "4")] {
            wanted.settings = [(name.to_owned(), value.to_owned())].into();
            assert_eq!(postponement(&wanted, Duration::from_hours(24)), None, "{name}");
        }
    }

    #[test]
    fn backup_status_of_joining_node_waits_for_its_row() {
        let cluster = Cluster::new(NodeId(2));
        let window = Duration::from_secs(3_600);
        cluster.enable_log_backup(LogBackupSettings { window, has_key: true, ..LogBackupSettings::default() }).unwrap();
        assert_eq!(cluster.review_backup(), None);

        let mut wanted = Wanted { nodes: [(NodeId(2), NodeRow::default())].into(), ..Wanted::default() };
        wanted.cluster.created_at = 1;
        cluster.set_wanted(wanted);
        assert_eq!(cluster.review_backup().unwrap().window_ms, Millis::of(window));
    }
}
