//! Requests from the handler threads to the consensus side.

use std::sync::Arc;
use std::time::Duration;

use abide_model::command::{Body, Invoke, Outcome};
use abide_model::error::{self, ErrorCode};
use abide_model::id::{ActivationId, InvocationId, Millis, ObjectId, PartitionId};
use abide_model::protocol::Failure;

use crate::parking::CallResponder;

/// The host's access to the partitions' logs. The node's driver implements it.
///
/// The requests of one activation or one attempt take effect in submission order. Others may pass them while the driver
/// reads their object from a cold disk.
pub trait Port: Clone + Send + 'static {
    /// Queues a request without waiting.
    ///
    /// Returns the request unprocessed if the queue is full or the driver has stopped.
    fn submit(&self, request: HostRequest) -> Result<(), Box<Refused>>;

    /// Returns `call` as [`crate::event::HostEvent::Read`], with a state that includes every earlier commit. A refusal
    /// goes to the caller.
    fn read(&self, call: DirectCall);

    /// Returns the counter for the calls of a handler whose results do not pass a driver.
    fn read_counter(&self, service: &str, handler: &str) -> ReadCounter;
}

/// Adds a completed call to the statistics of one handler.
pub type ReadCounter = Box<dyn Fn(&Outcome)>;

#[derive(Debug, thiserror::Error)]
#[error("the request was refused: {refusal}")]
pub struct Refused {
    pub request: HostRequest,
    pub refusal: Refusal,
}

impl Refused {
    /// Sends the refusal to the waiting caller. Most durable work has none.
    pub(crate) fn reply(self) {
        let responder = match self.request.job {
            Job::Propose { waiter, .. } => waiter.map(|waiter| waiter.responder),
            Job::Answer { call, .. } => Some(call.responder.into_sender()),
            Job::Activate { .. } => None,
        };
        if let Some(responder) = responder {
            // The caller may have disconnected.
            let _ = responder.send(Err(self.refusal));
        }
    }
}

/// A request from the host to a partition.
#[derive(Debug)]
pub struct HostRequest {
    pub partition: PartitionId,
    /// The leadership under which this work began, or 0 if unknown. Any other leadership must
    /// refuse the request, because another node may have done the work meanwhile.
    pub leadership: u64,
    pub job: Job,
}

#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are commands, which would be boxed and unboxed")]
pub enum Job {
    Propose {
        body: Body,
        /// The caller to notify when the invocation `waiter.id` completes or is refused.
        waiter: Option<Waiter>,
    },
    /// A result that needs no record: a read, or a turn that changed nothing. The driver holds it
    /// until all earlier submissions to the partition are applied, so it reflects only durable
    /// state. If `activation` became invalid meanwhile, `call` returns as
    /// [`crate::event::HostEvent::Call`].
    Answer {
        /// Zero for un-keyed services, whose results stay valid.
        activation: ActivationId,
        /// Whether the result may depend on a turn of the activation. Any other result survives a rejected turn.
        /// Each prepared part counts as a rejection, so a busy object would otherwise starve its reads.
        is_speculative: bool,
        outcome: Outcome,
        call: Box<DirectCall>,
    },
    /// Loads an object's applied state; answered by [`crate::event::HostEvent::Activated`]. It must wait until the
    /// earlier turns of the object are applied, because no event reports their changes.
    Activate {
        object: ObjectId,
        /// Identifies the thread. Its successor must ignore the reply, or it would take an outdated one for its own.
        loader: u32,
    },
}

/// A caller on this node that waits for a result.
#[derive(Debug)]
pub struct Waiter {
    pub id: InvocationId,
    pub responder: Responder,
}

/// The reply channel to a caller. Dropping it reports an unknown outcome.
pub type Responder = tokio::sync::oneshot::Sender<Result<Completion, Refusal>>;

/// The result of an invocation, as its caller receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    pub invocation: InvocationId,
    pub outcome: Outcome,
    /// The end of the result's retention. Set only for a duplicate request.
    pub expires_at: Option<Millis>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("the node is overloaded; nothing was accepted, try again later")]
    Overloaded,
    #[error("the object's mailbox is full; nothing was accepted, try again later")]
    MailboxFull,
    #[error("a rate limit is reached; nothing was accepted, try again in {} ms", .retry_after.as_millis())]
    RateLimited { retry_after: Duration },
    #[error("the node is shutting down; nothing was accepted, try another node")]
    ShuttingDown,
    /// The node lost leadership while the request was in flight. The request may have been executed, so retry it with
    /// the same idempotency key.
    #[error("the outcome is unknown; repeat the request with the same idempotency key to learn it")]
    OutcomeUnknown,
    /// The partition's leader changed while the request was in flight. The request may have been executed, so the
    /// forwarding node retries it at the next leader with the same invocation id.
    #[error("the leader of the request's partition changed; repeat the request with the same idempotency key")]
    Interrupted,
    /// This node does not lead the partition. Nothing was accepted.
    #[error("no node leads the partition of the request at the moment; nothing was accepted, try again")]
    NotLeader,
    #[error("there is no such service, handler or invocation")]
    NotFound,
    #[error("{}", .0.message)]
    Invalid(Failure),
}

/// The status of [`Refusal::code_elsewhere`].
const UNAVAILABLE: u32 = 503;

impl Refusal {
    /// Creates the refusal of a request for `target`, whose code only some nodes have. Clients should retry it.
    #[must_use]
    pub fn code_elsewhere(target: &str) -> Self {
        let text =
            format!("only some nodes have the code of `{target}` during a deploy; nothing was accepted, try again");
        Self::Invalid(Failure::coded(UNAVAILABLE, error::NO_CODE, text))
    }

    /// Returns whether this is a [`Refusal::code_elsewhere`].
    #[must_use]
    pub fn is_code_elsewhere(&self) -> bool {
        matches!(self, Self::Invalid(failure) if failure.code == UNAVAILABLE && failure.has_code(error::NO_CODE))
    }

    #[must_use]
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Overloaded => error::OVERLOADED,
            Self::MailboxFull => error::MAILBOX_FULL,
            Self::RateLimited { .. } => error::RATE_LIMITED,
            Self::ShuttingDown => error::SHUTTING_DOWN,
            Self::OutcomeUnknown | Self::Interrupted => error::OUTCOME_UNKNOWN,
            Self::NotLeader => error::NO_LEADER,
            Self::NotFound => error::NOT_FOUND,
            Self::Invalid(failure) if failure.code == 507 => error::DISK_FULL,
            Self::Invalid(_) if self.is_code_elsewhere() => error::NO_CODE,
            Self::Invalid(failure) => code_of_check(failure).unwrap_or(error::INVALID_REQUEST),
        }
    }

    /// Adjusts a refusal that follows a write. The write may be committed, so the caller must not read that nothing was
    /// accepted.
    #[must_use]
    pub fn after_write(self) -> Self {
        match self {
            Self::NotLeader | Self::Overloaded | Self::MailboxFull | Self::RateLimited { .. } | Self::ShuttingDown => {
                Self::OutcomeUnknown
            }
            refusal if refusal.is_code_elsewhere() || refusal.code() == error::HANDLER_HELD => Self::OutcomeUnknown,
            refusal => refusal,
        }
    }
}

/// Returns the code of a failure from an `authorize` function, from its preconditions, an index, a hold, a reused
/// idempotency key or a watched deployment.
fn code_of_check(failure: &Failure) -> Option<ErrorCode> {
    let codes = [
        error::HANDLER_HELD,
        error::KEY_REUSED,
        error::ON_SOURCE,
        error::NOT_AUTHORIZED,
        error::HANDLER_PANIC,
        error::STATE_MISMATCH,
        error::BUILD_TOO_OLD,
        error::INDEX_NOT_READY,
        error::NO_DEPLOYMENT,
        error::NOT_PERMITTED,
        error::NOT_FOUND,
        error::CONFLICT,
        error::TOO_LARGE,
    ];
    failure.stable_code().filter(|code| codes.contains(code))
}

/// A request for a turn that may run without being in the log first.
#[derive(Debug)]
pub struct DirectCall {
    pub partition: PartitionId,
    pub invoke: Arc<Invoke>,
    /// The leadership that found no earlier copy of the request. Under another one a copy may have been executed
    /// elsewhere, so the request is refused. Absent when there is no other copy.
    pub leadership: Option<u64>,
    /// Whether the thread only runs `authorize`, and then proposes the request without running it.
    pub is_logged_first: bool,
    pub responder: CallResponder,
}

/// A direct call that leaves its handler thread.
pub struct OwnedCall {
    pub partition: PartitionId,
    pub invoke: Box<Invoke>,
    pub responder: Responder,
}

impl DirectCall {
    /// Creates the only copy of a request.
    #[must_use]
    #[inline]
    pub fn new(partition: PartitionId, invoke: Invoke, responder: Responder) -> Self {
        let invoke = Arc::new(invoke);
        Self { partition, invoke, leadership: None, is_logged_first: false, responder: responder.into() }
    }

    #[must_use]
    pub fn into_owned(self) -> OwnedCall {
        // This drops the parked copy, so the request is not cloned.
        let responder = self.responder.into_sender();
        OwnedCall { partition: self.partition, invoke: Box::new(Arc::unwrap_or_clone(self.invoke)), responder }
    }

    pub fn refuse(self, refusal: Refusal) {
        self.responder.send(Err(refusal));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_refusal_has_a_registered_code() {
        for refusal in [
            Refusal::Overloaded,
            Refusal::MailboxFull,
            Refusal::RateLimited { retry_after: Duration::from_millis(5) },
            Refusal::ShuttingDown,
            Refusal::OutcomeUnknown,
            Refusal::NotLeader,
            Refusal::Interrupted,
            Refusal::NotFound,
            Refusal::Invalid(Failure::new(400, "bad")),
        ] {
            assert!(error::CODES.iter().any(|(code, _)| *code == refusal.code()), "{refusal}");
            assert!(!refusal.to_string().is_empty());
        }
    }
}
