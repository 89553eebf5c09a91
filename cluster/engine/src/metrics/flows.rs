//! The time that flows spend, by handler and activity.

use std::time::Duration;

use abide_api::Spent;
use metrics::gauge;

/// Sampling limit. Reading every journal would cost as much as running the flows.
const FLOWS_PER_SECOND_MAX: u32 = 50;

/// Samples completed flows to estimate where all flows spend their time.
#[derive(Default)]
pub(crate) struct FlowTimes {
    sampled: u32,
}

impl FlowTimes {
    pub(crate) fn next_second(&mut self) {
        self.sampled = 0;
    }

    pub(crate) fn wants_another(&mut self) -> bool {
        self.sampled += 1;
        self.sampled <= FLOWS_PER_SECOND_MAX
    }

    /// Records into a gauge, because the counters of the `metrics` crate cannot hold fractions of a second.
    pub(crate) fn count(&self, service: &str, handler: &str, parts: &[Spent]) {
        for part in parts {
            gauge!("abide_flow_seconds",
                "service" => service.to_owned(), "handler" => handler.to_owned(), "part" => part.on.words())
            .increment(Duration::from_millis(part.ms).as_secs_f64());
        }
    }
}
