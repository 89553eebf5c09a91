//! Process counters from `/proc`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use serde::{Deserialize, Serialize};

/// Clock ticks per second in `/proc/<pid>/stat`: a constant of the Linux interface (`USER_HZ`).
const TICKS_PER_SECOND: u64 = 100;
/// Sector size in `/sys/dev/block/*/stat`, independent of the device.
const SECTOR_BYTES: u64 = 512;

/// Process counters at one instant. Unavailable counters are 0.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    /// CPU time in user mode in µs, in steps of 10 ms.
    pub user_us: u64,
    /// CPU time in the kernel in µs, in steps of 10 ms.
    pub system_us: u64,
    pub write_bytes: u64,
    /// Voluntary context switches.
    pub waits: u64,
    /// CPU time in ns by thread name, summed over each pool.
    pub threads: BTreeMap<String, u64>,
}

impl Reading {
    #[must_use]
    pub fn of(pid: u32) -> Self {
        let (user_us, system_us) = cpu_us(&read(&format!("/proc/{pid}/stat"))).unwrap_or_default();
        let write_bytes = field(&read(&format!("/proc/{pid}/io")), "write_bytes:").unwrap_or_default();
        let mut threads = BTreeMap::new();
        let mut waits = 0;
        for thread in ThreadReading::all(pid) {
            *threads.entry(thread.pool).or_default() += thread.cpu_ns;
            waits += thread.waits;
        }
        Self { user_us, system_us, write_bytes, waits, threads }
    }

    /// Adds the counters of another process.
    #[must_use]
    pub fn plus(mut self, other: Self) -> Self {
        self.user_us += other.user_us;
        self.system_us += other.system_us;
        self.write_bytes += other.write_bytes;
        self.waits += other.waits;
        for (name, ns) in other.threads {
            *self.threads.entry(name).or_default() += ns;
        }
        self
    }

    #[must_use]
    pub fn cpu_us(&self) -> u64 {
        self.user_us + self.system_us
    }

    /// Returns the CPU time of all threads except those of [`Reading::storage_ns`].
    pub(crate) fn foreground_ns(&self) -> u64 {
        self.threads.iter().filter(|(name, _)| !is_storage(name)).map(|(_, ns)| ns).sum()
    }

    /// Returns the CPU time of checkpoints, flushes and compactions.
    pub(crate) fn storage_ns(&self) -> u64 {
        self.threads.iter().filter(|(name, _)| is_storage(name)).map(|(_, ns)| ns).sum()
    }
}

/// The counters of one thread.
pub(crate) struct ThreadReading {
    pub(crate) id: String,
    /// The thread's name without its number.
    pub(crate) pool: String,
    cpu_ns: u64,
    /// Voluntary context switches.
    pub(crate) waits: u64,
}

impl ThreadReading {
    pub(crate) fn all(pid: u32) -> impl Iterator<Item = Self> {
        fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten().map(|task| {
            let file = |name: &str| read(&task.path().join(name).display().to_string());
            Self {
                id: task.file_name().to_string_lossy().into_owned(),
                pool: pool(&file("comm")),
                cpu_ns: file("schedstat").split(' ').next().and_then(|ns| ns.parse().ok()).unwrap_or(0),
                waits: field(&file("status"), "voluntary_ctxt_switches:").unwrap_or_default(),
            }
        })
    }
}

fn is_storage(thread: &str) -> bool {
    thread.starts_with("fjall") || thread.starts_with("abide-check")
}

#[must_use]
pub fn peak_rss_bytes(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "VmHWM:").unwrap_or_default() * 1024
}

/// Returns the resident memory without mapped files, which grow whenever new code runs.
#[must_use]
pub fn anonymous_rss_bytes(pid: u32) -> u64 {
    field(&read(&format!("/proc/{pid}/status")), "RssAnon:").unwrap_or_default() * 1024
}

/// Returns the disk space allocated to the files in `folder`.
pub fn disk_bytes(folder: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(folder)? {
        // Compaction may delete files concurrently.
        let Ok(entry) = entry else { continue };
        let Ok(facts) = entry.metadata() else { continue };
        // `blocks` counts 512-byte units on every file system.
        bytes += if facts.is_dir() { disk_bytes(&entry.path()).unwrap_or(0) } else { facts.blocks() * 512 };
    }
    Ok(bytes)
}

/// The block device that holds a folder.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Device {
    /// `major:minor`.
    pub number: String,
}

impl Device {
    /// Returns `None` if the kernel has no counters for the device.
    #[must_use]
    pub fn under(path: &Path) -> Option<Self> {
        let number = fs::metadata(path).ok()?.dev();
        // Decode the device number as glibc does.
        let major = ((number >> 8) & 0xfff) | ((number >> 32) & !0xfff);
        let minor = (number & 0xff) | ((number >> 12) & !0xff);
        let device = Self { number: format!("{major}:{minor}") };
        device.written().map(|_| device)
    }

    /// Returns the bytes written since boot.
    #[must_use]
    pub fn written(&self) -> Option<u64> {
        let stat = fs::read_to_string(format!("/sys/dev/block/{}/stat", self.number)).ok()?;
        let sectors: u64 = stat.split_whitespace().nth(6)?.parse().ok()?;
        Some(sectors * SECTOR_BYTES)
    }
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

fn cpu_us(stat: &str) -> Option<(u64, u64)> {
    // The second field, the program's name in parentheses, may contain spaces; utime and stime are fields 14 and 15.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let mut ticks = || Some(fields.next()?.parse::<u64>().ok()? * (1_000_000 / TICKS_PER_SECOND));
    Some((ticks()?, ticks()?))
}

/// The name of a thread without its number in a pool.
fn pool(name: &str) -> String {
    name.trim().trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches(['-', '#']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_fields_are_parsed() {
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 3 0 100 1 1";
        assert_eq!(cpu_us(stat), Some((1_500_000, 500_000)));
        assert_eq!(cpu_us(""), None);
        assert_eq!(field("a: 1\nwrite_bytes: 4096\n", "write_bytes:"), Some(4096));
        assert_eq!(field("VmHWM:\t  2048 kB\n", "VmHWM:"), Some(2048));
        assert_eq!(pool("abide-handlers-\n"), "abide-handlers");
        assert_eq!(pool("fjall:worker#12"), "fjall:worker");
    }

    #[test]
    fn this_process_has_counters() {
        let reading = Reading::of(std::process::id());
        assert!(!reading.threads.is_empty());
        assert!(peak_rss_bytes(std::process::id()) > 0);
        assert!(anonymous_rss_bytes(std::process::id()) > 0);
    }
}
