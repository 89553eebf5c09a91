//! Writes a batch inside a transaction. Each list of the batch is one statement, with an array per column.

use abide_engine::sink::{BatchOutcome, KeyDigest, ProjectedEntry, SinkBatch, key_digest};
use abide_model::collection::CollectionId;
use abide_model::id::PartitionKey;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

use crate::json::JsonbEncoder;
use crate::layout::ProjectionLayout;

/// Bytes of a key that the column `id` holds. A B-tree cannot hold the longest keys.
const ID_PREFIX_BYTES: usize = 64;

pub(crate) type TypedParameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// The way to write rows that the tables should not have yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewRowWrite {
    /// Saves Postgres an index search and a log record per row, but fails if a row exists.
    Insert,
    Upsert,
}

impl NewRowWrite {
    fn conflict_clause(self, key: &str, column: &str) -> String {
        match self {
            Self::Insert => String::new(),
            Self::Upsert => {
                format!("ON CONFLICT ({key}) DO UPDATE SET {column} = excluded.{column}, pass = excluded.pass")
            }
        }
    }
}

pub(crate) struct BatchWriter<'a> {
    client: &'a Client,
    layout: &'a ProjectionLayout,
    batch: &'a SinkBatch,
    pub(crate) encoder: JsonbEncoder,
}

/// The primary keys of entries, by column.
#[derive(Default)]
struct EntryKeyColumns<'a> {
    ids: Vec<Vec<u8>>,
    collections: Vec<String>,
    encoded_keys: Vec<&'a [u8]>,
}

impl<'a> EntryKeyColumns<'a> {
    fn push(&mut self, key: &str, collection: CollectionId, encoded_key: &'a [u8]) {
        self.ids.push(row_id(key));
        self.collections.push(collection.to_string());
        self.encoded_keys.push(encoded_key);
    }

    fn parameters(&self) -> [TypedParameter<'_>; 3] {
        [(&self.ids, Type::BYTEA_ARRAY), (&self.collections, Type::TEXT_ARRAY), (&self.encoded_keys, Type::BYTEA_ARRAY)]
    }
}

impl<'a> BatchWriter<'a> {
    pub(crate) fn new(client: &'a Client, layout: &'a ProjectionLayout, batch: &'a SinkBatch) -> Self {
        Self { client, layout, batch, encoder: JsonbEncoder::default() }
    }

    pub(crate) async fn write(&mut self, new_rows: NewRowWrite) -> Result<BatchOutcome, Error> {
        let Some(position) = self.advance_position().await? else { return Ok(BatchOutcome::Conflict) };
        let first_pass: Option<i64> = position.try_get("first_pass")?;
        let is_new = self.batch.is_new_to_pass && first_pass == Some(self.batch.pass);
        let write = if is_new { new_rows } else { NewRowWrite::Upsert };
        self.remove_objects().await?;
        self.erase_objects().await?;
        self.truncate_collections().await?;
        self.upsert_objects(write).await?;
        self.remove_entries().await?;
        self.upsert_entries(write).await?;
        self.sweep().await?;
        Ok(BatchOutcome::Committed)
    }

    /// Returns the partition's row if the owner and the previous position match. Its lock then holds back all other
    /// writers of the partition, and a reset.
    async fn advance_position(&self) -> Result<Option<Row>, Error> {
        let ProjectionLayout { name, schema, .. } = self.layout;
        let SinkBatch { origin, previous, next, .. } = self.batch;
        let statement = match previous {
            Some(_) => format!(
                "UPDATE {schema}.positions SET position = $4 \
                 WHERE projection = $1 AND partition = $2 AND owner = $3 AND position = $5"
            ),
            None => format!(
                "INSERT INTO {schema}.positions SELECT $1, $2, $3, $4, CASE WHEN was_empty THEN $6 END \
                 FROM {schema}.projections WHERE projection = $1 AND owner = $3 FOR SHARE ON CONFLICT DO NOTHING"
            ),
        };
        let parameters: &[TypedParameter<'_>] = &[
            (name, Type::TEXT),
            (&i64::from(self.batch.partition), Type::INT8),
            (origin, Type::TEXT),
            (next, Type::TEXT),
            (previous, Type::TEXT),
            (&self.batch.pass, Type::INT8),
        ];
        self.client.query_typed_opt(&format!("{statement} RETURNING first_pass"), parameters).await
    }

    async fn remove_objects(&self) -> Result<(), Error> {
        if self.batch.removed.is_empty() {
            return Ok(());
        }
        let ids: Vec<_> = self.batch.removed.iter().map(|key| row_id(key)).collect();
        self.delete_from_both_tables("id = ANY ($1)", &[(&ids, Type::BYTEA_ARRAY)]).await
    }

    async fn erase_objects(&self) -> Result<(), Error> {
        if self.batch.erased.is_empty() {
            return Ok(());
        }
        let digests: Vec<_> = self.batch.erased.iter().map(KeyDigest::as_slice).collect();
        self.delete_from_both_tables("digest = ANY ($1)", &[(&digests, Type::BYTEA_ARRAY)]).await
    }

    async fn truncate_collections(&self) -> Result<(), Error> {
        let mut bounds = EntryKeyColumns::default();
        for truncated in &self.batch.truncated {
            bounds.push(&truncated.key, truncated.collection, &truncated.below);
        }
        self.delete_entries("<", &bounds).await
    }

    async fn upsert_objects(&mut self, write: NewRowWrite) -> Result<(), Error> {
        let SinkBatch { objects, pass, .. } = self.batch;
        if objects.is_empty() {
            return Ok(());
        }
        let hashes: Vec<_> = objects.iter().map(|object| signed(PartitionKey::of(&object.key).0)).collect();
        let digests: Vec<_> = objects.iter().map(|object| key_digest(&object.key).to_vec()).collect();
        let ids: Vec<_> = objects.iter().map(|object| row_id(&object.key)).collect();
        let keys: Vec<_> = objects.iter().map(|object| self.encoder.text(&object.key)).collect();
        let states: Vec<_> = objects.iter().map(|object| self.encoder.state(&object.fields)).collect();
        let upsert = format!(
            "INSERT INTO {} (hash, digest, key, state, pass, id) \
             SELECT unnest($1), unnest($2), unnest($3), unnest($4)::jsonb, $5, unnest($6) {}",
            self.layout.qualify(&self.layout.objects),
            write.conflict_clause("id", "state")
        );
        let parameters: &[TypedParameter<'_>] = &[
            (&hashes, Type::INT8_ARRAY),
            (&digests, Type::BYTEA_ARRAY),
            (&keys, Type::TEXT_ARRAY),
            (&states, Type::TEXT_ARRAY),
            (pass, Type::INT8),
            (&ids, Type::BYTEA_ARRAY),
        ];
        self.client.execute_typed(&upsert, parameters).await.map(drop)
    }

    async fn remove_entries(&self) -> Result<(), Error> {
        let mut removed = EntryKeyColumns::default();
        for entry in self.batch.entries.iter().filter(|entry| entry.value.is_none()) {
            removed.push(&entry.key, entry.collection, &entry.encoded_key);
        }
        self.delete_entries("=", &removed).await
    }

    async fn upsert_entries(&mut self, write: NewRowWrite) -> Result<(), Error> {
        let mut keys = EntryKeyColumns::default();
        let mut hashes = Vec::new();
        let mut digests = Vec::new();
        let mut json_keys = Vec::new();
        let mut values = Vec::new();
        for ProjectedEntry { key, collection, encoded_key, json_key, value } in &self.batch.entries {
            let Some(value) = value else { continue };
            keys.push(key, *collection, encoded_key);
            hashes.push(signed(PartitionKey::of(key).0));
            digests.push(key_digest(key).to_vec());
            json_keys.push(self.encoder.value(json_key.as_bytes()));
            values.push(self.encoder.value(value));
        }
        if values.is_empty() {
            return Ok(());
        }
        let upsert = format!(
            "INSERT INTO {} (id, collection, encoded_key, hash, entry_key, value, pass, digest) \
             SELECT unnest($1), unnest($2), unnest($3), unnest($4), unnest($5)::jsonb, unnest($6)::jsonb, $7, \
             unnest($8) {}",
            self.layout.qualify(&self.layout.entries),
            write.conflict_clause("id, collection, encoded_key", "value")
        );
        let mut parameters = keys.parameters().to_vec();
        parameters.push((&hashes, Type::INT8_ARRAY));
        parameters.push((&json_keys, Type::TEXT_ARRAY));
        parameters.push((&values, Type::TEXT_ARRAY));
        parameters.push((&self.batch.pass, Type::INT8));
        parameters.push((&digests, Type::BYTEA_ARRAY));
        self.client.execute_typed(&upsert, &parameters).await.map(drop)
    }

    /// Reads both tables whole, unless no other pass has written rows. An index would slow every insert.
    async fn sweep(&self) -> Result<(), Error> {
        let Some(range) = &self.batch.sweep else { return Ok(()) };
        let parameters: &[TypedParameter<'_>] = &[
            (&self.batch.pass, Type::INT8),
            (&signed(*range.start()), Type::INT8),
            (&signed(*range.end()), Type::INT8),
            (&self.layout.name, Type::TEXT),
            (&i64::from(self.batch.partition), Type::INT8),
        ];
        let condition = format!(
            "pass <> $1 AND hash BETWEEN $2 AND $3 \
             AND NOT EXISTS (SELECT FROM {}.positions WHERE projection = $4 AND partition = $5 AND first_pass = $1)",
            self.layout.schema
        );
        self.delete_from_both_tables(&condition, parameters).await
    }

    async fn delete_from_both_tables(&self, condition: &str, parameters: &[TypedParameter<'_>]) -> Result<(), Error> {
        for table in [&self.layout.objects, &self.layout.entries] {
            let delete = format!("DELETE FROM {} WHERE {condition}", self.layout.qualify(table));
            self.client.execute_typed(&delete, parameters).await?;
        }
        Ok(())
    }

    /// Deletes the entries whose encoded key satisfies `operator` with one of `keys` in the same collection.
    async fn delete_entries(&self, operator: &str, keys: &EntryKeyColumns<'_>) -> Result<(), Error> {
        if keys.ids.is_empty() {
            return Ok(());
        }
        let delete = format!(
            "DELETE FROM {} e USING unnest($1, $2, $3) k (id, collection, encoded_key) \
             WHERE e.id = k.id AND e.collection = k.collection AND e.encoded_key {operator} k.encoded_key",
            self.layout.qualify(&self.layout.entries)
        );
        self.client.execute_typed(&delete, &keys.parameters()).await.map(drop)
    }
}

/// Returns a unique value that sorts like the key. A pass starts in that order, so its batches touch few index pages.
fn row_id(key: &str) -> Vec<u8> {
    match key.as_bytes().get(..ID_PREFIX_BYTES) {
        Some(prefix) => [prefix, &key_digest(key)].concat(),
        None => key.into(),
    }
}

/// Moves a hash into the range of `bigint`, and keeps the order.
fn signed(hash: u64) -> i64 {
    i64::MIN.wrapping_add_unsigned(hash)
}
