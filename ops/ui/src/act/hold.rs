//! Pauses and resumes a service, a handler or a key.

use abide_api::{Hold, HoldKind, Holds, PauseBody, ResumeBody, Resumed};
use axum::http::Method;
use maud::html;

use super::panel::hidden;
use super::{Action, Draft, Panel, Reply, Subject, invalid_form};
use crate::api::{ApiError, parse};
use crate::visit::Visit;
use crate::{text, widget};

/// Add `handler` or `key` to narrow the pause.
pub(crate) fn pause(visit: &Visit, service: &str) -> Action {
    Action::new(visit, Subject::Hold, "pause").with("service", service)
}

pub(crate) fn resume(visit: &Visit, hold: &Hold) -> Action {
    Action::new(visit, Subject::Hold, "resume")
        .with("service", &hold.service)
        .with("handler", hold.handler.as_deref().unwrap_or_default())
        .with("key", hold.key.as_deref().unwrap_or_default())
        .with("id", hold.invocation.as_deref().unwrap_or_default())
}

fn scope(draft: &Draft) -> ResumeBody {
    let [handler, key, invocation] = ["handler", "key", "id"].map(|name| draft.fields.filled(name).map(str::to_owned));
    ResumeBody { service: draft.get("service").to_owned(), handler, key, invocation }
}

fn name(ResumeBody { service, handler, key, .. }: &ResumeBody) -> String {
    if service == "*" {
        return "every handler".to_owned();
    }
    [Some(service.as_str()), key.as_deref(), handler.as_deref()].into_iter().flatten().collect::<Vec<_>>().join("/")
}

fn includes(scope: &ResumeBody, hold: &Hold) -> bool {
    let parts = [(&scope.handler, &hold.handler), (&scope.key, &hold.key), (&scope.invocation, &hold.invocation)];
    (scope.service == "*" || scope.service == hold.service)
        && parts.into_iter().all(|(wanted, held)| wanted.is_none() || wanted == held)
}

pub(super) async fn panel(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    let scope = scope(draft);
    let name = name(&scope);
    if draft.get("order") == "pause" {
        let fields = html! {
            (hidden("key", draft.get("key")))
            p { "Calls get status 503. Messages, timers and flows wait in order until you resume." }
            (draft.control("reason", "Reason").hint("Optional. Callers see this text.").input("text"))
        };
        return Ok(Panel::question(format!("Pause {name}?"), fields, "Pause").on_failure("Couldn't pause".to_owned()));
    }
    // The order also ends narrower holds, so the question lists them.
    let mut ending = visit.api.get::<Holds>("/holds").await?.holds;
    ending.retain(|hold| includes(&scope, hold));
    let fields = html! {
        (hidden("key", draft.get("key")))
        @if ending.iter().any(|hold| hold.cause == HoldKind::Restored) {
            (widget::notice("warn", "Restored work runs, and can reach the customers of the original cluster."))
        }
        @if ending.iter().any(|hold| !hold.cause.is_intended()) {
            (widget::notice("warn", "Stored work runs again. Unless the cause is gone, it can block a thread or end a node again."))
        }
        p { "This ends " (text::count(ending.len() as u64, "hold")) "." }
        @for hold in &ending { p { (widget::holds::sentence(hold)) } }
    };
    Ok(Panel::question(format!("Resume {name}?"), fields, "Resume").on_failure("Couldn't resume".to_owned()))
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let scope = scope(draft);
    let name = name(&scope);
    match draft.get("order") {
        "pause" => {
            let ResumeBody { service, handler, key, .. } = scope;
            let body = PauseBody { service, handler, key, reason: draft.fields.filled("reason").map(str::to_owned) };
            visit.api.send(Method::POST, "/holds/pause", &body).await.map_err(|error| error.at("reason"))?;
            Ok(Reply::Done(format!("Paused {name}")))
        }
        "resume" => {
            let resumed: Resumed = parse(&visit.api.send(Method::POST, "/holds/resume", &scope).await?)?;
            Ok(Reply::Done(match resumed.remaining.first() {
                Some(wider) => format!("Resumed {name}, but {} is still {}", wider.subject(), wider.cause.word()),
                None => format!("Resumed {name}"),
            }))
        }
        _ => Err(invalid_form()),
    }
}
