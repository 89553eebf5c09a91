//! Finds and lists the rows that a user's index, constraint or trigger refuses.
//!
//! Each partition retries up to 250 rows at a time. Some refused deletions need a reset instead: those after 10,000
//! refusals in one batch, entries under a former `Postgres::name`, and entries whose object has no row and a key of 64
//! bytes or more.

use std::ops::Range;

use abide_engine::sink::{KeyDigest, RefusedRow, RowAddress, SinkBatch, key_digest};
use abide_model::collection::CollectionId;
use abide_model::id::PartitionId;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::batch::TypedParameter;
use crate::layout::ProjectionLayout;
use crate::quote::without_nul;

/// Rows in one retry.
const PAGE_ROWS_MAX: usize = 250;
/// The classes of SQLSTATE that concern the connection, the transaction or the server.
const SERVER_CLASSES: [&str; 10] = ["08", "25", "28", "3D", "40", "53", "55", "57", "58", "XX"];

/// Returns whether the values of a row may have caused the error of a write.
pub(crate) fn concerns_row(error: &DbError) -> bool {
    let lacks_right = error.routine() == Some("aclcheck_error");
    !lacks_right
        && error.position().is_none()
        && !SERVER_CLASSES.iter().any(|class| error.code().code().starts_with(class))
}

/// Describes an error without its message, which can quote values.
pub(crate) fn redact(error: &DbError) -> String {
    let code = error.code().code();
    let cause = match code.get(..2) {
        Some("22") => "an expression failed on a value",
        Some("23") => "a constraint is violated",
        Some("54") => "a value is too large",
        _ if *error.code() == SqlState::LOCK_NOT_AVAILABLE => "a lock timeout ended the write",
        _ => "Postgres refused the write",
    };
    // A trigger can put any text into this field.
    let name = error.constraint().filter(|_| error.where_().is_none());
    format!("{cause}{} (SQLSTATE {code})", name.map(|name| format!(" in `{name}`")).unwrap_or_default())
}

/// Halves the rows of a failed statement until it has found the refused ones.
pub(crate) struct RowBisection<'a> {
    client: &'a Client,
    pending: Vec<Range<usize>>,
    /// Without it, the rows of a failed statement count as refused together.
    pub(crate) splits: bool,
}

impl<'a> RowBisection<'a> {
    pub(crate) fn new(client: &'a Client, rows: usize) -> Self {
        Self { client, pending: Vec::from_iter((rows > 0).then_some(0..rows)), splits: true }
    }

    /// Returns the rows to write next.
    pub(crate) async fn begin(&mut self) -> Result<Option<Range<usize>>, Error> {
        if !self.pending.is_empty() {
            self.client.batch_execute("SAVEPOINT part").await?;
        }
        Ok(self.pending.pop())
    }

    /// Returns the cause if Postgres has refused `rows`, and the search does not halve them.
    pub(crate) async fn end(
        &mut self,
        rows: &Range<usize>,
        outcome: Result<(), Error>,
    ) -> Result<Option<String>, Error> {
        let Err(error) = outcome else { return self.client.batch_execute("RELEASE part").await.map(|()| None) };
        let Some(cause) = error.as_db_error().filter(|error| concerns_row(error)).map(redact) else {
            return Err(error);
        };
        self.client.batch_execute("ROLLBACK TO part; RELEASE part").await?;
        if rows.len() == 1 || !self.splits {
            return Ok(Some(cause));
        }
        let middle = rows.start.midpoint(rows.end);
        self.pending.extend([middle..rows.end, rows.start..middle]);
        Ok(None)
    }
}

pub(crate) fn of_object(key: &str, cause: String) -> RefusedRow {
    RefusedRow { address: RowAddress { key: key.to_owned(), collection: None, encoded_key: Vec::new().into() }, cause }
}

/// Removes the retried and erased rows of a batch from the list, and adds `refused`.
pub(crate) async fn record(
    client: &Client,
    ProjectionLayout { name, schema, .. }: &ProjectionLayout,
    batch: &SinkBatch,
    refused: &[RefusedRow],
) -> Result<(), Error> {
    let retried: Vec<_> = batch.retried.iter().map(address_hash).collect();
    for (column, hashes) in [("id", &retried), ("sha256(exact_key)", &batch.erased)] {
        if !hashes.is_empty() {
            let hashes: Vec<_> = hashes.iter().map(KeyDigest::as_slice).collect();
            let delete =
                format!("DELETE FROM {schema}.projection_refusals WHERE projection = $1 AND {column} = ANY ($2)");
            client.execute_typed(&delete, &[(name, Type::TEXT), (&hashes, Type::BYTEA_ARRAY)]).await?;
        }
    }
    let keys_fit = refused.iter().all(|row| row.address.key.is_ascii())
        || client.query_typed_one("SHOW server_encoding", &[]).await?.try_get::<_, &str>(0)? == "UTF8";
    for RefusedRow { address, cause } in refused {
        // The key itself may be the value that the database cannot store.
        let key = if keys_fit { without_nul(&address.key) } else { address.key.escape_default().to_string() };
        let insert = format!(
            "INSERT INTO {schema}.projection_refusals VALUES ($1, $2, $3, $4, $5, $6, $7, $8, now()) \
             ON CONFLICT DO NOTHING"
        );
        let parameters: &[TypedParameter<'_>] = &[
            (name, Type::TEXT),
            (&address_hash(address).to_vec(), Type::BYTEA),
            (&i64::from(batch.partition), Type::INT8),
            (&key, Type::TEXT),
            (&address.key.as_bytes(), Type::BYTEA),
            (&collection_text(address), Type::TEXT),
            (&&address.encoded_key[..], Type::BYTEA),
            (cause, Type::TEXT),
        ];
        client.execute_typed(&insert, parameters).await?;
    }
    Ok(())
}

pub(crate) async fn page(
    client: &Client,
    ProjectionLayout { name, schema, .. }: &ProjectionLayout,
    partition: PartitionId,
) -> Result<Vec<RefusedRow>, Error> {
    let list = format!(
        "SELECT * FROM {schema}.projection_refusals WHERE projection = $1 AND partition = $2 \
         ORDER BY tried_at LIMIT {PAGE_ROWS_MAX}"
    );
    let mut rows = Vec::new();
    for row in client.query_typed(&list, &[(name, Type::TEXT), (&i64::from(partition.0), Type::INT8)]).await? {
        let address = RowAddress {
            key: String::from_utf8_lossy(row.try_get("exact_key")?).into_owned(),
            collection: CollectionId::parse(row.try_get("collection")?),
            encoded_key: row.try_get::<_, Vec<u8>>("encoded_key")?.into(),
        };
        rows.push(RefusedRow { address, cause: row.try_get("cause")? });
    }
    Ok(rows)
}

fn collection_text(address: &RowAddress) -> String {
    address.collection.map(|id| id.to_string()).unwrap_or_default()
}

fn address_hash(address: &RowAddress) -> KeyDigest {
    key_digest(&serde_json::json!([address.key, collection_text(address), &address.encoded_key[..]]).to_string())
}
