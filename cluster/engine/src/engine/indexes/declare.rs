//! Keeps the indexes of this node's code in all partitions.
//!
//! A partition can lose an index while the node runs. For example, an operator can drop it while the node is cut off.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::backoff::Backoff;
use abide_model::index::{IndexCommand, IndexDefinition, IndexId, IndexOrigin};
use futures_util::future::join3;
use tokio::time::sleep;

use super::{Indexes, StoredIndex};
use crate::request::EngineError;
use crate::shutdown::Stop;

/// The pause before the first try. It doubles after each failure.
const RETRY_MIN: Duration = Duration::from_millis(100);
/// The time between two checks after a success, and the longest pause after a failure.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(30);

impl Indexes {
    /// Adds the declared indexes to all partitions, and adds them again whenever they are missing. Also upgrades the
    /// indexes of operators.
    #[boxed]
    pub async fn declare(self, stop: Stop) {
        tokio::select! {
            biased;
            () = stop.requested() => {}
            _ = join3(self.maintain_declared(), self.upgrade_all(), self.keep_searching()) => {}
        }
    }

    async fn maintain_declared(&self) {
        if self.0.declared.is_empty() {
            return;
        }
        tokio::select! {
            biased;
            () = self.keep_declared() => {}
            () = self.keep_confirmed() => {}
        }
    }

    async fn keep_declared(&self) {
        let mut sent = BTreeSet::new();
        let mut backoff = Backoff::new(RETRY_MIN, CHECK_INTERVAL);
        let mut pause = backoff.next_pause();
        loop {
            sleep(pause).await;
            match self.declare_all(&mut sent).await {
                Ok(()) => pause = CHECK_INTERVAL,
                // The first tries often precede the elections.
                Err(_) if pause < CHECK_INTERVAL => pause = backoff.next_pause(),
                Err(error) => tracing::warn!(%error, "cannot check or add the declared indexes"),
            }
        }
    }

    /// Each process sends one command even for a complete index, so that the partitions know which version ran last.
    async fn declare_all(&self, sent: &mut BTreeSet<IndexId>) -> Result<(), EngineError> {
        let stored = self.list().await?;
        let mut result = Ok(());
        for declared in &self.0.declared {
            let definition = &declared.definition;
            if sent.contains(&definition.id()) && self.is_complete(definition, &stored) {
                continue;
            }
            match self.add_declared(definition, &stored).await {
                Ok(()) => {
                    sent.insert(definition.id());
                }
                // One refused index must not block the others.
                Err(error) => result = Err(error),
            }
        }
        result
    }

    /// Adds a declared index if some partition lacks it, and returns whether it did.
    pub(super) async fn add_missing(&self, definition: &IndexDefinition) -> Result<bool, EngineError> {
        let stored = self.list().await?;
        if self.is_complete(definition, &stored) {
            return Ok(false);
        }
        self.add_declared(definition, &stored).await?;
        Ok(true)
    }

    fn is_complete(&self, definition: &IndexDefinition, stored: &[StoredIndex]) -> bool {
        let partitions = self.0.router.partitions();
        stored.iter().any(|index| index.definition == *definition && index.maintained_partitions() == partitions)
    }

    async fn add_declared(&self, definition: &IndexDefinition, stored: &[StoredIndex]) -> Result<(), EngineError> {
        if !self.is_complete(definition, stored) {
            self.drop_earlier(definition, stored.to_vec()).await;
        }
        self.propose_all(IndexCommand::adding(definition.clone(), IndexOrigin::Code)).await
    }

    /// Every version slows the writes. Only the ready one that ran last stays, for a rollback and as a substitute.
    async fn drop_earlier(&self, definition: &IndexDefinition, mut stored: Vec<StoredIndex>) {
        stored.retain(|index| index.definition.is_version_of(definition) && index.definition != *definition);
        stored.retain(|index| index.maintained_partitions() > 0);
        stored.sort_by_key(|index| (index.ready, index.declared_at));
        stored.pop();
        if !stored.is_empty()
            && let Err(error) = self.drop_undeclared(stored).await
        {
            tracing::warn!(index = definition.name, %error, "cannot drop earlier versions: run `abide indexes drop`");
        }
    }
}
