//! Tells the in-process client which parts of a route's URL the caller chose, so that they name no private handler.

use abide_engine::client::with_url_values;
use axum::extract::{FromRequestParts as _, RawPathParams, Request};
use axum::middleware::Next;
use axum::response::Response;
use percent_encoding::percent_decode_str;

/// Runs after the routing. The fixed segments of a route are the program's own words, so they do not count.
pub(super) async fn track(request: Request, route: Next) -> Response {
    let (mut head, body) = request.into_parts();
    let mut values = Vec::new();
    if let Ok(captures) = RawPathParams::from_request_parts(&mut head, &()).await {
        for (_, capture) in &captures {
            // A wildcard captures several segments.
            values.extend(capture.split('/').map(str::to_owned));
        }
    }
    for parameter in head.uri.query().unwrap_or_default().split('&') {
        if let Some((_, value)) = parameter.split_once('=') {
            values.push(percent_decode_str(value).decode_utf8_lossy().into_owned());
        }
    }
    with_url_values(values, route.run(Request::from_parts(head, body))).await
}
