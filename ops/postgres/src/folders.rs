//! The token of each data folder, which keeps the folder's copies from writing.

use abide_engine::sink::{FolderLineage, FolderTokens};
use tokio_postgres::Client;
use tokio_postgres::types::Type;

use crate::batch::TypedParameter;
use crate::error::PostgresError;
use crate::layout::ProjectionLayout;

pub(crate) async fn admit(
    client: &Client,
    ProjectionLayout { name, schema, .. }: &ProjectionLayout,
    lineage: &FolderLineage,
) -> Result<(), PostgresError> {
    let FolderLineage { folder, token, .. } = lineage;
    // An idle projection must not write.
    let find = format!("SELECT 1 FROM {schema}.projection_folders WHERE (projection, folder, token) = ($1, $2, $3)");
    let row: [TypedParameter<'_>; 3] = [(name, Type::TEXT), (folder, Type::TEXT), (token, Type::INT8)];
    if client.query_typed_opt(&find, &row).await?.is_some() {
        return Ok(());
    }
    let upsert = format!(
        "INSERT INTO {schema}.projection_folders AS stored VALUES ($1, $2, $3) \
         ON CONFLICT (projection, folder) DO UPDATE SET token = $3 WHERE stored.token = ANY ($4)"
    );
    let tokens = lineage.tokens();
    let mut parameters = row.to_vec();
    parameters.push((&tokens, Type::INT8_ARRAY));
    if client.execute_typed(&upsert, &parameters).await? == 1 { Ok(()) } else { Err(PostgresError::Copied) }
}

pub(crate) async fn replace(
    client: &Client,
    ProjectionLayout { name, schema, .. }: &ProjectionLayout,
    tokens: &FolderTokens,
) -> Result<(), PostgresError> {
    let delete = format!("DELETE FROM {schema}.projection_folders WHERE projection = $1");
    client.execute_typed(&delete, &[(name, Type::TEXT)]).await?;
    let upsert = format!(
        "INSERT INTO {schema}.projection_folders VALUES ($1, $2, $3) \
         ON CONFLICT (projection, folder) DO UPDATE SET token = $3"
    );
    for (folder, token) in tokens {
        client.execute_typed(&upsert, &[(name, Type::TEXT), (folder, Type::TEXT), (token, Type::INT8)]).await?;
    }
    Ok(())
}
