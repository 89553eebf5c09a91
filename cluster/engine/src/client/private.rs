//! Keeps private handlers from all requests whose target may come from outside the program.
//!
//! | request | `#[handler(private)]` | other handlers of a `private` type |
//! |---|---|---|
//! | typed, of a trusted client | reachable | reachable |
//! | typed, of a client that acts as a caller | refused | reachable, as in every release |
//! | untyped, so a route may take the names from its URL | refused | refused |

use abide_host::Refusal;
use abide_host::peer_rules::RuleSubject;
use abide_model::protocol::Failure;
use abide_model::transaction;
use abide_sdk::client::{OutgoingRequest, TransportError};

use super::LocalTransport;
use crate::request::client_error::refused;

/// The same status as at the ingress.
const PRIVATE: u16 = 400;

impl LocalTransport {
    /// Returns a transport whose untyped requests reach private handlers too, unless it acts as a caller.
    pub(crate) fn trusting_names(self) -> Self {
        Self { trusts_names: true, ..self }
    }

    /// Refuses a private handler, also as a part of a transaction. The engine refuses an unknown one.
    pub(super) fn check_private(&self, request: &OutgoingRequest) -> Result<(), TransportError> {
        if self.trusts_names && self.caller.is_none() {
            return Ok(());
        }
        let OutgoingRequest { service, handler, input, .. } = request;
        let is_refused = |service: &str, handler: &str| {
            self.is_refused(service, handler).map_err(|refusal| refused(None, refusal.into()))
        };
        if !transaction::is_target(service, handler) {
            if is_refused(service, handler)? {
                return Err(TransportError::Rejected { code: PRIVATE, message: self.reason(service, handler) });
            }
            return Ok(());
        }
        // The engine refuses an argument that does not parse.
        for (position, part) in (0..).zip(transaction::parse(input).unwrap_or_default()) {
            if is_refused(&part.service, &part.handler)? {
                let failure = Failure::new(PRIVATE.into(), self.reason(&part.service, &part.handler));
                let message = failure.in_part(position, &part).message;
                return Err(TransportError::Rejected { code: PRIVATE, message });
            }
        }
        Ok(())
    }

    /// Fails during a deploy that makes the handler private, so that an old node does not leave it open.
    fn is_refused(&self, service: &str, handler: &str) -> Result<bool, Refusal> {
        if self.typed.find(service, handler).is_some_and(|typed| self.caller.is_none() || !typed.is_marked_private) {
            return Ok(false);
        }
        let Ok((code, index)) = self.engine.registry().handler(service, handler) else { return Ok(false) };
        let service = code.descriptor();
        let handler = &service.handlers[index];
        if !handler.public {
            return Ok(true);
        }
        let subject = RuleSubject::Handler { service: &service.name, name: &handler.name };
        self.engine.authorizer().check_public_elsewhere(subject).map(|()| false)
    }

    fn reason(&self, service: &str, handler: &str) -> String {
        let remedy = match self.typed.find(service, handler) {
            Some(_) => "a client that acts as a caller cannot call it",
            None => "use the typed client instead of `call_raw`",
        };
        format!("`{service}/{handler}` is not public: {remedy}")
    }
}
