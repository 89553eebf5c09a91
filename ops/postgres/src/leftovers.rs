//! Records that the tables may keep deleted rows which no retry can find. Only the sweep after a reset removes them.
//!
//! Row-level security is one cause, because a deletion skips hidden rows without an error.

use abide_engine::sink::SinkBatch;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::layout::ProjectionLayout;

/// Only a policy without a condition proves that the role sees all rows. Role 0 is `PUBLIC`.
const FILTERED_TABLE: &str = "SELECT name FROM unnest($1) name WHERE row_security_active(name) AND (\
    SELECT bool_and(polpermissive) AND bool_or(polcmd = '*' AND pg_get_expr(polqual, polrelid) = 'true') \
    FROM pg_policy WHERE polrelid = to_regclass(name) AND polcmd IN ('*', 'r', 'd') \
    AND EXISTS (SELECT FROM unnest(polroles) r WHERE r = 0 OR pg_has_role(r, 'USAGE'))) IS NOT TRUE LIMIT 1";

/// Describes a table whose policies may keep rows that `batch` deletes.
pub(crate) async fn of_policies(
    client: &Client,
    layout: &ProjectionLayout,
    batch: &SinkBatch,
) -> Result<Option<String>, Error> {
    let deletes = !batch.removed.is_empty()
        || !batch.erased.is_empty()
        || !batch.truncated.is_empty()
        || batch.sweep.is_some()
        || batch.entries.iter().any(|entry| entry.value.is_none());
    if !deletes {
        return Ok(None);
    }
    let tables = vec![layout.qualify(&layout.objects), layout.qualify(&layout.entries)];
    let row = client.query_typed_opt(FILTERED_TABLE, &[(&tables, Type::TEXT_ARRAY)]).await?;
    let describe = |table: &str| {
        format!(
            "row-level security may keep deleted or erased rows in {table}, unless the node's role has a policy \
             `USING (true)`"
        )
    };
    row.map(|row| row.try_get("name").map(describe)).transpose()
}

pub(crate) async fn record(client: &Client, layout: &ProjectionLayout, cause: &str) -> Result<(), Error> {
    let insert = format!("INSERT INTO {}.projection_leftovers VALUES ($1, $2) ON CONFLICT DO NOTHING", layout.schema);
    if client.execute_typed(&insert, &[(&layout.name, Type::TEXT), (&cause, Type::TEXT)]).await? > 0 {
        tracing::warn!(service = layout.service, cause, "a projection needs a reset");
    }
    Ok(())
}

/// Returns the first cause since the last reset.
pub(crate) async fn read(client: &Client, layout: &ProjectionLayout) -> Result<Option<String>, Error> {
    let find = format!("SELECT cause FROM {}.projection_leftovers WHERE projection = $1", layout.schema);
    client.query_typed_opt(&find, &[(&layout.name, Type::TEXT)]).await?.map(|row| row.try_get("cause")).transpose()
}
