//! Metrics of the host, prefixed `abide_host_`. Label values are registered services and handlers or the constants
//! below, never keys.
//!
//! The host creates its handles at startup, so install the process's recorder first. The inventory in `abide-engine`
//! describes the metrics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use ::metrics::{Counter, Gauge, Histogram, counter, gauge, histogram};
use abide_model::collection::CollectionChange;
use abide_model::command::Form;
use abide_model::handover::InterruptReason;
use abide_model::hold::{HoldScope, SlowCall};
use abide_sdk::service::ServiceDescriptor;

const BLOCKED_THREADS: &str = "abide_host_blocked_threads";
const REPLACED_THREADS: &str = "abide_host_threads_replaced_total";
const ACTIVATIONS: &str = "abide_host_activations";
const ACTIVATED: &str = "abide_host_activated_total";
const PASSIVATED: &str = "abide_host_passivated_total";
const EVICTED: &str = "abide_host_evicted_total";
const MAILBOX_DEPTH: &str = "abide_host_mailbox_depth";
const LOCAL_QUEUE_DEPTH: &str = "abide_host_local_queue_depth";
const DIRECT_CALLS: &str = "abide_host_direct_calls_total";
const TURN_SECONDS: &str = "abide_host_turn_seconds";
const FLOWS_ACTIVE: &str = "abide_host_flows_active";
const FLOW_ATTEMPTS: &str = "abide_host_flow_attempts_total";
const FLOW_INTERRUPTIONS: &str = "abide_host_flow_interruptions_total";
const STEPS_CUT_OFF: &str = "abide_steps_cut_off_total";
const ATTEMPTS_LOST: &str = "abide_attempts_lost_total";
const SILENT_STEPS: &str = "abide_host_silent_steps";
const FLOW_SUSPENSIONS: &str = "abide_host_flow_suspensions_total";
const ATTEMPT_FAILURES: &str = "abide_host_attempt_failures_total";
const SPECULATION_REJECTED: &str = "abide_host_speculation_rejected_total";
const ENTRY_CHANGES: &str = "abide_host_entry_changes_total";
const OVERLOADED: &str = "abide_host_overload_rejections_total";

/// The cause of a failed attempt, as labelled in metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    Panic,
    Mismatch,
    Error,
    NoCode,
}

/// Handles of one shard.
pub(crate) struct ShardMetrics {
    pub(crate) activations: Gauge,
    pub(crate) activated: Counter,
    pub(crate) passivated: Counter,
    pub(crate) evicted: Counter,
    pub(crate) mailbox_depth: Gauge,
    pub(crate) local_queue_depth: Gauge,
    pub(crate) calls_turn: Counter,
    pub(crate) calls_read: Counter,
    pub(crate) calls_queued: Counter,
    pub(crate) calls_failed: Counter,
    pub(crate) calls_refused: Counter,
    pub(crate) flows_active: Gauge,
    pub(crate) flow_attempts: Counter,
    pub(crate) flow_interruptions: Counter,
    pub(crate) flow_suspensions: Counter,
    pub(crate) speculation_rejected: Counter,
    pub(crate) overloaded_object: Counter,
    pub(crate) overloaded_log: Counter,
    entry_changes: Counter,
    failures: [Counter; 4],
}

impl ShardMetrics {
    pub(crate) fn new(shard: usize) -> Self {
        let shard = shard.to_string();
        Self {
            activations: gauge!(ACTIVATIONS, "shard" => shard.clone()),
            activated: counter!(ACTIVATED),
            passivated: counter!(PASSIVATED),
            evicted: counter!(EVICTED),
            mailbox_depth: gauge!(MAILBOX_DEPTH, "shard" => shard.clone()),
            local_queue_depth: gauge!(LOCAL_QUEUE_DEPTH, "shard" => shard.clone()),
            calls_turn: counter!(DIRECT_CALLS, "result" => "turn"),
            calls_read: counter!(DIRECT_CALLS, "result" => "read"),
            calls_queued: counter!(DIRECT_CALLS, "result" => "queued"),
            calls_failed: counter!(DIRECT_CALLS, "result" => "failed"),
            calls_refused: counter!(DIRECT_CALLS, "result" => "refused"),
            flows_active: gauge!(FLOWS_ACTIVE, "shard" => shard),
            flow_attempts: counter!(FLOW_ATTEMPTS),
            flow_interruptions: counter!(FLOW_INTERRUPTIONS),
            flow_suspensions: counter!(FLOW_SUSPENSIONS),
            speculation_rejected: counter!(SPECULATION_REJECTED),
            overloaded_object: counter!(OVERLOADED, "bound" => "object"),
            overloaded_log: counter!(OVERLOADED, "bound" => "log"),
            entry_changes: counter!(ENTRY_CHANGES),
            failures: ["panic", "mismatch", "error", "no-code"].map(|kind| counter!(ATTEMPT_FAILURES, "kind" => kind)),
        }
    }

    pub(crate) fn count_entries(&self, changes: &[CollectionChange]) {
        self.entry_changes.increment(changes.iter().map(|change| change.entries.len() as u64).sum());
    }

    pub(crate) fn attempt_failed(&self, kind: FailureKind) {
        let index = match kind {
            FailureKind::Panic => 0,
            FailureKind::Mismatch => 1,
            FailureKind::NoCode => 3,
            FailureKind::Error => 2,
        };
        self.failures[index].increment(1);
    }
}

pub(crate) fn steps_cut_off(reason: InterruptReason) -> Counter {
    counter!(STEPS_CUT_OFF, "reason" => reason.word())
}

pub(crate) fn attempts_lost() -> Counter {
    counter!(ATTEMPTS_LOST)
}

pub(crate) fn silent_steps(service: &str, handler: &str) -> Gauge {
    gauge!(SILENT_STEPS, "service" => service.to_owned(), "handler" => handler.to_owned())
}

/// Counts direct calls that a full thread refuses.
pub(crate) fn overloaded_mailbox() -> Counter {
    counter!(OVERLOADED, "bound" => "mailbox")
}

/// Handles of one service, by handler number.
pub(crate) struct ServiceMetrics {
    /// `None` for flows.
    turns: Vec<Option<Histogram>>,
}

impl ServiceMetrics {
    pub(crate) fn new(service: &ServiceDescriptor) -> Self {
        let histogram = |handler: &str| histogram!(TURN_SECONDS, "service" => service.name.clone(), "handler" => handler.to_owned());
        let turns =
            service.handlers.iter().map(|handler| (handler.form != Form::Flow).then(|| histogram(&handler.name)));
        Self { turns: turns.collect() }
    }

    pub(crate) fn deployed_turn(&self, handler: usize) -> TurnTimer<'_> {
        TurnTimer { histogram: self.turns[handler].as_ref(), begun: Instant::now() }
    }

    pub(crate) fn turn(&self, handler: usize, took: Duration) {
        if let Some(histogram) = &self.turns[handler] {
            histogram.record(took.as_secs_f64());
        }
    }
}

pub(crate) struct WatchdogMetrics {
    pub(crate) replaced: Counter,
    /// The handlers whose gauge is not zero.
    blocked: BTreeMap<HoldScope, u32>,
}

impl WatchdogMetrics {
    pub(crate) fn new() -> Self {
        // Alerts expect these metrics on every node.
        gauge!(BLOCKED_THREADS, "service" => "", "handler" => "").set(0);
        silent_steps("", "").set(0);
        Self { replaced: counter!(REPLACED_THREADS), blocked: BTreeMap::new() }
    }

    pub(crate) fn set_slow(&mut self, calls: &[SlowCall]) {
        self.blocked.values_mut().for_each(|count| *count = 0);
        for call in calls {
            *self.blocked.entry(call.site.for_all_keys()).or_default() += 1;
        }
        self.blocked.retain(|code, count| {
            gauge!(BLOCKED_THREADS, "service" => code.service.clone(), "handler" => code.handler.clone()).set(*count);
            *count > 0
        });
    }
}

/// Records its lifetime when it is dropped, so that a request which times out counts too.
pub(crate) struct TurnTimer<'a> {
    histogram: Option<&'a Histogram>,
    begun: Instant,
}

impl Drop for TurnTimer<'_> {
    fn drop(&mut self) {
        if let Some(histogram) = self.histogram {
            histogram.record(self.begun.elapsed().as_secs_f64());
        }
    }
}

/// The counters of a node that exports traces.
#[derive(Debug)]
pub struct SpanMetrics {
    pub exported: Counter,
    pub export_failed: Counter,
    pub rejected: Counter,
    pub(crate) queue_full: Counter,
}

impl SpanMetrics {
    pub(crate) fn new() -> Self {
        let dropped = |reason: &'static str| counter!("abide_spans_dropped_total", "reason" => reason);
        Self {
            exported: counter!("abide_spans_exported_total"),
            export_failed: dropped("export_failed"),
            rejected: dropped("rejected"),
            queue_full: dropped("queue_full"),
        }
    }
}
