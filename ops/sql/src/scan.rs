//! One read of a table, on its own thread.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::logical_expr::Expr;
use tokio::sync::mpsc;

use crate::batch::ColumnBuilder;
use crate::budget::{CpuMeter, QueryBudget};
use crate::{BATCH_ROWS, Cell, Domain, SqlError, SqlErrorKind, Table, ValueInterval, interval};

/// A batch ends once its values have this many bytes.
const BATCH_BYTES: usize = 1 << 20;
/// Stored rows between two checks of the deadline and the CPU share.
const PACE_ROWS: usize = 512;
/// Stored rows after which a partial batch is sent, so that a `LIMIT` also ends a scan with few matches.
const FLUSH_ROWS: usize = 32 * PACE_ROWS;

/// The part of a table that a query needs.
#[derive(Debug)]
pub(crate) struct ScanRequest {
    pub(crate) table: Arc<Table>,
    /// The indexes of the columns in the output and in `filters`, ascending.
    pub(crate) columns: Vec<usize>,
    pub(crate) schema: SchemaRef,
    pub(crate) filters: Vec<Expr>,
    /// The number of rows after which the scan ends, if it has no filters.
    pub(crate) limit: Option<usize>,
    pub(crate) budget: Arc<QueryBudget>,
}

/// Receives the rows of a table. Its methods fail once the query needs no more rows, and the table must return that
/// error.
pub struct Scan {
    request: Arc<ScanRequest>,
    builders: Vec<ColumnBuilder>,
    batch_rows: usize,
    batch_bytes: usize,
    rows_read: usize,
    rows_sent: usize,
    meter: CpuMeter,
    batches: mpsc::Sender<Result<RecordBatch, SqlError>>,
}

impl Scan {
    pub(crate) fn run(request: &Arc<ScanRequest>, batches: mpsc::Sender<Result<RecordBatch, SqlError>>) {
        let table = &request.table;
        let mut scan = Self {
            request: Arc::clone(request),
            builders: request.columns.iter().map(|index| ColumnBuilder::new(table.columns[*index].kind)).collect(),
            batch_rows: 0,
            batch_bytes: 0,
            rows_read: 0,
            rows_sent: 0,
            meter: CpuMeter::new(Arc::clone(&request.budget)),
            batches,
        };
        // An unreported panic would look like the end of the table.
        let result = catch_unwind(AssertUnwindSafe(|| (table.read)(&mut scan).and_then(|()| scan.flush())))
            .unwrap_or_else(|_| Err(SqlErrorKind::Failed.because(format!("reading `{}` panicked", table.name))));
        if let Err(error) = result
            && error.kind != SqlErrorKind::Cancelled
        {
            let _ = scan.batches.blocking_send(Err(error));
        }
    }

    /// Returns whether the query uses any of these columns.
    pub fn uses(&self, columns: &[&str]) -> bool {
        self.request.schema.fields().iter().any(|field| columns.contains(&field.name().as_str()))
    }

    /// Returns whether the query uses no other columns.
    pub fn uses_only(&self, columns: &[&str]) -> bool {
        self.request.schema.fields().iter().all(|field| columns.contains(&field.name().as_str()))
    }

    pub fn domain(&self, column: &str) -> Domain {
        Domain::of(column, &self.request.filters)
    }

    /// Returns intervals that contain the column's value in every matching row, if the filters restrict it.
    pub fn intervals(&self, column: &str) -> Option<Vec<ValueInterval>> {
        interval::of_all(column, &self.request.filters)
    }

    /// Counts a stored row against the limits, whether or not it matches. May sleep.
    pub fn count_read(&mut self) -> Result<(), SqlError> {
        self.request.budget.count_row()?;
        self.rows_read += 1;
        if self.rows_read.is_multiple_of(FLUSH_ROWS) {
            self.flush()?;
        }
        if self.rows_read.is_multiple_of(PACE_ROWS) { self.pace() } else { Ok(()) }
    }

    /// Fails if the query has ended, and sleeps if it has used its share of the CPU. Call this before a slow step.
    pub fn pace(&mut self) -> Result<(), SqlError> {
        if self.batches.is_closed() { Err(SqlError::cancelled()) } else { self.meter.pace() }
    }

    /// Checks that a value of about `bytes` fits the memory limit, before the table builds it.
    pub fn check_size(&self, bytes: usize) -> Result<(), SqlError> {
        self.request.budget.check_row(bytes)
    }

    /// Writes a row. `cell` receives the index of each column that the query uses.
    pub fn push<'a>(&mut self, cell: &dyn Fn(usize) -> Cell<'a>) -> Result<(), SqlError> {
        self.append(cell)?;
        let is_last = self.request.limit == Some(self.rows_sent + self.batch_rows);
        if is_last || self.batch_rows >= BATCH_ROWS || self.batch_bytes >= BATCH_BYTES { self.flush() } else { Ok(()) }
    }

    /// Writes `count` copies of a small row. Full batches share their memory, so a counter can replace a scan.
    pub fn push_copies<'a>(&mut self, count: u64, cell: &dyn Fn(usize) -> Cell<'a>) -> Result<(), SqlError> {
        let batches = count / BATCH_ROWS as u64;
        let rest = count % BATCH_ROWS as u64;
        if batches > 0 {
            self.flush()?;
            (0..BATCH_ROWS).try_for_each(|_| self.append(cell))?;
            let batch = self.take()?;
            (0..batches).try_for_each(|_| self.send(batch.clone()))?;
        }
        (0..rest).try_for_each(|_| self.push(cell))
    }

    fn append<'a>(&mut self, cell: &dyn Fn(usize) -> Cell<'a>) -> Result<(), SqlError> {
        let mut bytes = 0;
        for (builder, index) in self.builders.iter_mut().zip(&self.request.columns) {
            let cell = match (cell(*index), self.request.table.columns[*index].conceal) {
                (Cell::Text(text), Some(conceal)) => conceal(&text).into_owned().into(),
                (cell, _) => cell,
            };
            bytes += match &cell {
                Cell::Text(text) => text.len(),
                Cell::Binary(binary) => binary.len(),
                _ => 0,
            };
            builder.append(cell);
        }
        self.batch_rows += 1;
        self.batch_bytes += bytes;
        self.check_size(bytes)
    }

    fn take(&mut self) -> Result<RecordBatch, SqlError> {
        let options = RecordBatchOptions::new().with_row_count(Some(self.batch_rows));
        self.batch_rows = 0;
        self.batch_bytes = 0;
        let arrays = self.builders.iter_mut().map(ColumnBuilder::finish).collect();
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.request.schema), arrays, &options)?)
    }

    fn flush(&mut self) -> Result<(), SqlError> {
        if self.batch_rows == 0 {
            return Ok(());
        }
        let batch = self.take()?;
        self.send(batch)
    }

    fn send(&mut self, batch: RecordBatch) -> Result<(), SqlError> {
        self.rows_sent += batch.num_rows();
        let is_closed = self.batches.blocking_send(Ok(batch)).is_err();
        if is_closed || self.request.limit.is_some_and(|limit| self.rows_sent >= limit) {
            return Err(SqlError::cancelled());
        }
        self.meter.pace()
    }
}
