//! Passes an invocation's trace on to its callees.
//!
//! Only the callee's request changes. The caller's journal keeps the call as the handler made it, so replays still
//! match.

use abide_model::command::{FlowMessage, Invoke};
use abide_model::id::InvocationId;
use abide_model::protocol::{Call, Code, Header};
use abide_model::trace::{
    HEADER, TRACEPARENT, TRACESTATE, TraceContext, TraceParent, remove_header, set_header, set_traceparent,
};

use super::Tracer;

/// A longer `tracestate` is not passed on, because every callee would store it.
const STATE_BYTES_MAX: usize = 1 << 10;

/// The trace of a calling invocation.
pub(crate) struct Propagation {
    caller: InvocationId,
    /// `None` if no node has sampled the trace. Callees then receive `traceparent` unchanged.
    context: Option<TraceContext>,
    traceparent: TraceParent,
    state: String,
    tracer: Option<Tracer>,
}

impl Propagation {
    /// Returns `None` if the caller has no valid `traceparent`, so that its callees inherit nothing.
    pub(crate) fn new(tracer: Option<&Tracer>, caller: InvocationId, headers: &[Header]) -> Option<Box<Self>> {
        let traceparent = TraceParent::of(headers)?;
        let context = TraceContext::of(headers);
        let states = headers.iter().filter(|header| header.key.eq_ignore_ascii_case(TRACESTATE));
        let state = states.map(|header| header.value.trim()).collect::<Vec<_>>().join(",");
        Some(Box::new(Self { caller, context, traceparent, state, tracer: tracer.cloned() }))
    }

    /// Passes the trace on if `message` is a call or a send.
    pub(crate) fn apply_to_message(&self, message: &mut FlowMessage, random: impl FnOnce() -> u128) {
        // Only a sampled call has a span of its own, which its completion id names.
        let has_span = self.context.is_some() && message.code() == Code::CALL;
        let call = if has_span { message.raw().decode::<Call>().ok() } else { None };
        if let Some(callee) = &mut message.callee {
            self.apply(callee, call.map(|call| call.result_completion_id), random);
        }
    }

    /// Places `callee` below the call with this `completion` id, or a send directly below the caller.
    pub(crate) fn apply(&self, callee: &mut Invoke, completion: Option<u32>, random: impl FnOnce() -> u128) {
        let Some(id) = callee.id() else { return };
        let headers = &mut callee.headers;
        // A node that records no spans has no better parent than the one that the handler has chosen.
        if self.context.is_none() && self.tracer.is_none() && TraceParent::of(headers).is_some() {
            return;
        }
        // Handlers may forward all headers that they received.
        remove_header(headers, HEADER);
        let is_foreign = TraceParent::of(headers).is_some_and(|own| own.trace != self.traceparent.trace);
        if (is_foreign || !self.inherit(headers, completion))
            && let Some(tracer) = &self.tracer
        {
            tracer.begin(headers, random);
        }
        set_traceparent(id, headers);
    }

    /// Returns `false` if the trace is too deep to continue.
    fn inherit(&self, headers: &mut Vec<Header>, completion: Option<u32>) -> bool {
        if let Some(context) = self.context {
            let parent = match completion {
                Some(completion) => context.operation_span(self.caller, completion),
                None => context.invocation_span(self.caller),
            };
            let Some(child) = context.child(parent) else {
                remove_header(headers, TRACEPARENT);
                return false;
            };
            child.attach(headers);
        } else {
            set_header(headers, TRACEPARENT, self.traceparent.to_string());
        }
        if (1..=STATE_BYTES_MAX).contains(&self.state.len()) {
            set_header(headers, TRACESTATE, self.state.clone());
        }
        true
    }
}
