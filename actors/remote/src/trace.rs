//! Forwards an invocation's W3C trace context with each attempt, so the deployment's spans join the caller's trace.

use abide_model::protocol::Header;
use abide_model::trace::{TRACEPARENT, TRACESTATE, TraceParent};
use http::{HeaderName, HeaderValue};

/// A longer value is left out, because the Rust SDK limits all headers together to 16 KiB.
const VALUE_BYTES_MAX: usize = 1 << 10;

/// Copies `traceparent` and `tracestate`. A value that cannot be sent is skipped, so it never fails the attempt.
/// The span of a sampled `attempt` replaces the invocation's as the parent.
pub(crate) fn forward(
    invocation: &[Header],
    attempt: Option<TraceParent>,
    request: &mut Vec<(HeaderName, HeaderValue)>,
) {
    // `tracestate` has no meaning without `traceparent`.
    for (name, own) in [(TRACEPARENT, attempt), (TRACESTATE, None)] {
        let found = invocation.iter().filter(|header| header.key.eq_ignore_ascii_case(name));
        let joined = found.map(|header| header.value.trim()).collect::<Vec<_>>().join(",");
        match HeaderValue::try_from(own.map_or(joined, |own| own.to_string())) {
            Ok(value) if (1..=VALUE_BYTES_MAX).contains(&value.len()) => {
                request.push((HeaderName::from_static(name), value))
            }
            _ => return,
        }
    }
}
