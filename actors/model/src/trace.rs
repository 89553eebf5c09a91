//! The trace context of invocations, and their spans.
//!
//! A sampled invocation carries a [`TraceContext`] in a request header, so the context follows it through the log,
//! outboxes and delegations. Span ids derive from that context. Any node can therefore name a parent span that another node
//! reports later.
//!
//! The machine reports the spans of logged invocations as effects. The host reports those of turns, and the ingress
//! those of requests.

mod row;
mod span;
mod w3c;

use prost::Message;
use xxhash_rust::xxh3::xxh3_64;

use crate::id::InvocationId;
use crate::protocol::Header;
pub use row::{OPEN_SPANS_MAX, OpenSpan, TraceRow};
pub use span::{Span, SpanKind, SpanOutcome, SpanPart, shortened};
pub use w3c::{SpanId, TRACEPARENT, TRACESTATE, TraceId, TraceParent};

/// The header with the [`TraceContext`] of a sampled invocation.
pub const HEADER: &str = "x-abide-trace";
/// Maximum calls and sends in a row within one trace. An object that keeps sending to itself would never end its trace.
pub const DEPTH_MAX: u32 = 100;

/// The position of an invocation in a sampled trace.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct TraceContext {
    #[prost(fixed64, tag = "1")]
    trace_high: u64,
    #[prost(fixed64, tag = "2")]
    trace_low: u64,
    /// 0 for the root of a trace.
    #[prost(fixed64, tag = "3")]
    parent: u64,
    /// The time at which the trace entered the cluster, in µs since the Unix epoch.
    #[prost(uint64, tag = "4")]
    pub entered_us: u64,
    /// Calls and sends since then.
    #[prost(uint32, tag = "5")]
    pub depth: u32,
}

impl TraceContext {
    #[must_use]
    pub fn new(trace: TraceId, parent: Option<SpanId>, entered_us: u64) -> Self {
        let (trace_high, trace_low) = trace.halves();
        Self { trace_high, trace_low, parent: parent.map_or(0, |parent| parent.0), entered_us, depth: 0 }
    }

    /// Reads the context from an invocation's headers. The replicated rules call this, so a new format needs a feature
    /// level.
    #[inline]
    #[must_use]
    pub fn of(headers: &[Header]) -> Option<Self> {
        Self::parse(&headers.iter().find(|header| header.key == HEADER)?.value)
    }

    fn parse(text: &str) -> Option<Self> {
        let mut fields = text.split('-');
        let mut next = || u128::from_str_radix(fields.next()?, 16).ok();
        let context = Self::new(TraceId(next()?), Some(SpanId(next()?.try_into().ok()?)), next()?.try_into().ok()?);
        Some(Self { depth: next()?.try_into().ok()?, ..context })
    }

    /// Adds the context to the headers of a request, in place of any other.
    pub fn attach(self, headers: &mut Vec<Header>) {
        let Self { parent, entered_us, depth, .. } = self;
        set_header(headers, HEADER, format!("{}-{parent:x}-{entered_us:x}-{depth:x}", self.trace()));
    }

    #[must_use]
    pub fn trace(self) -> TraceId {
        TraceId(u128::from(self.trace_high) << 64 | u128::from(self.trace_low))
    }

    #[must_use]
    pub fn parent(self) -> Option<SpanId> {
        (self.parent != 0).then_some(SpanId(self.parent))
    }

    /// Returns the context of a callee below the span `parent`, or `None` at [`DEPTH_MAX`].
    #[must_use]
    pub fn child(self, parent: SpanId) -> Option<Self> {
        (self.depth < DEPTH_MAX).then(|| Self { parent: parent.0, depth: self.depth + 1, ..self })
    }

    /// Returns the W3C context that makes `span` the parent of the receiver's spans.
    #[must_use]
    pub fn traceparent(self, span: SpanId) -> TraceParent {
        TraceParent { trace: self.trace(), span, sampled: true }
    }

    #[must_use]
    pub fn invocation_span(self, id: InvocationId) -> SpanId {
        self.derive(id, 0, 0)
    }

    #[must_use]
    pub fn attempt_span(self, id: InvocationId, attempt: u32) -> SpanId {
        self.derive(id, 1, attempt)
    }

    /// Returns the span of the step, call or sleep with this completion id.
    #[must_use]
    pub fn operation_span(self, id: InvocationId, completion: u32) -> SpanId {
        self.derive(id, 2, completion)
    }

    /// Returns the span of the wait for a delayed start.
    #[must_use]
    pub fn delay_span(self, id: InvocationId) -> SpanId {
        self.derive(id, 3, 0)
    }

    fn derive(self, id: InvocationId, family: u64, number: u32) -> SpanId {
        // Requests with one idempotency key share an invocation id, so the context is part of the hash.
        let words = [xxh3_64(&id.to_bytes()), self.trace_low, self.parent, self.entered_us, family, number.into()];
        SpanId(xxh3_64(words.map(u64::to_le_bytes).as_flattened()).max(1))
    }
}

/// Points `traceparent` at the span of a sampled invocation, so that its handler can pass the trace on.
pub fn set_traceparent(id: InvocationId, headers: &mut Vec<Header>) {
    if let Some(context) = TraceContext::of(headers) {
        set_header(headers, TRACEPARENT, context.traceparent(context.invocation_span(id)).to_string());
    }
}

/// Replaces all headers called `name`.
pub fn set_header(headers: &mut Vec<Header>, name: &str, value: String) {
    remove_header(headers, name);
    headers.push(Header { key: name.to_owned(), value });
}

pub fn remove_header(headers: &mut Vec<Header>, name: &str) {
    headers.retain(|header| !header.key.eq_ignore_ascii_case(name));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn context_in_a_header_keeps_its_stored_form() {
        let context = TraceContext::new(TraceId(1 << 64 | 2), None, 255).child(SpanId(10)).unwrap();
        let mut headers = vec![Header { key: HEADER.into(), value: "1-2".into() }];
        assert_eq!(TraceContext::of(&headers), None);
        context.attach(&mut headers);
        assert_eq!(headers, [Header { key: HEADER.into(), value: "00000000000000010000000000000002-a-ff-1".into() }]);
        assert_eq!(TraceContext::of(&headers), Some(context));
    }
}
