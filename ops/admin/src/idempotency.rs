//! Reads the idempotency key of a request that starts invocations.

use abide_engine::engine::{Engine, OrderKey};
use abide_model::limits::IDEMPOTENCY_KEY_BYTES_MAX;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;

use super::answer::AdminError;
use super::request::Parameters;

/// The header `idempotency-key` or the parameter `idempotency_key`.
pub(super) struct IdempotencyKey(pub(super) Option<String>);

impl IdempotencyKey {
    pub(super) fn of(&self, order: &str, subject: &str) -> Option<OrderKey> {
        self.0.as_deref().map(|key| OrderKey::new(order, subject, key))
    }

    /// Reserves the key for a batch whose selection changes as it runs. Returns whether an earlier request has
    /// finished the batch, and fails with 409 if one has only begun it.
    pub(super) async fn is_used(&self, engine: &Engine, order: &str, subject: &str) -> Result<bool, AdminError> {
        let Some(key) = self.of(order, subject) else { return Ok(false) };
        if engine.reserve(key).await? {
            return Ok(false);
        }
        match self.of_end(order, subject) {
            Some(end) if engine.is_reserved(end).await? => Ok(true),
            _ => Err(AdminError::conflict(
                "an earlier request with this idempotency key is still running, was interrupted or failed in part; \
                 check which invocations it started, and request the others with a new key",
            )),
        }
    }

    /// Records that all orders of the batch have succeeded.
    pub(super) async fn finish(&self, engine: &Engine, order: &str, subject: &str) {
        if let Some(end) = self.of_end(order, subject) {
            // The client needs its results regardless. Without the record, a repeated request gets 409.
            let _ = engine.reserve(end).await;
        }
    }

    fn of_end(&self, order: &str, subject: &str) -> Option<OrderKey> {
        self.of(&format!("{order}-end"), subject)
    }
}

impl<S: Sync> FromRequestParts<S> for IdempotencyKey {
    type Rejection = AdminError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, AdminError> {
        let parameters = Parameters(parts.uri.query().map(str::to_owned));
        let headers = parts.headers.get_all("idempotency-key").into_iter();
        let mut keys =
            headers.map(|value| String::from_utf8_lossy(value.as_bytes())).chain(parameters.get("idempotency_key"));
        let Some(key) = keys.next() else { return Ok(Self(None)) };
        if keys.any(|other| other != key) {
            return Err(AdminError::invalid("the request has different idempotency keys; pass only one"));
        }
        if key.is_empty() || key.len() > IDEMPOTENCY_KEY_BYTES_MAX || key.contains(char::REPLACEMENT_CHARACTER) {
            let reason = format!("an idempotency key must be 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes of UTF-8");
            return Err(AdminError::invalid(reason));
        }
        Ok(Self(Some(key.into_owned())))
    }
}
