//! Sends dead letters again, or deletes them.

use abide_api::{LetterDetails, Redriven};
use axum::http::{Method, StatusCode};
use maud::html;

use super::panel::hidden;
use super::{Draft, Panel, Reply, invalid_form};
use crate::address::Address;
use crate::api::{ApiError, parse};
use crate::text;
use crate::visit::Visit;

/// The most letters that one request sends again.
const REDRIVE_MAX: u64 = 1_000;

/// The state of "Send all again". Each submission sends one page, and the form carries this state to the next.
struct Progress {
    /// The cursor of the next page. It is empty before the first page and after the last.
    after: String,
    sent: u64,
    failed: u64,
    first_error: String,
}

impl Progress {
    fn of(draft: &Draft) -> Self {
        let count = |name| draft.get(name).parse().unwrap_or_default();
        Self {
            after: draft.get("after").to_owned(),
            sent: count("sent"),
            failed: count("failed"),
            first_error: draft.get("first_error").to_owned(),
        }
    }

    fn add(&mut self, page: Redriven) {
        if let Some(first) = page.failed.first().filter(|_| self.failed == 0) {
            self.first_error.clone_from(&first.error);
        }
        self.sent = self.sent.saturating_add(page.succeeded.len() as u64);
        self.failed = self.failed.saturating_add(page.failed.len() as u64);
        self.after = page.next.unwrap_or_default();
    }

    fn summary(&self) -> String {
        let sent = format!("Sent {} again", text::count(self.sent, "letter"));
        match self.failed {
            0 => sent,
            failed => format!("{sent}, but {} failed: {}", text::number(failed), self.first_error),
        }
    }

    /// Returns a form that the script submits at once. Without the script, the user does.
    fn panel(&self, draft: &Draft) -> Panel {
        let body = html! {
            p role="status" data-continue { (self.summary()) }
            (hidden("after", &self.after))
            (hidden("sent", &self.sent.to_string()))
            (hidden("failed", &self.failed.to_string()))
            (hidden("first_error", &self.first_error))
        };
        Panel::question(format!("Sending the dead letters of {}", selection(draft)), body, "Continue")
    }
}

fn selection(draft: &Draft) -> String {
    match draft.get("handler") {
        "" => draft.get("service").to_owned(),
        handler => format!("{}/{handler}", draft.get("service")),
    }
}

fn path(draft: &Draft) -> Address {
    Address::new("/deadletters").join(draft.get("service")).join(draft.get("partition")).join(draft.get("id"))
}

pub(super) async fn panel(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    if draft.get("order") == "redrive-all" {
        // After an error of the node, the run continues at its cursor instead of starting over.
        if !draft.get("after").is_empty() && draft.status() != StatusCode::CONFLICT {
            return Ok(Progress::of(draft).panel(draft));
        }
        return Ok(Panel::question(
            format!("Send all dead letters of {} again?", selection(draft)),
            "Each letter becomes a new invocation. One that fails again stays in the list.",
            "Send letters",
        ));
    }
    let target = visit.api.get::<LetterDetails>(path(draft)).await?.letter.target.unwrap_or_default();
    Ok(match draft.get("order") {
        "redrive" => Panel::question(
            format!("Send the letter to {target} again?"),
            "It becomes a new invocation with the same input.",
            "Send letter",
        ),
        "delete" => {
            Panel::question(format!("Delete the letter to {target}?"), "Its input cannot be restored.", "Delete letter")
                .destructive("Keep it")
        }
        _ => return Err(invalid_form()),
    })
}

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let (method, path, message) = match draft.get("order") {
        "redrive" => (Method::POST, draft.once(path(draft).join("redrive")), "Sent the letter again"),
        "delete" => (Method::DELETE, path(draft), "Deleted the letter"),
        "redrive-all" => return redrive_all(visit, draft).await,
        _ => return Err(invalid_form()),
    };
    visit.api.order(method, path).await?;
    Ok(Reply::Done(message.to_owned()))
}

async fn redrive_all(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let mut progress = Progress::of(draft);
    let path = Address::new("/deadletters/redrive")
        .with("service", draft.get("service"))
        .with("handler", draft.get("handler"))
        .with("limit", REDRIVE_MAX)
        .with("after", &progress.after);
    progress.add(parse(&visit.api.order(Method::POST, draft.once(path)).await?)?);

    if !progress.after.is_empty() {
        Ok(Reply::Show(progress.panel(draft)))
    } else if progress.failed > 0 {
        Err(ApiError::new(StatusCode::CONFLICT, progress.summary()))
    } else {
        Ok(Reply::Done(progress.summary()))
    }
}
