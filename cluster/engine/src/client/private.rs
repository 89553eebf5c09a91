//! Decides which requests from within the process reach a private handler.
//!
//! | request | `#[handler(private)]` | other handlers of a `private` type |
//! |---|---|---|
//! | typed, of a trusted client | reachable | reachable |
//! | typed, of a client that acts as a caller | refused | reachable |
//! | untyped, with a name from a path parameter or the query of the program's route | refused | refused |
//! | untyped otherwise | reachable | reachable |
//!
//! The last row is how programs call their private handlers. Such a name may still come from a request's
//! body, or from a path that the program splits itself. The node cannot tell it from a fixed name, so it warns once.

use std::sync::Once;

use abide_model::protocol::Failure;
use abide_model::transaction;
use abide_sdk::client::{OutgoingRequest, TransportError};

use super::LocalTransport;

/// The same status as at the ingress.
const PRIVATE: u16 = 400;

tokio::task_local! {
    static URL_VALUES: Vec<String>;
}

/// Runs a route of the program whose caller chose these `values` in the URL. They cannot name a private handler.
pub async fn with_url_values<T>(values: Vec<String>, route: impl Future<Output = T>) -> T {
    URL_VALUES.scope(values, route).await
}

fn is_from_url(name: &str) -> bool {
    URL_VALUES.try_with(|values| values.iter().any(|value| value == name)).unwrap_or(false)
}

impl LocalTransport {
    /// Refuses a private handler, also as a part of a transaction. The engine refuses an unknown one.
    pub(super) fn check_private(&self, request: &OutgoingRequest) -> Result<(), TransportError> {
        let OutgoingRequest { service, handler, input, .. } = request;
        if !transaction::is_target(service, handler) {
            return match self.refusal(service, handler) {
                Some(message) => Err(TransportError::Rejected { code: PRIVATE, message }),
                None => Ok(()),
            };
        }
        // The engine refuses an argument that does not parse.
        for (position, part) in (0..).zip(transaction::parse(input).unwrap_or_default()) {
            if let Some(reason) = self.refusal(&part.service, &part.handler) {
                let message = Failure::new(PRIVATE.into(), reason).in_part(position, &part).message;
                return Err(TransportError::Rejected { code: PRIVATE, message });
            }
        }
        Ok(())
    }

    fn refusal(&self, service: &str, handler: &str) -> Option<String> {
        if let Some(typed) = self.typed.find(service, handler) {
            let is_refused = typed.is_marked_private && self.caller.is_some();
            return is_refused.then(|| {
                format!("`{service}/{handler}` is not public: a client that acts as a caller cannot call it")
            });
        }
        let (code, index) = self.engine.registry().handler(service, handler).ok()?;
        if code.descriptor().handlers[index].public {
            return None;
        }
        if is_from_url(service) || is_from_url(handler) {
            return Some(format!("`{service}/{handler}` is not public: a route's URL cannot name it"));
        }
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                service,
                handler,
                "`call_raw` reached a private handler; make sure that no outside input chooses the name, or use the \
                 typed client"
            );
        });
        None
    }
}
