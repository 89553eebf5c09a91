//! Settings of the host.

use std::time::Duration;

use abide_model::id::Millis;
use abide_model::limits::{RETENTION_DEFAULT_MS, TURN_BYTES_MAX};
use abide_sdk::host::QuerySlot;
use abide_sdk::service::RetryPolicy;

use crate::admission::Retention;
use crate::cluster_rules::ClusterRules;
use crate::conditions::WaitConditions;
use crate::containment::Containment;
use crate::locality::Locality;
use crate::throttle::SendAllowance;
use crate::trace::Tracer;

/// Settings for running handlers. Limits apply per thread or per object, so memory use grows with `threads`.
#[derive(Clone, Debug)]
pub struct HostSettings {
    /// Must equal the cluster's number of partitions.
    pub partitions: u32,
    /// The number of handler threads.
    pub threads: usize,
    /// The node's drivers, which divide the threads among them.
    pub locality: Locality,
    /// Maximum direct calls that wait for one thread. Further ones are refused as overloaded.
    pub mailbox: usize,
    /// Maximum direct calls that wait for one object. Further ones are refused as overloaded.
    pub local_queue: usize,
    /// Idle time after which an object is evicted.
    pub idle: Duration,
    /// Idle time after which a flow is suspended.
    pub suspend_after: Duration,
    /// Time that running steps get at a stop. A draining attempt first postpones its other steps for as long.
    pub stop_wait: Duration,
    /// Maximum mailbox entries of one object in memory. Further ones are loaded when needed.
    pub mirror: usize,
    /// Calls that wait this long for an object's state are refused. The driver is then blocked on
    /// the disk or no longer leads.
    pub load_timeout: Duration,
    /// Time to wait for the threads at shutdown. A thread that blocks longer is detached.
    pub stop_timeout: Duration,
    /// Time in one call of user code after which the other work of its thread moves, if that repeats no step.
    pub move_after: Duration,
    /// Time in one call of user code after which its key is held.
    pub stuck_after: Duration,
    /// Minimum time that running steps wait for a blocked thread before they are repeated on another one.
    pub repeat_after: Duration,
    pub containment: Containment,
    /// The default retry policy of handlers.
    pub retry: RetryPolicy,
    pub retention: Retention,
    /// Maximum delay before retrying a flow whose code is missing from this build.
    pub code_wait: Duration,
    /// Maximum objects in memory. At the limit, the least recently used idle ones are evicted.
    pub objects: usize,
    /// Like `objects`, for the total size of their state.
    pub object_bytes: usize,
    /// Maximum total bytes of a turn's input, changes, messages and result. [`TURN_BYTES_MAX`] is the default and the
    /// upper limit.
    pub turn_bytes: usize,
    pub cluster_rules: ClusterRules,
    pub conditions: WaitConditions,
    /// Slows the handlers that send messages while a disk is almost full.
    pub sends: SendAllowance,
    /// Answers the queries of flows, once the engine exists.
    pub queries: QuerySlot,
    /// The clock for sleeps and delays. It must be the node's clock.
    pub clock: fn() -> Millis,
    /// Makes ids and jitter repeatable in tests.
    pub seed: Option<u64>,
    /// Present if the node exports traces.
    pub tracer: Option<Tracer>,
}

impl Default for HostSettings {
    fn default() -> Self {
        Self {
            partitions: 8,
            threads: 1,
            locality: Locality::new(1),
            mailbox: 4096,
            local_queue: 1024,
            idle: Duration::from_secs(60),
            suspend_after: Duration::from_secs(30),
            stop_wait: Duration::from_secs(20),
            mirror: 256,
            load_timeout: Duration::from_secs(10),
            stop_timeout: Duration::from_secs(5),
            move_after: Duration::from_secs(5),
            stuck_after: Duration::from_secs(60),
            repeat_after: Duration::from_secs(60),
            containment: Containment::default(),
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
            cluster_rules: ClusterRules::default(),
            conditions: WaitConditions::default(),
            sends: SendAllowance::default(),
            queries: QuerySlot::default(),
            clock: crate::clock::system,
            seed: None,
            tracer: None,
        }
    }
}

impl HostSettings {
    /// Returns the time for which a call may block the running steps of other flows.
    pub(crate) fn neighbour_wait(&self) -> Duration {
        self.repeat_after.max(self.stuck_after)
    }

    pub(crate) fn fault(&self) -> Option<&'static str> {
        [
            (self.partitions == 0, "partitions must be at least 1"),
            (self.threads == 0, "threads must be at least 1"),
            (self.mailbox == 0, "mailbox must be at least 1"),
            (self.local_queue == 0, "local_queue must be at least 1"),
            (self.objects == 0, "objects must be at least 1"),
            (self.object_bytes == 0, "object_bytes must be at least 1"),
            (self.turn_bytes > TURN_BYTES_MAX, "turn_bytes exceeds the log's limit"),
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
    fn invalid_setting_is_named() {
        assert_eq!(HostSettings::default().fault(), None);
        let none = HostSettings { threads: 0, ..HostSettings::default() };
        assert_eq!(none.fault(), Some("threads must be at least 1"));
    }
}
