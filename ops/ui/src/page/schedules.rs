//! The page of future work: schedules and delayed calls.

use abide_api::{
    Invocation, InvocationOrder, Journal, Role, Schedule, ScheduleDetails, ScheduleStatus, Schedules, Sort,
};
use futures_util::future::join_all;
use maud::{Html, html};

use super::{PER_PAGE, PageContent, invocations};
use crate::act::{Action, Subject, invocation};
use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;
use crate::widget::{self, icon, value};
use crate::{cron, filter, text};

const DELAYED: &str = "status=scheduled";
/// The most delayed calls shown. Each one costs a request for its input.
const DELAYED_MAX: usize = 20;

pub(super) async fn page(visit: &Visit) -> PageContent {
    let (rules, delayed) = tokio::join!(rules(visit), delayed(visit));
    let other = html! {
        a class="button" href=(Address::list("status=failing").with("sort", Sort::Due)) { "Next retries" }
        a class="button" href=(Address::list("status=suspended")) { "Suspended flows" }
    };
    let body = html! {
        (widget::heading("Schedules", "Recurring and delayed calls", other))
        (widget::card("Rules", "", widget::or_error(rules, |rules| rules)))
        (widget::card("Delayed calls", "", widget::or_error(delayed, |delayed| delayed)))
        (widget::command("abide schedules list"))
    };
    PageContent::new("Schedules", body)
}

async fn rules(visit: &Visit) -> Result<Html, ApiError> {
    let path = Address::new("/schedules");
    let (mut schedules, footer) = if let Some(name) = visit.here.query.filled("name") {
        let found: ScheduleDetails = visit.api.get(path.join(name)).await?;
        (
            vec![found.schedule],
            html! { footer { span { "Filtered by name" } a class="button" href="/ui/schedules" { "Show all" } } },
        )
    } else {
        let after = visit.here.get("after");
        let Schedules { schedules, next } = visit.api.get(path.with("after", after).with("limit", PER_PAGE)).await?;
        let is_whole = after.is_empty() && next.is_none();
        if is_whole && schedules.is_empty() {
            return Ok(widget::empty(
                icon::CLOCK,
                "No schedules yet.",
                text::prose("Declare one in your program, or run `abide schedules create`."),
            ));
        }
        let footer = html! { @if !is_whole { (widget::pager(&visit.here, format!("{} on this page", schedules.len()), next.as_deref())) } };
        (schedules, footer)
    };
    schedules.sort_by_key(|schedule| (schedule.next_at.is_none(), schedule.next_at));
    let columns = [("Schedule", "w-name"), ("Next run", "w-xl"), ("Rule", "w-target"), ("Runs", ""), ("", "w-l")];
    Ok(html! { (widget::table(&columns, schedules.iter().map(|schedule| rule(visit, schedule)))) (footer) })
}

fn rule(visit: &Visit, schedule: &Schedule) -> Html {
    let action = |order| Action::new(visit, Subject::Schedule, order).with("id", &schedule.name);
    let is_paused = schedule.status == ScheduleStatus::Paused;
    let is_retired = schedule.status == ScheduleStatus::Retired;
    html! {
        tr id=(schedule.id) {
            td class="title" {
                (widget::row_link(&Address::list(&filter::with("", "schedule", &schedule.name)), &schedule.name))
                small { (schedule.service) "/" @if let Some(key) = &schedule.key { (key) "/" } (schedule.handler) }
            }
            td class="wide" data-label="Next run" {
                @if is_retired { (widget::badge("", "Retired")) small { "The code no longer declares it" } }
                @else if is_paused { (widget::badge("", "Paused")) }
                @else if let Some(at) = schedule.next_at { (text::until(at)) }
                @else { (widget::badge("", "Finished")) }
            }
            td class="wide" {
                @if let Some(cron) = &schedule.cron {
                    @let rule = html! { code { (cron) } " " (schedule.zone.as_deref().unwrap_or("UTC")) };
                    @if let Some(phrase) = cron::describe(cron) { (phrase) small { (rule) } } @else { (rule) }
                }
                @if let Some(every) = &schedule.every { "Every " (every) }
                @if let Some(at) = schedule.at { "Once, " (text::moment(at)) }
                @if schedule.declared { small { "Declared in the code. Change it there." } }
                @if let Some(fault) = &schedule.spec_fault { small class="invalid" { (fault) } }
            }
            td {
                (text::count(schedule.runs, "run"))
                @for (count, word) in [(schedule.failed, "failed"), (schedule.skipped, "skipped"), (schedule.queued.unwrap_or(0), "queued")] { @if count > 0 { ", " (text::number(count)) " " (word) } }
                @if let (Some(at), Some(id)) = (schedule.last_run_at, &schedule.last_run) { small { a href=(Address::invocation(id)) { "Last run " (text::ago(at)) } } }
                @if let Some(fault) = &schedule.last_fault { small class="invalid" { (value::message(fault)) } }
            }
            td class="end" { div class="actions" {
                @if !schedule.declared { (action("edit").opens("Edit")) }
                (widget::more(html! {
                    (action("trigger").opens("Run now"))
                    @if is_paused { (action("resume").submits("Resume")) } @else if !is_retired { (action("pause").submits("Pause")) }
                    @if !schedule.declared { (action("delete").opens("Delete")) }
                }))
            } }
        }
    }
}

async fn delayed(visit: &Visit) -> Result<Html, ApiError> {
    let found = invocations::fetch(visit, DELAYED, Sort::Due.word(), "", DELAYED_MAX).await?;
    let rows = join_all(found.invocations.iter().map(|call| delayed_call(visit, call)).collect::<Vec<_>>()).await;
    Ok(html! {
        (invocations::gaps(&found))
        @if rows.is_empty() {
            (widget::empty(icon::CLOCK, "No delayed calls.", text::prose("Add `/send?delay=1h` to the path of a call to delay it.")))
        } @else {
            (widget::table(&[("Target", "w-name"), ("Starts", "w-xl"), ("Input", ""), ("", "w-l")], rows))
            (invocations::excerpt_footer(&found, &Address::list(DELAYED).with("sort", Sort::Due)))
        }
    })
}

async fn delayed_call(visit: &Visit, call: &Invocation) -> Html {
    let input = if visit.has(Role::Read) {
        let journal = visit
            .api
            .get::<Journal>(Address::new("/invocations").join(&call.id).join("journal").with("limit", 1))
            .await;
        journal.ok().and_then(|journal| Some(value::inline_content(&journal.journal.first()?.value))).ok_or("Unknown")
    } else {
        Err("Hidden")
    };
    html! {
        tr id=(call.id) {
            td class="title" { (widget::row_link(&Address::invocation(&call.id), &call.target)) }
            td class="wide" data-label="Starts" { @if let Some(at) = call.scheduled_start_at { (text::until(at)) } }
            td data-label="Input" { (input.unwrap_or_else(|reason| html! { span class="hint" { (reason) } })) }
            td class="end" { div class="actions" {
                (invocation::action(visit, InvocationOrder::Reschedule, &call.id).opens("Reschedule"))
                (widget::more(html! {
                    (invocation::action(visit, invocation::START, &call.id).opens("Start now"))
                    (invocation::action(visit, InvocationOrder::Cancel, &call.id).opens("Cancel"))
                }))
            } }
        }
    }
}
