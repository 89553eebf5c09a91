//! Decides which handlers and invocations a client inside the process reaches.
//!
//! | request | reaches a private handler | `require` and `authorize` |
//! |---|---|---|
//! | typed or by id, of a trusted client | always | ignored |
//! | untyped, of a trusted client | only with `allow_private` | ignored |
//! | any, of a client that acts as a caller | only with `allow_private` | checked as at the ingress |
//!
//! The client of a verified token also keeps that token's services and key prefixes.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use abide_api::Identity;
use abide_host::Refusal;
use abide_model::command::Target;
use abide_model::error::NOT_PERMITTED;
use abide_model::id::InvocationId;
use abide_model::protocol::Failure;
use abide_model::transaction;
use abide_sdk::client::{OutgoingRequest, TransportError, TypedHandlers};
use tokio::sync::watch;

use super::LocalTransport;
use crate::engine::Requester;
use crate::request::client_error::refused;
use crate::request::permission::NotPermitted;
use crate::request::{EngineError, TokenStatus, permission};

/// The permissions of a client. The default is the trusted client.
#[derive(Clone, Default)]
pub(crate) struct ClientRights {
    /// The caller that the client acts as. Each typed request clones the rights.
    pub(crate) caller: Option<Arc<Identity>>,
    /// The handlers that the program's code names in the requests.
    pub(crate) typed: TypedHandlers,
    pub(crate) allows_private: bool,
    /// Present if a token has verified the caller. It is checked for as long as a clone of this exists.
    pub(crate) token: Option<watch::Receiver<TokenStatus>>,
}

impl ClientRights {
    pub(crate) fn of_caller(name: &str, claims: &[&str]) -> Self {
        Self { caller: Some(Arc::new(permission::vouched_identity(name, claims))), ..Self::default() }
    }

    /// Covers `allows_private` too, so that a batch or transaction lends that right to no request of another client.
    pub(crate) fn identity_hash(&self) -> Option<u64> {
        let caller = self.caller.as_deref().map(|caller| {
            let Identity { name, issuer, role, claims, services, key_prefixes, .. } = caller;
            (name, issuer, role.as_str(), claims, services, key_prefixes)
        });
        let is_plain = caller.is_none() && !self.allows_private;
        (!is_plain).then(|| BuildHasherDefault::<DefaultHasher>::default().hash_one((caller, self.allows_private)))
    }

    fn may_name_private(&self, service: &str, handler: &str) -> bool {
        self.allows_private || (self.caller.is_none() && self.typed.contains(service, handler))
    }
}

impl LocalTransport {
    /// Refuses a private handler, and a caller that lacks the role or claim that the ingress would require.
    pub(super) fn check_request(&self, request: &OutgoingRequest) -> Result<(), TransportError> {
        self.check_token().map_err(|error| refused(None, error))?;
        let OutgoingRequest { service, handler, input, .. } = request;
        if transaction::is_target(service, handler) {
            // The engine refuses an argument that does not parse.
            for (position, part) in (0..).zip(transaction::parse(input).unwrap_or_default()) {
                self.check_public(&part.service, &part.handler, |failure| failure.in_part(position, &part))?;
            }
        } else {
            self.check_public(service, handler, |failure| failure)?;
        }

        let Some(caller) = &self.rights.caller else { return Ok(()) };
        permission::check_role(caller)
            .and_then(|()| self.check_token_limits(caller, request))
            .and_then(|()| permission::check_request(caller, self.engine.registry(), service, handler, input))
            .map_err(|refusal| TransportError::Rejected { code: 403, message: refusal.0 })
    }

    /// Refuses a service or key that the caller's token does not cover.
    fn check_token_limits(&self, caller: &Identity, request: &OutgoingRequest) -> Result<(), NotPermitted> {
        if caller.services.is_empty() && caller.key_prefixes.is_empty() {
            return Ok(());
        }

        let registry = self.engine.registry();
        if transaction::is_target(&request.service, &request.handler) {
            for part in transaction::parse(&request.input).unwrap_or_default() {
                permission::check_target(caller, registry.stored_name(&part.service), Some(&part.key))?;
            }
            return Ok(());
        }

        // An untyped request could name a permitted key for a service that has none.
        let is_keyless = registry.get(&request.service).is_some_and(|code| !code.descriptor().kind.is_keyed());
        let key = request.key.as_deref().filter(|_| !is_keyless);
        permission::check_target(caller, registry.stored_name(&request.service), key)
    }

    /// Refuses a private handler with the status of the ingress. The engine refuses an unknown one.
    fn check_public(
        &self,
        service: &str,
        handler: &str,
        locate: impl FnOnce(Failure) -> Failure,
    ) -> Result<(), TransportError> {
        if self.rights.may_name_private(service, handler) {
            return Ok(());
        }
        if self.is_public(service, handler) == Some(false) {
            let reason = format!("`{service}/{handler}` is not public, so this request needs `Client::allow_private`");
            return Err(TransportError::Rejected { code: 400, message: locate(Failure::new(400, reason)).message });
        }
        self.engine.authorizer().check_public_elsewhere(service, handler).map_err(|error| refused(None, error.into()))
    }

    /// Returns `None` if this node lacks the handler.
    fn is_public(&self, service: &str, handler: &str) -> Option<bool> {
        let (code, index) = self.engine.registry().handler(service, handler).ok()?;
        Some(code.descriptor().handlers[index].public)
    }

    /// Returns the target of an invocation and the caller to authorize against it, or `None` for a trusted client.
    ///
    /// Ids are not secret, so the invocation of a private handler counts as unknown.
    pub(super) async fn checked_target(&self, id: InvocationId) -> Result<Option<(Target, Requester)>, EngineError> {
        let Some(caller) = &self.rights.caller else { return Ok(None) };
        self.check_token()?;
        permission::check_role(caller).map_err(not_permitted)?;
        let target = self.engine.inspection().target(id).await?.ok_or(EngineError::NotFound(id))?;
        self.check_addressed(caller, id, &target.service, &target.handler)?;
        // The result of a transaction contains those of all its parts.
        for part in target.later_parts() {
            self.check_addressed(caller, id, &part.service, &part.handler)?;
        }
        check_stored_target(caller, &target).map_err(not_permitted)?;
        Ok(Some((target, Requester::vouched(caller))))
    }

    /// Checks one handler of the invocation `id`.
    fn check_addressed(
        &self,
        caller: &Identity,
        id: InvocationId,
        service: &str,
        handler: &str,
    ) -> Result<(), EngineError> {
        match self.is_public(service, handler) {
            // Other nodes may guard the handler, so the refusal names only the id.
            None if self.engine.code_elsewhere(service, Some(handler)).is_some() => {
                return Err(Refusal::code_elsewhere(&id.to_string()).into());
            }
            _ if self.rights.allows_private => {}
            Some(true) => self.engine.authorizer().check_public_elsewhere(service, handler)?,
            Some(false) | None => return Err(EngineError::NotFound(id)),
        }
        permission::check_handler(caller, self.engine.registry(), service, handler).map_err(not_permitted)
    }

    /// Like [`Self::checked_target`], for a caller that presents the id of an awakeable.
    ///
    /// The id of a native awakeable contains a secret, which grants access. The ids of a deployment can be guessed.
    pub(super) async fn checked_awakeable(&self, id: InvocationId) -> Result<Option<(Target, Requester)>, EngineError> {
        let Some(caller) = &self.rights.caller else { return Ok(None) };
        self.check_token()?;
        permission::check_role(caller).map_err(not_permitted)?;
        let target = self.engine.inspection().target(id).await?.ok_or(EngineError::NotFound(id))?;
        check_stored_target(caller, &target).map_err(not_permitted)?;
        let registry = self.engine.registry();
        if registry.get(&target.service).is_some_and(|code| code.remote().is_some()) {
            permission::check_handler(caller, registry, &target.service, &target.handler).map_err(not_permitted)?;
        }
        Ok(Some((target, Requester::vouched(caller).with_awakeable())))
    }
}

/// Refuses an invocation with a service or key that the caller's token does not cover.
fn check_stored_target(caller: &Identity, target: &Target) -> Result<(), NotPermitted> {
    permission::check_target(caller, &target.service, target.key.as_deref())?;
    target.later_parts().iter().try_for_each(|part| permission::check_target(caller, &part.service, Some(&part.key)))
}

fn not_permitted(refusal: NotPermitted) -> EngineError {
    Refusal::Invalid(Failure::coded(403, NOT_PERMITTED, refusal.0)).into()
}
