//! The page of schedules and scheduled invocations.

use abide_api::{Invocation, InvocationOrder, Invocations, Schedule, ScheduleStatus, Schedules, Time};
use maud::{Markup, html};

use super::{PageContent, part};
use crate::address::PageAddress;
use crate::api::{AdminClient, ApiError};
use crate::controls::{button, confirmed, hidden};
use crate::text::{self, TimeFormat};

pub(super) async fn page(api: &AdminClient) -> Result<PageContent, ApiError> {
    let schedules = api.get::<Schedules>("/schedules").await;
    let delayed = api.get::<Invocations>("/invocations?filter=status%3Dscheduled&limit=100").await;
    Ok(PageContent::new(
        "Schedules",
        html! {
            h1 { "Schedules" }
            (part(schedules, |found| rules(&found)))
            h2 { "Delayed invocations" }
            (part(delayed, |found| self::delayed(&found)))
        },
    ))
}

fn rules(found: &Schedules) -> Markup {
    let mut schedules: Vec<&Schedule> = found.schedules.iter().collect();
    // Sort by the next run, and put schedules without one last.
    schedules.sort_by_key(|schedule| (schedule.next_at.is_none(), schedule.next_at));
    html! {
        @if schedules.is_empty() {
            p { "No schedules yet. Create one with " code { "abide schedules create" } ", or declare it in your program." }
        } @else {
            div class="wide" {
                table class="stack" {
                    thead { tr { th { "Schedule" } th { "Next" } th { "When" } th { "Runs" } th { "Last" } th { span class="unseen" { "Actions" } } } }
                    tbody { @for schedule in schedules { (rule(schedule)) } }
                }
            }
            @if found.next.is_some() { p class="faint" { "There are more: " code { "abide schedules list" } } }
        }
    }
}

fn rule(schedule: &Schedule) -> Markup {
    let about =
        |order| [("of", "schedule"), ("order", order), ("id", schedule.name.as_str()), ("back", "/ui/schedules")];
    let key = schedule.key.as_ref().map(|key| format!("{key}/")).unwrap_or_default();
    html! {
        tr id={ "s-" (schedule.id) } {
            td { strong { (schedule.name) } br; span class="faint" { (schedule.service) "/" (key) (schedule.handler) } }
            td {
                @match (schedule.status, schedule.next_at) {
                    (ScheduleStatus::Paused, _) => span class="status bad" { "paused" },
                    (_, Some(at)) => (text::time(at, TimeFormat::Due)),
                    (_, None) => span class="status done" { "over" },
                }
            }
            td { (when(schedule)) }
            td { (schedule.runs) @if schedule.failed > 0 { ", " (schedule.failed) " failed" } @if schedule.skipped > 0 { ", " (schedule.skipped) " skipped" } }
            td class="why" {
                @if let (Some(at), Some(id)) = (schedule.last_run_at, &schedule.last_run) {
                    a href=(PageAddress::Invocation { id: id.clone() }.address()) { (text::time(at, TimeFormat::Ago)) }
                }
                @if let Some(fault) = &schedule.last_fault { " " (text::value(fault)) }
            }
            td class="acts" {
                (button("Run now", &about("trigger")))
                @if schedule.status == ScheduleStatus::Paused { (button("Resume", &about("resume"))) }
                @else { (button("Pause", &about("pause"))) }
                (confirmed("Delete", "Delete this schedule? Active runs continue.", &about("delete")))
            }
        }
    }
}

fn when(schedule: &Schedule) -> Markup {
    html! {
        @if let Some(cron) = &schedule.cron { code { (cron) } " " span class="faint" { (schedule.zone.as_deref().unwrap_or("UTC")) } }
        @if let Some(every) = &schedule.every { "every " (every) }
        @if let Some(at) = schedule.at { "once " (text::time(at, TimeFormat::Due)) }
        @if let Some(fault) = &schedule.spec_fault { span class="failure" { (fault) } }
    }
}

fn delayed(found: &Invocations) -> Markup {
    html! {
        @if found.invocations.is_empty() {
            p { "No delayed calls." }
        } @else {
            div class="wide" {
                table class="stack" {
                    thead { tr { th { "Starts" } th { "Target" } th { span class="unseen" { "Actions" } } } }
                    tbody {
                        // The API sorts only within each partition.
                        @for invocation in by_time(&found.invocations) { (later(invocation)) }
                    }
                }
            }
            @if found.next.is_some() { p { (text::link(&PageAddress::list("status=scheduled"), "Show all")) } }
        }
    }
}

fn by_time(invocations: &[Invocation]) -> Vec<&Invocation> {
    let mut all: Vec<_> = invocations.iter().collect();
    all.sort_by_key(|invocation| invocation.scheduled_start_at.unwrap_or(Time::default()));
    all
}

fn later(invocation: &Invocation) -> Markup {
    let about = |order: InvocationOrder| {
        [("of", "invocation"), ("order", order.word()), ("id", invocation.id.as_str()), ("back", "/ui/schedules")]
    };
    html! {
        tr id=(invocation.id) {
            td { @if let Some(at) = invocation.scheduled_start_at { (text::time(at, TimeFormat::Due)) } }
            td { (text::target(&invocation.id, &invocation.target)) }
            td class="acts" {
                form method="post" action="/ui/do" class="act" {
                    (hidden(&about(InvocationOrder::Reschedule)))
                    label { "Start in " input name="delay" value="1m" size="5"; }
                    button { "Reschedule" }
                }
                (confirmed("Cancel", "Cancel this call before it starts?", &about(InvocationOrder::Cancel)))
            }
        }
    }
}
