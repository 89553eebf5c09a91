//! Times a call without its waits for a processor, because a busy machine is not the handler's fault.
//!
//! The state of a thread comes from `/proc`. On other systems, every sample counts in full.

use std::path::PathBuf;
use std::time::Duration;

use super::memory::field;
use super::watchdog::SAMPLE_INTERVAL;

/// The numbers of fields in `proc_pid_stat(5)`.
const USER_TIME_FIELD: usize = 14;
const SYSTEM_TIME_FIELD: usize = 15;
/// The unit of those fields.
const TICK_MS: u64 = 10;
/// Processor time that one sample can add. A virtual machine may book its own pause on the running thread.
const SAMPLE_TIME_MAX: Duration = SAMPLE_INTERVAL.saturating_mul(2);

#[derive(Default)]
pub(super) struct CallStopwatch {
    /// The thread's statistics.
    stat: Option<PathBuf>,
    previous: Option<ThreadReading>,
    elapsed: Duration,
}

#[derive(Clone, Copy)]
struct ThreadReading {
    /// Whether the thread has a processor or waits for one.
    is_runnable: bool,
    processor_time: Duration,
}

impl CallStopwatch {
    pub(super) fn for_this_thread() -> Self {
        Self { stat: std::fs::canonicalize("/proc/thread-self/stat").ok(), ..Self::default() }
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// Returns the time of the call that has ended.
    pub(super) fn reset(&mut self) -> Duration {
        self.previous = None;
        std::mem::take(&mut self.elapsed)
    }

    /// Adds the time since the previous sample, which found the same call.
    pub(super) fn sample(&mut self) {
        self.add(self.read());
    }

    fn add(&mut self, reading: Option<ThreadReading>) {
        let previous = std::mem::replace(&mut self.previous, reading);
        self.elapsed += match reading {
            Some(now) if now.is_runnable => {
                now.processor_time.saturating_sub(previous.unwrap_or(now).processor_time).min(SAMPLE_TIME_MAX)
            }
            _ => SAMPLE_INTERVAL,
        };
    }

    fn read(&self) -> Option<ThreadReading> {
        let stat = std::fs::read_to_string(self.stat.as_ref()?).ok()?;
        let ticks = field(&stat, USER_TIME_FIELD)? + field(&stat, SYSTEM_TIME_FIELD)?;
        Some(ThreadReading {
            is_runnable: stat.rsplit_once(") ")?.1.starts_with('R'),
            processor_time: Duration::from_millis(ticks * TICK_MS),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn call_on_busy_machine_counts_only_computing_and_sleeping() {
        let mut stopwatch = CallStopwatch::default();
        for processor_time in [500, 500, 510, 510, 510, 520].map(Duration::from_millis) {
            stopwatch.add(Some(ThreadReading { is_runnable: true, processor_time }));
        }
        assert_eq!(stopwatch.reset(), Duration::from_millis(20));

        stopwatch.add(Some(ThreadReading { is_runnable: false, processor_time: Duration::from_millis(520) }));
        assert_eq!(stopwatch.elapsed(), SAMPLE_INTERVAL);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn computing_thread_gains_time_after_its_first_sample() {
        let mut stopwatch = CallStopwatch::for_this_thread();
        stopwatch.sample();
        assert_eq!(stopwatch.elapsed(), Duration::ZERO);
        assert!((0..1_000_000).any(|_| {
            stopwatch.sample();
            !stopwatch.elapsed().is_zero()
        }));
    }
}
