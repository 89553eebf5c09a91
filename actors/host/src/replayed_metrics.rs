//! Drops the records that a program's metrics receive from replayed code.
//!
//! Each handle decides when it is used, so a program may keep it in a static.

use std::sync::Arc;

use abide_sdk::is_replaying;
use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder, SharedString, Unit,
};

/// A recorder whose handles ignore replayed code. Abide's own handles stay as they are.
pub struct WithoutReplays<R>(pub R);

/// Runs the code of a flow so that the handles which it creates ignore replays, also under a program's own recorder.
pub fn without_replays<T>(code: impl FnOnce() -> T) -> T {
    metrics::with_recorder(|current| metrics::with_local_recorder(&WithoutReplays(current), code))
}

fn is_own(key: &Key) -> bool {
    key.name().starts_with("abide_")
}

impl<R: Recorder> Recorder for WithoutReplays<R> {
    fn describe_counter(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_counter(name, unit, help);
    }

    fn describe_gauge(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_gauge(name, unit, help);
    }

    fn describe_histogram(&self, name: KeyName, unit: Option<Unit>, help: SharedString) {
        self.0.describe_histogram(name, unit, help);
    }

    fn register_counter(&self, key: &Key, metadata: &Metadata<'_>) -> Counter {
        let counter = self.0.register_counter(key, metadata);
        if is_own(key) { counter } else { Counter::from_arc(Arc::new(ProgramHandle(counter))) }
    }

    fn register_gauge(&self, key: &Key, metadata: &Metadata<'_>) -> Gauge {
        let gauge = self.0.register_gauge(key, metadata);
        if is_own(key) { gauge } else { Gauge::from_arc(Arc::new(ProgramHandle(gauge))) }
    }

    fn register_histogram(&self, key: &Key, metadata: &Metadata<'_>) -> Histogram {
        let histogram = self.0.register_histogram(key, metadata);
        if is_own(key) { histogram } else { Histogram::from_arc(Arc::new(ProgramHandle(histogram))) }
    }
}

struct ProgramHandle<H>(H);

impl<H> ProgramHandle<H> {
    fn update(&self, change: impl FnOnce(&H)) {
        if !is_replaying() {
            change(&self.0);
        }
    }
}

impl CounterFn for ProgramHandle<Counter> {
    fn increment(&self, value: u64) {
        self.update(|counter| counter.increment(value));
    }

    fn absolute(&self, value: u64) {
        self.update(|counter| counter.absolute(value));
    }
}

impl GaugeFn for ProgramHandle<Gauge> {
    fn increment(&self, value: f64) {
        self.update(|gauge| gauge.increment(value));
    }

    fn decrement(&self, value: f64) {
        self.update(|gauge| gauge.decrement(value));
    }

    /// A replay would overwrite the current value with an old one.
    fn set(&self, value: f64) {
        self.update(|gauge| gauge.set(value));
    }
}

impl HistogramFn for ProgramHandle<Histogram> {
    fn record(&self, value: f64) {
        self.update(|histogram| histogram.record(value));
    }

    fn record_many(&self, value: f64, count: usize) {
        self.update(|histogram| histogram.record_many(value, count));
    }
}
