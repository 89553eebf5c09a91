//! Gives spans their OpenTelemetry names and attributes.

use std::time::{Duration, UNIX_EPOCH};

use abide_host::trace::EndedSpan;
use abide_model::trace::{Span, SpanKind, SpanOutcome};
use opentelemetry::trace::{self as otel, SpanContext, Status, TraceFlags, TraceState};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanLinks};

pub(crate) fn span_data(EndedSpan { span, end_us }: EndedSpan, scope: &InstrumentationScope) -> SpanData {
    let mut attributes = Vec::with_capacity(9);
    let (name, span_kind) = describe(&span, &mut attributes);
    attributes.extend([
        KeyValue::new("abide.service", span.service),
        KeyValue::new("abide.handler", span.handler),
        KeyValue::new("abide.outcome", word(span.outcome)),
    ]);
    attributes.extend(span.key.map(|key| KeyValue::new("abide.key", key)));
    attributes.extend(span.invocation.map(|id| KeyValue::new("abide.invocation.id", id.to_string())));
    if let Some(part) = span.part {
        attributes.push(KeyValue::new("abide.transaction.id", part.transaction.to_string()));
        attributes.push(KeyValue::new("abide.transaction.part", i64::from(part.position)));
    }
    let mut status = Status::Unset;
    if let SpanOutcome::Failure(code) = span.outcome {
        attributes.push(KeyValue::new("error.type", code.to_string()));
        // The HTTP conventions do not count a client's mistake as an error of the server.
        if code >= 500 || !matches!(span.kind, SpanKind::Request { .. }) {
            status = Status::error(format!("failed with code {code}"));
        }
    }
    SpanData {
        span_context: SpanContext::new(
            span.trace.0.into(),
            span.id.0.into(),
            TraceFlags::SAMPLED,
            false,
            TraceState::NONE,
        ),
        parent_span_id: span.parent.map_or(otel::SpanId::INVALID, |parent| parent.0.into()),
        parent_span_is_remote: span.parent.is_some()
            && matches!(span_kind, otel::SpanKind::Server | otel::SpanKind::Consumer),
        span_kind,
        name: name.into(),
        start_time: UNIX_EPOCH + Duration::from_micros(span.start_us),
        end_time: UNIX_EPOCH + Duration::from_micros(end_us),
        attributes,
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status,
        instrumentation_scope: scope.clone(),
    }
}

/// Returns the name and kind, and adds the attributes of that kind. Names omit keys, because backends group by name.
fn describe(span: &Span, attributes: &mut Vec<KeyValue>) -> (String, otel::SpanKind) {
    use otel::SpanKind::{Client, Consumer, Internal, Server};
    let Span { service, handler, .. } = span;
    let named = |kind: &str, name: &str| if name.is_empty() { kind.to_owned() } else { format!("{kind} {name}") };
    match &span.kind {
        SpanKind::Request { method, send, status } => {
            let key = if span.key.is_some() { "/{key}" } else { "" };
            let send = if *send { "/send" } else { "" };
            let route = format!("/{service}{key}/{handler}{send}");
            let name = named(method, &route);
            attributes
                .extend([KeyValue::new("http.request.method", method.clone()), KeyValue::new("http.route", route)]);
            attributes.extend(status.map(|status| KeyValue::new("http.response.status_code", i64::from(status))));
            (name, Server)
        }
        SpanKind::Invocation { one_way } => {
            (format!("invocation {service}/{handler}"), if *one_way { Consumer } else { Server })
        }
        SpanKind::Attempt { number } => {
            attributes.extend(number.map(|number| KeyValue::new("abide.attempt", i64::from(number))));
            (format!("attempt {service}/{handler}"), Internal)
        }
        SpanKind::Step { name } => (named("step", name), Internal),
        SpanKind::Call { callee } => (named("call", callee), Client),
        SpanKind::Sleep { name } => (named("sleep", name), Internal),
        SpanKind::Delay => ("delay".to_owned(), Internal),
    }
}

fn word(outcome: SpanOutcome) -> &'static str {
    match outcome {
        SpanOutcome::Success => "success",
        SpanOutcome::Failure(_) => "failure",
        SpanOutcome::Suspended => "suspended",
        SpanOutcome::Interrupted => "interrupted",
        SpanOutcome::Duplicate => "duplicate",
        SpanOutcome::Unmeasured => "unmeasured",
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::{InvocationId, PartitionKey};
    use abide_model::trace::{TraceContext, TraceId};
    use abide_model::transaction::PartAddress;

    use super::*;

    #[test]
    fn span_of_a_part_names_its_transaction() {
        let id = InvocationId { partition_key: PartitionKey(1), unique: 1 };
        let target = PartAddress { position: 2, ..PartAddress::default() }.target();
        let span = Span::invocation(TraceContext::new(TraceId(7), None, 0), id, Some(&target), SpanOutcome::Success);
        let attributes = span_data(EndedSpan { span, end_us: 1 }, &InstrumentationScope::default()).attributes;
        assert!(attributes.contains(&KeyValue::new("abide.transaction.id", id.to_string())));
        assert!(attributes.contains(&KeyValue::new("abide.transaction.part", 2)));
    }
}
