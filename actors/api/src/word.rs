//! The error for a word that names no variant.

use crate::{InvocationOrder, Sort};

/// A text that is not one of the expected words.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnknownWord {
    #[error("{0:?} is not a role; use view, read, invoke, operate or admin")]
    Role(String),
    #[error("unknown sort order '{0:.64}'; expected one of {all}", all = Sort::ALL.map(Sort::word).join(", "))]
    Sort(String),
    #[error(
        "unknown order '{0:.64}'; expected one of {all}",
        all = InvocationOrder::ALL.map(InvocationOrder::word).join(", ")
    )]
    Order(String),
}
