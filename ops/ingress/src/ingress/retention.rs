//! Tells a client for how long an idempotency key protects its retries.

use std::borrow::Cow;

use abide_model::batch::RetentionDocument;
use http::{Method, StatusCode};

use super::IngressState;
use super::answer::{self, BufferedResponse};
use super::error::IngressError;
use super::invoke::find_handler;
use super::path::InvokePath;
use super::route::RoutedRequest;

impl IngressState {
    pub(super) fn retention(
        &self,
        routed: &RoutedRequest<'_>,
        service: Cow<'_, str>,
        handler: Cow<'_, str>,
    ) -> Result<BufferedResponse, IngressError> {
        routed.allow(&[Method::GET], "GET")?;
        let mut path = InvokePath { scope: None, service, key: None, handler, send: false };
        routed.directory.use_stored_names(&mut path.service, Some(&mut path.handler));
        // Permissions come first, so that a caller learns nothing about other services.
        routed.caller.check_service(&path.service)?;
        let handler = find_handler(routed.directory, &path)?;
        routed.caller.check_requirement(handler.requirement.as_ref())?;
        let document = RetentionDocument { retention_ms: self.engine.retention_ms(&path.service, &path.handler)? };
        Ok(answer::json(StatusCode::OK, serde_json::to_vec(&document).expect("a number serializes to JSON")))
    }
}
