//! A schedule as programs see it. These types are separate from the stored rows, so the storage format can change
//! without breaking programs.

use abide_model::command::{CatchUp, Overlap, ScheduleDefinition};
use abide_model::protocol::Header;
use abide_model::table::ScheduleRow;
use bytes::Bytes;

use super::write::version_text;

/// The progress and counters of a schedule. Times are in ms since the Unix epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleState {
    /// The rule and target of the schedule.
    pub definition: Option<ScheduleSettings>,
    /// The next due time; 0 if there is none.
    pub due: u64,
    /// Whether the due time has come and its runs are being started.
    pub firing: bool,
    /// Whether the schedule is paused.
    pub paused: bool,
    /// Whether a running program declares the schedule. It can then be paused, but not edited or deleted.
    pub declared: bool,
    /// Whether only an earlier program declared the schedule. It then skips its due times.
    pub retired: bool,
    /// The time of creation.
    pub created_at: u64,
    /// The time of the last edit, pause or resumption.
    pub modified_at: u64,
    /// The number of runs started.
    pub runs: u64,
    /// The number of due times that started no run.
    pub skipped: u64,
    /// The start of the last run; 0 before the first.
    pub last_run_at: u64,
    /// The binary invocation id of the last run.
    pub last_run: Bytes,
    /// The binary invocation ids of unfinished runs, oldest first.
    pub active: Vec<Bytes>,
    /// The number of missed runs that wait for their start.
    pub queued: u64,
    /// The number of failed runs.
    pub failed: u64,
    /// The last failure of a run, or the reason why none could start.
    pub last_fault: String,
    /// Distinguishes this schedule from deleted ones of the same name.
    pub life: u64,
    /// Changes with every edit, pause and resumption, but not with runs.
    pub version: String,
}

/// The rule and target of a schedule. [`Schedule::of`](super::Schedule::of) makes them editable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleSettings {
    /// The name, unique in the cluster.
    pub name: String,
    /// The rule: `cron <expression> <zone>`, `every <period> from <time>` or `at <time>`.
    pub spec: String,
    /// The service to invoke.
    pub service: String,
    /// The handler to invoke.
    pub handler: String,
    /// The key, for objects and workflows.
    pub key: Option<String>,
    /// The handler's argument.
    pub input: Bytes,
    /// The headers of each run.
    pub headers: Vec<Header>,
    /// The number of the policy that [`Self::catch_up()`] returns.
    pub catch_up: i32,
    /// The number of the policy that [`Self::overlap()`] returns.
    pub overlap: i32,
    /// The first due time, in ms since the Unix epoch.
    pub first_due: u64,
    /// Whether the request refused to replace an existing schedule.
    pub create_only: bool,
    /// Whether the schedule was created paused.
    pub paused: bool,
}

impl ScheduleSettings {
    /// Returns the key, or an empty string if there is none.
    #[must_use]
    pub fn key(&self) -> &str {
        self.key.as_deref().unwrap_or_default()
    }

    /// Returns the policy for missed due times.
    #[must_use]
    pub fn catch_up(&self) -> CatchUp {
        CatchUp::try_from(self.catch_up).unwrap_or_default()
    }

    /// Sets the policy for missed due times in this copy.
    pub fn set_catch_up(&mut self, policy: CatchUp) {
        self.catch_up = policy.into();
    }

    /// Returns the policy for a run that is due while an earlier one is unfinished.
    #[must_use]
    pub fn overlap(&self) -> Overlap {
        Overlap::try_from(self.overlap).unwrap_or_default()
    }

    /// Sets the policy for overlapping runs in this copy.
    pub fn set_overlap(&mut self, policy: Overlap) {
        self.overlap = policy.into();
    }
}

impl From<ScheduleRow> for ScheduleState {
    fn from(row: ScheduleRow) -> Self {
        Self {
            version: version_text(&row),
            declared: row.definition.as_ref().is_some_and(|definition| definition.declared),
            retired: false,
            definition: row.definition.map(ScheduleSettings::from),
            due: row.due,
            firing: row.firing,
            paused: row.paused,
            created_at: row.created_at,
            modified_at: row.modified_at,
            runs: row.runs,
            skipped: row.skipped,
            last_run_at: row.last_run_at,
            last_run: row.last_run,
            active: row.active,
            failed: row.failed,
            queued: row.queued.len() as u64,
            last_fault: row.last_fault,
            life: row.incarnation,
        }
    }
}

impl From<ScheduleDefinition> for ScheduleSettings {
    fn from(stored: ScheduleDefinition) -> Self {
        Self {
            name: stored.name,
            spec: stored.spec,
            service: stored.service,
            handler: stored.handler,
            key: stored.key,
            input: stored.input,
            headers: stored.headers,
            catch_up: stored.catch_up,
            overlap: stored.overlap,
            first_due: stored.first_due,
            create_only: stored.create_only,
            paused: stored.paused,
        }
    }
}

impl From<ScheduleSettings> for ScheduleDefinition {
    fn from(settings: ScheduleSettings) -> Self {
        Self {
            name: settings.name,
            spec: settings.spec,
            service: settings.service,
            handler: settings.handler,
            key: settings.key,
            input: settings.input,
            headers: settings.headers,
            catch_up: settings.catch_up,
            overlap: settings.overlap,
            first_due: settings.first_due,
            create_only: settings.create_only,
            paused: settings.paused,
            ..Self::default()
        }
    }
}
