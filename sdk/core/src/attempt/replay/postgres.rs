//! The part of a flow's replay that only steps in Postgres transactions need.

use std::collections::BTreeMap;

use abide_model::table::JournalRow;
use sha2::{Digest as _, Sha256};

use super::{Replay, ResultEvent};

pub(super) struct PostgresSteps {
    /// The log time of the flow's input.
    accepted_at: u64,
    /// The latest step of each name.
    begun: BTreeMap<String, NumberedStep>,
    /// The number of steps that have a place.
    places: u32,
    /// Whether the code has begun all steps that earlier attempts have committed.
    knows_commits: bool,
    /// The latest cancellation.
    cancellation: Option<ResultEvent>,
    /// The number of operations that it has interrupted, and that have not deferred it.
    interrupted: usize,
}

#[derive(Clone, Copy)]
struct NumberedStep {
    number: u64,
    /// Equal for the steps that begin in one poll.
    reveals: u64,
    /// Whether no other operation was unfinished, so no result could have started another step first.
    has_fixed_place: bool,
}

impl PostgresSteps {
    pub(super) fn new(journal: &[JournalRow]) -> Self {
        let accepted_at = journal.first().map_or(0, |input| input.appended_at);
        Self {
            accepted_at,
            begun: BTreeMap::new(),
            places: 0,
            knows_commits: false,
            cancellation: None,
            interrupted: 0,
        }
    }

    pub(super) fn note_cancellation(&mut self, cancellation: Option<ResultEvent>, interrupted: usize) {
        self.cancellation = cancellation;
        self.interrupted = interrupted;
    }
}

impl Replay {
    /// Returns the number of the next step with this name, or `None` if it could depend on the order of results.
    ///
    /// A restore loses that order, while the rows in Postgres keep their numbers.
    pub(crate) fn number_step(&mut self, name: &str) -> Option<u64> {
        let has_fixed_place = !self.ops.has_untaken();
        let number = match self.postgres.begun.get(name) {
            None => 1,
            Some(previous) if previous.has_fixed_place && has_fixed_place => previous.number + 1,
            Some(_) => return None,
        };
        let step = NumberedStep { number, reveals: self.ops.reveals(), has_fixed_place };
        self.postgres.begun.insert(name.to_owned(), step);
        Some(number)
    }

    /// Like [`Replay::number_step`], but also accepts the steps that a join begins in one poll.
    pub(crate) fn number_joined_step(&mut self, name: &str) -> Option<u64> {
        match self.postgres.begun.get_mut(name) {
            Some(latest) if latest.has_fixed_place && latest.reveals == self.ops.reveals() => {
                latest.number += 1;
                Some(latest.number)
            }
            _ => self.number_step(name),
        }
    }

    /// Returns the key of a step. Databases store it, so the derivation must never change.
    ///
    /// The incarnation separates the uses of an id. The time and the token separate clusters, and survive a restore,
    /// unlike the cluster's id. The completion id would not do, because new code can add operations before a step that
    /// has committed but is not journaled.
    pub(crate) fn step_key(&self, name: &str, number: u64) -> [u8; 32] {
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

    /// Returns the position of the next step among all steps in Postgres, whatever their names.
    ///
    /// Returns `None` inside another step, because a replay skips that code.
    pub(crate) fn next_step_place(&mut self) -> Option<u32> {
        if self.is_in_step() {
            return None;
        }
        self.postgres.places += 1;
        Some(self.postgres.places)
    }

    pub(crate) fn knows_commits(&self) -> bool {
        self.postgres.knows_commits
    }

    pub(crate) fn note_known_commits(&mut self) {
        self.postgres.knows_commits = true;
    }

    /// Returns the keys of the steps that the code has begun.
    pub(crate) fn begun_step_keys(&self) -> impl Iterator<Item = [u8; 32]> {
        let begun = self.postgres.begun.iter();
        begun.flat_map(move |(name, latest)| (1..=latest.number).map(move |number| self.step_key(name, number)))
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
