//! Bounded queries over invocations, journals, state and dead letters, for operators.
//!
//! Every query is a pure function of a view. Queries block the driver's thread, so each reads a bounded number of rows
//! and bytes and returns a cursor. The engine continues from that cursor.
//!
//! Results use the document types of the admin API ([`abide_api`]) where one exists.

mod backlog;
mod blocked;
mod cancelled;
mod causes;
mod deadlocks;
mod duplicates;
mod entries;
mod erasures;
mod faults;
mod filter;
mod hindrance;
mod imports;
mod invocation;
mod journal;
mod letters;
mod limits;
mod list;
mod mailboxes;
mod permits;
mod queues;
mod recent;
mod sorted;
mod spent;
mod standstill;
mod state;
mod stranded;
mod tally;
mod transaction;
mod usage;
mod value;
mod waits;
mod walk;

use std::ops::ControlFlow;

use abide_model::table::Table;
use abide_model::view::{RawView, ReadError, RowKey, View as _};

pub use backlog::due_invocations;
pub use blocked::{Blocked, HOLDERS_MAX, Reading, Waiter, latest_grant, long_suspended, read_waiter};
pub use causes::{lacks_cause, marked_message, without_cause};
pub use deadlocks::{Deadlock, WaitGraph};
pub use duplicates::{SharedValues, shared_values};
pub use entries::{EntryPage, collection, entries, entry_range, unconverted_entries};
pub use erasures::{UnfinishedErasure, unfinished_erasures};
pub use faults::{Fault, FaultPage, ScheduleFault, letter_faults, schedule_faults};
pub use filter::{Filter, FilterError};
pub use hindrance::{keeps_failing, permit_wait};
pub use imports::{IMPORT_CALLS_PER_KEY_MAX, import_backlog, import_page};
pub use invocation::{active, completed, describe, outcome, target};
pub use journal::{entry, page as journal, recorded_row, recording};
pub use letters::{
    Letter, LetterAddress, LetterCursor, LetterPage, LetterRange, LetterSearch, PendingLetters, letter, letters,
};
pub use limits::{LimitCursor, LimitPage, has_claim, held_permits, limit_details, limit_usage, limits, permit_holders};
pub use list::{Cursor, ListCursor, ScanPlan, ScanStep, documents, ids, is_listed, rows, step};
pub use mailboxes::crowded_mailboxes;
pub use permits::limit_queue;
pub use queues::{HeldKey, held_keys};
pub use recent::RecentCall;
pub use sorted::{Candidate, Selection, Selector, SortCursor, SortedPage, SortedQuery, SummaryIndex};
pub use spent::spent;
pub use standstill::{Pileup, due_time, key_queue_since, limit_standstill, pileup};
pub use state::{JournaledStates, KeyCursor, ObjectState, journaled_states, keys, object_state};
pub use stranded::{StoredObjects, live_schedules, unknown_objects};
pub use tally::{Affected, Cause, Tally};
pub use transaction::{
    AwaitedRequest, UnappliedPart, UndecidedTurn, awaited_request, is_postponed, prepared_turns, transaction_of,
    unapplied_parts,
};
pub use usage::UsageScan;
pub use value::{content, failure};
pub use waits::{Wait, holder, waits};
pub use walk::Walk;

/// Maximum rows that one query reads.
const QUERY_ROWS_MAX: usize = 2_000;
/// A query stops once it has read this many bytes of rows.
const QUERY_BYTES_SOFT_MAX: usize = 4 << 20;

/// A page of a list and the cursor of the next. A page may be empty although more follow.
#[derive(Clone, Debug, PartialEq)]
pub struct Page<T, C> {
    pub items: Vec<T>,
    pub next: Option<C>,
}

/// The error for an invalid cursor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a valid cursor; pass `next` of the page before, unchanged")]
pub struct BadCursor(pub String);

impl BadCursor {
    /// Characters of the client's text that the error repeats.
    const SHOWN_CHARS_MAX: usize = 64;

    fn of(text: &str) -> Self {
        Self(text.chars().take(Self::SHOWN_CHARS_MAX).collect())
    }
}

/// The rows and bytes that a query may still read.
struct Budget {
    rows: usize,
    bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { rows: QUERY_ROWS_MAX, bytes: QUERY_BYTES_SOFT_MAX }
    }
}

impl Budget {
    /// Number of rows read.
    fn used(&self) -> usize {
        QUERY_ROWS_MAX - self.rows
    }

    /// Counts one row of `bytes` and returns whether any budget remains.
    fn take(&mut self, bytes: usize) -> bool {
        self.rows = self.rows.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
        self.remains()
    }

    fn remains(&self) -> bool {
        self.rows > 0 && self.bytes > 0
    }
}

/// Visits rows of table `T` with `from <= key < to` until `visit` breaks or the budget is used up. Returns the key of
/// the last row that was visited, when there may be more after it.
fn visit<T: Table>(
    view: &dyn RawView,
    from: &[u8],
    to: &[u8],
    budget: &mut Budget,
    mut visit: impl FnMut(T::Key, T::Value) -> Result<ControlFlow<()>, ReadError>,
) -> Result<Option<RowKey>, ReadError> {
    // A client may send a cursor past the end.
    if from >= to {
        return Ok(None);
    }
    let mut result = Ok(None);
    view.scan_raw(from, to, &mut |key, value| {
        let seen = view.resolve(key, value).and_then(|value| {
            budget.take(key.len() + value.len());
            visit(T::decode_key(key)?, T::decode_value(&value)?)
        });
        if budget.remains() && matches!(seen, Ok(ControlFlow::Continue(()))) {
            return ControlFlow::Continue(());
        }
        result = seen.map(|_| Some(RowKey::from(key)));
        ControlFlow::Break(())
    })?;
    result
}

/// Returns the first key after `key`.
fn key_after(key: &[u8]) -> RowKey {
    let mut next = RowKey::from(key);
    next.extend(&[0]);
    next
}

#[cfg(test)]
mod tests;
