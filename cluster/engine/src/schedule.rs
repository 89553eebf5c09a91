//! Schedule definitions and their state.

mod check;
mod run;
mod state;
mod timer_run;
mod write;

pub use abide_model::command::{CatchUp, Overlap};

use abide_model::id::{InvocationId, Millis, ScheduleId};
use abide_model::protocol::Header;
use abide_model::table::ScheduleRow;
use abide_schedule::Spec;
use bytes::Bytes;
use serde::Serialize;

pub use check::check_name;
pub(crate) use check::is_same_job;
pub(crate) use run::{Runner, schedule_command, zone_offset};
pub use state::{ScheduleSettings, ScheduleState};
pub use write::ScheduleWrite;

/// The definition of a schedule. It is validated when it is submitted.
///
/// ```
/// # use abide_engine::schedule::Schedule;
/// let nightly = Schedule::cron("nightly", "0 3 * * *").zone("Europe/Berlin").call("Report", "make").input(&"short");
/// let sweep = Schedule::every("sweep", "90s").call("Cart", "sweep").key("all");
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Its name, unique in the cluster: printable, at most [`abide_model::limits::NAME_BYTES_MAX`] bytes.
    pub name: String,
    /// When it is due.
    pub when: When,
    /// The time zone of a cron expression. Defaults to UTC.
    pub zone: Option<String>,
    /// The start of a period, as an RFC 3339 time. Defaults to now, or to the stored start if the period is unchanged.
    pub from: Option<String>,
    /// The service to invoke.
    pub service: String,
    /// The handler to invoke.
    pub handler: String,
    /// Key, for keyed services.
    pub key: Option<String>,
    /// The encoded argument: JSON for native handlers.
    pub input: Bytes,
    /// Headers for the handler.
    pub headers: Vec<Header>,
    /// The policy for missed runs.
    pub catch_up: CatchUp,
    /// The policy for a run that is due while an earlier one is active.
    pub overlap: Overlap,
    /// Whether a new schedule starts paused. An existing one keeps its pause state.
    pub paused: bool,
    /// Why the input could not be encoded.
    fault: Option<String>,
}

/// The rule for a schedule's due times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum When {
    /// A cron expression; see [`abide_schedule::Cron::new`].
    Cron(String),
    /// A repeating period such as `90s` or `1h30m`.
    Every(String),
    /// Once, at an RFC 3339 time.
    At(String),
}

impl Schedule {
    /// Creates a schedule from a cron expression, in UTC unless [`Schedule::zone`] is set.
    #[must_use]
    pub fn cron(name: impl Into<String>, expression: impl Into<String>) -> Self {
        Self::new(name.into(), When::Cron(expression.into()))
    }

    /// Creates a schedule that repeats after `period`, such as `90s` or `1h30m`.
    #[must_use]
    pub fn every(name: impl Into<String>, period: impl Into<String>) -> Self {
        Self::new(name.into(), When::Every(period.into()))
    }

    /// Creates a schedule that runs once, at an RFC 3339 time.
    #[must_use]
    pub fn at(name: impl Into<String>, time: impl Into<String>) -> Self {
        Self::new(name.into(), When::At(time.into()))
    }

    /// Creates a schedule without a target. Set one with [`Schedule::call`].
    #[must_use]
    pub fn new(name: String, when: When) -> Self {
        Self {
            name,
            when,
            zone: None,
            from: None,
            service: String::new(),
            handler: String::new(),
            key: None,
            input: Bytes::new(),
            headers: Vec::new(),
            catch_up: CatchUp::One,
            overlap: Overlap::Allow,
            paused: false,
            fault: None,
        }
    }

    /// Sets the IANA time zone of a cron expression.
    #[must_use]
    pub fn zone(mut self, zone: impl Into<String>) -> Self {
        self.zone = Some(zone.into());
        self
    }

    /// Sets the start of a period, as an RFC 3339 time.
    #[must_use]
    pub fn starting(mut self, from: impl Into<String>) -> Self {
        self.from = Some(from.into());
        self
    }

    /// Sets the handler to invoke.
    #[must_use]
    pub fn call(mut self, service: impl Into<String>, handler: impl Into<String>) -> Self {
        self.service = service.into();
        self.handler = handler.into();
        self
    }

    /// Sets the key of the object to invoke.
    #[must_use]
    pub fn key(mut self, key: impl Into<String>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// Sets the argument. An encoding error is reported when the schedule is submitted.
    #[must_use]
    pub fn input<T: Serialize + ?Sized>(mut self, input: &T) -> Self {
        match serde_json::to_vec(input) {
            Ok(input) => self.input = input.into(),
            Err(error) => self.fault = Some(error.to_string()),
        }
        self
    }

    /// Adds a header for the handler.
    #[must_use]
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push(Header { key: name.into().to_ascii_lowercase(), value: value.into() });
        self
    }

    /// Sets the policy for missed runs. By default one late run stands for all of them.
    #[must_use]
    pub fn catch_up(mut self, policy: CatchUp) -> Self {
        self.catch_up = policy;
        self
    }

    /// Sets the policy for a run that is due while an earlier one is active. By default both run.
    #[must_use]
    pub fn overlap(mut self, policy: Overlap) -> Self {
        self.overlap = policy;
        self
    }

    /// Makes a new schedule start paused.
    #[must_use]
    pub fn paused(mut self) -> Self {
        self.paused = true;
        self
    }

    /// Converts stored settings into an editable schedule. An unparsable rule becomes an empty cron expression.
    pub fn of(definition: impl Into<ScheduleSettings>) -> Self {
        let definition = definition.into();
        let mut schedule = Self::new(definition.name.clone(), When::Cron(String::new()));
        match definition.spec.parse() {
            Ok(Spec::Cron(cron)) => {
                schedule.when = When::Cron(cron.expression().to_owned());
                schedule.zone = Some(cron.zone().to_owned());
            }
            Ok(Spec::Every(every)) => {
                schedule.when = When::Every(every.period());
                schedule.from = Some(every.anchor().to_string());
            }
            Ok(Spec::At(time)) => schedule.when = When::At(time.to_string()),
            Err(_) => {}
        }
        schedule.catch_up = definition.catch_up();
        schedule.overlap = definition.overlap();
        Self {
            service: definition.service,
            handler: definition.handler,
            key: definition.key,
            input: definition.input,
            headers: definition.headers,
            paused: definition.paused,
            ..schedule
        }
    }
}

/// Changes to a schedule. `None` keeps the current value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScheduleChange {
    /// When it is due. A cron expression keeps its time zone; a period keeps its start.
    pub when: Option<When>,
    /// Time zone.
    pub zone: Option<String>,
    /// The start of a period.
    pub from: Option<String>,
    /// The service to invoke.
    pub service: Option<String>,
    /// The handler to invoke.
    pub handler: Option<String>,
    /// The key. `Some(None)` removes it.
    pub key: Option<Option<String>>,
    /// Argument.
    pub input: Option<Bytes>,
    /// All headers.
    pub headers: Option<Vec<Header>>,
    /// Catch-up policy.
    pub catch_up: Option<CatchUp>,
    /// Overlap policy.
    pub overlap: Option<Overlap>,
}

impl ScheduleChange {
    /// Changes `schedule`.
    pub fn apply(self, schedule: &mut Schedule) {
        if let Some(when) = self.when {
            let both_cron = matches!((&when, &schedule.when), (When::Cron(_), When::Cron(_)));
            schedule.zone = schedule.zone.take().filter(|_| both_cron);
            schedule.from = schedule.from.take().filter(|_| matches!(when, When::Every(_)));
            schedule.when = when;
        }
        fn set<T>(field: &mut T, value: Option<T>) {
            if let Some(value) = value {
                *field = value;
            }
        }
        set(&mut schedule.zone, self.zone.map(Some));
        set(&mut schedule.from, self.from.map(Some));
        set(&mut schedule.service, self.service);
        set(&mut schedule.handler, self.handler);
        set(&mut schedule.key, self.key);
        set(&mut schedule.input, self.input);
        set(&mut schedule.headers, self.headers);
        set(&mut schedule.catch_up, self.catch_up);
        set(&mut schedule.overlap, self.overlap);
    }
}

/// A stored schedule.
#[derive(Clone, Debug, PartialEq)]
pub struct ScheduleDetails {
    /// Its id.
    pub id: ScheduleId,
    /// Its settings, progress and counters.
    pub row: ScheduleState,
}

impl ScheduleDetails {
    /// Describes a stored schedule. `is_declared` tells whether a running program declares a name.
    pub(crate) fn new(id: ScheduleId, row: ScheduleRow, is_declared: impl FnOnce(&str) -> bool) -> Self {
        let declared = row.definition.as_ref().is_some_and(|definition| is_declared(&definition.name));
        let was_declared = row.definition.as_ref().is_some_and(|definition| definition.declared);
        Self { id, row: ScheduleState { declared, retired: was_declared && !declared, ..row.into() } }
    }

    /// Returns the rule and target.
    #[must_use]
    pub fn definition(&self) -> ScheduleSettings {
        self.row.definition.clone().unwrap_or_default()
    }

    /// Returns up to `count` due times after `now`. There are none if the schedule is paused or retired, or if its
    /// rule cannot be parsed.
    #[must_use]
    pub fn upcoming(&self, now: Millis, count: usize) -> Vec<Millis> {
        let spec = self.row.definition.as_ref().and_then(|definition| definition.spec.parse::<Spec>().ok());
        let Some(spec) = spec.filter(|_| self.status() == "waiting") else { return Vec::new() };
        let due = Some(Millis(self.row.due)).filter(|due| *due > now);
        let after = due.unwrap_or(now);
        due.into_iter().chain(spec.upcoming(after)).take(count).collect()
    }

    /// Returns `retired` (no longer declared), `paused`, `over` (never due again) or `waiting`.
    #[must_use]
    pub fn status(&self) -> &'static str {
        match &self.row {
            row if row.retired => "retired",
            row if row.paused => "paused",
            row if row.due == 0 => "over",
            _ => "waiting",
        }
    }

    /// Returns the active runs, oldest first.
    #[must_use]
    pub fn active(&self) -> Vec<InvocationId> {
        self.row.active.iter().filter_map(|id| InvocationId::from_bytes(id)).collect()
    }
}

#[cfg(test)]
mod tests;
