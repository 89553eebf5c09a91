//! Keeps private handlers from all requests whose target may come from outside the program.
//!
//! | request | private handlers |
//! |---|---|
//! | typed, of a trusted client | reachable, because the program's code names them |
//! | untyped | refused, because a route may take the names from its URL |
//! | of a client that acts as a caller | refused, and their invocations are unknown |

use abide_host::Refusal;
use abide_host::peer_rules::RuleSubject;
use abide_model::command::Target;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::transaction;
use abide_sdk::client::{OutgoingRequest, TransportError};

use super::LocalTransport;
use crate::request::EngineError;
use crate::request::client_error::refused;

/// The same status as at the ingress.
const PRIVATE: u16 = 400;

enum Visibility {
    Public,
    Private,
    /// This node lacks the handler.
    Unknown,
}

impl LocalTransport {
    /// Returns a transport that reaches private handlers, unless it acts as a caller.
    pub(crate) fn reaching_private(self) -> Self {
        Self { reaches_private: true, ..self }
    }

    /// Refuses a private handler, also as a part of a transaction. The engine refuses an unknown one.
    pub(super) fn check_private(&self, request: &OutgoingRequest) -> Result<(), TransportError> {
        if self.reaches_private && self.caller.is_none() {
            return Ok(());
        }
        let OutgoingRequest { service, handler, input, .. } = request;
        let is_private = |service: &str, handler: &str| match self.visibility(service, handler) {
            Ok(visibility) => Ok(matches!(visibility, Visibility::Private)),
            Err(refusal) => Err(refused(None, refusal.into())),
        };
        if !transaction::is_target(service, handler) {
            if is_private(service, handler)? {
                return Err(TransportError::Rejected { code: PRIVATE, message: self.reason(service, handler) });
            }
            return Ok(());
        }
        // The engine refuses an argument that does not parse.
        for (position, part) in (0..).zip(transaction::parse(input).unwrap_or_default()) {
            if is_private(&part.service, &part.handler)? {
                let failure = Failure::new(PRIVATE.into(), self.reason(&part.service, &part.handler));
                let message = failure.in_part(position, &part).message;
                return Err(TransportError::Rejected { code: PRIVATE, message });
            }
        }
        Ok(())
    }

    /// Hides the invocation `id` unless all of its handlers are public. The result of a transaction contains those of
    /// all its parts, and a handler that this node lacks may be private.
    pub(super) fn check_public_invocation(&self, id: InvocationId, target: &Target) -> Result<(), EngineError> {
        let check = |service: &str, handler: &str| match self.visibility(service, handler)? {
            Visibility::Public => Ok(()),
            Visibility::Unknown if self.engine.code_elsewhere(service, Some(handler)).is_some() => {
                Err(Refusal::code_elsewhere(&id.to_string()).into())
            }
            Visibility::Private | Visibility::Unknown => Err(EngineError::NotFound(id)),
        };
        check(&target.service, &target.handler)?;
        target.later_parts().iter().try_for_each(|part| check(&part.service, &part.handler))
    }

    /// Fails during a deploy that makes the handler private, so that an old node does not leave it open.
    fn visibility(&self, service: &str, handler: &str) -> Result<Visibility, Refusal> {
        let Ok((code, index)) = self.engine.registry().handler(service, handler) else {
            return Ok(Visibility::Unknown);
        };
        let service = code.descriptor();
        let handler = &service.handlers[index];
        if !handler.public {
            return Ok(Visibility::Private);
        }
        let subject = RuleSubject::Handler { service: &service.name, name: &handler.name };
        self.engine.authorizer().check_public_elsewhere(subject)?;
        Ok(Visibility::Public)
    }

    fn reason(&self, service: &str, handler: &str) -> String {
        let remedy = match self.caller {
            Some(_) => "a client that acts as a caller cannot call it",
            None => "use the typed client instead of `call_raw`, also for the rest of a batch or transaction",
        };
        format!("`{service}/{handler}` is not public: {remedy}")
    }
}
