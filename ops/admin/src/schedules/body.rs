//! Converts request bodies to schedules and schedule changes.

use abide_api::{ScheduleBody, input};
use abide_model::command::{CatchUp, Overlap};
use abide_model::protocol::Header;
use bytes::Bytes;

use crate::answer::AdminError;
use abide_engine::schedule::{Schedule, ScheduleChange, When};

pub(super) fn read(bytes: &[u8]) -> Result<ScheduleBody, AdminError> {
    serde_json::from_slice(input::json_body(bytes).map_err(AdminError::invalid)?)
        .map_err(|error| AdminError::invalid(format!("invalid schedule: {error}")))
}

pub(super) fn schedule(mut body: ScheduleBody, name: String) -> Result<Schedule, AdminError> {
    let missing = |what: &str| AdminError::invalid(format!("{what} is missing in the schedule"));
    let paused = body.paused.take().unwrap_or_default();
    let mut change = change(body)?;
    let when = change.when.take().ok_or_else(|| missing("one of `cron`, `every` and `at`"))?;
    if change.service.is_none() {
        return Err(missing("`service`"));
    }
    if change.handler.is_none() {
        return Err(missing("`handler`"));
    }
    let mut schedule = Schedule::new(name, when);
    schedule.paused = paused;
    change.apply(&mut schedule);
    Ok(schedule)
}

pub(super) fn change(body: ScheduleBody) -> Result<ScheduleChange, AdminError> {
    // The engine would take bare numbers for milliseconds.
    if let Some(Err(error)) = body.every.as_deref().map(input::duration) {
        return Err(AdminError::invalid(format!("`every`: {error}")));
    }
    if let Some(Err(error)) = body.from.as_deref().map(input::time) {
        return Err(AdminError::invalid(format!("`from`: {error}")));
    }
    let when = match (body.cron, body.every, body.at) {
        (None, None, None) => None,
        (Some(expression), None, None) => Some(When::Cron(expression)),
        (None, Some(period), None) => Some(When::Every(period)),
        (None, None, Some(time)) => Some(When::At(time)),
        _ => return Err(AdminError::invalid("a schedule has only one of `cron`, `every` and `at`")),
    };
    if body.paused.is_some() {
        return Err(AdminError::invalid("PATCH does not take `paused`; use /pause, /resume or PUT"));
    }
    let header = |(key, value): (String, String)| Header { key: key.to_ascii_lowercase(), value };
    Ok(ScheduleChange {
        when,
        zone: body.zone,
        from: body.from,
        service: body.service,
        handler: body.handler,
        key: body.key,
        input: body.input.map(|input| Bytes::from(Box::<str>::from(input).into_string())),
        headers: body.headers.map(|headers| headers.into_iter().map(header).collect()),
        catch_up: body.catch_up.map(|word| match word {
            abide_api::CatchUp::Skip => CatchUp::Skip,
            abide_api::CatchUp::One => CatchUp::One,
            abide_api::CatchUp::All => CatchUp::All,
        }),
        overlap: body.overlap.map(|word| match word {
            abide_api::Overlap::Allow => Overlap::Allow,
            abide_api::Overlap::Skip => Overlap::Skip,
            abide_api::Overlap::CancelOther => Overlap::CancelOther,
        }),
    })
}
