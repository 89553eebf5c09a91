//! The records that a flow keeps of the errors that it has decoded.
//!
//! Calls are in a layer below the replay, so they see it only as an [`ErrorJournal`].

use abide_model::protocol::Failure;
use serde::{Deserialize, Serialize};

use super::{StoredError, Terminal};

/// The way in which a flow's code decodes an error.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorReading {
    /// A call, a step or an attach returns the error with its type.
    Operation,
    /// The code tests an untyped error for the type of this name. It may try several types.
    Test(&'static str),
    /// `?` converts the error of a transaction or an attach into the flow's own type.
    Conversion,
}

/// The outcome of the first decoding. Journals store its JSON.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FirstDecoding {
    /// The flow has received a failure without a type.
    Failed,
    /// The flow has received the error. The exact form, if it has one, keeps a later variant from matching instead.
    Decoded(Option<String>),
}

/// The journal's knowledge of one decoding.
pub(crate) struct ErrorRecord {
    /// The completion id of the operation that has failed.
    pub(crate) completion: u32,
    /// The name of the journal entry.
    pub(crate) name: String,
    pub(crate) first: Option<FirstDecoding>,
    /// Whether the journal has commands that the code has not issued yet.
    pub(crate) is_replaying: bool,
}

/// The part of a replay that decoders of errors use.
pub(crate) trait ErrorJournal {
    /// Returns `None` if no operation of this flow has failed with `error`.
    fn recall(&self, error: StoredError<'_>, reading: ErrorReading) -> Option<ErrorRecord>;

    /// Journals the outcome of a decoding that has no record yet.
    fn record(&self, record: ErrorRecord, outcome: &FirstDecoding);

    /// Fails the attempt with a journal mismatch, because the error of `record` has stopped decoding.
    fn refuse(&self, record: &ErrorRecord, type_name: &str, reason: &str);

    /// Returns the failure that an attach has delivered as `terminal`, or with `includes_steps` also a step.
    fn untyped_failure(&self, terminal: &Terminal, includes_steps: bool) -> Option<Failure>;

    /// Forgets the result of [`ErrorJournal::untyped_failure`], because the flow has decoded it.
    fn forget(&self, terminal: &Terminal);
}
