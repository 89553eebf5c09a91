//! Requests that create or edit a schedule.

use abide_host::Refusal;
use abide_model::command::ScheduleDefinition;
use abide_model::error::CONFLICT;
use abide_model::id::Millis;
use abide_model::protocol::Failure;
use abide_model::table::ScheduleRow;

use super::{Schedule, ScheduleChange};
use crate::request::EngineError;

/// A request to create or edit a schedule.
#[derive(Clone, Debug)]
pub enum ScheduleWrite {
    /// Creates or replaces the schedule.
    Put {
        schedule: Schedule,
        /// Refuses to replace a schedule.
        create_only: bool,
        /// Pauses or resumes an existing schedule.
        paused: Option<bool>,
    },
    /// Changes some fields of an existing schedule.
    Change(ScheduleChange),
}

impl ScheduleWrite {
    /// Returns the requested pause state, if there is one.
    #[must_use]
    pub fn paused(&self) -> Option<bool> {
        match self {
            Self::Put { paused, .. } => *paused,
            Self::Change(_) => None,
        }
    }

    /// Returns the definition that replaces `stored`, or `None` if the request changes nothing.
    ///
    /// # Errors
    /// Fails if the result is invalid, if `version` is not that of `stored`, or if the schedule must or must not exist.
    pub fn plan(
        &self,
        name: &str,
        version: Option<&str>,
        stored: Option<&ScheduleRow>,
        now: Millis,
    ) -> Result<Option<ScheduleDefinition>, EngineError> {
        let known = stored.and_then(|row| row.definition.as_ref());
        let (schedule, create_only) = match (self, known) {
            (Self::Put { create_only: true, schedule, .. }, Some(_)) => {
                schedule.definition(now)?;
                return Err(EngineError::ScheduleExists { name: name.to_owned() });
            }
            (Self::Put { schedule, .. }, Some(known)) => (schedule.continuing(known, now)?, false),
            (Self::Put { schedule, create_only, .. }, None) => (schedule.clone(), *create_only),
            (Self::Change(_), None) => return Err(EngineError::UnknownSchedule { name: name.to_owned() }),
            (Self::Change(change), Some(known)) => {
                let mut schedule = Schedule::of(known.clone());
                change.clone().apply(&mut schedule);
                (schedule, false)
            }
        };
        if version.is_some() && version != stored.map(version_text).as_deref() {
            let message =
                format!("schedule `{name}` has changed since that version; read it again and repeat the edit");
            return Err(Refusal::Invalid(Failure::new(CONFLICT.0.into(), message)).into());
        }
        if let Some((row, known)) = stored.zip(known)
            && self.paused().is_none_or(|paused| paused == row.paused)
            && schedule.describes(known, now)?
        {
            return Ok(None);
        }
        let (spec, definition) = schedule.definition(now)?;
        let first_due = spec.next_after(now).ok_or_else(|| EngineError::Invalid {
            reason: format!("schedule `{name}` is never due: `{spec}` is in the past"),
        })?;
        Ok(Some(ScheduleDefinition { first_due: first_due.0, create_only, ..definition }))
    }
}

/// Returns the version of a schedule as the admin API shows it.
pub(super) fn version_text(row: &ScheduleRow) -> String {
    format!("{:016x}", row.version())
}
