//! The start of each object's state in a list.

use abide_api::{PreviewBody, StatePreview, StatePreviews};
use axum::http::Method;
use maud::{Html, html};

use crate::address::Address;
use crate::api::{self, ApiError};
use crate::visit::Visit;
use crate::widget::millis;

pub(super) fn is_allowed(visit: &Visit) -> bool {
    visit.may(("post", "/services/{name}/previews"))
}

pub(super) async fn fetch(visit: &Visit, service: &str, body: &PreviewBody) -> Result<Vec<StatePreview>, ApiError> {
    let found = visit.api.send(Method::POST, Address::new("/services").join(service).join("previews"), body).await?;
    Ok(api::parse::<StatePreviews>(&found)?.previews)
}

pub(super) fn cell(preview: &StatePreview) -> Html {
    html! {
        td class="wide preview" {
            @for (name, value) in &preview.fields { span { span class="hint" { (name) } " " code { (millis::annotated(value)) } } " " }
            @if preview.fields_cut { span class="hint" { "…" } }
        }
    }
}
