//! Metrics of the archive: the age of the newest snapshots and the cost of saving them.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::id::PartitionId;
use abide_snapshot::Created;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

pub struct ArchiveMetrics {
    made: Counter,
    failures: Counter,
    duration: Histogram,
    bytes: Counter,
    uploaded: Counter,
    reused: Counter,
    removed: Counter,
    damaged: Counter,
    log_bytes: Counter,
    log_gaps: Counter,
    check_ages: BTreeMap<PartitionId, Gauge>,
}

/// Gauges that every node exports, even if it saves no snapshots itself.
pub struct BackupAges {
    snapshots: BTreeMap<PartitionId, Gauge>,
    whole_cut: Gauge,
    window: Gauge,
    log_lag: Gauge,
    log_reach: Gauge,
}

impl BackupAges {
    /// Registers the gauges for all partitions and for meta.
    #[must_use]
    pub fn new(partitions: u32) -> Self {
        Self {
            snapshots: per_group("abide_snapshot_age_seconds", partitions),
            whole_cut: gauge!("abide_snapshot_cut_age_seconds"),
            window: gauge!("abide_backup_window_seconds"),
            log_lag: gauge!("abide_backup_lag_seconds"),
            log_reach: gauge!("abide_backup_restorable_seconds"),
        }
    }

    /// Sets the age of the partition's newest snapshot.
    pub fn set_snapshot(&self, partition: PartitionId, age: Duration) {
        if let Some(gauge) = self.snapshots.get(&partition) {
            gauge.set(age.as_secs_f64());
        }
    }

    /// Sets the gauges of the continuous backup.
    pub fn set_log(&self, window: Duration, lag: Duration, reach: Duration) {
        self.window.set(window);
        self.log_lag.set(lag);
        self.log_reach.set(reach);
    }

    /// Sets the age of the newest cut that every partition has.
    pub fn set_whole_cut(&self, age: Duration) {
        self.whole_cut.set(age.as_secs_f64());
    }
}

fn per_group(name: &'static str, partitions: u32) -> BTreeMap<PartitionId, Gauge> {
    let groups = (0..partitions).map(PartitionId).chain([PartitionId::META]);
    groups.map(|id| (id, gauge!(name, "partition" => id.to_string()))).collect()
}

impl ArchiveMetrics {
    #[must_use]
    pub fn new(partitions: u32) -> Self {
        Self {
            made: counter!("abide_snapshots_total"),
            failures: counter!("abide_snapshot_failures_total"),
            duration: histogram!("abide_snapshot_seconds"),
            bytes: counter!("abide_snapshot_uploaded_bytes_total"),
            uploaded: counter!("abide_snapshot_parts_total", "how" => "uploaded"),
            reused: counter!("abide_snapshot_parts_total", "how" => "reused"),
            removed: counter!("abide_snapshots_removed_total"),
            damaged: counter!("abide_snapshot_damaged_total"),
            log_bytes: counter!("abide_backup_uploaded_bytes_total"),
            log_gaps: counter!("abide_backup_gaps_total"),
            check_ages: per_group("abide_snapshot_check_age_seconds", partitions),
        }
    }

    pub fn made(&self, duration: Duration, created: &Created) {
        self.made.increment(1);
        self.duration.record(duration);
        self.bytes.increment(created.uploaded_bytes);
        self.uploaded.increment(created.uploaded_parts);
        self.reused.increment(created.reused_parts);
    }

    /// Counts a failed snapshot or a failed read of the store.
    pub fn failed(&self) {
        self.failures.increment(1);
    }

    pub fn log_uploaded(&self, bytes: u64) {
        self.log_bytes.increment(bytes);
    }

    pub fn log_gap(&self) {
        self.log_gaps.increment(1);
    }

    pub fn removed(&self, count: usize) {
        self.removed.increment(count as u64);
    }

    /// Counts parts and manifests that failed a full check.
    pub fn damaged(&self, count: usize) {
        self.damaged.increment(count as u64);
    }

    /// Sets the time since the partition last passed a full check.
    pub fn set_check_age(&self, partition: PartitionId, age: Duration) {
        if let Some(gauge) = self.check_ages.get(&partition) {
            gauge.set(age.as_secs_f64());
        }
    }
}
