//! Computes when a schedule is due.
//!
//! A [`Spec`] is a cron expression in a time zone, a period, or a single time. It is persisted as text. [`plan`]
//! decides which runs the leader starts for a due schedule, including after a long downtime. This crate reads no clock:
//! callers pass the current time.
//!
//! The crate has its own cron parser. Existing libraries do not report the position of an error,
//! and they disagree about hours that a clock change skips or repeats. jiff provides the calendar
//! and time zones. Zone rules may differ between nodes, so only the leader evaluates them, and the
//! log stores the resulting times.

mod cron;
mod error;
mod period;
mod plan;
mod spec;

pub use cron::Cron;
pub use error::SpecError;
pub use plan::{Plan, plan, plan_with_offset};
pub use spec::{Every, Spec, timestamp};
