//! The orders that operators send to invocations.

use std::fmt;
use std::str::FromStr;

use crate::UnknownWord;

/// The kind of an order. Its parameters travel in the query or in a [`crate::Batch`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvocationOrder {
    /// Stops an invocation and lets its compensation run.
    Cancel,
    /// Ends an invocation and its callees without compensation.
    Kill,
    Pause,
    Resume,
    Reschedule,
    /// Runs a completed invocation again under a new id.
    Restart,
    /// Deletes the result and the journal.
    Purge,
    PurgeJournal,
}

impl InvocationOrder {
    pub const ALL: [Self; 8] = [
        Self::Cancel,
        Self::Kill,
        Self::Pause,
        Self::Resume,
        Self::Reschedule,
        Self::Restart,
        Self::Purge,
        Self::PurgeJournal,
    ];

    /// Returns the name used in paths, forms and commands.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Cancel => "cancel",
            Self::Kill => "kill",
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Reschedule => "reschedule",
            Self::Restart => "restart-as-new",
            Self::Purge => "purge",
            Self::PurgeJournal => "purge-journal",
        }
    }

    /// Returns whether the order applies to completed invocations instead of unfinished ones.
    #[must_use]
    pub const fn is_for_completed(self) -> bool {
        matches!(self, Self::Restart | Self::Purge | Self::PurgeJournal)
    }
}

impl fmt::Display for InvocationOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.word())
    }
}

impl FromStr for InvocationOrder {
    type Err = UnknownWord;

    fn from_str(text: &str) -> Result<Self, UnknownWord> {
        Self::ALL.into_iter().find(|order| order.word() == text).ok_or_else(|| UnknownWord::Order(text.to_owned()))
    }
}
