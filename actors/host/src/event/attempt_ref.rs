//! Ends an attempt that has done nothing wrong, so that the next one can start elsewhere or later.

use abide_model::command::{AttemptFailed, Body, Next};
use abide_model::handover::{AttemptYield, DrainingAttempt, OpenSteps};
use abide_model::hold::{Hold, HoldCause};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::InvocationRow;
use abide_sdk::host::STEP_FAILURES_METADATA;
use bytes::Bytes;

use super::StartAttempt;
use crate::port::{HostRequest, Job};

/// Delay before the attempt after a held one. Its leader may not know the hold, if it has delegated the attempt.
const HELD_DELAY_MS: u64 = 250;

/// Identifies a running attempt.
#[derive(Clone, Debug)]
pub struct AttemptRef {
    pub id: InvocationId,
    pub(crate) attempt: u32,
    partition: PartitionId,
    term: u64,
    incarnation: u64,
    /// The failure before this attempt, with nothing but the failure counts of steps. A restart passes them on.
    previous: Failure,
}

impl AttemptRef {
    #[must_use]
    pub fn of_row(partition: PartitionId, term: u64, id: InvocationId, row: &InvocationRow) -> Self {
        let previous = step_failures(row.last_failure.as_ref().filter(|_| row.failures > 0));
        Self { id, attempt: row.attempt, partition, term, incarnation: row.incarnation, previous }
    }

    #[must_use]
    pub fn of(start: &StartAttempt) -> Self {
        let StartAttempt { partition, term, attempt, .. } = *start;
        let previous = step_failures(start.last_failure.as_ref());
        Self { id: start.work.id, attempt, partition, term, incarnation: start.work.incarnation, previous }
    }

    #[must_use]
    pub fn number(&self) -> u32 {
        self.attempt
    }

    #[must_use]
    pub fn term(&self) -> u64 {
        self.term
    }

    #[must_use]
    pub fn as_draining(&self) -> DrainingAttempt {
        let id = Bytes::copy_from_slice(&self.id.to_bytes());
        DrainingAttempt { id, attempt: self.attempt, incarnation: self.incarnation }
    }

    /// Returns the request that ends the attempt after [`super::HostEvent::Finish`].
    pub(crate) fn give_way(&self, interrupted: Option<OpenSteps>) -> HostRequest {
        let yielded = AttemptYield { attempt: self.as_draining(), term: self.term, interrupted };
        self.request(Body::Yield(Box::new(yielded)))
    }

    /// Returns the request that starts the next attempt after `delay_ms`. It does not count for the retry policy.
    pub(crate) fn restart(&self, reason: &str, delay_ms: u64) -> HostRequest {
        self.request(self.failure(reason, delay_ms))
    }

    fn failure(&self, reason: &str, delay_ms: u64) -> Body {
        Body::AttemptFailed(AttemptFailed {
            id: Bytes::copy_from_slice(&self.id.to_bytes()),
            term: self.term,
            attempt: self.attempt,
            incarnation: self.incarnation,
            failure: Some(Failure { code: 503, message: reason.to_owned(), ..self.previous.clone() }),
            next: Some(Next::RetryAfter(delay_ms)),
            uncounted: true,
            ..AttemptFailed::default()
        })
    }

    fn request(&self, body: Body) -> HostRequest {
        HostRequest { partition: self.partition, leadership: self.term, job: Job::Propose { body, waiter: None } }
    }

    /// Returns the request that passes the invocation back to its driver, which keeps it until the hold ends.
    pub(crate) fn defer(&self, hold: &Hold) -> HostRequest {
        self.request(self.deferral(hold.cause()))
    }

    /// Returns the command that ends a held attempt.
    #[must_use]
    pub fn deferral(&self, cause: HoldCause) -> Body {
        self.failure(&format!("stopped, because its handler or key was {}", cause.word()), HELD_DELAY_MS)
    }
}

fn step_failures(last: Option<&Failure>) -> Failure {
    let facts = last.iter().flat_map(|failure| &failure.metadata);
    Failure {
        metadata: facts.filter(|fact| fact.key == STEP_FAILURES_METADATA).cloned().collect(),
        ..Failure::default()
    }
}
