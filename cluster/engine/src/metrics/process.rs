//! Process metrics. The gauges are read from `/proc/self` at each scrape, and exist only on Linux.

use std::fs;

use metrics::{counter, gauge};

/// Clock ticks per second of `/proc/self/stat`: a constant of the Linux interface (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;
const DROPPED_LOG_LINES: &str = "abide_log_lines_dropped_total";

pub fn count_dropped_log_line() {
    counter!(DROPPED_LOG_LINES).increment(1);
}

pub(super) fn observe() {
    counter!(DROPPED_LOG_LINES).increment(0);
    if let Some(bytes) = fs::read_to_string("/proc/self/status").ok().as_deref().and_then(resident_bytes) {
        gauge!("abide_process_resident_bytes").set(bytes);
    }
    if let Some(seconds) = fs::read_to_string("/proc/self/stat").ok().as_deref().and_then(cpu_seconds) {
        gauge!("abide_process_cpu_seconds").set(seconds);
    }
    if let Some(files) = open_files() {
        gauge!("abide_process_open_files").set(files);
    }
    if let Some(limit) = open_files_limit() {
        gauge!("abide_process_open_files_max").set(limit);
    }
}

/// Returns the used share of the limit of open files. It lists all of them.
#[must_use]
pub fn open_files_share() -> Option<f64> {
    Some(open_files()? / open_files_limit()?)
}

fn open_files() -> Option<f64> {
    // The listing itself uses one descriptor.
    Some(fs::read_dir("/proc/self/fd").ok()?.count().saturating_sub(1) as f64)
}

fn open_files_limit() -> Option<f64> {
    open_files_max(&fs::read_to_string("/proc/self/limits").ok()?)
}

fn open_files_max(limits: &str) -> Option<f64> {
    let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
    line.split_whitespace().next()?.parse().ok()
}

fn resident_bytes(status: &str) -> Option<f64> {
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kilobytes: f64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kilobytes * 1024.0)
}

fn cpu_seconds(stat: &str) -> Option<f64> {
    // The second field, the program's name in parentheses, may contain spaces; utime and stime are fields 14 and 15.
    let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_files_are_parsed() {
        assert_eq!(open_files_max("Max processes  7  9  processes\nMax open files  1024  4096  files\n"), Some(1024.0));
        assert_eq!(resident_bytes("VmPeak:\t 9 kB\nVmRSS:\t   2048 kB\n"), Some(2_097_152.0));
        let stat = "7 (a b) c) S 1 7 7 0 -1 4194560 1 0 0 0 150 50 0 0 20 0 3 0 100 1 1";
        assert_eq!(cpu_seconds(stat), Some(2.0));
        assert_eq!(cpu_seconds(""), None);
        assert_eq!(resident_bytes("VmRSS: many"), None);
    }
}
