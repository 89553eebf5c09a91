//! Where the time of flows goes, by handler.

use std::time::Duration;

use abide_api::Spent;
use metrics::gauge;

/// Flows that are looked at in a second: reading the journal of each would cost as much as running it.
const FLOWS_PER_SECOND_MAX: u32 = 50;

/// Samples completed flows to estimate where all flows spend their time.
#[derive(Default)]
pub(crate) struct FlowTimes {
    looked_at: u32,
}

impl FlowTimes {
    /// A second has passed.
    pub(crate) fn next_second(&mut self) {
        self.looked_at = 0;
    }

    /// Whether the next flow is to be looked at.
    pub(crate) fn wants_another(&mut self) -> bool {
        self.looked_at += 1;
        self.looked_at <= FLOWS_PER_SECOND_MAX
    }

    /// Adds what a flow spent its time on. It only grows; counters of the library have no fractions of a second.
    pub(crate) fn count(&self, service: &str, handler: &str, parts: &[Spent]) {
        for part in parts {
            gauge!("abide_flow_seconds",
                "service" => service.to_owned(), "handler" => handler.to_owned(), "part" => part.on.words())
            .increment(Duration::from_millis(part.ms).as_secs_f64());
        }
    }
}
