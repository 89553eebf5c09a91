//! The indexes that a program declares.

use abide_model::index::{IndexDefinition, InvalidDefinition};

use super::request::IndexRequest;
use super::value::UnfitValue;

/// The indexes of one type.
pub type IndexDeclarations = Result<Vec<IndexDeclaration>, UnfitIndex>;

/// An index of the program, with its rules of access.
#[derive(Clone, Debug)]
pub struct IndexDeclaration {
    /// The part that partitions store.
    pub definition: IndexDefinition,
    /// Whether the ingress serves the index.
    pub is_public: bool,
    /// The role or claim that an outside caller needs.
    pub require: Option<&'static str>,
    /// Decides on each query from outside.
    pub authorize: Option<fn(&IndexRequest<'_>) -> bool>,
}

/// The reason why a type's indexes cannot be declared.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum UnfitIndex {
    #[error("an empty state does not load, so the defaults of its fields are unknown: {0}")]
    EmptyState(String),
    #[error("field `{field}`: {reason}")]
    Value { field: &'static str, reason: UnfitValue },
    #[error(
        "the default of the field `{0}` changes between two loads: make it constant, and set the field in a handler"
    )]
    ChangingDefault(&'static str),
    #[error("index `{index}`: {reason}")]
    Definition { index: &'static str, reason: InvalidDefinition },
}
