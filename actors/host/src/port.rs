//! Requests from the handler threads to the consensus side.

use std::time::Duration;

use abide_model::command::{Body, Invoke, Outcome};
use abide_model::error::{self, ErrorCode};
use abide_model::id::{ActivationId, InvocationId, Millis, ObjectId, PartitionId};
use abide_model::protocol::Failure;

/// The way into the partitions' logs. Implemented by the node's driver.
///
/// Orders of one thread to one partition take effect in the order in which they were submitted.
pub trait Port: Clone + Send + 'static {
    /// Hands an order over without waiting.
    ///
    /// # Errors
    /// The order itself, when the bounded queue behind the port is full or the driver is gone. Nothing of it took place.
    fn submit(&self, order: HostRequest) -> Result<(), Box<Refused>>;
}

/// An order that was not taken, and why.
#[derive(Debug, thiserror::Error)]
#[error("the order was refused: {refusal}")]
pub struct Refused {
    /// The order, untouched.
    pub order: HostRequest,
    pub refusal: Refusal,
}

impl Refused {
    /// Sends the refusal to the waiting caller. Most durable work has none.
    pub(crate) fn tell(self) {
        let responder = match self.order.job {
            Job::Propose { waiter, .. } => waiter.map(|waiter| waiter.responder),
            Job::Answer { call, .. } => Some(call.responder),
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
    /// Which partition.
    pub partition: PartitionId,
    /// The leadership under which this work began, from [`crate::event::HostEvent::Leading`] or [`crate::event::StartAttempt::term`]. Any
    /// other leadership must refuse the order, because another node may have done the work meanwhile. 0 if the host knows of none.
    pub leadership: u64,
    pub job: Job,
}

/// The operation that an [`HostRequest`] requests.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are commands, which would be boxed and unboxed")]
pub enum Job {
    /// Put a command into the partition's log.
    Propose {
        /// The command.
        body: Body,
        /// The caller to notify when the invocation `waiter.id` completes or is refused.
        waiter: Option<Waiter>,
    },
    /// A result that needs no record: a read, or a turn that changed nothing. Held until everything submitted to that
    /// partition before it is applied, so that it speaks of durable state only. Then it is answered; or `call` comes
    /// back as [`crate::event::HostEvent::Call`] when `activation` was voided meanwhile.
    Answer {
        /// The activation it ran in; 0 for un-keyed services, whose results cannot be voided.
        activation: ActivationId,
        /// The result.
        outcome: Outcome,
        /// The request, with the way back to its sender.
        call: Box<DirectCall>,
    },
    /// Loads an object's applied state; answered by [`crate::event::HostEvent::Activated`]. Like [`Job::Answer`], it should wait until all
    /// earlier submissions to the partition are applied. A state that misses turns in flight costs a rejection and a reload.
    Activate {
        /// Which object.
        object: ObjectId,
    },
}

/// A caller on this node that waits for a result.
#[derive(Debug)]
pub struct Waiter {
    /// For the result of which invocation.
    pub id: InvocationId,
    /// The way back.
    pub responder: Responder,
}

/// The reply channel to a caller. Dropping it reports an unknown outcome.
pub type Responder = tokio::sync::oneshot::Sender<Result<Completion, Refusal>>;

/// The result of an invocation, as its caller receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// Which invocation.
    pub invocation: InvocationId,
    /// How it ended.
    pub outcome: Outcome,
    /// Until when the result is kept; set only when the request was answered from the record of an earlier one.
    pub expires_at: Option<Millis>,
}

/// Why there is no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A bound of the node is reached. Nothing was accepted; try again later.
    #[error("the node has as much work as it may take; nothing was accepted, try again later")]
    Overloaded,
    /// The object has as many queued invocations as it may. Nothing was accepted; try again later.
    #[error("the object's mailbox is full; nothing was accepted, try again later")]
    MailboxFull,
    /// A rate limit of the service, handler or key is reached. Nothing was accepted.
    #[error("a rate limit is reached; nothing was accepted, try again in {} ms", .retry_after.as_millis())]
    RateLimited {
        /// When the next request may be accepted.
        retry_after: Duration,
    },
    /// The node is stopping. Nothing was accepted; another node will serve the request.
    #[error("the node is shutting down; nothing was accepted, try another node")]
    ShuttingDown,
    /// The node lost leadership while the request was in flight. The request may have been executed, so retry it with the same idempotency
    /// key.
    #[error("the outcome is unknown; repeat the request with the same idempotency key to learn it")]
    OutcomeUnknown,
    /// The partition's leader changed while the request was in flight. The request may have been executed, so the forwarding node retries
    /// it at the next leader with the same invocation id.
    #[error("the leader of the request's partition changed; repeat the request with the same idempotency key")]
    Interrupted,
    /// This node does not lead the partition. Nothing was accepted; the node that leads will serve the request.
    #[error("no node leads the partition of the request at the moment; nothing was accepted, try again")]
    NotLeader,
    /// There is no such service, handler or invocation.
    #[error("there is no such service, handler or invocation")]
    NotFound,
    /// The request cannot be carried out as it is.
    #[error("{}", .0.message)]
    Invalid(Failure),
}

impl Refusal {
    /// The stable code of the refusal.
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
            Self::Invalid(_) => error::INVALID_REQUEST,
        }
    }
}

/// A request for a turn that may run without being in the log first.
#[derive(Debug)]
pub struct DirectCall {
    /// The partition of the target.
    pub partition: PartitionId,
    /// The request, complete: id, target, input, headers, retention.
    pub invoke: Box<Invoke>,
    /// The leadership that found no earlier copy of the request. Under another one a copy may have been executed elsewhere, so
    /// the request is refused. Absent when there is no other copy.
    pub leadership: Option<u64>,
    /// The way back.
    pub responder: Responder,
}

impl DirectCall {
    /// Refuses the request.
    pub(crate) fn refuse(self, refusal: Refusal) {
        // The caller may have disconnected.
        let _ = self.responder.send(Err(refusal));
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
