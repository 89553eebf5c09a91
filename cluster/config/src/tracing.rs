//! The section `tracing`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Check;
use super::Secret;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Tracing {
    /// The URL of a collector that accepts OTLP over HTTP, such as `http://localhost:4318`. Needs the feature `otlp`.
    /// If this and `OTEL_EXPORTER_OTLP_ENDPOINT` are empty, the node records no traces.
    pub endpoint: String,
    /// Headers for the collector, as `name=value,name=value`.
    pub headers: Secret,
    /// The share of traces to record, from 0 to 1.
    pub sample_ratio: f64,
    /// Whether the sampled flag in a request's `traceparent` overrides `tracing.sample_ratio`.
    pub parent_based: bool,
    /// The service name of the node's spans. Empty means `OTEL_SERVICE_NAME`, or `abide`.
    pub service_name: String,
    /// Maximum spans that wait for export. Further ones are dropped and counted.
    pub queue_spans_max: u32,
}

impl Default for Tracing {
    fn default() -> Self {
        Self {
            endpoint: String::new(),
            headers: Secret::default(),
            sample_ratio: 1.0,
            parent_based: true,
            service_name: String::new(),
            queue_spans_max: 32_768,
        }
    }
}

impl Tracing {
    pub(super) fn check(&self, check: Check<'_>) {
        check((0.0..=1.0).contains(&self.sample_ratio), "tracing.sample_ratio", "must be from 0 to 1; 0.01 is 1 %");
        check(self.queue_spans_max > 0, "tracing.queue_spans_max", "must be at least 1");
    }
}
