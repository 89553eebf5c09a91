//! Finds the call that makes the process grow.
//!
//! The kernel ends a process without memory by SIGKILL, which leaves no time for a report and looks like any other
//! kill. Growth is the evidence that separates the two. It comes from `/proc`, so other systems find no suspect.

use std::path::PathBuf;

use abide_model::hold::SlowCall;

/// Growth during one invocation from which it is a suspect if the process dies.
const SUSPECT_BYTES_MIN: u64 = 64 << 20;
/// Samples for which a flow stays responsible between its polls.
const PAUSE_SAMPLES_MAX: u32 = 8;
/// Samples without growth after which a call is no longer a suspect.
const QUIET_SAMPLES_MAX: u32 = 20;
/// The numbers of fields in `proc_pid_stat(5)`.
const MINOR_FAULTS_FIELD: usize = 10;
const MAJOR_FAULTS_FIELD: usize = 12;

/// Attributes the growth of the process to the calls of one thread.
pub(super) struct GrowthMeter {
    /// The thread's statistics.
    stat: Option<PathBuf>,
    call: Option<SlowCall>,
    previous: Option<MemoryReading>,
    bytes: u64,
    absent: u32,
    quiet: u32,
}

#[derive(Clone, Copy)]
struct MemoryReading {
    resident: u64,
    thread_faults: u64,
    process_faults: u64,
    /// Faults of the process that had to read from disk.
    major_faults: u64,
}

impl GrowthMeter {
    pub(super) fn for_this_thread() -> Self {
        let stat = std::fs::canonicalize("/proc/thread-self/stat").ok();
        Self { stat, call: None, previous: None, bytes: 0, absent: 0, quiet: 0 }
    }

    /// Files are read only from the second sample of an invocation on, so short calls cost nothing.
    pub(super) fn sample(&mut self, current: Option<&SlowCall>) {
        let is_same = current.zip(self.call.as_ref()).is_some_and(|(current, known)| current.site == known.site);
        if !is_same {
            self.absent = self.absent.saturating_add(1);
            if self.bytes == 0 || self.absent > PAUSE_SAMPLES_MAX {
                *self = Self {
                    stat: self.stat.take(),
                    call: current.cloned(),
                    previous: None,
                    bytes: 0,
                    absent: 0,
                    quiet: 0,
                };
            }
            return;
        }
        self.absent = 0;
        self.quiet = self.quiet.saturating_add(1);
        if self.is_at_rest() {
            return;
        }
        let Some(now) = self.read() else { return };
        let Some(before) = self.previous.replace(now) else { return };
        // Other threads allocate too, so this one gets the share of its page faults.
        let own = now.thread_faults.saturating_sub(before.thread_faults);
        let all = now.process_faults.saturating_sub(before.process_faults).max(own).max(1);
        let grown = now.resident.saturating_sub(before.resident).saturating_mul(own) / all;
        self.bytes = (self.bytes + grown).saturating_sub(before.resident.saturating_sub(now.resident));
        if grown > 0 {
            // The phase may have changed since the first sample.
            self.call = current.cloned();
        }
        // At its limit, a process cannot grow. The kernel drops its other pages for a while before it kills.
        if grown > 0 || now.major_faults > before.major_faults {
            self.quiet = 0;
        }
    }

    pub(super) fn suspect(&self) -> Option<&SlowCall> {
        self.call.as_ref().filter(|_| self.bytes >= SUSPECT_BYTES_MIN && self.quiet <= QUIET_SAMPLES_MAX)
    }

    /// Returns whether a small call has touched no new page since the last reading. Many blocking steps can wait at
    /// once, and this check spares them the costly files of the process.
    fn is_at_rest(&self) -> bool {
        let faults = || field(&std::fs::read_to_string(self.stat.as_ref()?).ok()?, MINOR_FAULTS_FIELD);
        self.bytes < SUSPECT_BYTES_MIN && self.previous.is_some_and(|before| faults() == Some(before.thread_faults))
    }

    fn read(&self) -> Option<MemoryReading> {
        let status = std::fs::read_to_string("/proc/self/status").ok()?;
        let kib = |name| {
            let line = status.lines().find_map(|line| line.strip_prefix(name))?;
            line.split_whitespace().next()?.parse::<u64>().ok()
        };
        let thread = std::fs::read_to_string(self.stat.as_ref()?).ok()?;
        let process = std::fs::read_to_string("/proc/self/stat").ok()?;
        Some(MemoryReading {
            resident: (kib("VmRSS:")? + kib("VmSwap:").unwrap_or(0)) << 10,
            thread_faults: field(&thread, MINOR_FAULTS_FIELD)?,
            process_faults: field(&process, MINOR_FAULTS_FIELD)?,
            major_faults: field(&process, MAJOR_FAULTS_FIELD)?,
        })
    }
}

/// Returns a field of a `stat` file. The second one is a name in parentheses, which may contain spaces.
pub(super) fn field(stat: &str, number: usize) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(number - 3)?.parse().ok()
}
