//! The span of a request that invokes a handler.

use abide_engine::engine::Engine;
use abide_engine::random;
use abide_engine::request::InvokeRequest;
use abide_host::trace::Tracer;
use abide_model::trace::{Span, SpanId, SpanKind, SpanOutcome, TraceContext, TraceParent, shortened};
use http::{HeaderName, HeaderValue, Method};

use super::answer::BufferedResponse;

/// The response header that names the request's span, in the format of `traceparent`.
const TRACERESPONSE: HeaderName = HeaderName::from_static("traceresponse");

/// A span that ends on drop, so an invocation has its parent even if the client leaves. It is empty unless the trace is
/// sampled.
#[derive(Default)]
pub(super) struct RequestSpan(Option<Box<(Tracer, Span)>>);

impl RequestSpan {
    /// Samples the request, and makes the span the parent of its invocation.
    pub(super) fn begin(&mut self, engine: &Engine, method: &Method, request: &mut InvokeRequest, send: bool) {
        let Some(tracer) = engine.tracer() else { return };
        let Some(context) = tracer.sample(&mut request.headers, random::u128) else { return };
        let id = SpanId((random::u128() as u64).max(1));
        TraceContext::new(context.trace(), Some(id), context.entered_us).attach(&mut request.headers);
        let span = Span {
            trace: context.trace(),
            id,
            parent: context.parent(),
            kind: SpanKind::Request { method: method.as_str().to_owned(), send, status: None },
            start_us: context.entered_us,
            outcome: SpanOutcome::Interrupted,
            invocation: None,
            service: request.service.clone(),
            handler: request.handler.clone(),
            key: request.key.as_deref().map(shortened),
            part: None,
        };
        self.0 = Some(Box::new((tracer.clone(), span)));
    }

    pub(super) fn end(mut self, response: &mut BufferedResponse) {
        let Some((_, span)) = self.0.as_deref_mut() else { return };
        let code = response.status().as_u16();
        if let SpanKind::Request { status, .. } = &mut span.kind {
            *status = Some(code);
        }
        span.outcome = if code < 400 { SpanOutcome::Success } else { SpanOutcome::Failure(code.into()) };
        span.invocation = response.headers().get("x-restate-id").and_then(|id| id.to_str().ok()?.parse().ok());
        let value = TraceParent { trace: span.trace, span: span.id, sampled: true }.to_string();
        response
            .headers_mut()
            .insert(TRACERESPONSE, HeaderValue::try_from(value).expect("hex digits are a valid value"));
    }
}

impl Drop for RequestSpan {
    fn drop(&mut self) {
        if let Some(open) = self.0.take() {
            open.0.end(open.1);
        }
    }
}
