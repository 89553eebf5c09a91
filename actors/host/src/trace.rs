//! Samples traces and collects the spans of this node.

mod log_scope;
mod propagation;
mod queue;

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use abide_model::command::{Invoke, Outcome};
use abide_model::protocol::Header;
use abide_model::trace::{HEADER, Span, TRACEPARENT, TRACESTATE, TraceContext, TraceId, TraceParent, remove_header};

pub use crate::metrics::SpanMetrics;
pub(crate) use log_scope::LogScope;
pub use log_scope::{LOG_SPAN_TARGET, LogIds};
pub(crate) use propagation::Propagation;
pub use queue::{EndedSpan, SpanQueue};

/// Decides which traces are recorded.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Sampler {
    /// The share of traces, from 0 to 1.
    pub ratio: f64,
    /// Whether the flag in a caller's `traceparent` overrides the ratio.
    pub parent_based: bool,
}

impl Sampler {
    fn samples(self, trace: TraceId, parent: Option<TraceParent>) -> bool {
        /// The number of values of 63 bits. Other samplers use the same bits of the id, so their decisions agree.
        const RANGE: f64 = (1_u64 << 63) as f64;
        match parent {
            Some(parent) if self.parent_based => parent.sampled,
            _ => trace.halves().1 >> 1 < (self.ratio * RANGE) as u64,
        }
    }
}

/// The handle of a node that exports traces. Clones share the queue.
#[derive(Clone, Debug)]
pub struct Tracer {
    sampler: Sampler,
    queue: Arc<SpanQueue>,
}

impl Tracer {
    #[must_use]
    pub fn new(sampler: Sampler, queue: Arc<SpanQueue>) -> Self {
        Self { sampler, queue }
    }

    /// Returns the context of a request from outside if its trace is sampled. `random` provides the id of a new trace.
    pub fn sample(&self, headers: &mut Vec<Header>, random: impl FnOnce() -> u128) -> Option<TraceContext> {
        remove_header(headers, HEADER);
        let parent = TraceParent::of(headers);
        let trace = parent.map_or_else(|| TraceId(random().max(1)), |parent| parent.trace);
        if !self.sampler.samples(trace, parent) {
            return None;
        }
        if parent.is_none() {
            // These headers belong to a trace that this one does not continue.
            remove_header(headers, TRACEPARENT);
            remove_header(headers, TRACESTATE);
        }
        Some(TraceContext::new(trace, parent.map(|parent| parent.span), now_us()))
    }

    /// Like [`Tracer::sample`], but adds the context to the request.
    pub fn begin(&self, headers: &mut Vec<Header>, random: impl FnOnce() -> u128) {
        if let Some(context) = self.sample(headers, random) {
            context.attach(headers);
        }
    }

    /// Ends `span` now and queues it for export. Never waits for the exporter.
    pub fn end(&self, span: Span) {
        // Another node's clock may have set the start.
        self.queue.push(EndedSpan { end_us: now_us().max(span.start_us), span });
    }

    /// Ends the span of an invocation that is answered without a record in the log.
    pub fn end_unlogged(&self, invoke: &Invoke, outcome: &Outcome) {
        if let Some(context) = TraceContext::of(&invoke.headers)
            && let Some(id) = invoke.id()
        {
            self.end(Span::invocation(context, id, invoke.target.as_ref(), outcome.into()));
        }
    }
}

/// Returns the system time in µs since the Unix epoch. The node's own clock is too coarse for turns.
pub(crate) fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_micros().try_into().unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
