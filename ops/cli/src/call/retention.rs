//! The retention of the handlers that an import calls.
//!
//! A node knows only today's retention. After a raise, it would take the retry of an expired line for a new call.

use std::collections::HashMap;

use abide_model::batch::RetentionDocument;

use super::OwnedItem;
use crate::api::{HttpClient, Path};
use crate::error::CliError;

#[derive(PartialEq, Eq, Hash)]
struct HandlerName {
    service: String,
    handler: String,
}

/// The answers for the handlers of one batch.
#[derive(Default)]
pub(super) struct RetentionCache(HashMap<HandlerName, Option<u64>>);

impl RetentionCache {
    /// Returns the retention of the item's handler in ms. It is `None` if the node refuses the question, as it does for
    /// a handler that the item cannot call.
    ///
    /// # Errors
    /// The node did not respond, or asks for a retry.
    pub(super) fn get(&mut self, ingress: &HttpClient, item: &OwnedItem) -> Result<Option<u64>, CliError> {
        let name = HandlerName { service: item.service.clone(), handler: item.handler.clone() };
        if let Some(known) = self.0.get(&name) {
            return Ok(*known);
        }
        let path = Path::of(["restate", "retention", &name.service, &name.handler]);
        let retention_ms = match ingress.get::<RetentionDocument>(&path) {
            Ok(response) => Some(response.read().retention_ms),
            Err(CliError::Answered { status: status @ 400..500, .. }) if !matches!(status, 408 | 429) => None,
            Err(error) => return Err(error),
        };
        self.0.insert(name, retention_ms);
        Ok(retention_ms)
    }
}
