//! Explains requests of Restate's tools for features that Abide does not have.

use abide_model::error::UNSUPPORTED;
use axum::http::{StatusCode, Uri};

use crate::answer::AdminError;

/// Returns the explanation for a request that matches no route, or else `error`.
pub(super) fn explain(uri: &Uri, error: AdminError) -> AdminError {
    let message = match uri.path().split('/').find(|segment| !matches!(*segment, "" | "v2" | "v3" | "v4" | "v5")) {
        Some("limits") => "Abide has no limit rules; use the handler options `concurrency` and `rate`, or quotas",
        Some("subscriptions" | "kafka-clusters") => "Abide has no Kafka integration; send events to the ingress",
        _ => return error,
    };
    AdminError::new(StatusCode::UNPROCESSABLE_ENTITY, UNSUPPORTED, message)
}
