//! Loses messages for good, so that tests get the effect of mismatched snapshots without a restore.

use std::time::Duration;

use abide_model::command::{Body, Deliver, OutboxBody, OutboxMessage, Response};
use abide_model::id::PartitionId;
use abide_model::table::Direction;
use tokio::time::timeout;

use crate::engine::Engine;
use crate::request::EngineError;

const RETRY_INTERVAL: Duration = Duration::from_millis(20);

impl Engine {
    /// Makes each other partition drop the next message of partition `from` as a duplicate.
    #[doc(hidden)]
    pub async fn lose_next_messages(&self, from: u32) -> Result<(), EngineError> {
        let blank = OutboxMessage::new(OutboxBody::Response(Response::default()));
        for to in (0..self.partitions()).filter(|to| *to != from).map(PartitionId) {
            let taken = || self.0.inspection.last_number(to, Direction::Taken, PartitionId(from));
            let delivery = Deliver { from, first: taken().await? + 1, messages: vec![blank.clone()], cut: 0 };
            while taken().await? < delivery.first {
                // A delivery has no answer.
                let _ = timeout(RETRY_INTERVAL, self.propose_in(to, Body::Deliver(delivery.clone()))).await;
            }
        }
        Ok(())
    }
}
