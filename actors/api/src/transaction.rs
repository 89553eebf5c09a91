//! The parts of transactions, and an operator's decision about a prepared turn.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Content;

/// The transaction that an invocation or a dead letter belongs to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TransactionSummary {
    /// The id of the part that runs first. It has the result, and lists all parts.
    pub id: String,
    /// This part and the later ones, in the order in which they run.
    pub parts: Vec<PartSummary>,
}

/// One turn of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartSummary {
    /// The place in the caller's list, from 0.
    pub position: u32,
    /// `Service/key/handler`.
    pub target: String,
    /// The invocation id. A later part exists only from its predecessor's turn to its own end.
    pub invocation_id: String,
    /// The argument. Only the details of unfinished invocations and of dead letters have it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub input: Option<Content>,
}

/// The end of a prepared turn whose response is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PreparedDecision {
    Commit,
    Abort,
}

impl PreparedDecision {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Commit => "commit",
            Self::Abort => "abort",
        }
    }
}

impl fmt::Display for PreparedDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

/// A word that names no [`PreparedDecision`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`decision` must be commit or abort, not '{0:.64}'")]
pub struct UnknownDecision(String);

impl FromStr for PreparedDecision {
    type Err = UnknownDecision;

    fn from_str(text: &str) -> Result<Self, UnknownDecision> {
        let known = [Self::Commit, Self::Abort].into_iter().find(|decision| decision.word() == text);
        known.ok_or_else(|| UnknownDecision(text.to_owned()))
    }
}
