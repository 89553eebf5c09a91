//! One driver's use of the log: the next batch, the batch in flight and the health of the disk.

mod health;
mod log;
mod monitor;
mod parking;
mod pressure;

use std::sync::Arc;
use std::time::Duration;

use abide_model::id::{Millis, PartitionId};
use abide_storage::{LogBatch, LogEntry, LogStore, LogWrite, StorageError};
use crossbeam_channel::Receiver;
use parking_lot::MutexGuard;
use tokio::time::Instant;

use super::fatal::Fatal;
use super::index::DriverIndex;
use crate::cluster::Cluster;
use crate::metrics::DriverMetrics;
use health::DiskState;
use log::WriteReport;
pub(super) use log::{LogWriter, WrittenBatch};

/// Time that a read waits for another driver's sync before it is deferred.
const FETCH_TIMEOUT: Duration = Duration::from_millis(20);

/// A range of entries that a replica needs from its log.
#[derive(Clone, Copy)]
pub(super) struct LogFetch {
    pub(super) partition: PartitionId,
    pub(super) low: u64,
    pub(super) high: u64,
    pub(super) max_bytes: u64,
}

pub(super) struct Disk {
    log: LogWriter,
    /// The next batch, with at most one write per partition.
    unwritten: LogBatch,
    /// Reads that wait for a write of this driver or another.
    deferred: Vec<LogFetch>,
    inline: bool,
    driver: DriverIndex,
    /// The last value that [`Disk::take_health_change`] returned.
    was_healthy: bool,
    cluster: Cluster,
    metrics: Arc<DriverMetrics>,
}

impl Disk {
    pub(super) fn new(log: LogWriter, driver: DriverIndex, cluster: &Cluster, metrics: &Arc<DriverMetrics>) -> Self {
        Self {
            log,
            unwritten: LogBatch::default(),
            deferred: Vec::new(),
            inline: false,
            driver,
            was_healthy: true,
            cluster: cluster.clone(),
            metrics: Arc::clone(metrics),
        }
    }

    /// Selects whether the driver's own thread writes. This saves a wakeup on a node that has no peers to answer.
    pub(super) fn set_inline(&mut self, inline: bool) {
        self.inline = inline;
    }

    /// Returns whether [`Disk::begin_write`] may wait for the sync itself.
    pub(super) fn is_inline(&self) -> bool {
        self.inline || !self.log.has_thread()
    }

    #[cfg(feature = "testing")]
    pub(super) fn delay_syncs(&mut self, time: Duration) -> Result<bool, Fatal> {
        self.log.delay_syncs(time)
    }

    pub(super) fn queue(&mut self, write: LogWrite, sync: bool) {
        debug_assert!(!self.has_queued(PartitionId(write.partition)), "P1: a replica queues a second write");
        self.unwritten.writes.push(write);
        // The log syncs whole batches, so one write that needs it decides for all.
        self.unwritten.sync |= sync;
    }

    fn has_queued(&self, partition: PartitionId) -> bool {
        self.unwritten.writes.iter().any(|write| write.partition == partition.0)
    }

    pub(super) fn is_writing(&self) -> bool {
        self.log.is_writing()
    }

    pub(super) fn can_begin_write(&self) -> bool {
        !self.log.is_writing() && !self.unwritten.writes.is_empty()
    }

    /// Starts the queued batch, which holds `commands` new commands.
    pub(super) fn begin_write(&mut self, commands: usize) -> Result<(), Fatal> {
        self.log.begin(std::mem::take(&mut self.unwritten), commands, self.inline)
    }

    /// Waits up to `timeout` for the batch in flight, and returns it if it is written.
    pub(super) fn wait(&mut self, timeout: Duration) -> Result<Option<WrittenBatch>, Fatal> {
        let written = self.log.wait(timeout)?;
        // A replica takes the report as proof of its only write, and then sends the messages that depend on it.
        debug_assert!(
            !written.iter().flat_map(|batch| &batch.partitions).any(|partition| self.has_queued(*partition)),
            "P1: a report would confirm a write that has not begun"
        );
        Ok(written)
    }

    /// Returns the channel of the log thread. Pass its messages to [`Disk::on_report`].
    pub(super) fn reports(&self) -> &Receiver<WriteReport> {
        self.log.done()
    }

    pub(super) fn on_report(&mut self, report: WriteReport) -> Result<(), Fatal> {
        self.log.take(report)
    }

    /// Waits for the batch in flight, however long it takes.
    pub(super) fn finish(&mut self) -> Result<(), Fatal> {
        self.log.finish()
    }

    /// Waits for the writes in flight and locks the log store.
    pub(super) fn store(&mut self) -> Result<MutexGuard<'_, Box<dyn LogStore>>, Fatal> {
        self.log.store()
    }

    /// Drops a partition's queued write and commits `write` synchronously in its place.
    pub(super) fn overwrite(&mut self, write: LogWrite) -> Result<(), Fatal> {
        self.unwritten.writes.retain(|queued| queued.partition != write.partition);
        self.log.commit(write)
    }

    /// Reads entries, of which a trimmed range has none. Defers the read and returns `None` while a batch is in flight.
    pub(super) fn fetch(&mut self, fetch: LogFetch) -> Result<Option<Vec<LogEntry>>, Fatal> {
        let entries = self.try_fetch(fetch)?;
        if entries.is_none() {
            self.deferred.push(fetch);
        }
        Ok(entries)
    }

    /// Like [`Disk::fetch`], but leaves the retry to the caller.
    pub(super) fn try_fetch(&self, fetch: LogFetch) -> Result<Option<Vec<LogEntry>>, Fatal> {
        // After one timeout, further reads would only wait for the same sync.
        let timeout = if self.deferred.is_empty() { FETCH_TIMEOUT } else { Duration::ZERO };
        let Some(store) = self.log.try_store(timeout) else { return Ok(None) };
        match store.entries(fetch.partition.0, fetch.low, fetch.high, fetch.max_bytes) {
            Err(StorageError::NotInLog { .. }) => Ok(Some(Vec::new())),
            entries => Ok(Some(entries?)),
        }
    }

    pub(super) fn take_deferred(&mut self) -> Vec<LogFetch> {
        std::mem::take(&mut self.deferred)
    }

    /// Updates the health with the age of the sync in flight.
    pub(super) fn record_wait(&self) {
        self.log.monitor().record_wait(Instant::now());
    }

    /// Returns whether this node may receive leaderships.
    pub(super) fn is_healthy(&self) -> bool {
        self.log.monitor().health().state() == DiskState::Healthy
    }

    /// Returns whether this node should give its leaderships up. A recovering disk is neither healthy nor slow.
    pub(super) fn is_slow(&self) -> bool {
        self.log.monitor().health().is_slow()
    }

    /// Returns whether the sync in flight has lasted so long that the replicas cannot be relied on for events.
    pub(super) fn hangs(&self) -> bool {
        self.log.monitor().health().hangs()
    }

    pub(super) fn delay(&self) -> Duration {
        self.log.monitor().health().delay()
    }

    /// Returns [`Disk::is_healthy`] if it changed since the last call. The first driver logs the change.
    pub(super) fn take_health_change(&mut self) -> Option<bool> {
        let healthy = self.is_healthy();
        if std::mem::replace(&mut self.was_healthy, healthy) == healthy {
            return None;
        }
        if !self.driver.is_first() {
            return Some(healthy);
        }
        let sync_ms = Millis::of(self.delay());
        if healthy {
            tracing::info!("the log disk has recovered; this node may lead again");
        } else if self.cluster.is_alone() {
            tracing::warn!(sync_ms, "the log disk is slow and delays every request; check the disk");
        } else {
            tracing::warn!(
                sync_ms,
                "the log disk is slow, so other nodes lead until it recovers; check the disk or drain this node"
            );
        }
        self.metrics.set_disk_slow(!healthy);
        Some(healthy)
    }

    /// Returns whether an unhealthy disk has been idle long enough for a test write. If so, restarts the interval.
    pub(super) fn take_probe(&self) -> bool {
        !self.log.is_writing() && self.log.monitor().take_probe(Instant::now())
    }
}
