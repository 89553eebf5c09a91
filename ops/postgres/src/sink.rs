//! The [`Sink`] of one service. Each call is one or more whole transactions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_engine::sink::{
    BatchOutcome, FieldConversion, FolderLineage, FolderTokens, RefusedRow, Sink, SinkBatch, SinkColumns, SinkError,
};
use abide_model::id::PartitionId;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::Type;

use crate::batch::{BatchMode, BatchWriter, TypedParameter};
use crate::catalog::SchemaEditor;
use crate::connection::PostgresPool;
use crate::error::PostgresError;
use crate::fields::FieldLookup;
use crate::layout::ProjectionLayout;
use crate::view::TypedView;
use crate::{digest_index, folders, leftovers, refusals};

pub(crate) struct PostgresSink {
    pool: Arc<PostgresPool>,
    layout: ProjectionLayout,
    conversion: Option<FieldConversion>,
    /// Every error clears it, because the database may return with an earlier schema.
    is_prepared: AtomicBool,
    /// A copy of the row in `projection_leftovers`.
    leftover: Mutex<Option<String>>,
}

impl PostgresSink {
    pub(crate) fn new(pool: Arc<PostgresPool>, layout: ProjectionLayout, conversion: Option<FieldConversion>) -> Self {
        Self { pool, layout, conversion, is_prepared: AtomicBool::new(false), leftover: Mutex::default() }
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
        let relations = vec![self.layout.qualify(&self.layout.objects), self.layout.qualify(&self.layout.entries)];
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
        let mut outcome = self.commit_batch(batch, BatchMode::Insert).await;
        // This also covers a duplicate: an operator may have added rows, or restored a table without the positions.
        if outcome.as_ref().is_err_and(|error| error.db_error().is_some_and(refusals::concerns_row)) {
            outcome = self.commit_batch(batch, BatchMode::Isolate).await;
        }
        outcome.map_err(|error| match error.db_error() {
            // An error with a context may come from a trigger.
            Some(cause) if refusals::concerns_row(cause) || cause.where_().is_some() => {
                PostgresError::Redacted(refusals::redact(cause))
            }
            _ => error,
        })
    }

    async fn commit_batch(&self, batch: &SinkBatch, mode: BatchMode) -> Result<BatchOutcome, PostgresError> {
        let transaction = self.pool.begin().await?;
        let mut writer = BatchWriter::new(transaction.client(), &self.layout, batch, mode);
        let outcome = writer.write().await?;
        let replaced = writer.encoder.replaced;
        if let Some(cause) = writer.leftover {
            self.leftover.lock().get_or_insert(cause);
        }
        transaction.commit().await?;
        metrics::counter!("abide_projection_replaced_values_total", "service" => self.layout.service.clone())
            .increment(replaced);
        Ok(outcome)
    }

    /// Updates the views once per start of the node, so that two builds do not keep replacing each other's.
    async fn ensure_views(&self, origin: &str, lineage: &FolderLineage) -> Result<(), PostgresError> {
        let ProjectionLayout { name, schema, views, .. } = &self.layout;
        let names: Vec<_> = views.iter().map(|view| self.layout.qualify(&view.name)).collect();
        let start: &[TypedParameter<'_>] = &[
            (name, Type::TEXT),
            (&lineage.folder, Type::TEXT),
            (&lineage.token, Type::INT8),
            (&names, Type::TEXT_ARRAY),
        ];
        let find = format!(
            "SELECT 1 FROM {schema}.projection_starts WHERE (projection, folder, token) = ($1, $2, $3) \
             AND NOT EXISTS (SELECT FROM unnest($4) name WHERE to_regclass(name) IS NULL)"
        );
        let transaction = self.pool.begin().await?;
        let leftover = leftovers::read(transaction.client(), &self.layout).await?;
        *self.leftover.lock() = leftover;
        if transaction.client().query_typed_opt(&find, start).await?.is_some() {
            return transaction.commit().await;
        }
        let editor = SchemaEditor::open(transaction.client(), &self.layout).await?;
        folders::admit(transaction.client(), &self.layout, lineage).await?;
        editor.prepare(origin).await?;
        let fields = editor.merge_fields().await?;
        let other_views = editor.views_of_other_names().await?;
        transaction.commit().await?;

        let mut outcome = Ok(());
        for view in views.iter().chain(&other_views) {
            outcome = outcome.and(self.ensure_view(view, &fields).await);
        }
        outcome?;
        let record = format!(
            "INSERT INTO {schema}.projection_starts VALUES ($1, $2, $3) \
             ON CONFLICT (projection, folder) DO UPDATE SET token = $3"
        );
        let transaction = self.pool.begin().await?;
        transaction.client().execute_typed(&record, start).await?;
        transaction.commit().await
    }

    async fn ensure_view(&self, view: &TypedView, fields: &[FieldLookup]) -> Result<(), PostgresError> {
        let transaction = self.pool.begin().await?;
        let outcome = SchemaEditor::lock(transaction.client(), &self.layout).await?.ensure_view(view, fields).await;
        outcome.map_err(|error| match error.db_error() {
            Some(cause) if *cause.code() == SqlState::LOCK_NOT_AVAILABLE => {
                PostgresError::ViewBusy(self.layout.qualify(&view.name))
            }
            _ => error,
        })?;
        transaction.commit().await
    }

    async fn read_refusals(&self, partition: PartitionId) -> Result<Vec<RefusedRow>, PostgresError> {
        let transaction = self.pool.begin().await?;
        let rows = refusals::page(transaction.client(), &self.layout, partition).await?;
        transaction.commit().await?;
        Ok(rows)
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
        format!("{}.{}", self.location(), self.layout.name)
    }

    fn location(&self) -> String {
        format!("postgres://{} {}", self.pool.endpoint.label, self.layout.schema.unquoted())
    }

    fn columns(&self) -> SinkColumns {
        self.layout.columns()
    }

    fn conversion(&self) -> Option<FieldConversion> {
        self.conversion.clone()
    }

    fn update_views<'a>(&'a self, origin: &'a str, lineage: &'a FolderLineage) -> BoxFuture<'a, Result<(), SinkError>> {
        Box::pin(async move {
            match self.ensure_views(origin, lineage).await {
                // The tables are intact, so the copiers need not wait for the schema's lock.
                Err(error @ (PostgresError::ViewBusy(_) | PostgresError::ViewInUse { .. })) => Err(error.into()),
                outcome => self.run(std::future::ready(outcome)).await,
            }
        })
    }

    fn refused(&self, partition: PartitionId) -> BoxFuture<'_, Result<Vec<RefusedRow>, SinkError>> {
        self.run(self.read_refusals(partition))
    }

    fn leftover(&self) -> Option<String> {
        self.leftover.lock().clone()
    }

    fn disconnect(&self) {
        self.pool.close_unused();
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
