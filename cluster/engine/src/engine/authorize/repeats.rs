//! Answers requests whose id an earlier request may have used, so that a refusal or an acceptance is true.
//!
//! | earlier request | a refused request gets | an allowed send gets |
//! |---|---|---|
//! | the caller's own | a withheld result, or "previously accepted" | "previously accepted" |
//! | the caller's own, refused at its start | 403 | 403 |
//! | another caller's, which has begun | 403 | "previously accepted" |
//! | another caller's, which may still be refused | 403 | 409, unless that is an allowed send with the same input |
//! | the caller's own, with another argument | 422 | 422 |
//! | erased | 410 | 410 |

use abide_host::{Completion, Refusal};
use abide_model::authorization::{AccessOperation, ResultOwner};
use abide_model::command::{Invoke, Outcome, OutcomeKind, Target};
use abide_model::erasure::erased;
use abide_model::error::CONFLICT;
use abide_model::id::{InvocationId, Millis};
use abide_model::idempotency::RequestDigest;
use abide_model::protocol::{Failure, Input, caller};
use abide_model::table::{Completions, ErasedRequests, Invocations, Journals};
use bytes::Bytes;

use super::{Authorizer, Permission, Requester, is_denial, withheld};
use crate::request::{Accepted, Pending};

/// The request that holds an id.
struct EarlierRequest {
    is_own: bool,
    is_send: bool,
    digest: RequestDigest,
    execute_at: Option<Millis>,
    stage: RequestStage,
}

enum RequestStage {
    /// The function may still refuse it.
    Waiting(Input),
    Begun,
    Ended(Outcome),
    /// A call that ended at an obstacle, without running.
    Obstructed,
}

impl RequestStage {
    fn denial(&self) -> Option<&Failure> {
        match self {
            Self::Ended(Outcome { kind: Some(OutcomeKind::Failure(failure)), .. }) if failure.is_not_authorized() => {
                Some(failure)
            }
            _ => None,
        }
    }
}

/// An outside request for a handler that may have a function, without its input.
pub(super) struct GuardedRequest {
    pub(super) id: InvocationId,
    pub(super) target: Target,
    pub(super) requester: Requester,
    /// Whether other requests can have the same id.
    pub(super) shares_id: bool,
    digest: RequestDigest,
}

impl GuardedRequest {
    pub(super) fn of(invoke: &Invoke) -> Result<Self, Refusal> {
        let (id, target) = invoke.id().zip(invoke.target.clone()).ok_or(Refusal::NotFound)?;
        let shares_id = invoke.idempotency_key.is_some() || target.run_object().is_some();
        Ok(Self {
            id,
            target,
            requester: Requester::of(&invoke.headers),
            shares_id,
            digest: RequestDigest(invoke.digest),
        })
    }
}

pub(in crate::engine) enum SendVerdict {
    /// With a value, the send needs [`Authorizer::check_joined`] if its id is already known.
    Allowed(Option<Box<RepeatableSend>>),
    /// The caller has lost access since an earlier copy of the send was accepted.
    AcceptedEarlier(Accepted),
}

pub(in crate::engine) struct RepeatableSend {
    request: GuardedRequest,
    input: Bytes,
}

impl Authorizer {
    /// Checks a marked send before it is stored.
    pub(in crate::engine) async fn check_send(&self, invoke: &Invoke) -> Result<SendVerdict, Refusal> {
        let request = GuardedRequest::of(invoke)?;
        match self.probe(&request.target, &request.requester, AccessOperation::Invoke).await {
            Err(refusal) if request.shares_id && is_denial(&refusal) => {
                let execute_at = self.own_request(&request).await?.ok_or(refusal)?.execute_at;
                Ok(SendVerdict::AcceptedEarlier(Accepted { invocation: request.id, known: true, execute_at }))
            }
            verdict => {
                let may_join = verdict? != Permission::Unchecked && request.shares_id;
                let send = may_join.then(|| Box::new(RepeatableSend { request, input: invoke.input.clone() }));
                Ok(SendVerdict::Allowed(send))
            }
        }
    }

    /// Refuses a send that would be lost together with the request that holds its id.
    pub(in crate::engine) async fn check_joined(&self, send: &RepeatableSend) -> Result<(), Refusal> {
        let RepeatableSend { request, input } = send;
        let Some(earlier) = self.earlier_request(request).await? else { return Ok(()) };
        if earlier.is_own {
            return earlier.stage.denial().map_or(Ok(()), |failure| Err(Refusal::Invalid(failure.clone())));
        }
        match earlier.stage {
            RequestStage::Obstructed => Err(id_held()),
            RequestStage::Ended(outcome) if outcome.refused_another_caller(&request.requester.headers) => {
                Err(id_held())
            }
            RequestStage::Waiting(first) if caller::is_outside(&first.headers) => {
                // A retry with a rotated token has the same input. Only a send keeps it in a dead letter if refused.
                let is_same = if earlier.digest.is_comparable_to(request.digest) {
                    !earlier.digest.conflicts_with(request.digest)
                } else {
                    first.value.unwrap_or_default().content == input
                };
                if !earlier.is_send || !is_same {
                    return Err(id_held());
                }
                let first = Requester::of(&first.headers);
                let verdict = self.probe(&request.target, &first, AccessOperation::Invoke).await;
                verdict.map(drop).map_err(|refusal| if is_denial(&refusal) { id_held() } else { refusal })
            }
            _ => Ok(()),
        }
    }

    /// Answers a call of held code with the result of an earlier copy, or else with the `refusal` of the hold.
    #[cold]
    pub(in crate::engine) fn call_held(&self, id: InvocationId, invoke: Invoke, refusal: Refusal) -> Pending {
        let Invoke { target, headers, digest, .. } = invoke;
        let authorizer = self.clone();
        Pending::from_future(async move {
            let partition = authorizer.router.partition(id);
            let stored = authorizer.router.route_output(partition, id).await;
            let may_receive = |stored: &Completion| {
                let is_own = stored.outcome.owner.as_ref().is_none_or(|owner| {
                    owner.is_sender_of(&headers) || (owner.is_trusted && !caller::is_outside(&headers))
                });
                is_own && target.as_ref().is_some_and(|target| authorizer.check_code(target).is_ok())
            };
            let Some(completion) = stored.ok().flatten().filter(may_receive) else { return Err(refusal) };
            // This call does not reach the machine, which compares the arguments of all others.
            match authorizer.reader.leader_row::<Completions>(partition, &id).await {
                Ok(Some(row)) if RequestDigest(row.digest).conflicts_with(RequestDigest(digest)) => {
                    Err(Refusal::Invalid(Failure::reused_key()))
                }
                Ok(Some(_)) => Ok(completion),
                Ok(None) | Err(_) => Err(refusal),
            }
        })
    }

    /// Answers a call that the function has refused. An earlier copy of it may have run.
    pub(super) async fn answer_refused(
        &self,
        request: &GuardedRequest,
        refusal: Refusal,
    ) -> Result<Completion, Refusal> {
        let Some(own) = self.own_request(request).await? else { return Err(refusal) };
        if matches!(own.stage, RequestStage::Waiting(_)) {
            let ended = self.router.route_attach(self.router.partition(request.id), request.id).await;
            let outcome = ended.map_err(|_| Refusal::OutcomeUnknown)?.outcome;
            if RequestStage::Ended(outcome).denial().is_some() {
                return Err(refusal);
            }
        }
        Ok(withheld(request.id))
    }

    /// Returns the caller's earlier request with this id, unless that was refused. Fails with 410 if it was erased,
    /// and with 422 if it had another argument.
    async fn own_request(&self, request: &GuardedRequest) -> Result<Option<EarlierRequest>, Refusal> {
        let earlier = self.earlier_request(request).await.map_err(Refusal::after_write)?;
        // An erased id names no caller. A stranger can derive that of a workflow, and must not learn that it existed.
        if earlier.is_none() && request.target.run_object().is_none() {
            let remains =
                self.reader.leader_row::<ErasedRequests>(self.router.partition(request.id), &request.id).await;
            if remains.map_err(Refusal::after_write)?.is_some() {
                return Err(Refusal::Invalid(erased()));
            }
        }
        match earlier.filter(|earlier| earlier.is_own && earlier.stage.denial().is_none()) {
            Some(own) if own.digest.conflicts_with(request.digest) => Err(Refusal::Invalid(Failure::reused_key())),
            own => Ok(own),
        }
    }

    /// Reads the tables in the order in which an invocation passes them, so that it cannot slip between two reads.
    async fn earlier_request(&self, request: &GuardedRequest) -> Result<Option<EarlierRequest>, Refusal> {
        let GuardedRequest { id, requester: Requester { headers, .. }, .. } = request;
        let partition = self.router.partition(*id);
        let time = |ms: u64| (ms > 0).then_some(Millis(ms));
        if let Some(row) = self.reader.leader_row::<Invocations>(partition, id).await?
            && let Some(entry) = self.reader.leader_row::<Journals>(partition, &(*id, 0)).await?
        {
            let input: Input = entry.message().decode().map_err(|_| Refusal::OutcomeUnknown)?;
            let is_own = ResultOwner::of(&input.headers).is_some_and(|sender| sender.is_sender_of(headers));
            let has_begun = row.owner.is_some_and(|owner| !owner.has_no_effects);
            let stage = if has_begun { RequestStage::Begun } else { RequestStage::Waiting(input) };
            let digest = RequestDigest(row.digest);
            return Ok(Some(EarlierRequest {
                is_own,
                is_send: row.one_way,
                digest,
                execute_at: time(row.execute_at),
                stage,
            }));
        }
        let Some(row) = self.reader.leader_row::<Completions>(partition, id).await? else { return Ok(None) };
        let outcome = row.outcome.unwrap_or_default();
        let is_own = match &outcome.owner {
            Some(owner) => owner.is_sender_of(headers),
            None => caller::name(headers) == Some(row.caller.as_str()),
        };
        let stage = if row.was_obstructed { RequestStage::Obstructed } else { RequestStage::Ended(outcome) };
        let digest = RequestDigest(row.digest);
        Ok(Some(EarlierRequest { is_own, is_send: row.one_way, digest, execute_at: time(row.execute_at), stage }))
    }
}

pub(super) fn id_held() -> Refusal {
    let text = "a request of another caller held this idempotency key or workflow key, and has not run; nothing was \
                accepted, so retry later";
    Refusal::Invalid(Failure::coded(409, CONFLICT, text))
}
