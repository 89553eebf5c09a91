//! Replaces each index of an operator with its [upgraded](IndexDefinition::upgraded) version.
//!
//! Declared indexes stay as they are, because Rust's types write only formats that both versions read.

use std::time::Duration;

use abide_model::backoff::Backoff;
use abide_model::index::{IndexCommand, IndexDefinition, IndexOrigin};
use tokio::time::sleep;

use super::declare::CHECK_INTERVAL;
use super::{Indexes, StoredIndex};
use crate::request::EngineError;

/// The pause before the first check. It doubles after each one.
const PAUSE_MIN: Duration = Duration::from_secs(1);

impl Indexes {
    /// Returns once no earlier version is left.
    pub(super) async fn upgrade_all(&self) {
        let mut backoff = Backoff::new(PAUSE_MIN, CHECK_INTERVAL);
        loop {
            sleep(backoff.next_pause()).await;
            // Other reports cover a partition that does not respond.
            let Ok(stored) = self.list().await else { continue };
            let mut is_done = true;
            for index in stored.iter().filter(|it| it.origin != IndexOrigin::Code && it.maintained_partitions() > 0) {
                let Some(upgraded) = index.definition.upgraded() else { continue };
                is_done = false;
                if let Err(error) = self.advance_upgrade(index, upgraded, &stored).await {
                    tracing::warn!(index = index.definition.name, %error, "cannot rebuild an index of times");
                }
            }
            if is_done {
                return;
            }
        }
    }

    async fn advance_upgrade(
        &self,
        earlier: &StoredIndex,
        upgraded: IndexDefinition,
        stored: &[StoredIndex],
    ) -> Result<(), EngineError> {
        let needed = earlier.maintained_partitions();
        match stored.iter().find(|index| index.definition == upgraded) {
            Some(new) if new.ready >= needed => {
                self.propose_all(IndexCommand::dropping(earlier.definition.clone())).await
            }
            Some(new) if new.maintained_partitions() >= needed => Ok(()),
            _ => self.propose_all(IndexCommand::upgrading(upgraded)).await,
        }
    }
}
