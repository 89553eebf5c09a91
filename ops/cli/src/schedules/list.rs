//! Schedules as a table.

use abide_api::{Schedule, ScheduleStatus, Schedules};

use crate::paging::rest;
use crate::table::{self, TableCell, TableColumn};
use crate::target;
use crate::text::{Style, Tone, clean};

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("NAME").shrinks(12),
    TableColumn::new("STATUS"),
    TableColumn::new("WHEN").shrinks(12),
    TableColumn::new("TARGET").optional(1).shrinks(12),
    TableColumn::new("NEXT"),
    TableColumn::new("LAST").optional(2),
    TableColumn::new("RUNS").optional(3).right(),
    TableColumn::new("FAILED").optional(3).right(),
    TableColumn::new("SKIPPED").optional(4).right(),
    TableColumn::new("FAULT").optional(5).shrinks(20),
];

pub(super) fn render(page: &Schedules, style: &Style) -> String {
    let rows = page.schedules.iter().map(|schedule| row(schedule, style));
    table::render_or("There are no schedules.", COLUMNS, rows, style) + &rest(page.next.as_deref(), style)
}

fn row(schedule: &Schedule, style: &Style) -> Vec<TableCell> {
    vec![
        clean(&schedule.name).into(),
        TableCell::toned(schedule.status.word(), tone(schedule.status)),
        when(schedule, style).into(),
        target(schedule).into(),
        schedule.next_at.map(|at| style.due(at)).into(),
        schedule.last_run_at.map(|at| style.time(at)).into(),
        schedule.runs.to_string().into(),
        schedule.failed.to_string().into(),
        schedule.skipped.to_string().into(),
        schedule.last_fault.as_deref().map(clean).into(),
    ]
}

pub(super) fn tone(status: ScheduleStatus) -> Tone {
    match status {
        ScheduleStatus::Waiting => Tone::Good,
        ScheduleStatus::Paused => Tone::Bad,
        ScheduleStatus::Over | ScheduleStatus::Retired => Tone::Faint,
        ScheduleStatus::Unknown => Tone::Calm,
    }
}

pub(super) fn target(schedule: &Schedule) -> String {
    target::show(&schedule.service, schedule.key.as_deref(), &schedule.handler)
}

pub(super) fn when(schedule: &Schedule, style: &Style) -> String {
    let Schedule { cron, zone, every, at, spec, .. } = schedule;
    clean(&match (cron, every, at) {
        (Some(expression), _, _) => match zone {
            Some(zone) if zone != "UTC" => format!("{expression} {zone}"),
            _ => expression.clone(),
        },
        (None, Some(period), _) => format!("every {period}"),
        (None, None, Some(at)) => format!("once {}", style.time(*at)),
        (None, None, None) => spec.clone(),
    })
}
