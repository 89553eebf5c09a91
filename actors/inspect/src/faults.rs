//! Finds failures that no caller sees: dead letters and failing schedules.

use std::ops::ControlFlow;

use abide_api::Time;
use abide_model::command::Overlap;
use abide_model::id::InvocationId;
use abide_model::table::{LetterBounds, Letters, ScheduleRow, Schedules, Table};
use abide_model::view::{RawView, ReadError, RowKey, View};

use crate::invocation::time;
use crate::{Budget, key_after, visit};

/// The dead letters of one service in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The name of the service.
    pub name: String,
    pub count: u64,
    /// Dead letters that the limit has dropped so far.
    pub dropped: u64,
    pub since: Option<Time>,
    /// The message of one failure.
    pub message: String,
}

/// A schedule that fails, or whose unfinished run may keep further ones from starting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduleFault {
    pub name: String,
    pub service: String,
    pub handler: String,
    /// The schedule expression.
    pub spec: String,
    /// Whether a program has declared the schedule.
    pub was_declared: bool,
    /// The number of runs that have ever failed.
    pub failed: u64,
    /// The message of the latest run, if that has failed.
    pub failure: Option<String>,
    pub failing_since: Option<Time>,
    /// The time since which all due runs are skipped.
    pub blocked_since: Option<Time>,
}

/// Faults, and the encoded key of the last row if more may follow.
pub type FaultPage = (Vec<Fault>, Option<RowKey>);

/// Returns the services with dead letters after the key `last`, each with its oldest failure.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn letter_faults(view: &dyn RawView, last: Option<&[u8]>) -> Result<FaultPage, ReadError> {
    let (first, to) = LetterBounds::whole();
    let mut found = Vec::new();
    let mut inputs = Budget::default();
    let from = last.map_or(first, key_after);
    let last = visit::<LetterBounds>(view, &from, &to, &mut Budget::default(), |service, bounds| {
        let mut has_budget = true;
        if bounds.count > 0 {
            let start = if bounds.kept > 0 { 0 } else { bounds.oldest };
            let [from, to] = [start, bounds.next].map(|seq| Letters::encode_key(&(service.clone(), seq)));
            if let Some(((name, _), letter)) = view.first::<Letters>(&from, &to)? {
                has_budget = inputs.take(letter.input.len());
                let message = letter.failure.unwrap_or_default().message;
                let since = Some(time(letter.failed_at));
                found.push(Fault { name, count: bounds.count, dropped: bounds.dropped, since, message });
            }
        }
        Ok(if has_budget { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })?;
    Ok((found, last))
}

/// Returns the schedules after the key `last` that have failed since their last success, or that skip their runs
/// while one is unfinished. Omits paused schedules.
///
/// # Errors
/// [`ReadError`] when the view cannot be read.
pub fn schedule_faults(
    view: &dyn RawView,
    last: Option<&[u8]>,
) -> Result<(Vec<ScheduleFault>, Option<RowKey>), ReadError> {
    let (first, to) = Schedules::whole();
    let mut found = Vec::new();
    let last = visit::<Schedules>(view, &last.map_or(first, key_after), &to, &mut Budget::default(), |_, row| {
        let is_failing = is_failing(&row);
        let definition = row.definition.unwrap_or_default();
        let is_blocked = definition.overlap() == Overlap::Skip && !row.active.is_empty();
        if !row.paused && (is_failing || is_blocked) {
            found.push(ScheduleFault {
                name: definition.name,
                service: definition.service,
                handler: definition.handler,
                spec: definition.spec,
                was_declared: definition.declared,
                failed: row.failed,
                failure: is_failing.then_some(row.last_fault),
                failing_since: (row.failing_since > 0).then(|| time(row.failing_since)),
                blocked_since: is_blocked.then(|| time(row.last_run_at.max(row.modified_at))),
            });
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok((found, last))
}

fn is_failing(row: &ScheduleRow) -> bool {
    if row.last_fault.is_empty() {
        return false;
    }
    // Faults before level 11 did not set `failing_since`.
    let never_succeeded = row.failed + row.active.len() as u64 >= row.runs;
    let names_run = |run: InvocationId| row.last_fault.starts_with(&run.to_string());
    row.failing_since > 0 || never_succeeded || InvocationId::from_bytes(&row.last_run).is_some_and(names_run)
}
