//! Manages schedules from within a program.

use abide_node::engine::Engine;
use abide_node::request::EngineError;
use abide_node::schedule::{Schedule, ScheduleChange, ScheduleDetails};
use abide_sdk::prelude::InvocationId;

/// A handle to inspect and change a node's schedules. See [`Running::schedules`](crate::Running::schedules).
///
/// When the node stops, requests in flight fail with [`EngineError::Refused`]. They may still have taken effect.
#[derive(Clone)]
pub struct Schedules(Engine);

impl Schedules {
    pub(crate) fn new(engine: Engine) -> Self {
        Self(engine)
    }

    /// Returns up to `limit` schedules (1 to 1000) after the one named `after`. The order is unspecified but stable.
    /// More may follow a full page.
    ///
    /// # Errors
    /// [`EngineError::Refused`].
    pub async fn list(&self, after: Option<&str>, limit: usize) -> Result<Vec<ScheduleDetails>, EngineError> {
        self.0.schedules().list(after, limit).await
    }

    /// Returns a schedule's definition and state.
    ///
    /// # Errors
    /// [`EngineError::UnknownSchedule`].
    pub async fn describe(&self, name: &str) -> Result<ScheduleDetails, EngineError> {
        self.0.schedules().describe(name).await
    }

    /// Creates or replaces a schedule. A replaced schedule keeps its counters and its paused state.
    ///
    /// # Errors
    /// [`EngineError::Invalid`] if the schedule is invalid. [`EngineError::UnknownService`] or
    /// [`EngineError::UnknownHandler`] if its target does not exist. [`EngineError::Refused`] with a conflict if this
    /// would change a schedule that a running program declares.
    pub async fn put(&self, schedule: Schedule) -> Result<(), EngineError> {
        self.0.schedules().put(schedule).await
    }

    /// Creates a schedule unless its name is taken.
    ///
    /// # Errors
    /// [`EngineError::ScheduleExists`], and as [`Schedules::put`].
    pub async fn create(&self, schedule: Schedule) -> Result<(), EngineError> {
        self.0.schedules().create(schedule).await
    }

    /// Skips everything that becomes due until the schedule is resumed.
    ///
    /// # Errors
    /// [`EngineError::UnknownSchedule`].
    pub async fn pause(&self, name: &str) -> Result<(), EngineError> {
        self.0.schedules().pause(name).await
    }

    /// Resumes a paused schedule from its next due time.
    ///
    /// # Errors
    /// [`EngineError::UnknownSchedule`]; [`EngineError::Invalid`] when its rule cannot be read.
    pub async fn resume(&self, name: &str) -> Result<(), EngineError> {
        self.0.schedules().resume(name).await
    }

    /// Starts an extra run now, even if the schedule is paused. Returns the id of the run.
    ///
    /// # Errors
    /// [`EngineError::UnknownSchedule`], or the error from invoking the handler.
    pub async fn trigger(&self, name: &str) -> Result<InvocationId, EngineError> {
        self.0.schedules().trigger(name).await
    }

    /// Changes a schedule; it keeps its counters, and stays paused if it is.
    ///
    /// # Errors
    /// As [`Schedules::put`], and [`EngineError::UnknownSchedule`].
    pub async fn reschedule(&self, name: &str, change: ScheduleChange) -> Result<(), EngineError> {
        self.0.schedules().reschedule(name, change).await
    }

    /// Deletes a schedule. Runs in progress continue.
    ///
    /// # Errors
    /// [`EngineError::UnknownSchedule`]. [`EngineError::Refused`] with a conflict if a running program declares it.
    pub async fn delete(&self, name: &str) -> Result<(), EngineError> {
        self.0.schedules().delete(name).await
    }
}
