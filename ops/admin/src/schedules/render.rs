//! Schedules as documents.

use abide_api::{Schedule, ScheduleStatus, Time};
use abide_model::command::{CatchUp, Overlap};
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::credentials::masked;
use abide_schedule::Spec;
use serde_json::value::to_raw_value;

use abide_engine::schedule::ScheduleDetails;

/// The number of upcoming run times reported.
const UPCOMING: usize = 5;

pub(super) fn summary(details: &ScheduleDetails, now: Millis) -> Schedule {
    let definition = details.definition();
    let row = &details.row;
    let mut out = Schedule {
        id: details.id.to_string(),
        status: match details.status() {
            "paused" => ScheduleStatus::Paused,
            "over" => ScheduleStatus::Over,
            "retired" => ScheduleStatus::Retired,
            _ => ScheduleStatus::Waiting,
        },
        declared: row.declared,
        catch_up: Some(match definition.catch_up() {
            CatchUp::Skip => abide_api::CatchUp::Skip,
            CatchUp::One => abide_api::CatchUp::One,
            CatchUp::All => abide_api::CatchUp::All,
        }),
        overlap: Some(match definition.overlap() {
            Overlap::Allow => abide_api::Overlap::Allow,
            Overlap::Skip => abide_api::Overlap::Skip,
            Overlap::CancelOther => abide_api::Overlap::CancelOther,
        }),
        next_at: details.upcoming(now, 1).first().copied().map(Time),
        last_run_at: Some(row.last_run_at).filter(|at| *at > 0).map(|at| Time(Millis(at))),
        last_run: InvocationId::from_bytes(&row.last_run).map(|id| id.to_string()),
        last_fault: Some(row.last_fault.clone()).filter(|fault| !fault.is_empty()),
        runs: row.runs,
        failed: row.failed,
        skipped: row.skipped,
        active: row.active.len(),
        queued: (row.queued > 0).then_some(row.queued),
        created_at: Time(Millis(row.created_at)),
        modified_at: Time(Millis(row.modified_at)),
        ..Schedule::default()
    };
    match definition.spec.parse() {
        Ok(Spec::Cron(cron)) => {
            out.cron = Some(cron.expression().to_owned());
            out.zone = Some(cron.zone().to_owned());
        }
        Ok(Spec::Every(every)) => {
            out.every = Some(every.period());
            out.from = Some(Time(every.anchor()));
        }
        Ok(Spec::At(time)) => out.at = Some(Time(time)),
        Err(error) => out.spec_fault = Some(error.to_string()),
    }
    out.name = definition.name;
    out.spec = definition.spec;
    out.service = definition.service;
    out.key = definition.key;
    out.handler = definition.handler;
    out
}

pub(super) fn details(details: &ScheduleDetails, now: Millis) -> abide_api::ScheduleDetails {
    let definition = details.definition();
    // Only programs can store an argument that is not JSON.
    let text = || to_raw_value(&String::from_utf8_lossy(&definition.input)).expect("strings serialize");
    let input = match definition.input.is_empty() {
        true => Box::default(),
        false => serde_json::from_slice(&definition.input).unwrap_or_else(|_| text()),
    };
    abide_api::ScheduleDetails {
        schedule: summary(details, now),
        version: details.row.version.clone(),
        input,
        headers: definition
            .headers
            .into_iter()
            .map(|header| (header.key.clone(), masked(&header).into_owned()))
            .collect(),
        upcoming: details.upcoming(now, UPCOMING).into_iter().map(Time).collect(),
        active_runs: details.active().iter().map(ToString::to_string).collect(),
    }
}
