//! Creates tables and views, and records the cluster that may write to them.

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use crate::attachments::{self, ViewAttachments};
use crate::batch::TypedParameter;
use crate::error::PostgresError;
use crate::fields::{FieldLookup, PostgresType};
use crate::layout::ProjectionLayout;
use crate::quote::SqlName;
use crate::view::{ExistingColumn, TypedView, object_view_end};

/// The advisory lock that serializes changes of the schema. Its bytes spell `abide`.
const SCHEMA_LOCK: i64 = 0x61_62_69_64_65;

/// Later queries of a view queue behind a change that waits for its lock.
const VIEW_LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '500ms'";
/// `SQL_ASCII` stores any bytes.
const ENCODINGS: [&str; 2] = ["UTF8", "SQL_ASCII"];

/// A table for all projections in a schema.
pub(crate) struct SharedTable {
    pub(crate) name: &'static str,
    columns: &'static str,
}

/// `relations` lists the tables and views that projections created, including itself. No other one is ever changed.
pub(crate) const SHARED_TABLES: [SharedTable; 8] = [
    SharedTable {
        name: "relations",
        columns: "name text PRIMARY KEY, service text NOT NULL, definition text NOT NULL",
    },
    // `was_empty` refers to the last reset. If it is true, `first_pass` names the pass that needs no sweep.
    SharedTable {
        name: "projections",
        columns: "projection text PRIMARY KEY, owner text NOT NULL, was_empty boolean NOT NULL",
    },
    SharedTable {
        name: "positions",
        columns: "projection text, partition bigint, owner text NOT NULL, position text NOT NULL, first_pass bigint, \
                  PRIMARY KEY (projection, partition)",
    },
    SharedTable {
        name: "projection_folders",
        columns: "projection text, folder text, token bigint NOT NULL, PRIMARY KEY (projection, folder)",
    },
    SharedTable {
        name: "projection_fields",
        columns: "projection text, name text, aliases text[] NOT NULL, default_json text, \
                  PRIMARY KEY (projection, name)",
    },
    // The start of each node that has updated the views. A restored database lacks the later ones.
    SharedTable {
        name: "projection_starts",
        columns: "projection text, folder text, token bigint NOT NULL, PRIMARY KEY (projection, folder)",
    },
    SharedTable { name: "projection_leftovers", columns: "projection text PRIMARY KEY, cause text NOT NULL" },
    // `text` cannot hold every key. `id` is a hash of the row's address, which may be too long for an index.
    SharedTable {
        name: "projection_refusals",
        columns: "projection text, id bytea, partition bigint NOT NULL, key text NOT NULL, exact_key bytea NOT NULL, \
                  collection text NOT NULL, encoded_key bytea NOT NULL, cause text NOT NULL, \
                  tried_at timestamptz NOT NULL, PRIMARY KEY (projection, id), \
                  UNIQUE (projection, partition, tried_at, id)",
    },
];
/// The service of the shared tables in `relations`.
const NO_SERVICE: &str = "";

const OBJECT_COLUMNS: &str = "hash bigint NOT NULL, pass bigint NOT NULL, id bytea PRIMARY KEY, \
                              digest bytea NOT NULL, key text NOT NULL, state jsonb NOT NULL";
const ENTRY_COLUMNS: &str = "hash bigint NOT NULL, pass bigint NOT NULL, id bytea, digest bytea NOT NULL, \
                             collection text COLLATE \"C\", encoded_key bytea, entry_key jsonb NOT NULL, \
                             value jsonb NOT NULL, PRIMARY KEY (id, collection, encoded_key)";

/// Changes the schema of one projection inside a transaction.
pub(crate) struct SchemaEditor<'a> {
    client: &'a Client,
    layout: &'a ProjectionLayout,
}

impl<'a> SchemaEditor<'a> {
    pub(crate) async fn lock(client: &'a Client, layout: &'a ProjectionLayout) -> Result<Self, PostgresError> {
        client.batch_execute(&format!("SELECT pg_advisory_xact_lock({SCHEMA_LOCK})")).await?;
        Ok(Self { client, layout })
    }

    /// Takes the lock, and creates the schema and the shared tables if they are missing.
    pub(crate) async fn open(client: &'a Client, layout: &'a ProjectionLayout) -> Result<Self, PostgresError> {
        let encoding: String = client.query_typed_one("SHOW server_encoding", &[]).await?.try_get(0)?;
        let editor = Self::lock(client, layout).await?;
        // Earlier releases accepted every encoding, and their tables must still receive changes and erasures.
        if !ENCODINGS.contains(&encoding.as_str())
            && editor.definition(&SqlName::new("relations"), NO_SERVICE).await?.is_none()
        {
            return Err(PostgresError::Encoding(encoding));
        }
        // `IF NOT EXISTS` would need the right to create schemas even if this one exists.
        let find = "SELECT 1 FROM pg_namespace WHERE nspname = $1";
        if client.query_typed(find, &[(&layout.schema.unquoted(), Type::TEXT)]).await?.is_empty() {
            client.batch_execute(&format!("CREATE SCHEMA {}", layout.schema)).await?;
        }
        for table in &SHARED_TABLES {
            editor.ensure_table(&SqlName::new(table.name), NO_SERVICE, table.columns).await?;
        }
        Ok(editor)
    }

    /// Creates the missing tables, unless another cluster owns the projection.
    pub(crate) async fn prepare(&self, origin: &str) -> Result<(), PostgresError> {
        let ProjectionLayout { service, name, schema, objects, entries, .. } = self.layout;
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
        if lacked_objects && lacked_entries {
            let mark = format!("UPDATE {schema}.projections SET was_empty = true WHERE projection = $1");
            self.client.execute_typed(&mark, &[(name, Type::TEXT)]).await?;
        }
        Ok(())
    }

    /// Records the fields of this build, and returns those of all builds.
    pub(crate) async fn merge_fields(&self) -> Result<Vec<FieldLookup>, PostgresError> {
        let ProjectionLayout { name: projection, schema, fields, .. } = self.layout;
        let upsert = format!(
            "INSERT INTO {schema}.projection_fields VALUES ($1, $2, $3, $4) \
             ON CONFLICT (projection, name) DO UPDATE SET aliases = $3, default_json = $4"
        );
        for FieldLookup { name, aliases, default } in fields {
            let parameters: &[TypedParameter<'_>] =
                &[(projection, Type::TEXT), (name, Type::TEXT), (aliases, Type::TEXT_ARRAY), (default, Type::TEXT)];
            self.client.execute_typed(&upsert, parameters).await?;
        }
        let list = format!("SELECT * FROM {schema}.projection_fields WHERE projection = $1 ORDER BY name");
        let mut all = Vec::new();
        for row in self.client.query_typed(&list, &[(projection, Type::TEXT)]).await? {
            let default = row.try_get("default_json")?;
            all.push(FieldLookup { name: row.try_get("name")?, aliases: row.try_get("aliases")?, default });
        }
        Ok(all)
    }

    /// Returns the view of the objects under each name that only other builds give the type.
    pub(crate) async fn views_of_other_names(&self) -> Result<Vec<TypedView>, PostgresError> {
        let views = &self.layout.views;
        let Some(own) = views.first() else { return Ok(Vec::new()) };
        let others = self.object_views().await?.into_iter().filter(|name| views.iter().all(|view| view.name != *name));
        Ok(others.map(|name| own.under_other_name(name)).collect())
    }

    /// Returns the existing views of the objects, starting with the one that has the projection's name.
    async fn object_views(&self) -> Result<Vec<SqlName>, PostgresError> {
        let ProjectionLayout { name, schema, objects, .. } = self.layout;
        let list = format!(
            "SELECT name FROM {schema}.relations JOIN pg_views ON schemaname = $1 AND viewname = name \
             WHERE right(relations.definition, length($2)) = $2 ORDER BY name <> $3, name"
        );
        let end = object_view_end(&self.layout.qualify(objects));
        let rows = self
            .client
            .query_typed(&list, &[(&schema.unquoted(), Type::TEXT), (&end, Type::TEXT), (name, Type::TEXT)])
            .await?;
        rows.iter().map(|row| Ok(SqlName::new(row.try_get("name")?))).collect()
    }

    /// Makes `origin` the owner, and removes the positions.
    pub(crate) async fn reset(&self, origin: &str) -> Result<(), PostgresError> {
        let ProjectionLayout { service, name, schema, objects, .. } = self.layout;
        // Another service can have the same name in snake case.
        self.definition(objects, service).await?;
        // This waits for the batches that insert a first position, so the next statement sees their rows.
        let claim = format!(
            "INSERT INTO {schema}.projections VALUES ($1, $2, false) \
             ON CONFLICT (projection) DO UPDATE SET owner = $2, was_empty = false"
        );
        self.client.execute_typed(&claim, &[(name, Type::TEXT), (&origin, Type::TEXT)]).await?;
        for table in ["positions", "projection_refusals", "projection_leftovers", "projection_starts"] {
            let forget = format!("DELETE FROM {schema}.{table} WHERE projection = $1");
            self.client.execute_typed(&forget, &[(name, Type::TEXT)]).await?;
        }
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

    /// Needs a transaction of its own, because it locks the view until the commit.
    pub(crate) async fn ensure_view(&self, view: &TypedView, fields: &[FieldLookup]) -> Result<(), PostgresError> {
        let name = self.layout.qualify(&view.name);
        let recorded = self.definition(&view.name, &self.layout.service).await?;
        let query = view.query(&self.columns(&name).await?, fields);
        // Replacing a view waits for all queries that read it.
        if recorded.as_ref() == Some(&query.text) {
            return Ok(());
        }
        let client = self.client;
        let create = |options: String| format!("CREATE OR REPLACE VIEW {name} {options} AS {}", query.text);
        client.batch_execute(VIEW_LOCK_TIMEOUT).await?;
        if recorded.is_none() {
            // A view for a new collection or name must not bypass the protection of the existing one.
            let model = self.object_views().await?.first().map(|view| self.layout.qualify(view));
            client
                .batch_execute(&create(attachments::options(client, model.as_deref().unwrap_or(&name)).await?))
                .await?;
            if let Some(model) = &model {
                attachments::protect_like(client, &name, model).await?;
            }
        } else {
            // This only takes the lock, because no such view can have the option. `LOCK` would include the tables.
            client.batch_execute(&format!("ALTER VIEW {name} RESET (check_option)")).await?;
            let statement = create(attachments::options(client, &name).await?);
            if query.only_appends {
                client.batch_execute(&statement).await?;
            } else {
                let attached = ViewAttachments::read(client, &name, &query.columns).await?;
                let dropped = client.batch_execute(&format!("DROP VIEW {name}")).await;
                dropped.map_err(|cause| PostgresError::ViewInUse { view: name.clone(), cause })?;
                client.batch_execute(&statement).await?;
                attached.restore(client, &name).await?;
            }
        }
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
}
