//! Sends dead letters again, or deletes them.

use abide_api::{LetterDetails, Redriven};
use axum::http::{Method, StatusCode};

use super::{Draft, Panel, Reply, invalid_form};
use crate::address::Address;
use crate::api::{ApiError, parse};
use crate::text;
use crate::visit::Visit;

/// The most letters that one request sends again.
const REDRIVE_MAX: u64 = 1_000;

fn service_path(draft: &Draft) -> Address {
    Address::new("/deadletters").join(draft.get("service"))
}

fn path(draft: &Draft) -> Address {
    service_path(draft).join(draft.get("partition")).join(draft.get("id"))
}

pub(super) async fn panel(visit: &Visit, draft: &Draft) -> Result<Panel, ApiError> {
    if draft.get("order") == "redrive-all" {
        let effect =
            format!("Each letter becomes a new invocation. One order sends up to {}.", text::number(REDRIVE_MAX));
        return Ok(Panel::question(
            format!("Send all dead letters of {} again?", draft.get("service")),
            effect,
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
    let path = draft.once(service_path(draft).join("redrive")).with("limit", REDRIVE_MAX);
    let done: Redriven = parse(&visit.api.order(Method::POST, path).await?)?;
    let sent = format!("Sent {} again", text::count(done.succeeded.len() as u64, "letter"));
    match done.failed.first() {
        Some(first) => Err(ApiError::new(
            StatusCode::CONFLICT,
            format!("{sent}, but {} failed: {}", done.failed.len(), first.error),
        )),
        None if done.more => Ok(Reply::Done(format!("{sent}. More remain."))),
        None => Ok(Reply::Done(sent)),
    }
}
