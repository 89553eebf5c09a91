//! Determines whether a prepared turn can still receive its response. Only a restore loses one.
//!
//! The reads follow the path of the request: the sender's outbox, the later parts, the responder's outbox, and the turn
//! itself. The request only moves forward on that path, so it cannot evade all of the reads.

use std::time::Duration;

use abide_inspect::{self as inspect, AwaitedRequest};
use abide_model::id::{InvocationId, PartitionId};
use abide_model::table::{Direction, Invocations, Sequences};
use abide_model::view::View as _;
use futures_util::future::try_join_all;
use tokio::time::{Instant, sleep};

use super::Inspection;
use crate::request::EngineError;

/// Time that the messages in flight get to arrive. Busy partitions always have some.
const DELIVERY_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The state of the request that a prepared turn awaits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::engine) enum RequestProgress {
    NotPrepared,
    /// The response arrived during the inspection.
    Answered,
    /// The request or its response may be among these messages.
    InFlight {
        from: PartitionId,
        to: PartitionId,
    },
    /// This later part has not ended.
    PartActive(InvocationId),
    PartLost,
    ReservationLost,
}

impl Inspection {
    /// Fails unless all partitions on the path respond.
    pub(in crate::engine) async fn request_progress(&self, id: InvocationId) -> Result<RequestProgress, EngineError> {
        let Some(request) = self.awaited_request(id).await? else { return Ok(RequestProgress::NotPrepared) };
        let home = self.router.partition(id);
        let responder = self.router.partition_of(request.responder);
        if !self.await_delivery(home, responder).await? {
            return Ok(RequestProgress::InFlight { from: home, to: responder });
        }
        if request.parts.is_empty() {
            // A refused reservation visits the partition of the value's holder, which may have changed since.
            let trips: Vec<_> = (0..self.router.partitions())
                .map(|other| self.await_round_trip(responder, PartitionId(other)))
                .collect();
            if let Some(progress) = try_join_all(trips).await?.into_iter().flatten().next() {
                return Ok(progress);
            }
        }
        for part in request.parts.iter().copied() {
            let row = self.reader.inspect(self.router.partition(part), move |view| view.get::<Invocations>(&part));
            if row.await?.is_some() {
                return Ok(RequestProgress::PartActive(part));
            }
        }
        if !self.await_delivery(responder, home).await? {
            return Ok(RequestProgress::InFlight { from: responder, to: home });
        }
        if self.awaited_request(id).await?.as_ref() != Some(&request) {
            return Ok(RequestProgress::Answered);
        }
        Ok(if request.parts.is_empty() { RequestProgress::ReservationLost } else { RequestProgress::PartLost })
    }

    async fn awaited_request(&self, id: InvocationId) -> Result<Option<AwaitedRequest>, EngineError> {
        self.reader.inspect(self.router.partition(id), move |view| inspect::awaited_request(view, id)).await
    }

    /// Returns the direction in which messages stay in flight, if any.
    async fn await_round_trip(
        &self,
        own: PartitionId,
        other: PartitionId,
    ) -> Result<Option<RequestProgress>, EngineError> {
        for (from, to) in [(own, other), (other, own)] {
            if !self.await_delivery(from, to).await? {
                return Ok(Some(RequestProgress::InFlight { from, to }));
            }
        }
        Ok(None)
    }

    /// Returns whether `to` has applied all messages that `from` had sent before this call.
    async fn await_delivery(&self, from: PartitionId, to: PartitionId) -> Result<bool, EngineError> {
        let sent = self.last_number(from, Direction::Sent, to).await?;
        let deadline = Instant::now() + DELIVERY_TIMEOUT;
        while self.last_number(to, Direction::Taken, from).await? < sent {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }

    pub(in crate::engine) async fn last_number(
        &self,
        own: PartitionId,
        direction: Direction,
        other: PartitionId,
    ) -> Result<u64, EngineError> {
        let row = self.reader.inspect(own, move |view| view.get::<Sequences>(&(direction, other))).await?;
        Ok(row.unwrap_or_default().last)
    }
}
