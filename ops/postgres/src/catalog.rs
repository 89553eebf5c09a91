//! Creates tables and views, and records the cluster that may write to them.

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use crate::error::PostgresError;
use crate::fields::PostgresType;
use crate::layout::ProjectionLayout;
use crate::quote::SqlName;
use crate::view::{ExistingColumn, TypedView};

/// The advisory lock that serializes changes of the schema. Its bytes spell `abide`.
const SCHEMA_LOCK: i64 = 0x61_62_69_64_65;

/// A table for all projections in a schema.
pub(crate) struct SharedTable {
    pub(crate) name: &'static str,
    columns: &'static str,
}

/// `relations` lists the tables and views that projections created, including itself. No other one is ever changed.
pub(crate) const SHARED_TABLES: [SharedTable; 3] = [
    SharedTable {
        name: "relations",
        columns: "name text PRIMARY KEY, service text NOT NULL, definition text NOT NULL",
    },
    SharedTable { name: "projections", columns: "projection text PRIMARY KEY, owner text NOT NULL" },
    SharedTable {
        name: "positions",
        columns: "projection text, partition bigint, owner text NOT NULL, position text NOT NULL, \
                  PRIMARY KEY (projection, partition)",
    },
];
/// The service of the shared tables in `relations`.
const NO_SERVICE: &str = "";

/// The primary keys use the key's SHA-256, because a B-tree cannot hold the longest keys.
const OBJECT_COLUMNS: &str =
    "hash bigint NOT NULL, pass bigint NOT NULL, digest bytea PRIMARY KEY, key text NOT NULL, state jsonb NOT NULL";
const ENTRY_COLUMNS: &str = "hash bigint NOT NULL, pass bigint NOT NULL, digest bytea, collection text COLLATE \"C\", \
                             encoded_key bytea, entry_key jsonb NOT NULL, value jsonb NOT NULL, \
                             PRIMARY KEY (digest, collection, encoded_key)";

/// Changes the schema of one projection inside a transaction.
pub(crate) struct SchemaEditor<'a> {
    client: &'a Client,
    layout: &'a ProjectionLayout,
}

impl<'a> SchemaEditor<'a> {
    /// Takes the lock, and creates the schema and the shared tables if they are missing.
    pub(crate) async fn open(client: &'a Client, layout: &'a ProjectionLayout) -> Result<Self, PostgresError> {
        client.batch_execute(&format!("SELECT pg_advisory_xact_lock({SCHEMA_LOCK})")).await?;
        // `IF NOT EXISTS` would need the right to create schemas even if this one exists.
        let find = "SELECT 1 FROM pg_namespace WHERE nspname = $1";
        if client.query_typed(find, &[(&layout.schema.unquoted(), Type::TEXT)]).await?.is_empty() {
            client.batch_execute(&format!("CREATE SCHEMA {}", layout.schema)).await?;
        }
        let editor = Self { client, layout };
        for table in &SHARED_TABLES {
            editor.ensure_table(&SqlName::new(table.name), NO_SERVICE, table.columns).await?;
        }
        Ok(editor)
    }

    /// Creates the missing tables and updates the views, unless another cluster owns the projection.
    pub(crate) async fn prepare(&self, origin: &str) -> Result<(), PostgresError> {
        let ProjectionLayout { service, name, schema, objects, entries, views } = self.layout;
        let find = format!("SELECT owner FROM {schema}.projections WHERE projection = $1");
        let row = self.client.query_typed_opt(&find, &[(name, Type::TEXT)]).await?;
        let owner: Option<String> = row.map(|row| row.try_get("owner")).transpose()?;
        if let Some(owner) = owner.clone().filter(|owner| owner != origin) {
            return Err(PostgresError::Foreign { owner });
        }
        let lacked_objects = self.ensure_table(objects, service, OBJECT_COLUMNS).await?;
        let lacked_entries = self.ensure_table(entries, service, ENTRY_COLUMNS).await?;
        if owner.is_none() || lacked_objects || lacked_entries {
            self.reset(origin).await?;
        }
        for view in views {
            self.ensure_view(view).await?;
        }
        Ok(())
    }

    /// Makes `origin` the owner, and removes the positions.
    pub(crate) async fn reset(&self, origin: &str) -> Result<(), PostgresError> {
        let ProjectionLayout { service, name, schema, objects, .. } = self.layout;
        // Another service can have the same name in snake case.
        self.definition(objects, service).await?;
        // This waits for the batches that insert a first position, so the next statement sees their rows.
        let claim = format!(
            "INSERT INTO {schema}.projections VALUES ($1, $2) ON CONFLICT (projection) DO UPDATE SET owner = $2"
        );
        self.client.execute_typed(&claim, &[(name, Type::TEXT), (&origin, Type::TEXT)]).await?;
        let forget = format!("DELETE FROM {schema}.positions WHERE projection = $1");
        self.client.execute_typed(&forget, &[(name, Type::TEXT)]).await?;
        Ok(())
    }

    /// Returns whether the table was missing.
    async fn ensure_table(&self, table: &SqlName, service: &str, columns: &str) -> Result<bool, PostgresError> {
        let is_missing = self.definition(table, service).await?.is_none();
        if is_missing {
            self.client.batch_execute(&format!("CREATE TABLE {} ({columns})", self.layout.qualify(table))).await?;
            self.record(table, service, columns).await?;
        }
        Ok(is_missing)
    }

    async fn ensure_view(&self, view: &TypedView) -> Result<(), PostgresError> {
        let name = self.layout.qualify(&view.name);
        let recorded = self.definition(&view.name, &self.layout.service).await?;
        let query = view.query(&self.columns(&name).await?);
        // Replacing a view waits for all queries that read it.
        if recorded.as_ref() == Some(&query.text) {
            return Ok(());
        }
        let mut statements = vec![format!("CREATE OR REPLACE VIEW {name} AS {}", query.text)];
        if !query.only_appends {
            statements.extend(self.grants(&name).await?);
            let dropped = self.client.batch_execute(&format!("DROP VIEW {name}")).await;
            dropped.map_err(|cause| PostgresError::ViewInUse { view: name, cause })?;
        }
        self.client.batch_execute(&statements.join("; ")).await?;
        self.record(&view.name, &self.layout.service, &query.text).await
    }

    /// Returns the recorded definition if the relation exists. Fails if it was not created for `service`.
    async fn definition(&self, relation: &SqlName, service: &str) -> Result<Option<String>, PostgresError> {
        let schema = &self.layout.schema;
        let name = relation.unquoted();
        // `to_regclass` reads a cache, which may predate the wait for the lock.
        let find = "SELECT 1 FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace \
                    WHERE nspname = $1 AND relname = $2";
        if self.client.query_typed(find, &[(&schema.unquoted(), Type::TEXT), (&name, Type::TEXT)]).await?.is_empty() {
            return Ok(None);
        }
        let find = format!("SELECT definition FROM {schema}.relations WHERE name = $1 AND service = $2");
        match self.client.query_typed_opt(&find, &[(&name, Type::TEXT), (&service, Type::TEXT)]).await {
            Ok(Some(row)) => Ok(Some(row.try_get("definition")?)),
            Err(error) if error.code() != Some(&SqlState::UNDEFINED_COLUMN) => Err(error.into()),
            _ => Err(PostgresError::Occupied(self.layout.qualify(relation))),
        }
    }

    async fn record(&self, relation: &SqlName, service: &str, definition: &str) -> Result<(), PostgresError> {
        let upsert = format!(
            "INSERT INTO {}.relations VALUES ($1, $2, $3) \
             ON CONFLICT (name) DO UPDATE SET service = $2, definition = $3",
            self.layout.schema
        );
        let name = relation.unquoted();
        self.client
            .execute_typed(&upsert, &[(&name, Type::TEXT), (&service, Type::TEXT), (&definition, Type::TEXT)])
            .await?;
        Ok(())
    }

    async fn columns(&self, view: &str) -> Result<Vec<ExistingColumn>, PostgresError> {
        let list = "SELECT attname::text, format_type(atttypid, NULL) FROM pg_attribute \
                    WHERE attrelid = to_regclass($1) AND attnum > 0 ORDER BY attnum";
        let mut columns = Vec::new();
        for row in self.client.query_typed(list, &[(&view, Type::TEXT)]).await? {
            let name = SqlName::new(row.try_get("attname")?);
            columns.push(ExistingColumn { name, kind: PostgresType::named(row.try_get("format_type")?) });
        }
        Ok(columns)
    }

    /// Returns the statements that restore the rights to read `view`.
    async fn grants(&self, view: &str) -> Result<Vec<String>, PostgresError> {
        let list = "SELECT format('GRANT SELECT ON %s TO %s', $1, \
                    COALESCE(NULLIF(grantee, 0)::regrole::text, 'PUBLIC')) \
                    FROM pg_class, aclexplode(relacl) WHERE oid = to_regclass($1) AND privilege_type = 'SELECT'";
        let rows = self.client.query_typed(list, &[(&view, Type::TEXT)]).await?;
        rows.iter().map(|row| Ok(row.try_get("format")?)).collect()
    }
}
