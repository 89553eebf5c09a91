//! Runs the `authorize` function of a handler, and marks results with their caller.
//!
//! A direct call is checked on the state that it would run on, so an allowed turn needs no other message. A stored
//! invocation is checked again when it starts, because earlier ones may have changed the object's owner.
//!
//! A turn that a node retries after a failover is checked before it is stored, and again when it starts. The attempt of a
//! flow checks its caller itself when it gets its key back after `cx.until`.

use std::sync::Arc;

use abide_model::authorization::{AccessOperation, ResultOwner};
use abide_model::command::{Access, Invoke, Outcome, OutcomeKind, Target};
use abide_model::effect::Work;
use abide_model::error::{HANDLER_PANIC, NO_CODE, STATE_MISMATCH};
use abide_model::hold::CodePhase;
use abide_model::id::InvocationId;
use abide_model::protocol::{Failure, Header, caller};
use abide_sdk::AccessRequest;
use abide_sdk::host::{CallerCheck, EntrySource, has_read_only_token_headers, take_caller_read};
use abide_sdk::service::Fields;
use bytes::Bytes;

use crate::containment::marker;
use crate::env::{BoundService, Env};
use crate::event::StartAttempt;
use crate::fault::AttemptFault;
use crate::guard::catch;
use crate::metrics::FailureKind;
use crate::peer_rules::PeerRules;
use crate::port::{Completion, Port, Refusal};
use crate::turn::{self, LoadedInstance, TurnRequest};

/// The result of an allowed [`Invoke::probe`] for a key that has state.
pub const HAS_STATE: &[u8] = b"true";
/// Minimum time between two warnings of a thread about one service, in ms.
const WARNING_INTERVAL_MS: u64 = 60_000;

/// The state that a function decides on.
pub(crate) struct CheckedState<'a> {
    pub(crate) fields: &'a Fields,
    pub(crate) entries: Option<&'a EntrySource>,
    /// The decoded `fields`. The check creates it on demand, and leaves it for the handler.
    pub(crate) instance: &'a mut Option<LoadedInstance>,
}

/// The reason why a direct call does not run.
pub(crate) enum Screened {
    /// The function refused the call, or the call was a probe. The answer holds only if the state is current.
    Answer(Outcome),
    /// The function is missing or could not decide.
    Refusal(Refusal),
}

/// Returns whether [`screen`] has anything to check.
pub(crate) fn may_apply(service: &BoundService, invoke: &Invoke) -> bool {
    service.has_authorize || invoke.needs_authorize
}

/// Checks a direct call before anything is stored. Returns `None` if it may proceed.
pub(crate) fn screen<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    invoke: &Invoke,
    state: CheckedState<'_>,
) -> Option<Screened> {
    let target = invoke.target.as_ref()?;
    let handler = service.handler_index(&target.handler);
    if !service.authorizes(handler) {
        // The receiving node runs other code, which has a function.
        return invoke.needs_authorize.then(|| Screened::Refusal(Refusal::code_elsewhere(&target.service)));
    }
    if !invoke.needs_authorize && !caller::is_outside(&invoke.headers) {
        return None;
    }
    let operation = match invoke.probe.map(AccessOperation::try_from) {
        None => AccessOperation::Invoke,
        Some(Ok(operation)) => operation,
        Some(Err(_)) => return Some(Screened::Refusal(Refusal::code_elsewhere(&target.service))),
    };
    let found = if state.fields.is_empty() { Bytes::new() } else { Bytes::from_static(HAS_STATE) };
    match decide(service, handler, target, &invoke.headers, operation, state) {
        Ok(true) => invoke.probe.map(|_| Screened::Answer(Outcome::success(found))),
        Ok(false) => Some(Screened::Answer(Outcome::failure(refusal(&invoke.headers)))),
        Err(fault) => Some(Screened::Refusal(Refusal::Invalid(conceal(env, service, target, &fault)))),
    }
}

/// Checks a stored invocation that is about to start. Returns its result if it is refused.
pub(crate) fn recheck<P: Port>(
    env: &Env<P>,
    service: &BoundService,
    work: &Work,
    state: CheckedState<'_>,
) -> Result<Option<Outcome>, AttemptFault> {
    if !env.settings.cluster_rules.peer_rules().is_empty() {
        await_function(env.settings.cluster_rules.peer_rules(), work)?;
    }
    if !service.has_authorize {
        return Ok(None);
    }
    let handler = service.handler_index(&work.target.handler);
    if !service.authorizes(handler) || !caller::is_outside(&work.headers) {
        return Ok(None);
    }
    match decide(service, handler, &work.target, &work.headers, AccessOperation::Invoke, state) {
        Ok(true) => Ok(None),
        Ok(false) => {
            let owner = ResultOwner::of(&work.headers).map(|owner| ResultOwner { has_no_effects: true, ..owner });
            Ok(Some(Outcome { owner: owner.map(Box::new), ..Outcome::failure(refusal(&work.headers)) }))
        }
        Err(fault) => Err(AttemptFault { failure: conceal(env, service, &work.target, &fault), ..fault }),
    }
}

/// Like [`recheck`], for an attempt of a flow. The current code decides, and a flow that has begun continues.
pub(crate) fn recheck_flow<P: Port>(env: &Env<P>, start: &StartAttempt) -> Result<Option<Outcome>, AttemptFault> {
    if !env.settings.cluster_rules.peer_rules().is_empty() && (!start.has_begun() || start.has_regained_key()) {
        await_function(env.settings.cluster_rules.peer_rules(), &start.work)?;
    }
    let service = env.service(&start.work.target.service);
    let Some(service) = service.filter(|service| service.has_authorize && !start.has_begun()) else { return Ok(None) };
    let entries = start.collections.clone().map(EntrySource::new);
    let state = CheckedState { fields: &start.fields, entries: entries.as_ref(), instance: &mut None };
    recheck(env, &service, &start.work, state)
}

/// Returns the check for a flow that could free its key, if a function applies to its caller.
pub(crate) fn caller_check<P: Port>(env: &Env<P>, target: &Target, headers: &[Header]) -> Option<CallerCheck> {
    let key = target.key.as_ref().filter(|_| target.access() == Access::Exclusive && caller::is_outside(headers))?;
    let service = env.service(&target.service).filter(|service| service.has_authorize)?;
    let handler = service.handler_index(&target.handler);
    service.authorizes(handler).then(|| CallerCheck {
        code: Arc::clone(&service.executable),
        handler,
        handler_name: handler_name(&service, handler, target).to_owned(),
        key: key.clone(),
        headers: headers.to_vec(),
    })
}

/// Makes a stored request from outside wait while only other nodes have its function.
#[cold]
fn await_function(rules: &PeerRules, work: &Work) -> Result<(), AttemptFault> {
    if caller::is_outside(&work.headers) && rules.has_function((&work.target).into()) {
        let text = "only some nodes have the `authorize` function of this handler: finish the deploy or the rollback";
        return Err(AttemptFault::missing(Failure::coded(503, NO_CODE, text)));
    }
    Ok(())
}

/// Returns the name under which a function sees the handler of `target`.
fn handler_name<'a>(service: &'a BoundService, handler: Option<usize>, target: &'a Target) -> &'a str {
    let described = handler.map(|handler| &service.executable.descriptor().handlers[handler]);
    let name = described.and_then(|described| described.names().last()).unwrap_or(&target.handler);
    // `fn r#type` answers to both spellings, so a rule for `type` must cover both.
    name.strip_prefix("r#").unwrap_or(name)
}

fn decide(
    service: &BoundService,
    handler: Option<usize>,
    target: &Target,
    headers: &[Header],
    operation: AccessOperation,
    state: CheckedState<'_>,
) -> Result<bool, AttemptFault> {
    let instance = match state.instance.take() {
        Some(instance) => instance,
        None => turn::instantiate(service, state.fields, state.entries)?,
    };
    let name = handler_name(service, handler, target);
    let key = target.key.as_deref().unwrap_or_default();
    let request = AccessRequest::new(operation, key, name, headers, !state.fields.is_empty());
    let decided = marker::in_phase(CodePhase::Authorize, || catch(|| instance.authorize(handler, &request)));
    let is_allowed = decided.map_err(AttemptFault::panic)?;
    *state.instance = Some(instance);
    Ok(is_allowed)
}

/// Names no target, because a request by id must not reveal it.
fn refusal(headers: &[Header]) -> Failure {
    Failure::not_authorized(match caller::name(headers) {
        Some(name) => format!("the application does not authorize `{name}` for this request"),
        None => "the application does not authorize anonymous callers; send a token to a node with \
                 `auth.required`"
            .to_owned(),
    })
}

/// Logs why a function could not decide, and returns a failure without the details, which may quote the state.
fn conceal<P: Port>(env: &Env<P>, service: &BoundService, target: &Target, fault: &AttemptFault) -> Failure {
    let now = env.now();
    if now >= service.next_access_warning.get() {
        service.next_access_warning.set(now.plus(WARNING_INTERVAL_MS));
        let target = format_args!("{}/{}", target.service, target.handler);
        let failure = fault.failure.message.as_str();
        tracing::warn!(%target, failure, "`authorize` could not decide, so the request does not run");
    }
    if fault.is_uncounted() {
        // The wait for other code names only fields.
        fault.failure.clone()
    } else if fault.kind == FailureKind::Panic {
        Failure::coded(500, HANDLER_PANIC, "`authorize` panicked; the node's log has the message")
    } else {
        Failure::coded(500, STATE_MISMATCH, "`authorize` cannot read the state; the node's log has the cause")
    }
}

/// Records that the handler on this thread has just read its caller.
fn make_private(owner: &mut ResultOwner) {
    if !owner.name.is_empty() {
        owner.make_private(has_read_only_token_headers());
    }
}

/// Returns the owner of a result that goes to every allowed caller, for as long as the state of its key lasts.
fn trusted_owner(fields: &Fields) -> ResultOwner {
    ResultOwner { is_trusted: true, needs_life: true, has_seen_state: !fields.is_empty(), ..ResultOwner::default() }
}

/// Adds the caller to the result of the turn that has just run on this thread, if others may request that result.
pub(crate) fn with_owner(
    service: &BoundService,
    handler: usize,
    request: &TurnRequest<'_>,
    fields: &Fields,
    mut outcome: Outcome,
) -> Outcome {
    let has_read_caller = take_caller_read();
    if !request.may_be_stored || !(has_read_caller || service.authorizes(Some(handler))) {
        return outcome;
    }
    if let Some(mut owner) = ResultOwner::of(request.headers) {
        if has_read_caller {
            make_private(&mut owner);
        }
        outcome.owner = Some(Box::new(ResultOwner { has_no_effects: outcome.is_failure(), ..owner }));
    } else if service.authorizes(Some(handler)) && service.is_keyed() {
        outcome.owner = Some(Box::new(trusted_owner(fields)));
    }
    outcome
}

/// Tracks whether the result of a flow's attempt belongs to its caller.
pub(crate) struct FlowOwner {
    owner: ResultOwner,
    is_needed: bool,
    /// Whether a function guards the results of its key.
    has_lives: bool,
    /// Whether the loaded life needs a number before the code may see its state.
    pub(crate) awaits_life: bool,
}

impl FlowOwner {
    /// Returns `None` for a trusted caller, unless a function guards the result. `has_authorize` describes the code
    /// that the attempt runs, and saves other trusted flows a lookup.
    pub(crate) fn new<P: Port>(env: &Env<P>, start: &StartAttempt, has_authorize: bool) -> Option<Self> {
        let owner = ResultOwner::of(&start.work.headers);
        if owner.is_none() && !has_authorize {
            return None;
        }
        let target = &start.work.target;
        let service = env.service(&target.service).filter(|service| service.has_authorize);
        let is_needed = service.is_some_and(|service| service.authorizes(service.handler_index(&target.handler)));
        let has_lives = is_needed && target.key.is_some();
        let Some(mut owner) = owner else {
            return has_lives.then(|| Self::trusted(start));
        };
        // Other callers can write while a shared flow runs.
        if has_lives && target.access() == Access::Shared {
            owner.needs_life = true;
            owner.has_seen_state = !start.fields.is_empty();
        }
        // The step of an earlier attempt may have run without a trace in the journal.
        let has_no_effects = start.attempt <= 1 && !start.has_begun();
        Some(Self { owner: ResultOwner { has_no_effects, ..owner }, is_needed, has_lives, awaits_life: false })
    }

    fn trusted(start: &StartAttempt) -> Self {
        let mut owner = trusted_owner(&start.fields);
        let may_outlive_state = owner.has_seen_state && start.work.target.access() == Access::Shared;
        if may_outlive_state && start.life != 0 {
            owner.lives.push(start.life);
            owner.needs_life = false;
        }
        Self { awaits_life: may_outlive_state && owner.needs_life, owner, is_needed: true, has_lives: true }
    }

    pub(crate) fn note_caller_read(&mut self) {
        self.is_needed = true;
        make_private(&mut self.owner);
    }

    pub(crate) fn note_effect(&mut self) {
        self.owner.has_no_effects = false;
    }

    /// Ties the result to the current life of the key, because other callers can write from now on.
    pub(crate) fn note_freed_key(&mut self) {
        self.note_effect();
        self.owner.has_freed_key = self.has_lives;
        self.owner.needs_life |= self.has_lives;
    }

    pub(crate) fn for_append(&self) -> Option<Box<ResultOwner>> {
        self.is_needed.then(|| Box::new(self.owner.clone()))
    }
}

/// Returns whether the answer to `invoke` comes from an `authorize` function, and not from a handler.
#[must_use]
pub fn is_verdict(invoke: &Invoke, outcome: &Outcome) -> bool {
    invoke.probe.is_some()
        || matches!(&outcome.kind, Some(OutcomeKind::Failure(failure)) if failure.is_not_authorized())
}

/// Converts the answer of an `authorize` function into the response to its caller.
pub fn response(invocation: InvocationId, outcome: Outcome) -> Result<Completion, Refusal> {
    match outcome.kind {
        Some(OutcomeKind::Failure(failure)) => Err(Refusal::Invalid(failure)),
        _ => Ok(Completion { invocation, outcome, expires_at: None }),
    }
}
