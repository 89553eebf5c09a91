//! The metrics of a Kafka subscription.

use abide_model::subscription::{SourceRow, SourceStatus};
use metrics::{Counter, Gauge, counter, gauge};

pub struct SubscriptionMetrics {
    lag: Gauge,
    halted: Gauge,
    records: Counter,
}

impl SubscriptionMetrics {
    #[must_use]
    pub fn new(id: &str) -> Self {
        let labels = [("subscription", id.to_owned())];
        Self {
            lag: gauge!("abide_subscription_lag_records", &labels),
            halted: gauge!("abide_subscription_halted_partitions", &labels),
            records: counter!("abide_subscription_records_total", &labels),
        }
    }

    /// Sets the gauges from the sources that this node reads.
    pub fn observe(&self, sources: &[SourceRow]) {
        self.lag.set(sources.iter().map(SourceRow::lag).sum::<u64>() as f64);
        self.halted.set(sources.iter().filter(|source| source.status() >= SourceStatus::Failing).count() as f64);
    }

    pub fn count_records(&self, records: usize) {
        self.records.increment(records as u64);
    }
}
