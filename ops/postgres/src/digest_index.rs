//! The index that finds the rows of an erased key.
//!
//! Digests have a random order, so the index makes each insert touch another page. A table therefore gets it only at
//! the first erasure.

use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::connection::PostgresPool;
use crate::error::PostgresError;

/// Uses a transaction of its own, because two batches that both wait for the table's lock would deadlock.
pub(crate) async fn ensure(pool: &PostgresPool, table: &str) -> Result<(), PostgresError> {
    let transaction = pool.begin().await?;
    let client = transaction.client();
    if !exists(client, table).await? {
        client.batch_execute(&format!("LOCK {table} IN SHARE ROW EXCLUSIVE MODE")).await?;
        // Another partition may have held the lock.
        if !exists(client, table).await? {
            client.batch_execute("SET LOCAL statement_timeout = 0").await?;
            // The engine drops a long call. Postgres still runs the whole message, so a later try finds the index.
            client.batch_execute(&format!("CREATE INDEX ON {table} (digest); COMMIT AND CHAIN")).await?;
        }
    }
    transaction.commit().await
}

async fn exists(client: &Client, table: &str) -> Result<bool, PostgresError> {
    let find = "SELECT 1 FROM pg_index JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0] \
                WHERE indrelid = to_regclass($1) AND attname = 'digest' AND indisvalid AND indpred IS NULL";
    Ok(!client.query_typed(find, &[(&table, Type::TEXT)]).await?.is_empty())
}
