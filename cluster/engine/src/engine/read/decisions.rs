//! Makes a read of tables see every transaction that committed before the read began.
//!
//! The last part commits first, and its decision travels back through the outboxes. A read that meets a prepared part
//! waits for the messages that are already on that path. An undecided transaction has sent none, so it blocks no read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use abide_host::Refusal;
use abide_inspect::{UnappliedPart, unapplied_parts};
use abide_macros::boxed;
use abide_model::error::KEY_BUSY;
use abide_model::id::{ObjectId, PartitionId};
use abide_model::protocol::Failure;
use abide_model::table::{Direction, ErasureSpreads, Sequences};
use abide_model::view::{RawView, ReadError};
use futures_util::future::{FutureExt as _, try_join_all};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::PartitionReader;
use crate::engine::watch::Evaluations;
use crate::request::EngineError;

/// Time that the messages from one partition get to arrive.
const DECISION_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// One step of a decision's path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct DecisionHop {
    from: PartitionId,
    to: PartitionId,
}

type HopWait = Evaluations<Result<(), Refusal>>;

/// The waits in progress. Reads share them, so that many queries do not crowd the drivers' queues.
#[derive(Default)]
pub(super) struct HopWaits(Mutex<BTreeMap<DecisionHop, Weak<HopWait>>>);

impl HopWaits {
    fn join(&self, hop: DecisionHop) -> Arc<HopWait> {
        let mut waits = self.0.lock();
        if let Some(wait) = waits.get(&hop).and_then(Weak::upgrade) {
            return wait;
        }
        waits.retain(|_, wait| wait.strong_count() > 0);
        let wait = Arc::new(HopWait::default());
        waits.insert(hop, Arc::downgrade(&wait));
        wait
    }
}

impl PartitionReader {
    /// As [`Self::inspect`], for the state of the objects that `is_read` selects.
    pub(in crate::engine) async fn inspect_state<T: Send + 'static>(
        &self,
        partition: PartitionId,
        is_read: impl Fn(&ObjectId) -> bool,
        inspection: impl FnOnce(&dyn RawView) -> Result<T, ReadError> + Clone + Send + 'static,
    ) -> Result<T, EngineError> {
        let first = inspection.clone();
        let (mut parts, seen) = self.inspect(partition, move |view| Ok((unapplied_parts(view)?, first(view)?))).await?;
        parts.retain(|part| is_read(&part.object));
        if parts.is_empty() {
            return Ok(seen);
        }
        self.await_decisions(parts).await?;
        self.inspect(partition, inspection).await
    }

    /// Waits until those of `parts` are applied whose transactions have committed.
    #[boxed]
    pub(in crate::engine) async fn await_decisions(&self, parts: Vec<UnappliedPart>) -> Result<(), Refusal> {
        let mut by_distance = BTreeMap::<usize, BTreeSet<DecisionHop>>::new();
        for part in parts {
            for (distance, keys) in part.path.windows(2).enumerate() {
                let [to, from] = [keys[0], keys[1]].map(|key| self.router.partition_of(key));
                by_distance.entry(distance).or_default().insert(DecisionHop { from, to });
            }
        }
        while let Some((_, hops)) = by_distance.pop_last() {
            let waits: Vec<_> = hops.into_iter().map(|hop| self.await_hop(hop)).collect();
            try_join_all(waits).await?;
        }
        Ok(())
    }

    async fn await_hop(&self, hop: DecisionHop) -> Result<(), Refusal> {
        let cluster = self.router.cluster();
        let wait = self.hops.join(hop);
        let now = cluster.watched().tick();
        let arrival = wait.after(cluster, now, true, |_, _| self.clone().await_responses(hop).boxed());
        match timeout(DECISION_TIMEOUT, arrival).await.map(|arrival| arrival.result) {
            // A live query tries again after an overload.
            Ok(result @ (Ok(()) | Err(Refusal::Overloaded))) => result,
            _ => {
                let DecisionHop { from, to } = hop;
                let text =
                    format!("a transaction may have committed in {from}, but {to} lacks its decision; try again");
                Err(Refusal::Invalid(Failure::coded(503, KEY_BUSY, text)))
            }
        }
    }

    async fn await_responses(self, DecisionHop { from, to }: DecisionHop) -> Result<(), Refusal> {
        // The response of a part that erases keys enters the outbox only after the erasure has spread.
        for (id, spread) in self.leader_rows::<ErasureSpreads>(from).await? {
            while !spread.responses.is_empty() && self.leader_row::<ErasureSpreads>(from, &id).await?.is_some() {
                sleep(POLL_INTERVAL).await;
            }
        }
        let sent = self.leader_row::<Sequences>(from, &(Direction::Sent, to)).await?.unwrap_or_default().last;
        while self.leader_row::<Sequences>(to, &(Direction::Taken, from)).await?.unwrap_or_default().last < sent {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}
