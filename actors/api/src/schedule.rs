//! Schedules, which are named rules that create invocations.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::{Time, lenient};

/// The status of a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ScheduleStatus {
    /// The schedule waits for its next run.
    #[default]
    Waiting,
    /// An operator has stopped it.
    Paused,
    /// The schedule has no future runs.
    Over,
    /// The code no longer declares the schedule, so it starts no runs.
    Retired,
    /// A status of a later build.
    #[serde(other)]
    Unknown,
}

impl ScheduleStatus {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Paused => "paused",
            Self::Over => "over",
            Self::Retired => "retired",
            Self::Unknown => "unknown",
        }
    }
}

/// The policy for missed runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CatchUp {
    /// Skip the missed runs.
    Skip,
    /// Run once for all missed runs.
    #[default]
    One,
    /// Run once for each missed run.
    All,
}

impl CatchUp {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::One => "one",
            Self::All => "all",
        }
    }
}

/// The policy for a run that is due while an earlier run is active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Overlap {
    /// Allow concurrent runs.
    #[default]
    Allow,
    /// Skip the new run.
    Skip,
    /// Cancel the earlier run.
    CancelOther,
}

impl Overlap {
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Skip => "skip",
            Self::CancelOther => "cancel-other",
        }
    }
}

/// A schedule.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Schedule {
    /// The name of the schedule.
    pub name: String,
    /// `sched_1…`.
    pub id: String,
    /// The current status.
    pub status: ScheduleStatus,
    /// Whether a running program declares the schedule. It can then be paused, but not edited or deleted.
    #[serde(default)]
    pub declared: bool,
    /// The timing rule as text.
    pub spec: String,
    /// A cron expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// A period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The start of the first period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Time>,
    /// The time of a single run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// Why `spec` cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec_fault: Option<String>,
    /// The service to invoke.
    pub service: String,
    /// The object's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The handler to invoke.
    pub handler: String,
    /// The policy for missed runs.
    #[serde(default, deserialize_with = "lenient")]
    pub catch_up: Option<CatchUp>,
    /// The policy for a run that is due while an earlier run is active.
    #[serde(default, deserialize_with = "lenient")]
    pub overlap: Option<Overlap>,
    /// When it is due next.
    pub next_at: Option<Time>,
    /// When it last ran.
    pub last_run_at: Option<Time>,
    /// The invocation of the last run.
    pub last_run: Option<String>,
    /// The last failure of a run, or why nothing could be run.
    pub last_fault: Option<String>,
    /// Runs that were started.
    pub runs: u64,
    /// Runs that failed.
    pub failed: u64,
    /// The number of skipped runs.
    pub skipped: u64,
    /// The number of active runs.
    pub active: usize,
    /// The number of missed runs that wait for their start, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queued: Option<u64>,
    /// The creation time.
    pub created_at: Time,
    /// When it was last changed.
    pub modified_at: Time,
}

/// A page of schedules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Schedules {
    /// The schedules.
    pub schedules: Vec<Schedule>,
    /// The cursor of the next page, if there may be one. Pass it as `after`.
    pub next: Option<String>,
}

/// The details of a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleDetails {
    /// The fields that lists also show.
    #[serde(flatten)]
    pub schedule: Schedule,
    /// Changes with every edit, pause and resumption.
    pub version: String,
    /// The argument as it was written. An argument that is not JSON is shown as a string.
    pub input: Box<RawValue>,
    /// Headers for the handler.
    pub headers: BTreeMap<String, String>,
    /// The times of the next runs.
    pub upcoming: Vec<Time>,
    /// The invocation ids of the active runs.
    pub active_runs: Vec<String>,
}

/// A new schedule or a change to one. In a change, absent fields keep their values.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleBody {
    /// A cron expression. Either this, `every` or `at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the expression. The default is UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// A period, such as `90s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// The start of the first period.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The time of a single run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// The service to invoke.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// The handler to invoke.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handler: Option<String>,
    /// The object's key. `null` removes it.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub key: Option<Option<String>>,
    /// The argument. `null` is a valid argument.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub input: Option<Box<RawValue>>,
    /// Headers for the handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// The policy for missed runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUp>,
    /// The policy for a run that is due while an earlier run is active.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// Pauses or resumes the schedule; `PUT` only. Without it, an existing schedule keeps its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// The version that was read. The request fails with 409 if the schedule has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// Distinguishes a field that is `null` from an absent one.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
