//! Writes a batch inside a transaction. Each list of the batch is one statement, with an array per column.

use abide_engine::sink::{
    BatchOutcome, KeyDigest, ProjectedEntry, ProjectedObject, RefusedRow, RowAddress, SinkBatch, key_digest,
};
use abide_model::collection::CollectionId;
use abide_model::id::PartitionKey;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Error, Row};

use crate::json::JsonbEncoder;
use crate::layout::{ENTRIES_SUFFIX, OBJECTS_SUFFIX, ProjectionLayout};
use crate::leftovers;
use crate::quote::SqlName;
use crate::refusals::{self, RowBisection};

/// Bytes of a key that the column `id` holds. A B-tree cannot hold the longest keys.
const ID_PREFIX_BYTES: usize = 64;
/// Rows that a deletion fetches at a time while it searches for refused ones.
const REMOVAL_PAGE_ROWS: usize = 10_000;
/// Refused rows of one batch after which its deletions stop searching. Each costs several statements.
const ISOLATED_REMOVALS_MAX: usize = 10_000;

pub(crate) type TypedParameter<'a> = (&'a (dyn ToSql + Sync), Type);

/// The ways to write a batch, from the fastest to the most tolerant.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BatchMode {
    /// Saves Postgres an index search and a log record per new row, but fails if a row exists.
    Insert,
    Upsert,
    /// Also sets refused rows aside.
    Isolate,
}

impl BatchMode {
    fn conflict_clause(self, key: &str, column: &str) -> String {
        match self {
            Self::Insert => String::new(),
            Self::Upsert | Self::Isolate => {
                format!("ON CONFLICT ({key}) DO UPDATE SET {column} = excluded.{column}, pass = excluded.pass")
            }
        }
    }
}

pub(crate) struct BatchWriter<'a> {
    client: &'a Client,
    layout: &'a ProjectionLayout,
    batch: &'a SinkBatch,
    mode: BatchMode,
    refused: Vec<RefusedRow>,
    /// The number of refused deletions that `refused` lacks.
    unlisted: usize,
    /// Describes deleted rows that may stay until a reset.
    pub(crate) leftover: Option<String>,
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
    fn of_rows(rows: &'a [Row]) -> Result<Self, Error> {
        let mut keys = Self::default();
        for row in rows {
            keys.ids.push(row.try_get("id")?);
            keys.collections.push(row.try_get("collection")?);
            keys.encoded_keys.push(row.try_get("encoded_key")?);
        }
        Ok(keys)
    }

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
    pub(crate) fn new(client: &'a Client, layout: &'a ProjectionLayout, batch: &'a SinkBatch, mode: BatchMode) -> Self {
        let unconverted = |key: &String| refusals::of_object(key, "the code cannot convert its state".to_owned());
        let refused = batch.unconverted.iter().map(unconverted).collect();
        Self { client, layout, batch, mode, refused, unlisted: 0, leftover: None, encoder: JsonbEncoder::default() }
    }

    pub(crate) async fn write(&mut self) -> Result<BatchOutcome, Error> {
        let batch = self.batch;
        let Some(position) = self.advance_position().await? else { return Ok(BatchOutcome::Conflict) };
        let first_pass: Option<i64> = position.try_get("first_pass")?;
        let is_new = batch.is_new_to_pass && first_pass == Some(batch.pass);
        match self.mode {
            BatchMode::Insert if !is_new => self.mode = BatchMode::Upsert,
            BatchMode::Isolate => self.client.batch_execute("SET CONSTRAINTS ALL IMMEDIATE").await?,
            _ => {}
        }
        self.remove_objects(self.layout).await?;
        self.truncate_collections().await?;
        if self.mode == BatchMode::Isolate {
            self.write_accepted_rows().await?;
        } else {
            self.upsert_objects(&batch.objects).await?;
            self.write_entries(&batch.entries).await?;
        }
        self.sweep().await?;
        self.prune_former_tables().await?;
        refusals::record(self.client, self.layout, batch, &self.refused).await?;
        self.check_policies(self.layout).await?;
        if let Some(cause) = &self.leftover {
            leftovers::record(self.client, self.layout, cause).await?;
        }
        Ok(if self.refused.is_empty() { BatchOutcome::Committed } else { BatchOutcome::Partial })
    }

    /// A conditional policy may still admit the node to every row, so the batch commits.
    async fn check_policies(&mut self, tables: &ProjectionLayout) -> Result<(), Error> {
        if self.leftover.is_none() {
            self.leftover = leftovers::of_policies(self.client, tables, self.batch).await?;
        }
        Ok(())
    }

    async fn write_accepted_rows(&mut self) -> Result<(), Error> {
        let SinkBatch { objects, entries, .. } = self.batch;
        let mut search = RowBisection::new(self.client, objects.len());
        while let Some(rows) = search.begin().await? {
            if let Some(cause) = search.end(&rows, self.upsert_objects(&objects[rows.clone()]).await).await? {
                self.refused.push(refusals::of_object(&objects[rows.start].key, cause));
            }
        }
        let mut search = RowBisection::new(self.client, entries.len());
        while let Some(rows) = search.begin().await? {
            if let Some(cause) = search.end(&rows, self.write_entries(&entries[rows.clone()]).await).await? {
                let ProjectedEntry { key, collection, encoded_key, .. } = entries[rows.start].clone();
                let address = RowAddress { key, collection: Some(collection), encoded_key };
                self.refused.push(RefusedRow { address, cause });
            }
        }
        Ok(())
    }

    /// Removes objects from the tables that the type had under another `Postgres::name`, which no copier maintains.
    async fn prune_former_tables(&mut self) -> Result<(), Error> {
        let SinkBatch { origin, partition, removed, erased, sweep, .. } = self.batch;
        if removed.is_empty() && erased.is_empty() && sweep.is_none() {
            return Ok(());
        }
        let ProjectionLayout { service, name, schema, objects, .. } = self.layout;
        let list = format!(
            "SELECT projection FROM {schema}.projections WHERE projection <> $1 AND owner = $2 AND 2 = (\
             SELECT count(*) FROM {schema}.relations JOIN pg_tables ON schemaname = $4 AND tablename = name \
             WHERE service = $3 \
             AND tablename IN ((projection || '_{OBJECTS_SUFFIX}')::name, (projection || '_{ENTRIES_SUFFIX}')::name))"
        );
        let parameters: &[TypedParameter<'_>] =
            &[(name, Type::TEXT), (origin, Type::TEXT), (service, Type::TEXT), (&schema.unquoted(), Type::TEXT)];
        for row in self.client.query_typed(&list, parameters).await? {
            let former = ProjectionLayout::without_views(schema.clone(), service, row.try_get("projection")?);
            // A build that returns to these tables needs a whole pass, because their position does not cover this.
            let forget = format!(
                "WITH marked AS (UPDATE {schema}.projections SET was_empty = false \
                 WHERE projection = $1 AND was_empty), \
                 cleared AS (DELETE FROM {schema}.projection_refusals WHERE projection = $1 AND partition = $2) \
                 DELETE FROM {schema}.positions WHERE projection = $1 AND partition = $2"
            );
            self.client
                .execute_typed(&forget, &[(&former.name, Type::TEXT), (&i64::from(*partition), Type::INT8)])
                .await?;
            self.remove_objects(&former).await?;
            self.check_policies(&former).await?;
            if let Some(range) = sweep {
                let current = self.layout.qualify(objects);
                let condition =
                    format!("hash BETWEEN $1 AND $2 AND NOT EXISTS (SELECT FROM {current} c WHERE c.id = t.id)");
                let bounds: &[TypedParameter<'_>] =
                    &[(&signed(*range.start()), Type::INT8), (&signed(*range.end()), Type::INT8)];
                self.delete_from_both_tables(&former, &condition, bounds).await?;
            }
        }
        Ok(())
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

    async fn remove_objects(&mut self, tables: &ProjectionLayout) -> Result<(), Error> {
        let SinkBatch { removed, erased, .. } = self.batch;
        if !removed.is_empty() {
            let ids: Vec<_> = removed.iter().map(|key| row_id(key)).collect();
            self.delete_from_both_tables(tables, "id = ANY ($1)", &[(&ids, Type::BYTEA_ARRAY)]).await?;
        }
        if !erased.is_empty() {
            let digests: Vec<_> = erased.iter().map(KeyDigest::as_slice).collect();
            self.delete_from_both_tables(tables, "digest = ANY ($1)", &[(&digests, Type::BYTEA_ARRAY)]).await?;
        }
        Ok(())
    }

    async fn truncate_collections(&mut self) -> Result<(), Error> {
        let batch = self.batch;
        let mut bounds = EntryKeyColumns::default();
        for truncated in &batch.truncated {
            bounds.push(&truncated.key, truncated.collection, &truncated.below);
        }
        if self.mode == BatchMode::Isolate && !bounds.ids.is_empty() {
            let condition = "EXISTS (SELECT FROM unnest($1, $2, $3) k (id, collection, encoded_key) \
                             WHERE t.id = k.id AND t.collection = k.collection AND t.encoded_key < k.encoded_key)";
            return self.delete_accepted(self.layout, &self.layout.entries, condition, &bounds.parameters()).await;
        }
        self.delete_entries("<", &bounds).await
    }

    /// Deletes the rows `t` that satisfy `condition`, and sets the refused ones aside. `table` is one of `tables`.
    async fn delete_accepted(
        &mut self,
        tables: &ProjectionLayout,
        table: &SqlName,
        condition: &str,
        parameters: &[TypedParameter<'_>],
    ) -> Result<(), Error> {
        let is_objects = *table == tables.objects;
        // The retry of an entry does not reach former tables.
        let can_retry = is_objects || tables.name == self.layout.name;
        let entry = if is_objects { "''::text, ''::bytea" } else { "collection, encoded_key" };
        let table = tables.qualify(table);
        let declare = format!(
            "DECLARE removed NO SCROLL CURSOR FOR SELECT *, (SELECT key FROM {} o WHERE o.id = r.id) \
             FROM (SELECT id, {entry} FROM {table} t WHERE {condition}) r (id, collection, encoded_key)",
            tables.qualify(&tables.objects)
        );
        self.client.execute_typed(&declare, parameters).await?;
        let delete = format!("DELETE FROM {table} WHERE (id, {entry}) IN (SELECT * FROM unnest($1, $2, $3))");
        loop {
            let page = self.client.query_typed(&format!("FETCH {REMOVAL_PAGE_ROWS} FROM removed"), &[]).await?;
            if page.is_empty() {
                return self.client.batch_execute("CLOSE removed").await;
            }
            let mut search = RowBisection::new(self.client, page.len());
            while let Some(rows) = search.begin().await? {
                let keys = EntryKeyColumns::of_rows(&page[rows.clone()])?;
                let outcome = self.client.execute_typed(&delete, &keys.parameters()).await.map(drop);
                search.splits = self.refused.len() + self.unlisted < ISOLATED_REMOVALS_MAX;
                let Some(cause) = search.end(&rows, outcome).await? else { continue };
                match row_address(&page[rows.start])?.filter(|_| can_retry && search.splits) {
                    Some(address) => self.refused.push(RefusedRow { address, cause }),
                    None => {
                        self.unlisted += rows.len();
                        self.leftover = Some(format!("{table} keeps deleted or erased rows, because {cause}"));
                    }
                }
            }
        }
    }

    async fn upsert_objects(&mut self, objects: &[ProjectedObject]) -> Result<(), Error> {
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
            self.mode.conflict_clause("id", "state")
        );
        let parameters: &[TypedParameter<'_>] = &[
            (&hashes, Type::INT8_ARRAY),
            (&digests, Type::BYTEA_ARRAY),
            (&keys, Type::TEXT_ARRAY),
            (&states, Type::TEXT_ARRAY),
            (&self.batch.pass, Type::INT8),
            (&ids, Type::BYTEA_ARRAY),
        ];
        self.client.execute_typed(&upsert, parameters).await.map(drop)
    }

    async fn write_entries(&mut self, entries: &[ProjectedEntry]) -> Result<(), Error> {
        let mut removed = EntryKeyColumns::default();
        for entry in entries.iter().filter(|entry| entry.value.is_none()) {
            removed.push(&entry.key, entry.collection, &entry.encoded_key);
        }
        self.delete_entries("=", &removed).await?;
        self.upsert_entries(entries).await
    }

    async fn upsert_entries(&mut self, entries: &[ProjectedEntry]) -> Result<(), Error> {
        let mut keys = EntryKeyColumns::default();
        let mut hashes = Vec::new();
        let mut digests = Vec::new();
        let mut json_keys = Vec::new();
        let mut values = Vec::new();
        for ProjectedEntry { key, collection, encoded_key, json_key, value } in entries {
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
            self.mode.conflict_clause("id, collection, encoded_key", "value")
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
    async fn sweep(&mut self) -> Result<(), Error> {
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
        self.delete_from_both_tables(self.layout, &condition, parameters).await
    }

    /// `condition` knows the table as `t`.
    async fn delete_from_both_tables(
        &mut self,
        tables: &ProjectionLayout,
        condition: &str,
        parameters: &[TypedParameter<'_>],
    ) -> Result<(), Error> {
        for table in [&tables.entries, &tables.objects] {
            if self.mode == BatchMode::Isolate {
                self.delete_accepted(tables, table, condition, parameters).await?;
            } else {
                let delete = format!("DELETE FROM {} t WHERE {condition}", tables.qualify(table));
                self.client.execute_typed(&delete, parameters).await?;
            }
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

/// Returns `None` if the key is too long for the column `id`, and its object has no row.
fn row_address(row: &Row) -> Result<Option<RowAddress>, Error> {
    let id: Vec<u8> = row.try_get("id")?;
    let key: Option<String> =
        if id.len() < ID_PREFIX_BYTES { String::from_utf8(id.clone()).ok() } else { row.try_get("key")? };
    // The column `key` cannot hold NUL.
    let key = key.filter(|key| row_id(key) == id);
    let collection = CollectionId::parse(row.try_get("collection")?);
    let encoded_key: Vec<u8> = row.try_get("encoded_key")?;
    Ok(key.map(|key| RowAddress { key, collection, encoded_key: encoded_key.into() }))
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
