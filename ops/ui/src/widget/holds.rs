//! The holds on the page of a service or an object.

use abide_api::{Hold, HoldKind, Holds};
use maud::{Html, html};

use crate::act::hold;
use crate::api::ApiError;
use crate::text;
use crate::visit::Visit;

/// The holds that cover some of the code of one page.
pub(crate) struct PageHolds<'a> {
    visit: &'a Visit,
    service: &'a str,
    key: Option<&'a str>,
    found: Result<Vec<Hold>, ApiError>,
}

impl<'a> PageHolds<'a> {
    /// `service` is the stored name.
    pub(crate) async fn fetch(visit: &'a Visit, service: &'a str, key: Option<&'a str>) -> Self {
        let found = visit.api.get("/holds").await.map(|Holds { mut holds, .. }| {
            holds.retain(|hold| hold.service == service || hold.service == "*");
            holds.retain(|hold| key.is_none() || hold.key.is_none() || hold.key.as_deref() == key);
            holds
        });
        Self { visit, service, key, found }
    }

    /// Renders the button that pauses or resumes one handler, or everything on the page.
    pub(crate) fn switch(&self, handler: Option<&str>) -> Html {
        let is_own_pause = |hold: &&Hold| {
            hold.cause == HoldKind::Paused
                && hold.service == self.service
                && hold.key.as_deref() == self.key
                && hold.handler.as_deref() == handler
        };
        match self.found.iter().flatten().find(is_own_pause) {
            Some(pause) => hold::resume(self.visit, pause).opens("Resume"),
            None => hold::pause(self.visit, self.service)
                .with("key", self.key.unwrap_or_default())
                .with("handler", handler.unwrap_or_default())
                .opens("Pause"),
        }
    }

    pub(crate) fn card(&self) -> Html {
        let row = |hold: &Hold| {
            html! {
                tr {
                    td { (super::badge(if hold.cause.is_intended() { "warn" } else { "bad" }, label(hold))) }
                    td class="wide" { (sentence(hold)) }
                    td class="hint" { (text::ago(hold.since)) }
                    td class="end" { (hold::resume(self.visit, hold).opens("Resume")) }
                }
            }
        };
        let columns = [("Status", "w-l"), ("Cause", ""), ("Since", "w-s"), ("", "w-m")];
        match &self.found {
            Ok(holds) if holds.is_empty() => html! {},
            Ok(holds) => super::card("Holds", "", super::table(&columns, holds.iter().map(row))),
            Err(error) => super::error(error),
        }
    }
}

pub(crate) fn label(hold: &Hold) -> &'static str {
    match hold.cause {
        HoldKind::Paused => "Paused",
        HoldKind::Quarantined => "Quarantined",
        HoldKind::Stuck => "Stuck",
        HoldKind::Restored => "Copy",
        HoldKind::Unknown => "Held",
    }
}

pub(crate) fn sentence(hold: &Hold) -> Html {
    html! { (text::name(&hold.subject())) " is " (text::prose(&hold.condition())) }
}
