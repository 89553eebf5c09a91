//! Describes the machine that runs a benchmark.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::Path;
use std::time::Instant;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

const RECORD_BYTES: usize = 200;
const RECORDS: usize = 200;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// Processors that this process may use.
    pub cores: usize,
    pub processor: String,
    pub kernel: String,
    pub memory_mib: u64,
    /// One-minute load average at the start of the measurement.
    pub load_average: String,
}

impl Machine {
    #[must_use]
    pub fn here() -> Self {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let value = |text: &str, name: &str| {
            let line = text.lines().find(|line| line.starts_with(name));
            line.and_then(|line| line.split_once(':')).map(|(_, value)| value.trim().to_owned()).unwrap_or_default()
        };
        let memory = value(&read("/proc/meminfo"), "MemTotal");
        let memory_kib: u64 = memory.split(' ').next().and_then(|kib| kib.parse().ok()).unwrap_or_default();
        Self {
            cores: std::thread::available_parallelism().map_or(1, Into::into),
            processor: value(&read("/proc/cpuinfo"), "model name"),
            kernel: read("/proc/sys/kernel/osrelease").trim().to_owned(),
            memory_mib: memory_kib / 1024,
            load_average: read("/proc/loadavg").split(' ').next().unwrap_or_default().to_owned(),
        }
    }
}

/// Returns the median time to append and sync a 200-byte record in `folder`.
pub fn fsync_p50_us(folder: &Path) -> anyhow::Result<f64> {
    let mut file = File::create(folder.join("fsync-probe")).context("creating the file for the fsync probe")?;
    let record = [7_u8; RECORD_BYTES];
    let mut times = Vec::with_capacity(RECORDS);
    for _ in 0..RECORDS {
        let started = Instant::now();
        file.write_all(&record)?;
        file.sync_data()?;
        times.push(started.elapsed());
    }
    times.sort();
    Ok(times[RECORDS / 2].as_secs_f64() * 1e6)
}
