//! Finds row-level security that may hide rows from the node. Postgres skips such rows in a deletion, without an error.

use abide_engine::sink::SinkBatch;
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Error};

use crate::layout::ProjectionLayout;

/// Only a policy without a condition proves that the role sees all rows. Role 0 is `PUBLIC`.
const FILTERED_TABLE: &str = "SELECT name FROM unnest($1) name WHERE row_security_active(name) AND (\
    SELECT bool_and(polpermissive) AND bool_or(polcmd = '*' AND pg_get_expr(polqual, polrelid) = 'true') \
    FROM pg_policy WHERE polrelid = to_regclass(name) AND polcmd IN ('*', 'r', 'd') \
    AND EXISTS (SELECT FROM unnest(polroles) r WHERE r = 0 OR pg_has_role(r, 'USAGE'))) IS NOT TRUE LIMIT 1";

/// Returns a table that may keep rows which `batch` deletes.
pub(crate) async fn filtered_table(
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
    row.map(|row| row.try_get("name")).transpose()
}
