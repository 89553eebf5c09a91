//! Metrics of the driver: proposing, syncing and applying commands.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_host::port::ReadCounter;
use abide_model::command::{Form, Outcome};
use abide_model::id::PartitionId;
use abide_model::table::StatusKind;
use abide_partition::{Dropped, Stats};
use abide_sdk::Registry;
use metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};

use super::listener::UNKNOWN;
use crate::activity::{Activity, Recent};

pub struct DriverMetrics {
    proposed: Counter,
    applied: Counter,
    entries: Counter,
    entry_commands: Histogram,
    fsync_commands: Histogram,
    fsync: Histogram,
    commit: Histogram,
    checkpoints: Counter,
    checkpoint: Histogram,
    trimmed: Counter,
    timers_fired: Counter,
    timer_late: Histogram,
    attempts_lent: Counter,
    attempts_borrowed: Gauge,
    disk_slow: Gauge,
    disk_free: Gauge,
    disk_reserve: Gauge,
    clock_off: Gauge,
    logs_ahead: Gauge,
    messages_dropped: [Counter; Dropped::ALL.len()],
    partitions: BTreeMap<PartitionId, PartitionMetrics>,
}

struct PartitionMetrics {
    divergence: Counter,
    failovers: Counter,
    apply_lag: Gauge,
    overlay_bytes: Gauge,
    timers_due: Gauge,
    outbox: Gauge,
    letters: Gauge,
    dropped_letters: Gauge,
    erasures: Gauge,
    mailboxes_crowded: Gauge,
    mailboxes_full: Gauge,
    /// By status, in the order of [`StatusKind::ALL`].
    invocations: [Gauge; StatusKind::ALL.len()],
    leader: Gauge,
    term: Gauge,
    log_entries: Gauge,
    follower_lag: Gauge,
    pending_age: Gauge,
    postponed: Gauge,
}

impl DriverMetrics {
    #[must_use]
    pub fn new(partitions: u32) -> Self {
        let metrics_of = |partition: PartitionId| {
            let partition = partition.to_string();
            PartitionMetrics {
                divergence: counter!("abide_replica_divergence_total", "partition" => partition.clone()),
                failovers: counter!("abide_partition_failovers_total", "partition" => partition.clone()),
                apply_lag: gauge!("abide_apply_lag_entries", "partition" => partition.clone()),
                overlay_bytes: gauge!("abide_overlay_bytes", "partition" => partition.clone()),
                timers_due: gauge!("abide_timers_due", "partition" => partition.clone()),
                outbox: gauge!("abide_outbox_messages", "partition" => partition.clone()),
                mailboxes_crowded: gauge!("abide_mailboxes_crowded", "partition" => partition.clone()),
                mailboxes_full: gauge!("abide_mailboxes_full", "partition" => partition.clone()),
                letters: gauge!("abide_dead_letters", "partition" => partition.clone()),
                dropped_letters: gauge!("abide_dead_letters_dropped", "partition" => partition.clone()),
                erasures: gauge!("abide_erasures_unfinished", "partition" => partition.clone()),
                invocations: StatusKind::ALL.map(
                    |status| gauge!("abide_invocations", "partition" => partition.clone(), "status" => status.word()),
                ),
                leader: gauge!("abide_partition_leader", "partition" => partition.clone()),
                term: gauge!("abide_partition_term", "partition" => partition.clone()),
                log_entries: gauge!("abide_log_entries", "partition" => partition.clone()),
                pending_age: gauge!("abide_pending_oldest_age_seconds", "partition" => partition.clone()),
                postponed: gauge!("abide_transactions_postponed", "partition" => partition.clone()),
                follower_lag: gauge!("abide_follower_lag_entries", "partition" => partition),
            }
        };
        Self {
            proposed: counter!("abide_commands_proposed_total"),
            applied: counter!("abide_commands_applied_total"),
            entries: counter!("abide_log_entries_proposed_total"),
            entry_commands: histogram!("abide_log_entry_commands"),
            fsync_commands: histogram!("abide_log_fsync_commands"),
            fsync: histogram!("abide_log_fsync_seconds"),
            commit: histogram!("abide_commit_seconds"),
            checkpoints: counter!("abide_checkpoints_total"),
            checkpoint: histogram!("abide_checkpoint_seconds"),
            trimmed: counter!("abide_log_entries_trimmed_total"),
            timers_fired: counter!("abide_timers_fired_total"),
            timer_late: histogram!("abide_timer_late_seconds"),
            attempts_lent: counter!("abide_attempts_lent_total"),
            attempts_borrowed: gauge!("abide_attempts_borrowed"),
            disk_slow: gauge!("abide_disk_slow"),
            disk_free: gauge!("abide_disk_free_bytes"),
            disk_reserve: gauge!("abide_disk_reserve_bytes"),
            clock_off: gauge!("abide_clock_off_seconds"),
            logs_ahead: gauge!("abide_logs_ahead_seconds"),
            messages_dropped: Dropped::ALL
                .map(|reason| counter!("abide_raft_messages_dropped_total", "reason" => reason.label())),
            partitions: (0..partitions)
                .map(PartitionId)
                .chain([PartitionId::META])
                .map(|partition| (partition, metrics_of(partition)))
                .collect(),
        }
    }

    pub fn entry_proposed(&self, commands: usize) {
        self.entries.increment(1);
        self.proposed.increment(commands as u64);
        self.entry_commands.record(commands as f64);
    }

    pub fn applied(&self, commands: usize) {
        self.applied.increment(commands as u64);
    }

    /// Records a log sync that made `commands` commands durable.
    pub fn synced(&self, commands: usize, elapsed: Duration) {
        self.fsync.record(elapsed.as_secs_f64());
        self.fsync_commands.record(commands as f64);
    }

    /// Records the time from proposing a command to applying it.
    pub fn committed(&self, elapsed: Duration) {
        self.commit.record(elapsed.as_secs_f64());
    }

    pub fn checkpointed(&self, elapsed: Duration) {
        self.checkpoints.increment(1);
        self.checkpoint.record(elapsed.as_secs_f64());
    }

    pub fn trimmed(&self, entries: u64) {
        self.trimmed.increment(entries);
    }

    pub fn timer_fired(&self, late: Duration) {
        self.timers_fired.increment(1);
        self.timer_late.record(late.as_secs_f64());
    }

    /// Sets the free space of the data folder's file system and the reserve, in bytes.
    pub fn set_disk_space(&self, free: u64, reserve: u64) {
        self.disk_free.set(free as f64);
        self.disk_reserve.set(reserve as f64);
    }

    pub fn set_disk_slow(&self, slow: bool) {
        self.disk_slow.set(f64::from(u8::from(slow)));
    }

    /// Sets the system clock's offset from the majority of nodes, and the lead of log time over the time of day.
    #[expect(clippy::cast_precision_loss, reason = "years are exact to the second")]
    pub fn set_clock(&self, off_ms: i64, logs_ahead_ms: u64) {
        self.clock_off.set(off_ms as f64 / 1_000.0);
        self.logs_ahead.set(logs_ahead_ms as f64 / 1_000.0);
    }

    pub fn set_replica(&self, partition: PartitionId, stats: &Stats) {
        self.set(partition, |metrics| &metrics.apply_lag, stats.committed.saturating_sub(stats.applied));
        self.set(partition, |metrics| &metrics.overlay_bytes, stats.overlay_bytes as u64);
        self.set(partition, |metrics| &metrics.outbox, stats.unacknowledged);
        self.set(partition, |metrics| &metrics.leader, u64::from(stats.leading));
        self.set(partition, |metrics| &metrics.term, stats.term);
        self.set(partition, |metrics| &metrics.log_entries, stats.last + 1 - stats.first);
    }

    /// Resets the gauges of a replica that has left this node.
    pub fn clear_replica(&self, partition: PartitionId) {
        self.set_replica(partition, &Stats { first: 1, ..Stats::default() });
        self.set_follower_lag(partition, 0);
        self.set_pending_age(partition, 0);
        self.set_postponed(partition, 0);
        self.set_timers_due(partition, 0);
        self.set_letters(partition, 0, 0);
        self.set_erasures(partition, 0);
        self.set_invocations(partition, &BTreeMap::new());
    }

    pub fn set_follower_lag(&self, partition: PartitionId, entries: u64) {
        self.set(partition, |metrics| &metrics.follower_lag, entries);
    }

    pub fn set_pending_age(&self, partition: PartitionId, seconds: u64) {
        self.set(partition, |metrics| &metrics.pending_age, seconds);
    }

    pub fn set_postponed(&self, partition: PartitionId, transactions: u64) {
        self.set(partition, |metrics| &metrics.postponed, transactions);
    }

    pub fn diverged(&self, partition: PartitionId) {
        if let Some(metrics) = self.partitions.get(&partition) {
            metrics.divergence.increment(1);
        }
    }

    /// Counts an election that this node has won without a transfer from the previous leader.
    pub fn failed_over(&self, partition: PartitionId) {
        if let Some(metrics) = self.partitions.get(&partition) {
            metrics.failovers.increment(1);
        }
    }

    pub fn message_dropped(&self, dropped: Dropped) {
        self.messages_dropped[dropped as usize].increment(1);
    }

    pub fn set_timers_due(&self, partition: PartitionId, timers: u64) {
        self.set(partition, |metrics| &metrics.timers_due, timers);
    }

    /// Sets the number of mailboxes that are at least half full, and of those that are full.
    pub fn set_mailboxes(&self, partition: PartitionId, crowded: u64, full: u64) {
        self.set(partition, |metrics| &metrics.mailboxes_crowded, crowded);
        self.set(partition, |metrics| &metrics.mailboxes_full, full);
    }

    pub fn set_letters(&self, partition: PartitionId, letters: u64, dropped: u64) {
        self.set(partition, |metrics| &metrics.letters, letters);
        self.set(partition, |metrics| &metrics.dropped_letters, dropped);
    }

    pub fn set_erasures(&self, partition: PartitionId, erasures: u64) {
        self.set(partition, |metrics| &metrics.erasures, erasures);
    }

    pub fn set_invocations(&self, partition: PartitionId, counts: &BTreeMap<StatusKind, u64>) {
        for (place, status) in StatusKind::ALL.into_iter().enumerate() {
            let count = counts.get(&status).copied().unwrap_or_default();
            self.set(partition, |metrics| &metrics.invocations[place], count);
        }
    }

    /// Sets the permits of a cluster-wide limit. Its series exist only from its first use on.
    pub fn set_permits(&self, partition: PartitionId, limit: &str, held: u64, waiting: u64) {
        let labels = [("partition", partition.to_string()), ("limit", limit.to_owned())];
        gauge!("abide_limit_permits_held", &labels).set(held as f64);
        gauge!("abide_limit_permits_waiting", &labels).set(waiting as f64);
    }

    pub fn attempt_lent(&self) {
        self.attempts_lent.increment(1);
    }

    #[expect(clippy::cast_precision_loss, reason = "a count of tasks in memory")]
    pub fn set_attempts_borrowed(&self, count: usize) {
        self.attempts_borrowed.set(count as f64);
    }

    /// Ignores unknown partitions.
    fn set(&self, partition: PartitionId, gauge: impl Fn(&PartitionMetrics) -> &Gauge, value: u64) {
        if let Some(metrics) = self.partitions.get(&partition) {
            gauge(metrics).set(value as f64);
        }
    }
}

struct OutcomeCounters {
    success: Counter,
    failure: Counter,
    cancelled: Counter,
}

impl OutcomeCounters {
    fn new(service: &str, handler: &str) -> Self {
        let [success, failure, cancelled] = ["success", "failure", "cancelled"].map(|outcome| {
            counter!("abide_invocations_completed_total",
                "service" => service.to_owned(), "handler" => handler.to_owned(), "outcome" => outcome)
        });
        Self { success, failure, cancelled }
    }

    fn count(&self, outcome: &Outcome) {
        let counter = if !outcome.is_failure() {
            &self.success
        } else if outcome.is_cancellation() {
            &self.cancelled
        } else {
            &self.failure
        };
        counter.increment(1);
    }
}

/// Returns a counter for a handler thread. It adds to the same series and statistics as [`Completions`].
pub(crate) fn read_counter(activity: &Activity, service: &str, handler: &str) -> ReadCounter {
    let counters = OutcomeCounters::new(service, handler);
    let recent = activity.of(service, handler);
    Box::new(move |outcome| {
        counters.count(outcome);
        recent.count_read(outcome);
    })
}

type HandlerCounters = (OutcomeCounters, Arc<Recent>);

/// Counts completed invocations by handler.
pub struct Completions {
    registry: Registry,
    activity: Activity,
    /// The registry's revision when the counters were created.
    revision: u64,
    services: BTreeMap<String, BTreeMap<String, HandlerCounters>>,
    unknown: OutcomeCounters,
}

impl Completions {
    /// Registers counters for every bound handler. Their statistics come from `activity`.
    #[must_use]
    pub(crate) fn new(registry: &Registry, activity: &Activity) -> Self {
        let mut completions = Self {
            registry: registry.clone(),
            activity: activity.clone(),
            revision: registry.revision(),
            services: BTreeMap::new(),
            unknown: OutcomeCounters::new(UNKNOWN, UNKNOWN),
        };
        completions.renew();
        completions
    }

    pub(crate) fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Rebuilds the counters if deployments have changed the registry.
    #[inline]
    pub(crate) fn follow_registry(&mut self) {
        if self.registry.revision() != self.revision {
            self.renew();
        }
    }

    fn renew(&mut self) {
        // Read the revision first, so a concurrent change causes another rebuild.
        self.revision = self.registry.revision();
        let activity = &self.activity;
        let services = self.registry.services().map(|service| {
            let service = service.descriptor();
            let handlers = service.handlers.iter().map(|handler| {
                let counters = OutcomeCounters::new(&service.name, &handler.name);
                let recent = activity.of(&service.name, &handler.name);
                recent.declare(handler.options.overdue_after.or(service.options.overdue_after));
                if handler.form == Form::Flow {
                    recent.signals().expect_flows();
                }
                (handler.name.clone(), (counters, recent))
            });
            (service.name.clone(), handlers.collect())
        });
        self.services = services.collect();
    }

    /// Counts a completion, and passes the handler's statistics to `record`.
    pub fn count(&mut self, service: &str, handler: &str, outcome: &Outcome, record: impl FnOnce(&Recent)) {
        self.follow_registry();
        let known = self.services.get(service).and_then(|handlers| handlers.get(handler));
        if let Some((_, recent)) = known {
            record(recent);
        } else if let Some(recent) = self.activity.of_unbound(service, handler) {
            record(&recent);
        }
        let counters = known.map_or(&self.unknown, |(counters, _)| counters);
        counters.count(outcome);
    }

    pub(crate) fn count_long_step(&self, service: &str, handler: &str, took_ms: u32) {
        if let Some(recent) = self.activity.of_unbound(service, handler) {
            recent.long_step_ended(took_ms);
        }
    }

    pub(crate) fn count_failed_attempt(&mut self, service: &str, handler: &str) {
        self.follow_registry();
        if let Some(recent) = self.activity.of_unbound(service, handler) {
            recent.attempt_failed();
        }
    }
}
