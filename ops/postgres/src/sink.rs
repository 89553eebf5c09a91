//! The [`Sink`] of one service. Each call is one or more whole transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_engine::sink::{BatchOutcome, FolderLineage, FolderTokens, Sink, SinkBatch, SinkColumns, SinkError};
use abide_model::id::PartitionId;
use futures_util::future::BoxFuture;
use tokio_postgres::types::Type;

use crate::batch::{BatchWriter, NewRowWrite};
use crate::catalog::SchemaEditor;
use crate::connection::PostgresPool;
use crate::error::PostgresError;
use crate::layout::ProjectionLayout;
use crate::{digest_index, folders};

pub(crate) struct PostgresSink {
    pool: Arc<PostgresPool>,
    layout: ProjectionLayout,
    /// Every error clears it, because the database may return with an earlier schema.
    is_prepared: AtomicBool,
}

impl PostgresSink {
    pub(crate) fn new(pool: Arc<PostgresPool>, layout: ProjectionLayout) -> Self {
        Self { pool, layout, is_prepared: AtomicBool::new(false) }
    }

    async fn prepare(&self, origin: &str) -> Result<(), PostgresError> {
        let transaction = self.pool.begin().await?;
        SchemaEditor::open(transaction.client(), &self.layout).await?.prepare(origin).await?;
        transaction.commit().await?;
        self.is_prepared.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn admit_folder(&self, lineage: &FolderLineage) -> Result<(), PostgresError> {
        let transaction = self.pool.begin().await?;
        if !self.is_prepared.load(Ordering::Relaxed) {
            SchemaEditor::open(transaction.client(), &self.layout).await?;
        }
        folders::admit(transaction.client(), &self.layout, lineage).await?;
        transaction.commit().await
    }

    async fn read_position(&self, origin: &str, partition: PartitionId) -> Result<Option<String>, PostgresError> {
        if !self.is_prepared.load(Ordering::Relaxed) {
            self.prepare(origin).await?;
        }
        let ProjectionLayout { name, schema, .. } = &self.layout;
        let relations: Vec<_> = self.layout.relations().map(|relation| self.layout.qualify(relation)).collect();
        let find = format!(
            "SELECT owner, (SELECT position FROM {schema}.positions WHERE projection = $1 AND partition = $2) \
             FROM {schema}.projections \
             WHERE projection = $1 AND NOT EXISTS (SELECT FROM unnest($3) name WHERE to_regclass(name) IS NULL)"
        );
        let partition = i64::from(partition.0);
        let transaction = self.pool.begin().await?;
        let row = transaction
            .client()
            .query_typed_opt(&find, &[(name, Type::TEXT), (&partition, Type::INT8), (&relations, Type::TEXT_ARRAY)])
            .await?;
        transaction.commit().await?;

        let row = row.ok_or(PostgresError::Removed)?;
        let owner: String = row.try_get("owner")?;
        if owner != origin {
            return Err(PostgresError::Foreign { owner });
        }
        Ok(row.try_get("position")?)
    }

    async fn write_batch(&self, batch: &SinkBatch) -> Result<BatchOutcome, PostgresError> {
        if !batch.erased.is_empty() {
            for table in [&self.layout.objects, &self.layout.entries] {
                digest_index::ensure(&self.pool, &self.layout.qualify(table)).await?;
            }
        }
        match self.commit_batch(batch, NewRowWrite::Insert).await {
            // An operator may have added rows, or restored a table without the positions.
            Err(error) if error.is_duplicate() => self.commit_batch(batch, NewRowWrite::Upsert).await,
            outcome => outcome,
        }
    }

    async fn commit_batch(&self, batch: &SinkBatch, new_rows: NewRowWrite) -> Result<BatchOutcome, PostgresError> {
        let transaction = self.pool.begin().await?;
        let mut writer = BatchWriter::new(transaction.client(), &self.layout, batch);
        let outcome = writer.write(new_rows).await?;
        let replaced = writer.encoder.replaced;
        transaction.commit().await?;
        metrics::counter!("abide_projection_replaced_values_total", "service" => self.layout.service.clone())
            .increment(replaced);
        Ok(outcome)
    }

    async fn take_over(&self, origin: &str, tokens: &FolderTokens) -> Result<(), PostgresError> {
        let transaction = self.pool.begin().await?;
        SchemaEditor::open(transaction.client(), &self.layout).await?.reset(origin).await?;
        folders::replace(transaction.client(), &self.layout, tokens).await?;
        transaction.commit().await
    }

    fn run<'a, T>(
        &'a self,
        call: impl Future<Output = Result<T, PostgresError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, SinkError>> {
        Box::pin(async move { Ok(call.await.inspect_err(|_| self.is_prepared.store(false, Ordering::Relaxed))?) })
    }
}

impl Sink for PostgresSink {
    fn describe(&self) -> String {
        format!("postgres://{} {}.{}", self.pool.endpoint.label, self.layout.schema.unquoted(), self.layout.name)
    }

    fn columns(&self) -> SinkColumns {
        self.layout.columns()
    }

    fn admit<'a>(&'a self, lineage: &'a FolderLineage) -> BoxFuture<'a, Result<(), SinkError>> {
        self.run(self.admit_folder(lineage))
    }

    fn position<'a>(
        &'a self,
        origin: &'a str,
        partition: PartitionId,
    ) -> BoxFuture<'a, Result<Option<String>, SinkError>> {
        self.run(self.read_position(origin, partition))
    }

    fn write<'a>(&'a self, batch: &'a SinkBatch) -> BoxFuture<'a, Result<BatchOutcome, SinkError>> {
        self.run(self.write_batch(batch))
    }

    fn reset<'a>(&'a self, origin: &'a str, tokens: &'a FolderTokens) -> BoxFuture<'a, Result<(), SinkError>> {
        self.run(self.take_over(origin, tokens))
    }
}
