//! The metrics of one handler's errors, duration and backlog. The driver's metrics have its rate.
//!
//! A handler may have at most 80 series. Those that a healthy handler never needs begin with their first use.

use std::sync::OnceLock;
use std::time::Duration;

use metrics::{Counter, Gauge, Histogram, Label, counter, gauge, histogram};

/// The label of services and handlers that are not bound.
pub const UNKNOWN: &str = "unknown";

/// Bounds of a handler's durations, in seconds. They are few, because each one is a series of every handler.
pub const DURATION_BUCKETS: &[f64] = &[0.01, 0.05, 0.25, 1.0, 5.0, 20.0, 60.0, 300.0, 900.0, 3_600.0];

const BACKLOG: &str = "abide_handler_backlog_invocations";
/// The values of the label `result` of a schedule's runs.
pub(super) const RUN_RESULTS: [&str; 3] = ["started", "skipped", "failed"];

/// The values of one handler's gauges.
#[derive(Clone, Copy, Default)]
pub(crate) struct HandlerGauges {
    pub(crate) waiting_for_key: u64,
    pub(crate) waiting_for_slot: u64,
    pub(crate) waiting_for_permit: u64,
    pub(crate) longest_wait: Duration,
    pub(crate) failing: u64,
    pub(crate) paused: u64,
    pub(crate) letters: u64,
    pub(crate) unfinished: u64,
    pub(crate) oldest_age: Duration,
    /// In the order of [`RUN_RESULTS`].
    pub(crate) scheduled_runs: [u64; RUN_RESULTS.len()],
}

pub(crate) struct HandlerSignals {
    pub(crate) faults: Counter,
    pub(crate) undecoded: Counter,
    pub(crate) failed_attempts: Counter,
    pub(crate) duration: Histogram,
    waiting_for_key: Gauge,
    waiting_for_slot: LazyGauge,
    waiting_for_permit: LazyGauge,
    longest_wait: Gauge,
    failing: LazyGauge,
    paused: LazyGauge,
    letters: LazyGauge,
    unfinished: Gauge,
    oldest_age: Gauge,
    scheduled_runs: [LazyGauge; RUN_RESULTS.len()],
}

impl HandlerSignals {
    pub(crate) fn new(service: &str, handler: &str) -> Self {
        let labels = || vec![Label::new("service", service.to_owned()), Label::new("handler", handler.to_owned())];
        let labels_with = |name: &'static str, value: &'static str| [labels(), vec![Label::new(name, value)]].concat();
        let waiting_for = |awaited| labels_with("waits_for", awaited);
        let signals = Self {
            faults: counter!("abide_handler_faults_total", labels()),
            undecoded: counter!("abide_handler_undecoded_arguments_total", labels()),
            failed_attempts: counter!("abide_handler_failed_attempts_total", labels()),
            duration: histogram!("abide_handler_duration_seconds", labels()),
            waiting_for_key: gauge!(BACKLOG, waiting_for("key")),
            waiting_for_slot: LazyGauge::new(BACKLOG, waiting_for("slot")),
            waiting_for_permit: LazyGauge::new(BACKLOG, waiting_for("permit")),
            longest_wait: gauge!("abide_handler_backlog_age_seconds", labels()),
            failing: LazyGauge::new("abide_handler_failing_invocations", labels()),
            paused: LazyGauge::new("abide_handler_paused_invocations", labels()),
            letters: LazyGauge::new("abide_handler_dead_letters", labels()),
            unfinished: gauge!("abide_handler_unfinished_invocations", labels()),
            oldest_age: gauge!("abide_handler_unfinished_age_seconds", labels()),
            scheduled_runs: RUN_RESULTS
                .map(|result| LazyGauge::new("abide_schedule_runs", labels_with("result", result))),
        };
        // Rules and dashboards expect each metric on every node.
        if service == UNKNOWN {
            for gauge in
                [&signals.failing, &signals.paused, &signals.letters].into_iter().chain(&signals.scheduled_runs)
            {
                gauge.register();
            }
        }
        signals
    }

    /// Exports the waits for slots and permits from now on. Only flows have them.
    pub(crate) fn expect_flows(&self) {
        self.waiting_for_slot.register();
        self.waiting_for_permit.register();
    }

    pub(crate) fn set(&self, values: HandlerGauges) {
        self.waiting_for_key.set(values.waiting_for_key as f64);
        self.waiting_for_slot.set(values.waiting_for_slot);
        self.waiting_for_permit.set(values.waiting_for_permit);
        self.longest_wait.set(values.longest_wait.as_secs_f64());
        self.failing.set(values.failing);
        self.paused.set(values.paused);
        self.letters.set(values.letters);
        self.unfinished.set(values.unfinished as f64);
        self.oldest_age.set(values.oldest_age);
        for (gauge, runs) in self.scheduled_runs.iter().zip(values.scheduled_runs) {
            gauge.set(runs);
        }
    }
}

/// A gauge whose series begins with its first value above 0.
struct LazyGauge {
    name: &'static str,
    labels: Vec<Label>,
    gauge: OnceLock<Gauge>,
}

impl LazyGauge {
    fn new(name: &'static str, labels: Vec<Label>) -> Self {
        Self { name, labels, gauge: OnceLock::new() }
    }

    fn register(&self) -> &Gauge {
        self.gauge.get_or_init(|| gauge!(self.name, self.labels.clone()))
    }

    fn set(&self, value: u64) {
        if value > 0 || self.gauge.get().is_some() {
            self.register().set(value as f64);
        }
    }
}
