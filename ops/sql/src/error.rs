//! Errors of queries.

use datafusion::arrow::error::ArrowError;
use datafusion::error::DataFusionError;

/// Longest message from DataFusion, in bytes. Its messages may quote values.
const MESSAGE_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct SqlError {
    pub kind: SqlErrorKind,
    pub message: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SqlErrorKind {
    /// The text is not one read-only statement.
    Invalid,
    /// The caller may not read a table or column.
    Forbidden,
    /// The query exceeds the limit that the message names.
    Limit,
    /// The node runs too many queries.
    Busy,
    /// A table cannot be read at the moment.
    Unavailable,
    /// Planning or execution failed, for example because of an unknown column.
    Failed,
    /// No more rows are needed.
    Cancelled,
}

impl SqlErrorKind {
    pub fn because(self, message: impl ToString) -> SqlError {
        SqlError { kind: self, message: message.to_string() }
    }
}

impl SqlError {
    pub(crate) fn cancelled() -> Self {
        SqlErrorKind::Cancelled.because("the query was cancelled")
    }

    pub(crate) fn out_of_memory() -> Self {
        SqlErrorKind::Limit
            .because("the query needs more memory than `sql.memory_bytes` allows; select fewer or smaller values")
    }
}

impl From<SqlError> for DataFusionError {
    fn from(error: SqlError) -> Self {
        Self::External(Box::new(error))
    }
}

impl From<DataFusionError> for SqlError {
    fn from(error: DataFusionError) -> Self {
        let root = error.find_root();
        let (kind, message) = match root {
            DataFusionError::External(cause) => match cause.downcast_ref::<Self>() {
                Some(own) => return own.clone(),
                None => (SqlErrorKind::Failed, cause.to_string()),
            },
            DataFusionError::ResourcesExhausted(_) => return Self::out_of_memory(),
            DataFusionError::SQL(cause, _) => (SqlErrorKind::Invalid, cause.to_string()),
            _ => (SqlErrorKind::Failed, root.to_string()),
        };
        kind.because(&message[..message.floor_char_boundary(MESSAGE_BYTES_MAX)])
    }
}

impl From<ArrowError> for SqlError {
    fn from(error: ArrowError) -> Self {
        DataFusionError::from(error).into()
    }
}
