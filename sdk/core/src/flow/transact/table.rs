//! Access to the table of results, in a way that works behind PgBouncer in transaction mode.

use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use sqlx::{PgPool, Postgres};

use super::session;

const UNDEFINED_TABLE: &str = "42P01";

/// Returns an unnamed statement. It must run in a transaction, because sqlx prepares it in a round trip of its own.
pub(super) fn statement<'a>(sql: &'static str) -> Query<'a, Postgres, PgArguments> {
    sqlx::query(sql).persistent(false)
}

pub(super) fn is_missing(error: &sqlx::Error) -> bool {
    error.as_database_error().and_then(|error| error.code()).is_some_and(|code| code == UNDEFINED_TABLE)
}

/// Creates the table, unless another step has done so meanwhile.
pub(super) async fn create(pool: &PgPool) -> sqlx::Result<()> {
    let mut tx = session::begin_own(pool).await?;
    // Concurrent creations fail on the catalog's unique indexes, even with `IF NOT EXISTS`.
    statement("SELECT pg_advisory_xact_lock(hashtext('abide_steps'))").execute(&mut *tx).await?;
    let existing = statement("SELECT 1 FROM pg_tables WHERE schemaname = 'abide_steps' AND tablename = 'results'");
    if existing.fetch_optional(&mut *tx).await?.is_none() {
        let (schema, table) = include_str!("table.sql").split_once('\n').expect("the first line creates the schema");
        // Even `IF NOT EXISTS` needs a right that the owner of the schema may lack.
        let existing = statement("SELECT 1 FROM pg_namespace WHERE nspname = 'abide_steps'");
        if existing.fetch_optional(&mut *tx).await?.is_none() {
            sqlx::raw_sql(schema).execute(&mut *tx).await?;
        }
        sqlx::raw_sql(table).execute(&mut *tx).await?;
    }
    tx.commit().await
}
