//! Edits, triggers, pauses and deletes schedules.

use abide_api::{CatchUp, Overlap, Schedule, ScheduleBody, ScheduleDetails};
use axum::http::{Method, StatusCode};
use maud::{Html, html};

use super::panel::hidden;
use super::{Draft, Panel, Reply, invalid_form};
use crate::address::Address;
use crate::api::ApiError;
use crate::json;
use crate::visit::Visit;
use crate::widget::value;

const RULES: [(&str, &str); 3] = [("cron", "By a cron expression"), ("every", "At an interval"), ("at", "Once")];
const CATCH_UP: [(CatchUp, &str); 3] =
    [(CatchUp::Skip, "Skip them"), (CatchUp::One, "Run once for all"), (CatchUp::All, "Run each of them")];
const OVERLAP: [(Overlap, &str); 3] = [
    (Overlap::Allow, "Run both"),
    (Overlap::Skip, "Skip the new run"),
    (Overlap::CancelOther, "Cancel the earlier run"),
];

fn path(draft: &Draft) -> Address {
    Address::new("/schedules").join(draft.get("id"))
}

/// Returns the kind and the text of the timing rule.
fn rule(schedule: &Schedule) -> (&'static str, String) {
    match (&schedule.every, schedule.at) {
        (Some(every), _) => ("every", every.clone()),
        (_, Some(at)) => ("at", at.to_string()),
        _ => ("cron", schedule.cron.clone().unwrap_or_default()),
    }
}

pub(super) async fn panel(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    let found: ScheduleDetails = visit.api.get(path(draft)).await?;
    let Schedule { name, service, handler, .. } = &found.schedule;
    Ok(match draft.get("order") {
        "edit" => Panel::form(format!("Edit {name}"), editor(&found, draft), "Save")
            .on_failure(format!("Couldn't save {name}")),
        "trigger" => {
            let effect = format!("This calls {service}/{handler} once, in addition to the planned runs.");
            Panel::question(format!("Run {name} now?"), effect, "Start run")
        }
        "delete" => Panel::question(format!("Delete {name}?"), "Active runs continue.", "Delete schedule")
            .destructive("Keep it"),
        _ => return Err(invalid_form()),
    })
}

fn editor(found: &ScheduleDetails, draft: &Draft) -> Html {
    let schedule = &found.schedule;
    let (kind, when) = rule(schedule);
    html! {
        (hidden("version", draft.version(&found.version)))
        @if draft.status() == StatusCode::CONFLICT {
            p { "The stored rule is now " code { (schedule.spec) } ". Saving again replaces it, and changes the input as follows." }
            (value::difference(found.input.get(), draft.get("value")))
        }
        (draft.control("rule", "Runs").initial(kind).select(RULES))
        (draft.control("when", "Expression, interval or time").initial(&when).hint("For example 0 6 * * *, 15m or 2030-01-31T06:00Z").input("text"))
        (draft.control("zone", "Time zone of the expression").initial(schedule.zone.as_deref().unwrap_or("UTC")).input("text"))
        (draft.control("value", "Input").initial(&json::pretty(found.input.get())).editor())
        (draft.control("catch_up", "Missed runs").initial(schedule.catch_up.map_or("", CatchUp::word))
            .select(CATCH_UP.map(|(policy, label)| (policy.word(), label))))
        (draft.control("overlap", "If the last run is still active").initial(schedule.overlap.map_or("", Overlap::word))
            .select(OVERLAP.map(|(policy, label)| (policy.word(), label))))
    }
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let api = &visit.api;
    let path = path(draft);
    let (result, done) = match draft.get("order") {
        "edit" => {
            let body = change(&api.get(&path).await?, draft)?;
            (api.send(Method::PATCH, path, &body).await, "Saved")
        }
        "delete" => (api.order(Method::DELETE, path).await, "Deleted"),
        "trigger" => (api.order(Method::PATCH, draft.once(path.join("trigger"))).await, "Started a run of"),
        "pause" => (api.order(Method::PATCH, path.join("pause")).await, "Paused"),
        "resume" => (api.order(Method::PATCH, path.join("resume")).await, "Resumed"),
        _ => return Err(invalid_form()),
    };
    result.map(|_| Reply::Done(format!("{done} {}", draft.get("id"))))
}

fn change(stored: &ScheduleDetails, draft: &Draft) -> Result<ScheduleBody, ApiError> {
    let of_rule = |kind, field| (draft.get("rule") == kind).then(|| draft.get(field).trim().to_owned());
    let input =
        draft.json("value")?.ok_or_else(|| ApiError::invalid("Enter the input, or `null` for none.").at("value"))?;
    Ok(ScheduleBody {
        cron: of_rule("cron", "when"),
        zone: of_rule("cron", "zone"),
        every: of_rule("every", "when"),
        at: of_rule("at", "when"),
        // The API shows an empty or binary input as JSON, so sending it back would change it.
        input: (input.get() != json::compact(stored.input.get())).then_some(input),
        catch_up: CATCH_UP.into_iter().map(|(policy, _)| policy).find(|policy| policy.word() == draft.get("catch_up")),
        overlap: OVERLAP.into_iter().map(|(policy, _)| policy).find(|policy| policy.word() == draft.get("overlap")),
        version: draft.fields.filled("version").map(str::to_owned),
        ..ScheduleBody::default()
    })
}
