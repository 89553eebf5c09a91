//! Confirms that a unique index has the claims of all stored values. Turns that set a new value wait until then.
//!
//! No partition can tell this by itself, because any other one may still record or send a claim.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_model::backoff::Backoff;
use abide_model::id::PartitionId;
use abide_model::index::{IndexCommand, IndexDefinition, IndexDefinitionRow, IndexPhase};
use abide_model::table::{Direction, Sequences};
use futures_util::future::{join_all, try_join_all};
use tokio::time::sleep;

use super::Indexes;
use super::declare::CHECK_INTERVAL;
use crate::request::EngineError;

/// The pause between two reads of an unfinished index.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The longest pause after a failure. It is short, because turns wait.
const RETRY_MAX: Duration = Duration::from_secs(1);

impl Indexes {
    pub(super) async fn keep_confirmed(&self) {
        loop {
            let definitions = self.0.declared.iter().map(|declared| &declared.definition);
            let unique = definitions.filter(|definition| definition.is_unique);
            let confirmations: Vec<_> = unique.map(|definition| self.confirm_with_retries(definition)).collect();
            join_all(confirmations).await;
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// The loop that declares the indexes logs lasting errors.
    async fn confirm_with_retries(&self, definition: &IndexDefinition) {
        let mut backoff = Backoff::new(POLL_INTERVAL / 2, RETRY_MAX);
        while self.confirm(definition).await.is_err() {
            sleep(backoff.next_pause()).await;
        }
    }

    /// Adds a unique index if it is missing, and returns once it checks new values.
    pub(crate) async fn confirm(&self, definition: &IndexDefinition) -> Result<(), EngineError> {
        loop {
            let rows = self.maintained_rows(definition).await?;
            if rows.len() < self.partitions().count() {
                if !self.add_missing(definition).await? {
                    sleep(POLL_INTERVAL).await;
                }
            } else if rows.iter().all(|row| !row.lacks_claims) {
                return Ok(());
            } else if rows.iter().all(|row| row.claim_cursor.is_none()) {
                self.await_sent_messages().await?;
                return self.propose_all(IndexCommand::confirming(definition.clone())).await;
            } else {
                sleep(POLL_INTERVAL).await;
            }
        }
    }

    async fn maintained_rows(&self, definition: &IndexDefinition) -> Result<Vec<IndexDefinitionRow>, EngineError> {
        let reads: Vec<_> = self.partitions().map(|partition| self.rows_of(partition)).collect();
        let rows = try_join_all(reads).await?.into_iter().flatten();
        Ok(rows.filter(|row| row.definition.id() == definition.id() && row.phase() != IndexPhase::Dropping).collect())
    }

    /// Returns once all messages that partitions have sent so far are applied.
    async fn await_sent_messages(&self) -> Result<(), EngineError> {
        let mut sent = BTreeMap::<_, BTreeMap<_, _>>::new();
        for sender in self.partitions() {
            for (receiver, last) in self.last_numbers(sender, Direction::Sent).await? {
                sent.entry(receiver).or_default().insert(sender, last);
            }
        }
        for (receiver, senders) in sent {
            loop {
                let taken = self.last_numbers(receiver, Direction::Taken).await?;
                if senders.iter().all(|(sender, last)| taken.get(sender).unwrap_or(&0) >= last) {
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn last_numbers(
        &self,
        partition: PartitionId,
        direction: Direction,
    ) -> Result<BTreeMap<PartitionId, u64>, EngineError> {
        let rows = self.0.reader.leader_rows::<Sequences>(partition).await?.into_iter();
        Ok(rows.filter_map(|((way, other), row)| (way == direction).then_some((other, row.last))).collect())
    }
}
