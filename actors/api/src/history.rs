//! Rates, errors and latency of handlers over the last 6 hours.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Time, is_default};

/// The activity of handlers in a time range, summed over the nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// The start of the first slot.
    pub from: Time,
    /// The end of the range. The last slot may end early at this time.
    pub until: Time,
    /// The length of a slot, in ms.
    pub slot_ms: u64,
    /// The latest start of a node. Earlier slots lack that node's share, because history is kept in memory.
    pub complete_since: Time,
    /// The sum of `handlers`.
    pub all: Series,
    /// The selected handlers that were active in the range, by name.
    pub handlers: Vec<HandlerHistory>,
    /// The nodes whose share is missing, such as `n2`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub missing: Vec<String>,
}

/// The activity of one handler.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HandlerHistory {
    /// The name of the service.
    pub service: String,
    /// The name of the handler.
    pub handler: String,
    /// The handler's activity.
    pub series: Series,
}

/// Activity over time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Series {
    /// The whole range.
    pub total: Throughput,
    /// Each slot, oldest first.
    pub slots: Vec<Throughput>,
}

/// The invocations that ended in a period. Latency runs from acceptance, or from the start time of a delayed call, to completion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Throughput {
    /// The number of invocations that ended.
    pub ended: u64,
    /// How many of them were cancelled. The share of faults leaves them out.
    pub cancelled: u64,
    /// How many of them failed, including refusals with a 4xx code. Cancellations do not count.
    pub failed: u64,
    /// How many of the failures were faults, whose codes are not 4xx.
    pub faults: u64,
    /// The number of attempts that failed. Their invocations may still succeed.
    pub failed_attempts: u64,
    /// The estimated median latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p50_ms: Option<f64>,
    /// The estimated 90th percentile of latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p90_ms: Option<f64>,
    /// The estimated 99th percentile of latency.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub p99_ms: Option<f64>,
}
