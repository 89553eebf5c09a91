//! The resources that one query may use.
//!
//! The limit on memory also applies separately to windows, and to the texts that a query computes per batch of 512
//! rows.
//!
//! | item | estimate |
//! |---|---|
//! | a value | the largest allowed one shrinks in proportion when a query selects more than four columns |
//! | a window | all its input rows and about 80 bytes for each, whatever its frame |
//! | a function that can repeat a text, such as `first_value` or `max` | its largest argument for every row |
//! | `regexp_count`, `regexp_instr` | one text of 256 KiB fits into a batch, or 512 of 11 KiB |
//! | the same with a constant pattern without an unescaped `*`, `+` or `{` | longer texts fit |
//! | a regular expression that depends on the row | 2.5 MiB for each different pattern in a batch |

use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::{Duration, Instant};

use cpu_time::ThreadTime;
use tokio::sync::OwnedSemaphorePermit;

use crate::pace::Pacer;
use crate::{BATCH_ROWS, SqlError, SqlErrorKind};

/// Time that a paced thread sleeps before it checks the budget again.
const PAUSE: Duration = Duration::from_millis(20);

/// The multiple of the memory limit that a batch may take if every column copies its largest one.
const COPIES_ALLOWANCE: usize = 4;

/// The settings of the section `sql`.
#[derive(Clone, Copy, Debug)]
pub struct SqlLimits {
    pub timeout: Duration,
    pub memory_bytes: usize,
    pub scanned_rows: u64,
    pub queries: usize,
    pub busy_cpu_percent: u32,
}

#[derive(Debug)]
pub(crate) struct QueryBudget {
    pub(crate) limits: SqlLimits,
    pub(crate) deadline: Instant,
    pacer: Arc<Pacer>,
    cancelled: AtomicBool,
    scanned_rows: AtomicU64,
    /// Bytes that functions have produced for the current batch. DataFusion's memory pool does not count them.
    computed_bytes: AtomicUsize,
    /// Bytes that windows may hold. The memory pool does not count them either.
    window_bytes: AtomicUsize,
    /// Whether the plan can copy one value into every row of a batch.
    repeats_values: AtomicBool,
    /// The most columns that one step of the plan computes.
    columns: AtomicUsize,
    /// Every thread of the query holds the budget, so the query keeps its slot until the last one ends.
    _slot: OwnedSemaphorePermit,
}

impl QueryBudget {
    pub(crate) fn new(limits: SqlLimits, pacer: Arc<Pacer>, slot: OwnedSemaphorePermit) -> Self {
        Self {
            limits,
            deadline: Instant::now() + limits.timeout,
            pacer,
            cancelled: false.into(),
            scanned_rows: 0.into(),
            computed_bytes: 0.into(),
            window_bytes: 0.into(),
            repeats_values: false.into(),
            columns: 1.into(),
            _slot: slot,
        }
    }

    pub(crate) fn cancel(&self) {
        self.cancelled.store(true, Relaxed);
    }

    pub(crate) fn timed_out(&self) -> SqlError {
        SqlErrorKind::Limit.because(format!(
            "the query took longer than `sql.timeout` ({:?}); add filters, or raise `sql.busy_cpu_percent` on a busy node",
            self.limits.timeout
        ))
    }

    pub(crate) fn check(&self) -> Result<(), SqlError> {
        if Instant::now() >= self.deadline {
            return Err(self.timed_out());
        }
        if self.cancelled.load(Relaxed) { Err(SqlError::cancelled()) } else { Ok(()) }
    }

    pub(crate) fn count_row(&self) -> Result<(), SqlError> {
        let limit = self.limits.scanned_rows;
        if self.scanned_rows.fetch_add(1, Relaxed) < limit {
            return Ok(());
        }
        Err(SqlErrorKind::Limit.because(format!(
            "the query reads more than `sql.scanned_rows` ({limit}); filter by id, service, key or status"
        )))
    }

    pub(crate) fn begin_batch(&self) {
        self.computed_bytes.store(0, Relaxed);
    }

    /// Reserves `bytes` for the result of a function, until the next batch.
    pub(crate) fn compute(&self, bytes: usize) -> Result<(), SqlError> {
        self.check_column(bytes)?;
        let total = self.computed_bytes.load(Relaxed).saturating_add(bytes);
        if total > self.limits.memory_bytes {
            return Err(SqlError::out_of_memory());
        }
        self.computed_bytes.store(total, Relaxed);
        self.check()
    }

    /// Reserves `bytes` for a window, until the query ends.
    pub(crate) fn keep_in_window(&self, bytes: usize) -> Result<(), SqlError> {
        let total = self.window_bytes.fetch_add(bytes, Relaxed).saturating_add(bytes);
        if total > self.limits.memory_bytes { Err(SqlError::out_of_memory()) } else { Ok(()) }
    }

    /// Checks an upper bound for the memory that one step needs while it handles one batch.
    pub(crate) fn check_transient(&self, bytes: usize) -> Result<(), SqlError> {
        if bytes / COPIES_ALLOWANCE > self.limits.memory_bytes { Err(SqlError::out_of_memory()) } else { Ok(()) }
    }

    pub(crate) fn expect_repeated_values(&self) {
        self.repeats_values.store(true, Relaxed);
    }

    pub(crate) fn expect_columns(&self, count: usize) {
        self.columns.fetch_max(count, Relaxed);
    }

    /// Checks the size of one column of a batch. Casts and `CASE` can copy it without calling a function.
    pub(crate) fn check_column(&self, bytes: usize) -> Result<(), SqlError> {
        self.check_transient(bytes.saturating_mul(self.columns.load(Relaxed)))
    }

    /// Checks the size of one row or value.
    pub(crate) fn check_row(&self, bytes: usize) -> Result<(), SqlError> {
        let copies = if self.repeats_values.load(Relaxed) { BATCH_ROWS } else { 1 };
        let bytes = bytes.saturating_mul(copies);
        if bytes > self.limits.memory_bytes { Err(SqlError::out_of_memory()) } else { self.check_column(bytes) }
    }
}

/// The budget as a part of a function. DataFusion compares functions, and all those of one plan share their budget.
#[derive(Clone, Debug)]
pub(crate) struct SharedBudget(pub(crate) Arc<QueryBudget>);

impl Deref for SharedBudget {
    type Target = QueryBudget;

    fn deref(&self) -> &QueryBudget {
        &self.0
    }
}

impl PartialEq for SharedBudget {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for SharedBudget {}

impl Hash for SharedBudget {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// Charges the CPU time of one thread to a query.
pub(crate) struct CpuMeter {
    pub(crate) budget: Arc<QueryBudget>,
    charged: Duration,
}

impl CpuMeter {
    pub(crate) fn new(budget: Arc<QueryBudget>) -> Self {
        Self { budget, charged: Duration::ZERO }
    }

    /// Sleeps while queries have no CPU time left. Fails if the query must end.
    pub(crate) fn pace(&mut self) -> Result<(), SqlError> {
        loop {
            self.budget.check()?;
            if self.charge() {
                return Ok(());
            }
            std::thread::sleep(PAUSE);
        }
    }

    fn charge(&mut self) -> bool {
        let total = ThreadTime::try_now().map_or(self.charged, |time| time.as_duration());
        self.budget.pacer.charge(total.saturating_sub(std::mem::replace(&mut self.charged, total)))
    }
}

impl Drop for CpuMeter {
    fn drop(&mut self) {
        self.charge();
    }
}
