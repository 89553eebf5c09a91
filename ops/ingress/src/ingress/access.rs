//! Authenticates requests, and checks their targets against the caller's permissions and the quotas.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use abide_api::{Identity, Role};
use abide_engine::engine::Requester;
use abide_engine::request::permission::{self, NotPermitted, Requirement};
use abide_host::port::Refusal;
use abide_model::authorization::AccessOperation;
use abide_model::command::{Outcome, Target};
use abide_model::id::InvocationId;
use abide_model::quota::QuotaSubject;
use abide_model::transaction;
use abide_sdk::Registry;
use http::request::Parts;

use super::IngressState;
use super::directory::{HandlerDirectory, PublicHandler};
use super::error::IngressError;
use super::path::ResultTarget;
use super::{query_token, target, visitor};
use crate::shares::Shareholder;

/// The sender of a request that may use the ingress.
#[derive(Clone)]
pub(super) enum IngressCaller {
    Verified(Arc<Identity>),
    /// The node requires no token. Loopback proves nothing, because a proxy on the same machine uses it too.
    Anonymous,
    /// The node requires tokens, and `admit_visitor` has allowed this request without one.
    Visitor,
}

impl IngressCaller {
    pub(super) fn identity(&self) -> Option<&Identity> {
        match self {
            Self::Verified(identity) => Some(identity),
            Self::Anonymous | Self::Visitor => None,
        }
    }

    /// Returns the client whose share of memory a request from `address` uses. All visitors count as one client, because
    /// behind a proxy they would use up the share of the callers with a token.
    pub(super) fn account(&self, address: IpAddr) -> IpAddr {
        if self.is_visitor() { Ipv4Addr::UNSPECIFIED.into() } else { address }
    }

    /// Like [`Self::account`], for the events of an open response. Each verified caller has a share of its own.
    pub(super) fn event_account(&self, address: IpAddr) -> Shareholder {
        Shareholder::new(self.account(address), self.identity())
    }

    pub(super) fn is_visitor(&self) -> bool {
        matches!(self, Self::Visitor)
    }

    /// Removes the texts that this caller may not read from a failure. Every route passes its outcomes through here.
    pub(super) fn conceal(&self, outcome: &mut Outcome) {
        if !self.identity().is_some_and(|identity| identity.has_role(Role::Operate)) {
            outcome.conceal_cause();
        }
        if self.is_visitor() {
            visitor::conceal(outcome);
        }
    }

    pub(super) fn requester(&self) -> Requester {
        Requester::new(self.identity())
    }

    pub(super) fn check_service(&self, service: &str) -> Result<(), NotPermitted> {
        self.identity().map_or(Ok(()), |identity| permission::check_service(identity, service))
    }

    /// `key` includes its scope.
    pub(super) fn check_target(&self, service: &str, key: Option<&str>) -> Result<(), NotPermitted> {
        self.identity().map_or(Ok(()), |identity| permission::check_target(identity, service, key))
    }

    pub(super) fn check_requirement(&self, requirement: Option<&Requirement>) -> Result<(), NotPermitted> {
        match (self, requirement) {
            (_, None) => Ok(()),
            (Self::Verified(identity), Some(requirement)) => requirement.check(identity),
            (Self::Visitor, Some(_)) => Err(NotPermitted("the handler requires a role or claim".to_owned())),
            (Self::Anonymous, Some(_)) => Err(NotPermitted(
                "the handler requires a role or claim, but this node verifies no tokens; set `auth.required`"
                    .to_owned(),
            )),
        }
    }

    /// As [`target::resolve`], but refuses a named target that the caller may not call.
    pub(super) fn resolve<'a>(
        &self,
        of: &ResultTarget<'_>,
        directory: &'a HandlerDirectory,
    ) -> Result<(InvocationId, Option<&'a PublicHandler>), IngressError> {
        let mut of = of.clone();
        match &mut of {
            ResultTarget::Id(_) => {}
            ResultTarget::Idempotent { service, .. } if service == transaction::SERVICE => {
                return Err(IngressError::TransactionByKey);
            }
            ResultTarget::Idempotent { service, key, handler, .. } => {
                directory.use_stored_names(service, Some(handler));
                self.check_target(service, key.as_deref())?;
            }
            ResultTarget::Workflow { name, key } => {
                directory.use_stored_names(name, None);
                self.check_target(name, Some(key))?;
            }
        }
        let (id, handler) = target::resolve(&of, directory)?;
        self.check_requirement(handler.and_then(|handler| handler.requirement.as_ref()))?;
        Ok((id, handler))
    }

    /// Returns whether the caller may call every handler with every key.
    fn is_unrestricted(&self, directory: &HandlerDirectory) -> bool {
        let has_all_targets = self.identity().is_none_or(|it| it.services.is_empty() && it.key_prefixes.is_empty());
        has_all_targets && !directory.has_requirements && !directory.has_authorize
    }
}

/// Gives an identity the stored names of its services, so that it covers a renamed service under each of its names.
pub(super) fn with_stored_names(registry: &Registry, mut identity: Arc<Identity>) -> Arc<Identity> {
    if identity.services.iter().any(|name| registry.stored_name(name) != name) {
        for name in &mut Arc::make_mut(&mut identity).services {
            *name = registry.stored_name(name).to_owned();
        }
    }
    identity
}

impl IngressState {
    /// Verifies the credential and the role.
    pub(super) async fn authenticate(&self, head: &Parts) -> Result<IngressCaller, IngressError> {
        if self.authenticator.is_required() {
            let verified = match query_token::credential(head) {
                Some(token) => Box::pin(self.authenticator.authenticate_query(&token)).await,
                None => Box::pin(self.authenticator.authenticate(abide_access::bearer(&head.headers))).await,
            };
            if let Some(identity) = verified.map_err(IngressError::Denied)? {
                permission::check_role(&identity)?;
                return Ok(self.verified(identity));
            }
        }
        Ok(IngressCaller::Anonymous)
    }

    /// Returns the sender of a health check if it may use the ingress. It needs no quorum, so that probes do not time
    /// out.
    pub(super) async fn authenticate_health_check(&self, head: &Parts) -> Option<IngressCaller> {
        let verified = self.authenticator.authenticate_for_diagnosis(abide_access::bearer(&head.headers)).await;
        let Some(identity) = verified.ok()? else { return Some(IngressCaller::Anonymous) };
        permission::check_role(&identity).ok()?;
        Some(self.verified(identity))
    }

    fn verified(&self, identity: Arc<Identity>) -> IngressCaller {
        IngressCaller::Verified(with_stored_names(self.engine.registry(), identity))
    }

    /// Counts a request towards the rate of the caller's token.
    pub(super) fn count_request(&self, caller: &IngressCaller) -> Result<(), IngressError> {
        let Some(identity) = caller.identity() else { return Ok(()) };
        Ok(self.engine.cluster().quotas().count_request(QuotaSubject::Token(&identity.name))?)
    }

    /// Checks the quotas for a call or send. Limits on stored bytes apply only if it `stores`.
    pub(super) fn check_quotas(&self, caller: &IngressCaller, service: &str, stores: bool) -> Result<(), IngressError> {
        if stores {
            self.check_stored_bytes(caller, service)?;
        } else if caller.is_visitor() {
            // Visitors have their own quota, so that they cannot lock out the service's other callers.
            return Ok(());
        }
        Ok(self.engine.cluster().quotas().count_request(QuotaSubject::Service(service))?)
    }

    pub(super) fn check_stored_bytes(&self, caller: &IngressCaller, service: &str) -> Result<(), IngressError> {
        let quotas = self.engine.cluster().quotas();
        if let Some(identity) = caller.identity() {
            quotas.check_bytes(QuotaSubject::Token(&identity.name))?;
        }
        Ok(quotas.check_bytes(QuotaSubject::Service(service))?)
    }

    /// Returns the handler and target of an invocation if it is public, and refuses a token that does not cover them.
    /// Ids are not secret: a workflow's id is derived from its key.
    pub(super) async fn public_handler<'a>(
        &self,
        directory: &'a HandlerDirectory,
        caller: &IngressCaller,
        id: InvocationId,
    ) -> Result<Option<(&'a PublicHandler, Target)>, IngressError> {
        let Some(target) = self.engine.inspection().target(id).await? else { return Ok(None) };
        let Some(handler) = self.permitted_handler(directory, caller, id, &target)? else { return Ok(None) };
        // The result of a transaction contains those of all its parts.
        for part in target.later_parts() {
            if self.permitted_handler(directory, caller, id, &part.target())?.is_none() {
                return Ok(None);
            }
        }
        Ok(Some((handler, target)))
    }

    /// Checks one target of the invocation `id` for [`Self::public_handler`].
    fn permitted_handler<'a>(
        &self,
        directory: &'a HandlerDirectory,
        caller: &IngressCaller,
        id: InvocationId,
        target: &Target,
    ) -> Result<Option<&'a PublicHandler>, IngressError> {
        let Some(handler) = directory.handler(target) else {
            // The handler may be private on the other nodes, so the refusal names only the id.
            let is_permitted = caller.check_target(&target.service, target.key.as_deref()).is_ok();
            let elsewhere = self.engine.code_elsewhere(&target.service, Some(&target.handler)).filter(|_| is_permitted);
            return elsewhere
                .map_or(Ok(None), |_| Err(IngressError::Engine(Refusal::code_elsewhere(&id.to_string()).into())));
        };
        caller.check_target(&target.service, target.key.as_deref())?;
        caller.check_requirement(handler.requirement.as_ref())?;
        Ok(Some(handler))
    }

    /// Refuses a caller that may not complete the awakeables of an invocation. Returns `false` if the check found no
    /// invocation.
    pub(super) async fn authorize_awakeable(
        &self,
        directory: &HandlerDirectory,
        caller: &IngressCaller,
        id: InvocationId,
    ) -> Result<bool, IngressError> {
        if caller.is_unrestricted(directory) && !self.engine.authorizer().is_only_elsewhere() {
            return Ok(true);
        }
        let Some(target) = self.engine.inspection().target(id).await? else { return Ok(false) };
        caller.check_target(&target.service, target.key.as_deref())?;
        for part in target.later_parts() {
            caller.check_target(&part.service, Some(&part.key))?;
        }
        // The id of a native awakeable contains a secret, which grants access. The ids of a deployment can be guessed.
        if let Ok((service, handler)) = self.engine.registry().handler(&target.service, &target.handler)
            && service.remote().is_some()
        {
            caller.check_requirement(Requirement::of(service.descriptor(), handler).as_ref())?;
        }
        self.engine.authorizer().check(&target, &caller.requester().with_awakeable(), AccessOperation::Signal).await?;
        Ok(true)
    }
}
