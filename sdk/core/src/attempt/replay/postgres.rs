//! The part of a flow's replay that only steps in Postgres transactions need.

use std::collections::BTreeMap;

use abide_model::table::JournalRow;
use sha2::{Digest as _, Sha256};

use super::{Replay, ResultEvent};

pub(super) struct PostgresSteps {
    /// The log time of the flow's input.
    accepted_at: u64,
    /// The number of begun steps with each name.
    begun: BTreeMap<String, u64>,
    /// The latest cancellation.
    cancellation: Option<ResultEvent>,
    /// The number of operations that it has interrupted, and that have not deferred it.
    interrupted: usize,
}

impl PostgresSteps {
    pub(super) fn new(journal: &[JournalRow]) -> Self {
        let accepted_at = journal.first().map_or(0, |input| input.appended_at);
        Self { accepted_at, begun: BTreeMap::new(), cancellation: None, interrupted: 0 }
    }

    pub(super) fn note_cancellation(&mut self, cancellation: Option<ResultEvent>, interrupted: usize) {
        self.cancellation = cancellation;
        self.interrupted = interrupted;
    }
}

impl Replay {
    /// Returns the key of the next step with this name. Databases store it, so the derivation must never change.
    ///
    /// The incarnation separates the uses of an id. The time and the token separate clusters, and survive a restore,
    /// unlike the cluster's id. The completion id would not do, because new code can add operations before a step that
    /// has committed but is not journaled.
    pub(crate) fn next_step_key(&mut self, name: &str) -> [u8; 32] {
        let number = self.postgres.begun.entry(name.to_owned()).or_default();
        *number += 1;
        Sha256::new()
            .chain_update(self.facts.id.to_bytes())
            .chain_update(self.facts.incarnation.to_be_bytes())
            .chain_update(self.postgres.accepted_at.to_be_bytes())
            .chain_update(self.facts.awakeable_token.unwrap_or_default())
            .chain_update(number.to_be_bytes())
            .chain_update(name)
            .finalize()
            .into()
    }

    /// Records that an interrupted step returns its outcome instead of the cancellation.
    ///
    /// The cancellation is repeated only if no operation has returned it, because a second one would interrupt the
    /// flow's compensation.
    pub(crate) fn defer_cancellation(&mut self) {
        self.postgres.interrupted = self.postgres.interrupted.saturating_sub(1);
        if self.postgres.interrupted == 0
            && let Some(cancellation) = self.postgres.cancellation.take()
        {
            self.results.push_front(cancellation);
        }
    }
}
