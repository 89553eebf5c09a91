//! Decides whether the committed history explains the answer of a query.
//!
//! A *moment* of a partition is the number of its changes of tickets. A query reads each partition at one moment.

use std::collections::BTreeMap;
use std::ops::Bound;

use abide_model::id::{PartitionId, PartitionKey};
use abide_model::index::IndexQuery;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::ticket::{TicketStage, TicketValues};
use crate::model::{Model, PartitionModel};

/// Selects an index and the value of its first field.
#[derive(Clone, Debug)]
pub(super) enum TicketGroup {
    Stage(TicketStage),
    Owner(Option<String>),
}

#[derive(Clone, Debug)]
pub(super) struct TicketQuery {
    pub(super) group: TicketGroup,
    pub(super) least_rank: Option<i64>,
    pub(super) is_descending: bool,
    pub(super) is_count: bool,
    pub(super) limit: u32,
    pub(super) after: Option<PageEnd>,
}

#[derive(Clone, Debug)]
pub(super) struct PageEnd {
    cursor: String,
    last: TicketHit,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(untagged)]
pub(super) enum TicketAnswer {
    Page { hits: Vec<TicketHit>, next: Option<String> },
    Count { count: usize, exact: bool },
}

#[derive(Clone, Debug, Deserialize)]
pub(super) struct TicketHit {
    key: String,
    values: (Value, i64),
}

/// Tickets sort by these fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TicketPosition<'a> {
    rank: i64,
    key: &'a str,
}

/// The ranks of tickets, by key.
type TicketRanks<'a> = BTreeMap<&'a str, i64>;

/// Returns the current moment of each partition.
pub(super) fn moments(model: &Model) -> Vec<usize> {
    model.parts.iter().map(|part| part.ticket_changes.len()).collect()
}

impl TicketHit {
    fn position(&self) -> TicketPosition<'_> {
        TicketPosition { rank: self.values.1, key: &self.key }
    }
}

impl TicketAnswer {
    /// Returns `None` unless another page follows.
    pub(super) fn page_end(&self) -> Option<PageEnd> {
        let Self::Page { hits, next } = self else { return None };
        Some(PageEnd { cursor: next.clone()?, last: hits.last()?.clone() })
    }
}

impl TicketGroup {
    fn value(&self) -> Value {
        match self {
            Self::Stage(stage) => json!(stage),
            Self::Owner(owner) => json!(owner),
        }
    }

    fn contains(&self, values: &TicketValues) -> bool {
        match self {
            Self::Stage(stage) => values.stage == *stage,
            Self::Owner(owner) => values.owner == *owner,
        }
    }
}

impl TicketQuery {
    pub(super) fn request(&self) -> IndexQuery {
        let index = match self.group {
            TicketGroup::Stage(_) => "by_stage",
            TicketGroup::Owner(_) => "by_owner",
        };
        let mut query = IndexQuery::new("Ticket", index);
        query.equal.push(self.group.value().to_string());
        query.from = self.least_rank.map_or(Bound::Unbounded, |rank| Bound::Included(rank.to_string()));
        query.is_descending = self.is_descending;
        query.is_count = self.is_count;
        query.limit = Some(self.limit);
        query.after = self.after.as_ref().map(|end| end.cursor.clone());
        query
    }

    /// Returns values that put a ticket at the start of the first page.
    pub(super) fn first_values(&self) -> TicketValues {
        let rank = if self.is_descending { i64::MAX } else { self.least_rank.unwrap_or(i64::MIN) };
        match self.group.clone() {
            TicketGroup::Stage(stage) => TicketValues { stage, rank, ..TicketValues::default() },
            TicketGroup::Owner(owner) => TicketValues { owner, rank, ..TicketValues::default() },
        }
    }

    /// Returns whether moments from `earliest` on explain `answer`. A page advances `earliest` to the first such ones.
    pub(super) fn explains(&self, answer: &TicketAnswer, model: &Model, earliest: &mut [usize]) -> bool {
        match answer {
            TicketAnswer::Count { count, exact } => {
                self.is_count && *exact && self.allows_count(*count, model, earliest)
            }
            TicketAnswer::Page { hits, next } => {
                let limit = self.limit as usize;
                let has_size = if next.is_some() { hits.len() == limit } else { hits.len() <= limit };
                let is_sorted = hits.is_sorted_by(|left, right| self.precedes(left.position(), right.position()));
                let is_in_group = hits.iter().all(|hit| hit.values.0 == self.group.value());
                let end = hits.last().filter(|_| next.is_some()).map(TicketHit::position);
                !self.is_count && has_size && is_sorted && is_in_group && self.allows_hits(hits, end, model, earliest)
            }
        }
    }

    fn allows_count(&self, count: usize, model: &Model, earliest: &[usize]) -> bool {
        let mut least = 0;
        let mut most = 0;
        for (part, earliest) in model.parts.iter().zip(earliest) {
            let counts = self.at_each_moment(part, *earliest, None, |matches| matches.len());
            least += counts.iter().min().unwrap_or(&0);
            most += counts.iter().max().unwrap_or(&0);
        }
        (least..=most).contains(&count)
    }

    fn allows_hits(
        &self,
        hits: &[TicketHit],
        end: Option<TicketPosition<'_>>,
        model: &Model,
        earliest: &mut [usize],
    ) -> bool {
        let mut shown = vec![TicketRanks::new(); model.parts.len()];
        for TicketPosition { rank, key } in hits.iter().map(TicketHit::position) {
            let partition = PartitionId::of(PartitionKey::of(key), model.parts.len() as u32);
            if shown[partition.0 as usize].insert(key, rank).is_some() {
                return false;
            }
        }
        for ((part, shown), earliest) in model.parts.iter().zip(&shown).zip(earliest) {
            let fits = self.at_each_moment(part, *earliest, end, |matches| matches == shown);
            let Some(skipped) = fits.iter().position(|fits| *fits) else { return false };
            *earliest += skipped;
        }
        true
    }

    /// Evaluates the matching tickets up to `end`, at each moment from `earliest` until now.
    fn at_each_moment<T>(
        &self,
        part: &PartitionModel,
        earliest: usize,
        end: Option<TicketPosition<'_>>,
        evaluate: impl Fn(&TicketRanks<'_>) -> T,
    ) -> Vec<T> {
        let mut matches = TicketRanks::new();
        let mut results = Vec::new();
        for (moment, change) in part.ticket_changes.iter().enumerate() {
            if moment >= earliest {
                results.push(evaluate(&matches));
            }
            let key = change.key.as_str();
            match change.values.as_ref().filter(|values| self.selects(key, values, end)) {
                Some(values) => matches.insert(key, values.rank),
                None => matches.remove(key),
            };
        }
        results.push(evaluate(&matches));
        results
    }

    fn selects(&self, key: &str, values: &TicketValues, end: Option<TicketPosition<'_>>) -> bool {
        let position = TicketPosition { rank: values.rank, key };
        self.group.contains(values)
            && self.least_rank.is_none_or(|least| least <= values.rank)
            && self.after.as_ref().is_none_or(|after| self.precedes(after.last.position(), position))
            && end.is_none_or(|end| !self.precedes(end, position))
    }

    fn precedes(&self, left: TicketPosition<'_>, right: TicketPosition<'_>) -> bool {
        if self.is_descending { left > right } else { left < right }
    }
}
