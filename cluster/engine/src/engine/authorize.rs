//! Checks the outside requests that do not reach a handler thread before they are stored or answered.
//!
//! The host checks turns, reads and watches itself. For sends, flows, results and signals, this component first sends
//! it a probe: a read that runs only the `authorize` function. It also withholds stored results from other callers.

mod repeats;

use std::iter::once;
use std::sync::Arc;

use abide_api::Identity;
use abide_host::authorize::HAS_STATE;
use abide_host::peer_rules::RuleSubject;
use abide_host::{Completion, Refusal};
use abide_model::authorization::{AccessOperation, ResultOwner};
use abide_model::command::{Access, Form, Invoke, Outcome, OutcomeKind, Target};
use abide_model::erasure::erased;
use abide_model::id::{InvocationId, PartitionId, PartitionKey};
use abide_model::limits::CLAIMS_BYTES_MAX;
use abide_model::protocol::{CODE_METADATA, Failure, Header, caller};
use abide_model::table::{Completions, Objects};
use abide_model::transaction::{self, PartAddress};
use abide_model::wording::KILLED_MESSAGE;
use abide_sdk::Registry;
use abide_sdk::host::Executable;
use abide_sdk::service::Kind;
use bytes::Bytes;
use futures_util::future::join_all;

pub(super) use self::repeats::SendVerdict;
use self::repeats::{GuardedRequest, id_held};
use super::read::PartitionReader;
use super::route::{RequestRouter, TurnSubmission};
use super::{found, fresh_id};
use crate::cluster::{Cluster, CodeName};
use crate::request::{EngineError, Pending, permission};

/// A service and the index of one of its handlers.
pub(super) type ResolvedHandler = (Arc<dyn Executable>, usize);

/// A caller that is not trusted: a verified one, or a client of an ingress without access control.
#[derive(Clone, Debug)]
pub struct Requester {
    pub(super) headers: Vec<Header>,
    /// See [`Requester::with_awakeable`].
    has_awakeable: bool,
}

impl Requester {
    #[must_use]
    pub fn new(identity: Option<&Identity>) -> Self {
        let mut headers = vec![Header { key: caller::INGRESS_PATH_HEADER.to_owned(), value: String::new() }];
        if let Some(identity) = identity {
            permission::add_caller(&mut headers, identity);
        }
        Self { headers, has_awakeable: false }
    }

    /// Describes the user for which an in-process client acts.
    pub(crate) fn vouched(identity: &Identity) -> Self {
        let mut headers = Vec::new();
        permission::add_caller(&mut headers, identity);
        Self { headers, has_awakeable: false }
    }

    fn of(headers: &[Header]) -> Self {
        let headers = headers.iter().filter(|header| caller::is_reserved(&header.key)).cloned().collect();
        Self { headers, has_awakeable: false }
    }

    /// Marks a caller that presents the id of an awakeable. Of a native handler's rules, only `authorize` applies to it.
    #[must_use]
    pub fn with_awakeable(self) -> Self {
        Self { has_awakeable: true, ..self }
    }
}

/// The basis on which a request was allowed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Permission {
    /// The handler has no `authorize`.
    Unchecked,
    /// The function allowed the request. Results of other callers may stem from an earlier owner of the key.
    OwnResults,
    /// The function decided on the state of a workflow, which expires together with the result of its run.
    WorkflowResult,
}

/// Runs the `authorize` functions for requests from outside. Clones share it.
#[derive(Clone)]
pub struct Authorizer {
    router: RequestRouter,
    reader: PartitionReader,
    registry: Registry,
}

impl Authorizer {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, registry: Registry) -> Self {
        Self { router, reader, registry }
    }

    /// Checks an operation on an invocation of `target`.
    ///
    /// # Errors
    /// Fails with 403 if the function refuses, and otherwise if it cannot run.
    pub async fn check(
        &self,
        target: &Target,
        requester: &Requester,
        operation: AccessOperation,
    ) -> Result<(), EngineError> {
        self.probe(target, requester, operation).await?;
        Ok(())
    }

    /// Like [`super::Engine::attach`], for an outside caller. `target` is that of the invocation.
    pub async fn attach(
        &self,
        id: InvocationId,
        target: &Target,
        requester: &Requester,
    ) -> Result<Completion, EngineError> {
        self.probe(target, requester, AccessOperation::Attach).await?;
        let completion = found(id, self.router.route_attach(self.router.partition(id), id).await)?;
        // The caller may have lost access during the wait.
        let permission = self.probe(target, requester, AccessOperation::Attach).await?;
        if !self.may_receive(&completion.outcome, target, requester, permission).await? {
            return Err(foreign_result().into());
        }
        Ok(self.conceal(completion, requester, permission).await?)
    }

    /// Like [`Authorizer::attach`], but returns `None` instead of waiting.
    pub async fn output(
        &self,
        id: InvocationId,
        target: &Target,
        requester: &Requester,
    ) -> Result<Option<Completion>, EngineError> {
        let output = self.router.route_output(self.router.partition(id), id).await;
        // The probe comes second, so that it sees the state that this result left.
        let permission = self.probe(target, requester, AccessOperation::Attach).await?;
        let Some(completion) = found(id, output)? else { return Ok(None) };
        if !self.may_receive(&completion.outcome, target, requester, permission).await? {
            return Err(foreign_result().into());
        }
        Ok(Some(self.conceal(completion, requester, permission).await?))
    }

    /// Returns whether another node has a function that this node lacks, for any handler.
    #[must_use]
    pub fn is_only_elsewhere(&self) -> bool {
        self.router.cluster().is_only_elsewhere(CodeName::AnyAuthorize)
    }

    /// Applies the rules that only other nodes have to a new invocation. A leader that lacks their function refuses it.
    #[cold]
    pub(super) fn apply_peer_rules(&self, invoke: &mut Invoke) -> Result<(), Refusal> {
        if let Some(target) = invoke.target.as_ref().filter(|_| caller::is_outside(&invoke.headers)) {
            let rules = self.router.host().cluster_rules().peer_rules();
            rules.check_rights(target.into(), &invoke.headers)?;
            invoke.needs_authorize |= rules.has_function(target.into());
        }
        Ok(())
    }

    /// Like [`permission::check_request`], for the requirements that only other nodes have.
    pub fn check_peer_requirements(
        &self,
        identity: &Identity,
        service: &str,
        handler: &str,
        input: &Bytes,
    ) -> Result<(), EngineError> {
        let requester = Requester::vouched(identity);
        if transaction::is_target(service, handler) {
            for part in transaction::parse(input).unwrap_or_default() {
                self.check_peer_rights(&part.service, &part.handler, &requester)?;
            }
        }
        Ok(self.check_peer_rights(service, handler, &requester)?)
    }

    /// Refuses a handler that is private on other nodes, as during a deploy.
    pub(crate) fn check_public_elsewhere(&self, service: &str, handler: &str) -> Result<(), Refusal> {
        let rules = self.router.host().cluster_rules().peer_rules();
        if !rules.is_empty()
            && let Ok((code, handler)) = self.registry.handler(service, handler)
        {
            let service = code.descriptor();
            rules
                .check_public(RuleSubject::Handler { service: &service.name, name: &service.handlers[handler].name })?;
        }
        Ok(())
    }

    fn check_peer_rights(&self, service: &str, handler: &str, requester: &Requester) -> Result<(), Refusal> {
        let rules = self.router.host().cluster_rules().peer_rules();
        if !rules.is_empty()
            && !requester.has_awakeable
            && let Ok((code, handler)) = self.registry.handler(service, handler)
        {
            let service = code.descriptor();
            let subject = RuleSubject::Handler { service: &service.name, name: &service.handlers[handler].name };
            rules.check_rights(subject, &requester.headers)?;
        }
        Ok(())
    }

    /// Returns whether an invocation needs a probe. Any part of an outside transaction may have a function.
    pub(super) fn is_marked(invoke: &Invoke) -> bool {
        invoke.needs_authorize || (!invoke.parts.is_empty() && caller::is_outside(&invoke.headers))
    }

    /// Returns whether the handler thread checks a call before it is stored. It sees only the first part of several.
    fn is_screened(form: Form, invoke: &Invoke) -> bool {
        form == Form::Turn && invoke.parts.is_empty()
    }

    /// Returns whether a call needs [`Authorizer::call`], because the host cannot check all of it.
    pub(super) fn intercepts(form: Form, invoke: &Invoke) -> bool {
        (Self::is_marked(invoke) && !Self::is_screened(form, invoke)) || invoke.idempotency_key.is_some()
    }

    /// Submits an outside call of a flow, or any call that may receive the result of an earlier request.
    pub(super) fn call(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Box<Invoke>,
        handler: ResolvedHandler,
        submission: &mut TurnSubmission,
    ) -> Result<Pending, Refusal> {
        if !caller::is_outside(&invoke.headers) {
            let router = self.router.clone();
            let first = router.invoke_with(partition, form, invoke.clone(), submission)?;
            return Ok(first.past_refusals(move || router.invoke(partition, form, Invoke::clone(&invoke))));
        }
        if !Self::is_marked(&invoke) {
            return self.call_plain(partition, form, invoke, handler, submission);
        }
        let request = Arc::new(GuardedRequest::of(&invoke)?);
        let pending = if Self::is_screened(form, &invoke) {
            self.router.invoke_with(partition, form, invoke, submission)?
        } else {
            let authorizer = self.clone();
            let request = Arc::clone(&request);
            Pending::from_future(async move {
                authorizer.probe(&request.target, &request.requester, AccessOperation::Invoke).await?;
                authorizer.router.invoke(partition, form, *invoke)?.await.unwrap_or(Err(Refusal::OutcomeUnknown))
            })
        };
        let authorizer = self.clone();
        Ok(Pending::from_future(async move {
            let result = match pending.await.unwrap_or(Err(Refusal::OutcomeUnknown)) {
                Ok(completion) if needs_second_check(&request, &completion.outcome) => {
                    Box::pin(authorizer.check_result(&request, completion)).await.map_err(Refusal::after_write)
                }
                result => result,
            };
            match result {
                Err(refusal) if request.shares_id && is_denial(&refusal) => {
                    Box::pin(authorizer.answer_refused(&request, refusal)).await
                }
                result => result,
            }
        }))
    }

    /// Checks the result of a call against the current state.
    async fn check_result(&self, request: &GuardedRequest, completion: Completion) -> Result<Completion, Refusal> {
        let GuardedRequest { id, target, requester, .. } = request;
        let outcome = &completion.outcome;
        let is_own = is_own_result(request, outcome);
        let mut verdict = self.probe(target, requester, AccessOperation::Invoke).await;
        // A function may refuse new calls, for example of a closed ticket, and still allow their results.
        if is_own && verdict.as_ref().is_err_and(is_denial) {
            verdict = self.probe(target, requester, AccessOperation::Attach).await;
        }
        let permission = match verdict {
            Ok(permission) => permission,
            Err(refusal) if !is_denial(&refusal) => return Err(Refusal::OutcomeUnknown),
            Err(_) if is_own => return Ok(withheld(*id)),
            Err(refusal) => return Err(refusal),
        };
        if outcome.refused_another_caller(&requester.headers) {
            return Err(id_held());
        }
        if !self.may_receive(outcome, target, requester, permission).await? {
            return Ok(withheld(*id));
        }
        if is_own { Ok(completion) } else { self.conceal(completion, requester, permission).await }
    }

    /// Reduces a failure without an owner to its codes, unless its row names this caller. Its text may quote the state or
    /// the request of an earlier owner.
    async fn conceal(
        &self,
        mut completion: Completion,
        requester: &Requester,
        permission: Permission,
    ) -> Result<Completion, Refusal> {
        let outcome = &mut completion.outcome;
        if permission != Permission::OwnResults || holds_no_data(outcome) || is_bare_order(outcome) {
            return Ok(completion);
        }
        let Outcome { owner: None, kind: Some(OutcomeKind::Failure(failure)), .. } = outcome else {
            return Ok(completion);
        };
        let code = failure.metadata.iter().find(|fact| fact.key == CODE_METADATA).cloned();
        let id = completion.invocation;
        let row = Box::pin(self.reader.leader_row::<Completions>(self.router.partition(id), &id)).await?;
        let own = row.filter(|row| row.caller == caller::name(&requester.headers).unwrap_or_default());
        if !matches!(own.and_then(|row| row.outcome?.kind), Some(OutcomeKind::Failure(stored)) if stored == *failure) {
            failure.message = "the invocation failed; operators can read the cause".into();
            failure.metadata = Vec::from_iter(code);
        }
        Ok(completion)
    }

    /// Returns whether the function's permission covers a result. Call it after the probe, so that a life that still
    /// lasts is the one that the function saw.
    async fn may_receive(
        &self,
        outcome: &Outcome,
        target: &Target,
        requester: &Requester,
        permission: Permission,
    ) -> Result<bool, Refusal> {
        let Some(owner) = &outcome.owner else { return Ok(true) };
        let is_private = owner.excludes_other(caller::is_token(&requester.headers));
        if owner.is_foreign_to(&requester.headers) && (is_private || permission == Permission::OwnResults) {
            return Ok(false);
        }
        let is_harmless = owner.is_sender_of(&requester.headers) && holds_no_data(outcome);
        if owner.lives.is_empty() || permission == Permission::Unchecked || is_harmless {
            return Ok(true);
        }
        let mut current = Vec::new();
        for part in parts_of(target) {
            // A request by name may use another name than the stored one.
            let Some(object) = self.probe_target(&part).unwrap_or(part).object() else { continue };
            let partition = self.router.partition_of(PartitionKey::of(&object.key));
            let row = Box::pin(self.reader.leader_row::<Objects>(partition, &object)).await?;
            current.extend(row.map(|row| row.life));
        }
        Ok(owner.lives.iter().all(|life| current.contains(life)))
    }

    /// Submits an outside call with an idempotency key, for a handler that has no function on this node.
    ///
    /// Such a call needs no probe, so it keeps only the caller's name and issuer instead of its headers and target.
    fn call_plain(
        &self,
        partition: PartitionId,
        form: Form,
        invoke: Box<Invoke>,
        (service, handler): ResolvedHandler,
        submission: &mut TurnSubmission,
    ) -> Result<Pending, Refusal> {
        let sender = ResultOwner::of(&invoke.headers);
        let is_token = caller::is_token(&invoke.headers);
        let pending = self.router.invoke_with(partition, form, invoke, submission)?;
        let cluster = self.router.cluster().clone();
        Ok(Pending::from_future(async move {
            let completion = pending.await.unwrap_or(Err(Refusal::OutcomeUnknown))?;
            let is_sender = |owner: &ResultOwner| {
                sender.as_ref().is_some_and(|sender| sender.name == owner.name && sender.issuer == owner.issuer)
            };
            let other = completion.outcome.owner.as_deref().filter(|owner| owner.is_trusted || !is_sender(owner));
            // During a deploy, only the leader may have the function that guards an earlier result.
            if other.is_some() || completion.expires_at.is_some() {
                let descriptor = service.descriptor();
                let checked = check_not_elsewhere(&cluster, &descriptor.name, &descriptor.handlers[handler].name);
                checked.map_err(Refusal::after_write)?;
            }
            if other.is_some_and(|owner| owner.excludes_other(is_token)) {
                // No headers name the owner, so this tests only for a refusal without effects.
                let has_run = !completion.outcome.refused_another_caller(&[]);
                return if has_run { Ok(withheld(completion.invocation)) } else { Err(id_held()) };
            }
            Ok(completion)
        }))
    }

    /// Refuses a request for a handler that has a function only on other nodes.
    pub(super) fn check_code(&self, target: &Target) -> Result<(), Refusal> {
        check_not_elsewhere(self.router.cluster(), &target.service, &target.handler)
    }

    /// Runs the functions of a target and of its later parts.
    async fn probe(
        &self,
        target: &Target,
        requester: &Requester,
        operation: AccessOperation,
    ) -> Result<Permission, Refusal> {
        if target.part.is_none() {
            return self.probe_handler(target, requester, operation).await;
        }
        let parts = parts_of(target);
        let probes: Vec<_> = parts.iter().map(|part| self.probe_handler(part, requester, operation)).collect();
        let verdicts = join_all(probes).await;
        let mut permission = Permission::Unchecked;
        for (part, verdict) in parts.iter().zip(verdicts) {
            match verdict {
                Ok(Permission::Unchecked) => {}
                Ok(checked) => permission = checked,
                // A request by id must not reveal its targets.
                Err(Refusal::Invalid(failure)) if operation == AccessOperation::Invoke => {
                    return Err(Refusal::Invalid(failure.in_part_of(part)));
                }
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(permission)
    }

    /// Runs the function on the current state, if the handler has one.
    async fn probe_handler(
        &self,
        target: &Target,
        requester: &Requester,
        operation: AccessOperation,
    ) -> Result<Permission, Refusal> {
        self.check_peer_rights(&target.service, &target.handler, requester)?;
        let Some(target) = self.probe_target(target) else {
            return self.check_code(target).map(|()| Permission::Unchecked);
        };
        let is_keyed = target.key.is_some();
        let is_run = target.workflow && target.handler == "run";
        let id = fresh_id(PartitionKey::of(target.key.as_deref().unwrap_or_default()));
        let partition = self.router.partition(id);
        let probe = Invoke {
            id: Bytes::copy_from_slice(&id.to_bytes()),
            target: Some(target),
            headers: requester.headers.clone(),
            needs_authorize: true,
            probe: Some(operation.into()),
            ..Invoke::default()
        };
        let result = if is_keyed {
            self.router.invoke(partition, Form::Turn, probe)?.await.unwrap_or(Err(Refusal::Interrupted))
        } else {
            // A service has no state, so this node can decide.
            self.router.result_here(partition, Form::Turn, probe).await
        };
        match result.map(|completion| completion.outcome.kind) {
            Ok(Some(OutcomeKind::Success(found))) if is_run && found == HAS_STATE => Ok(Permission::WorkflowResult),
            Ok(Some(OutcomeKind::Success(_))) => Ok(Permission::OwnResults),
            Ok(Some(OutcomeKind::Failure(failure))) => Err(Refusal::Invalid(failure)),
            // A probe changes nothing, so its outcome is never unknown.
            Ok(None) | Err(Refusal::Interrupted | Refusal::OutcomeUnknown) => Err(Refusal::NotLeader),
            Err(refusal) => Err(refusal),
        }
    }

    /// Returns `target` as a read with its stored names, or `None` if this node has no function for it.
    fn probe_target(&self, target: &Target) -> Option<Target> {
        let service = self.registry.get(&target.service)?;
        let descriptor = service.descriptor();
        let handler = descriptor.handler_index(&target.handler);
        descriptor.authorizes(handler).then(|| Target {
            service: descriptor.name.clone(),
            handler: handler.map_or(&target.handler, |handler| &descriptor.handlers[handler].name).clone(),
            key: target.key.clone(),
            access: Access::Shared.into(),
            form: Form::Turn.into(),
            workflow: descriptor.kind == Kind::Workflow,
            ..Target::default()
        })
    }
}

/// Marks a new invocation whose handler has a function, unless its sender is trusted.
pub(super) fn mark(invoke: &mut Invoke) {
    invoke.needs_authorize |= caller::is_outside(&invoke.headers);
}

/// Refuses claims above their limit, because every invocation stores them.
pub(super) fn check_claims(headers: &[Header]) -> Result<(), EngineError> {
    match caller::claims_bytes(headers) {
        ..=CLAIMS_BYTES_MAX => Ok(()),
        bytes => Err(EngineError::invalid(format!(
            "the caller's claims have {bytes} bytes, more than the limit of {CLAIMS_BYTES_MAX}"
        ))),
    }
}

fn check_not_elsewhere(cluster: &Cluster, service: &str, handler: &str) -> Result<(), Refusal> {
    let name = CodeName::Authorize { service, handler };
    if cluster.is_only_elsewhere(name) { Err(Refusal::code_elsewhere("authorize")) } else { Ok(()) }
}

fn parts_of(target: &Target) -> Vec<Target> {
    once(target.clone()).chain(target.later_parts().iter().map(PartAddress::target)).collect()
}

fn foreign_result() -> Refusal {
    Refusal::Invalid(Failure::not_authorized("the result belongs to another caller or to deleted state"))
}

/// Unlike a refusal, a completion shows every client that the invocation ran.
fn withheld(invocation: InvocationId) -> Completion {
    Completion { invocation, outcome: Outcome::failure(Failure::withheld()), expires_at: None }
}

fn is_denial(refusal: &Refusal) -> bool {
    matches!(refusal, Refusal::Invalid(failure) if failure.is_not_authorized())
}

fn is_own_result(request: &GuardedRequest, outcome: &Outcome) -> bool {
    !request.shares_id || outcome.owner.as_ref().is_some_and(|owner| owner.is_sender_of(&request.requester.headers))
}

/// Returns whether a result may hold data that the check at the handler's start did not cover.
///
/// Only a shared flow, or one that has freed its key, sees the later writes of other callers. A forwarded duplicate
/// joins an active invocation without any check.
fn needs_second_check(request: &GuardedRequest, outcome: &Outcome) -> bool {
    let target = &request.target;
    let is_shared_flow = target.form() == Form::Flow && target.access() == Access::Shared && target.key.is_some();
    let sees_later_writes = is_shared_flow || outcome.owner.as_ref().is_some_and(|owner| owner.has_freed_key);
    !is_own_result(request, outcome) || (sees_later_writes && !holds_no_data(outcome))
}

/// Returns whether a failure has only the word by which clients recognize a cancellation or a kill.
fn is_bare_order(outcome: &Outcome) -> bool {
    outcome.is_bare_cancellation()
        || matches!(&outcome.kind, Some(OutcomeKind::Failure(failure)) if failure.message == KILLED_MESSAGE)
}

fn holds_no_data(outcome: &Outcome) -> bool {
    match &outcome.kind {
        Some(OutcomeKind::Success(value)) => matches!(&value[..], b"" | b"null"),
        Some(OutcomeKind::Failure(failure)) => failure.is_not_authorized() || *failure == erased(),
        None => true,
    }
}

#[cfg(test)]
mod tests;
