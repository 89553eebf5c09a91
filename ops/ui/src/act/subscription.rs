//! Pauses and resumes Kafka subscriptions.

use axum::http::Method;

use super::{Draft, Reply, invalid_form};
use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;

pub(super) async fn execute(visit: &Visit, draft: &Draft) -> Result<Reply, ApiError> {
    let done = match draft.get("order") {
        "pause" => "Paused",
        "resume" => "Resumed",
        _ => return Err(invalid_form()),
    };
    let path = Address::new("/subscriptions").join(draft.get("id")).join(draft.get("order"));
    visit.api.order(Method::PATCH, path).await?;
    Ok(Reply::Done(format!("{done} the subscription")))
}
