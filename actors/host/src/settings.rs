//! Settings of the host.

use std::time::Duration;

use abide_model::id::Millis;
use abide_model::limits::{RETENTION_DEFAULT_MS, TURN_BYTES_MAX};
use abide_sdk::service::RetryPolicy;

use crate::admission::Retention;
use crate::format::LogFormat;

/// Settings for running handlers. Limits apply per thread or per object, so memory use grows with `threads`.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// Number of partitions of the cluster; has to be the node's. Default 8.
    pub partitions: u32,
    /// Number of handler threads, at least 1. Default 1.
    pub threads: usize,
    /// Most direct calls that wait for one thread; further ones are refused as overloaded. Default 4096.
    pub mailbox: usize,
    /// Most direct calls that wait for one object, for its thread's next round and while its state is loaded; further
    /// ones are refused as overloaded. Default 1024.
    pub local_queue: usize,
    /// An object that was not used for this long leaves memory. Default 60 s.
    pub idle: Duration,
    /// Idle time after which a flow is suspended until an awaited result arrives. Default 30 s.
    pub suspend_after: Duration,
    /// Most queued invocations of one object that are kept in memory; further ones are loaded again when it is their
    /// turn. At least 1. Default 256.
    pub mirror: usize,
    /// After this long without an answer to the loading of an object's state, the calls that wait for it
    /// are refused: the driver waits for the disk, or does not lead any more. Default 10 s.
    pub load_timeout: Duration,
    /// Longest wait for a thread to end when the host is stopped; one whose handler blocks longer is left behind.
    /// Default 5 s.
    pub stop_timeout: Duration,
    /// The default retry policy of handlers.
    pub retry: RetryPolicy,
    /// Retention of completed invocations. By default results are kept for 24 h and journals are not kept.
    pub retention: Retention,
    /// Maximum delay before retrying a flow whose code is missing from this build. Default 60 s.
    pub code_wait: Duration,
    /// Most objects in memory; beyond, idle ones leave it before their time, those that were used longest ago first.
    /// Objects that have something to do do not. Default 20,000.
    pub objects: usize,
    /// Most bytes of state that objects in memory hold; as `objects`. Default 64 MiB.
    pub object_bytes: usize,
    /// Maximum total bytes of a turn's input, changes, messages and result. [`TURN_BYTES_MAX`] is the default and the upper limit.
    pub turn_bytes: usize,
    /// The cluster's log format, which decides the size limits.
    pub format: LogFormat,
    /// The clock by which sleeps and delays are reckoned; has to be the node's. Default: the operating system's.
    pub clock: fn() -> Millis,
    /// Makes fresh ids and jitter repeatable, for tests. Default: from the operating system.
    pub seed: Option<u64>,
}

impl Default for HostSettings {
    fn default() -> Self {
        Self {
            partitions: 8,
            threads: 1,
            mailbox: 4096,
            local_queue: 1024,
            idle: Duration::from_secs(60),
            suspend_after: Duration::from_secs(30),
            mirror: 256,
            load_timeout: Duration::from_secs(10),
            stop_timeout: Duration::from_secs(5),
            retry: RetryPolicy::default(),
            retention: Retention {
                completed_ms: RETENTION_DEFAULT_MS,
                journal_ms: 0,
                workflow_ms: RETENTION_DEFAULT_MS,
            },
            code_wait: Duration::from_secs(60),
            objects: 20_000,
            object_bytes: 64 << 20,
            turn_bytes: TURN_BYTES_MAX,
            format: LogFormat::default(),
            clock: crate::clock::system,
            seed: None,
        }
    }
}

impl HostSettings {
    /// The first setting that cannot be, as text.
    pub(crate) fn fault(&self) -> Option<&'static str> {
        [
            (self.partitions == 0, "partitions must be at least 1"),
            (self.threads == 0, "threads must be at least 1"),
            (self.mailbox == 0, "mailbox must be at least 1"),
            (self.local_queue == 0, "local_queue must be at least 1"),
            (self.objects == 0, "objects must be at least 1"),
            (self.object_bytes == 0, "object_bytes must be at least 1"),
            (self.turn_bytes > TURN_BYTES_MAX, "turn_bytes is more than the log takes"),
            (self.mirror == 0, "mirror must be at least 1"),
            (self.idle.is_zero(), "idle must be more than 0"),
            (self.load_timeout.is_zero(), "load_timeout must be more than 0"),
        ]
        .into_iter()
        .find_map(|(wrong, text)| wrong.then_some(text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_named() {
        assert_eq!(HostSettings::default().fault(), None);
        let none = HostSettings { threads: 0, ..HostSettings::default() };
        assert_eq!(none.fault(), Some("threads must be at least 1"));
    }
}
