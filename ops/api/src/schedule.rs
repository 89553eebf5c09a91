//! Schedules: named rules by which invocations are made.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::{Time, understood};

/// Whether a schedule makes invocations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ScheduleStatus {
    /// For its next time.
    #[default]
    Waiting,
    /// An operator has stopped it.
    Paused,
    /// It has no times to come.
    Over,
    /// A status of a later build.
    #[serde(other)]
    Unknown,
}

impl ScheduleStatus {
    /// The word for it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Paused => "paused",
            Self::Over => "over",
            Self::Unknown => "unknown",
        }
    }
}

/// What becomes of times that were missed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum CatchUp {
    /// Nothing.
    #[default]
    Skip,
    /// One run for all of them.
    One,
    /// A run for each.
    All,
}

impl CatchUp {
    /// The word for it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::One => "one",
            Self::All => "all",
        }
    }
}

/// What becomes of a run that is due while an earlier one is under way.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Overlap {
    /// Both run.
    #[default]
    Allow,
    /// It is left out.
    Skip,
    /// The earlier one is cancelled.
    CancelOther,
}

impl Overlap {
    /// The word for it.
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
    /// Its name.
    pub name: String,
    /// `sched_1…`.
    pub id: String,
    /// Whether it makes invocations.
    pub status: ScheduleStatus,
    /// When it is due, in one text.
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
    /// Where the period begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Time>,
    /// The only time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
    /// Why `spec` cannot be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec_fault: Option<String>,
    /// Whom it invokes.
    pub service: String,
    /// The object's key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// Which handler.
    pub handler: String,
    /// What becomes of times that were missed.
    #[serde(default, deserialize_with = "understood")]
    pub catch_up: Option<CatchUp>,
    /// What becomes of a run that is due while an earlier one is under way.
    #[serde(default, deserialize_with = "understood")]
    pub overlap: Option<Overlap>,
    /// When it is due next.
    pub next_at: Option<Time>,
    /// When it last ran.
    pub last_run_at: Option<Time>,
    /// The invocation that it last made.
    pub last_run: Option<String>,
    /// The last failure of a run, or why nothing could be run.
    pub last_fault: Option<String>,
    /// Runs that were started.
    pub runs: u64,
    /// Runs that failed.
    pub failed: u64,
    /// Times that were left out.
    pub skipped: u64,
    /// Runs under way.
    pub active: usize,
    /// When it was made.
    pub created_at: Time,
    /// When it was last changed.
    pub modified_at: Time,
}

/// A page of schedules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Schedules {
    /// They.
    pub schedules: Vec<Schedule>,
    /// Where the next page begins, as long as there may be one: pass it as `after`.
    pub next: Option<String>,
}

/// All that is known of a schedule.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ScheduleDetails {
    /// What lists show.
    #[serde(flatten)]
    pub schedule: Schedule,
    /// Changes with every edit, pause and resumption. Older nodes omit it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The argument as it was written. An argument that is not JSON is shown as a string.
    pub input: Box<RawValue>,
    /// Headers for the handler.
    pub headers: BTreeMap<String, String>,
    /// Its next times.
    pub upcoming: Vec<Time>,
    /// Invocations of it that are under way.
    pub active_runs: Vec<String>,
}

/// A schedule to make, or what is to change in one: then what is absent stays as it is.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ScheduleBody {
    /// A cron expression. Either this, `every` or `at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cron: Option<String>,
    /// The time zone of the expression; UTC when nothing is said.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// A period, such as `90s`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub every: Option<String>,
    /// Where the period begins.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The only time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<String>,
    /// Whom it invokes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Which handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handler: Option<String>,
    /// The object's key; `null` takes it away.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub key: Option<Option<String>>,
    /// The argument; `null` is one too.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub input: Option<Box<RawValue>>,
    /// Headers for the handler.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
    /// What becomes of times that were missed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<CatchUp>,
    /// What becomes of a run that is due while an earlier one is under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Overlap>,
    /// Pauses or resumes the schedule; `PUT` only. Without it, an existing schedule keeps its status.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,
    /// The version that was read. The request fails with 409 if the schedule has changed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
}

/// What is there is told apart from what is left out, also when it is `null`.
fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(deserializer: D) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
