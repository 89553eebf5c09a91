//! A node with one large object.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use crate::load::http1::Connection;
use crate::node::{self, NodeProcess};
use crate::process::{self, Reading};

const PARTITIONS: u32 = 8;
/// The most entries that one turn may change.
pub(super) const ENTRIES_PER_TURN_MAX: u64 = 10_000;
/// Objects with one entry that warm up a restarted node. They are enough to reach every partition.
const SMALL_OBJECTS: u32 = 64;
/// Storage counts as idle once its threads use less than a hundredth of this interval.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);
/// Time for the allocator to return free memory. An activation could otherwise reuse it unnoticed.
const PURGE_DELAY: Duration = Duration::from_secs(2);

pub(super) struct FilledNode {
    pub(super) process: NodeProcess,
    flags: Vec<String>,
    service: &'static str,
    /// The entries with the numbers below this one always exist.
    pub(super) size: u64,
    /// The numbers of the further entries, which the rounds have inserted.
    pub(super) inserted: std::ops::Range<u64>,
}

impl FilledNode {
    pub(super) async fn start(
        data: &Path,
        settings: &[String],
        service: &'static str,
        size: u64,
    ) -> anyhow::Result<Self> {
        let flags = node::flags(data, PARTITIONS, settings);
        let node = Self { process: NodeProcess::start(&flags)?, flags, service, size, inserted: size..size };
        let mut connection = Connection::open(node.process.ingress).await?;
        for small in 0..SMALL_OBJECTS {
            connection.call(&format!("/{service}/small{small}/fill"), "[0,1]").await?;
        }
        for from in (0..size).step_by(ENTRIES_PER_TURN_MAX as usize) {
            let to = size.min(from + ENTRIES_PER_TURN_MAX);
            let len = connection.call(&node.path("fill"), &format!("[{from},{to}]")).await?;
            ensure!(len == to.to_string(), "the map has {len} entries instead of {to}");
        }
        Ok(node)
    }

    /// Returns the path of a handler of the large object.
    pub(super) fn path(&self, handler: &str) -> String {
        format!("/{}/large/{handler}", self.service)
    }

    pub(super) fn foreground_ns(&self) -> u64 {
        Reading::of(self.process.pid()).foreground_ns()
    }

    pub(super) fn storage_ns(&self) -> u64 {
        Reading::of(self.process.pid()).storage_ns()
    }

    pub(super) async fn wait_for_idle_storage(&self) -> anyhow::Result<()> {
        let until = Instant::now() + COMPACTION_TIMEOUT;
        loop {
            let before = self.storage_ns();
            sleep(IDLE_INTERVAL).await;
            if Duration::from_nanos(self.storage_ns().saturating_sub(before)) < IDLE_INTERVAL / 100 {
                return Ok(());
            }
            ensure!(Instant::now() < until, "the storage is still busy after {COMPACTION_TIMEOUT:?}");
        }
    }

    /// Kills the node and starts it again.
    pub(super) fn restart(self) -> anyhow::Result<Self> {
        drop(self.process);
        Ok(Self { process: NodeProcess::start(&self.flags)?, ..self })
    }

    /// Returns the growth of resident memory during the first read of the large object after a restart.
    pub(super) async fn activation_bytes(&self) -> anyhow::Result<f64> {
        let mut connection = Connection::open(self.process.ingress).await?;
        self.wait_for_idle_storage().await?;
        sleep(PURGE_DELAY).await;
        // The allocator returns memory only when it is called, so the warm-up follows the delay.
        for small in 0..SMALL_OBJECTS {
            connection.call(&format!("/{}/small{small}/has", self.service), "0").await?;
        }
        let before = process::anonymous_rss_bytes(self.process.pid());
        let found = connection.call(&self.path("has"), &(self.size / 2).to_string()).await?;
        ensure!(found == "true", "an entry is missing after the restart");
        Ok(process::anonymous_rss_bytes(self.process.pid()) as f64 - before as f64)
    }
}
