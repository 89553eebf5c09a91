//! Counts the calls of a period.

use std::io::Write as _;
use std::time::Duration;

use hdrhistogram::Histogram;
use serde_json::json;

const LATENCY_MAX_US: u64 = 3_600_000_000;

pub(super) struct PeriodTally {
    latency_us: Histogram<u64>,
    calls: u64,
    errors: u64,
}

impl PeriodTally {
    pub(super) fn new() -> anyhow::Result<Self> {
        Ok(Self { latency_us: Histogram::new_with_max(LATENCY_MAX_US, 3)?, calls: 0, errors: 0 })
    }

    pub(super) fn succeed(&mut self, latency: Duration) {
        self.calls += 1;
        self.record(latency);
    }

    /// Records the latency too, because a timeout would otherwise improve the percentiles.
    pub(super) fn fail(&mut self, latency: Duration) {
        self.errors += 1;
        self.record(latency);
    }

    fn record(&mut self, latency: Duration) {
        self.latency_us.saturating_record(u64::try_from(latency.as_micros()).unwrap_or(u64::MAX));
    }

    pub(super) fn add(&mut self, other: &Self) -> anyhow::Result<()> {
        self.calls += other.calls;
        self.errors += other.errors;
        Ok(self.latency_us.add(&other.latency_us)?)
    }

    /// Prints a line of JSON. Both times count from the start of the load.
    pub(super) fn print(&self, start: Duration, end: Duration) -> anyhow::Result<()> {
        let seconds = (end - start).as_secs_f64();
        // A period without any response was one long stall.
        let ms = |quantile| match self.latency_us.len() {
            0 => seconds * 1e3,
            _ => self.latency_us.value_at_quantile(quantile) as f64 / 1e3,
        };
        let line = json!({
            "end": end.as_secs_f64(), "seconds": seconds, "calls": self.calls, "errors": self.errors,
            "p50_ms": ms(0.5), "p99_ms": ms(0.99), "p999_ms": ms(0.999),
        });
        Ok(writeln!(std::io::stdout(), "{line}")?)
    }
}
