//! Errors of projections. Their texts contain no passwords, keys or state.

use abide_engine::sink::SinkError;
use abide_model::causes::with_causes;
use tokio_postgres::error::{DbError, SqlState};

use crate::connection::{CertificateFileError, ConnectionStringError};
use crate::quote::IDENTIFIER_BYTES_MAX;

/// A projection that prevents the node's start.
#[derive(Debug, thiserror::Error)]
#[error("cannot project `{service}`: {cause}")]
pub struct InvalidProjection {
    pub(crate) service: String,
    pub(crate) cause: ProjectionMistake,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ProjectionMistake {
    #[error("the environment variable `{0}` is not set")]
    MissingVariable(String),
    #[error("`Postgres::from_env` takes the name of a variable; pass a connection string to `Postgres::new`")]
    NotAVariable,
    #[error("the connection string {0}")]
    ConnectionString(#[from] ConnectionStringError),
    #[error(transparent)]
    Certificate(#[from] CertificateFileError),
    #[error("the type is not bound; add it with `bind`")]
    Unbound,
    #[error("only objects and workflows have state")]
    Stateless,
    #[error("it has no column `{0}`; pass the stored name of a field, with `.entry_key` or `.value` for a collection")]
    UnknownColumn(String),
    #[error("it is projected twice")]
    Repeated,
    #[error(
        "two fields need the column `{0}`, because Postgres keeps {IDENTIFIER_BYTES_MAX} bytes of a name; rename one"
    )]
    ColumnCollision(String),
    #[error(
        "two tables or views need the name `{0}`, of which Postgres keeps {IDENTIFIER_BYTES_MAX} bytes; choose \
         another name with `Postgres::name`"
    )]
    RelationCollision(String),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum PostgresError {
    #[error("{}", describe(.0))]
    Driver(#[from] tokio_postgres::Error),
    #[error(transparent)]
    Certificate(#[from] CertificateFileError),
    /// The cause for each address.
    #[error("{}", .0.join("; "))]
    Unreachable(Vec<String>),
    #[error("{0} already exists and is not part of this projection; rename it, or change `postgres.schema`")]
    Occupied(String),
    #[error("a column of {view} has a new type, so the view must be created again: {}", describe(cause))]
    ViewInUse { view: String, cause: tokio_postgres::Error },
    #[error("a running query holds {0}, so the view is updated later; rows are still copied")]
    ViewBusy(String),
    #[error("the database has the encoding {0}; create one with `ENCODING 'UTF8'`")]
    Encoding(String),
    #[error("{0}")]
    Redacted(String),
    #[error("a table of the projection was dropped; the next try creates it again")]
    Removed,
    #[error("the tables belong to {owner}")]
    Foreign { owner: String },
    #[error("the tables belong to another copy of the data folder")]
    Copied,
}

impl PostgresError {
    pub(crate) fn db_error(&self) -> Option<&DbError> {
        match self {
            Self::Driver(cause) | Self::ViewInUse { cause, .. } => cause.as_db_error(),
            _ => None,
        }
    }
}

impl From<PostgresError> for SinkError {
    fn from(error: PostgresError) -> Self {
        match error {
            PostgresError::Foreign { owner } => Self::Foreign { owner },
            PostgresError::Copied => Self::Copied,
            other => Self::Failed(other.to_string()),
        }
    }
}

fn describe(error: &tokio_postgres::Error) -> String {
    let Some(refusal) = error.as_db_error() else { return with_causes(error) };
    // The details of other errors quote rows.
    let detail = refusal.detail().filter(|_| *refusal.code() == SqlState::DEPENDENT_OBJECTS_STILL_EXIST);
    let detail = detail.map(|detail| format!(": {}", detail.replace('\n', "; "))).unwrap_or_default();
    format!("{}{detail} (SQLSTATE {})", refusal.message(), refusal.code().code())
}
