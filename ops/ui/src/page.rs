//! The pages, rendered from current API responses. If the request for one section fails, that section shows the error.

mod cluster;
mod invocation;
mod invocations;
mod job;
mod now;
mod objects;
mod schedules;
mod services;
mod timeline;

use axum::http::StatusCode;
use maud::{Markup, html};

use crate::address::PageAddress;
use crate::api::ApiError;
use crate::state::UiState;

/// A page without its frame.
pub(crate) struct PageContent {
    pub(crate) status: StatusCode,
    pub(crate) title: String,
    pub(crate) body: Markup,
}

impl PageContent {
    fn new(title: impl Into<String>, body: Markup) -> Self {
        Self { status: StatusCode::OK, title: title.into(), body }
    }
}

/// Renders the page at `place`.
pub(crate) async fn render(ui: &UiState, place: &PageAddress) -> PageContent {
    let api = &ui.api;
    let page = match place {
        PageAddress::Now => now::page(api).await,
        PageAddress::Invocations { filter, after } => invocations::page(api, filter, after.as_deref()).await,
        PageAddress::Invocation { id } => invocation::page(api, id).await,
        PageAddress::Job { number } => job::page(&ui.jobs, *number),
        PageAddress::Objects { service, prefix, after } => {
            objects::list(api, service.as_deref(), prefix, after.as_deref()).await
        }
        PageAddress::Object { service, key } => objects::one(api, service, key).await,
        PageAddress::Schedules => schedules::page(api).await,
        PageAddress::Services => services::list(api).await,
        PageAddress::Service { name } => services::one(api, name).await,
        PageAddress::Cluster => cluster::page(api).await,
    };
    page.unwrap_or_else(|fault| refused(&fault, None))
}

/// Renders an error page, with a link back if there is one.
pub(crate) fn refused(fault: &ApiError, back: Option<&str>) -> PageContent {
    let title = if fault.status == StatusCode::NOT_FOUND { "Not found" } else { "Request failed" };
    let body = html! {
        h1 { (title) }
        (error_line(fault))
        @if let Some(back) = back { p { a href=(back) { "Go back" } } }
    };
    PageContent { status: fault.status, title: title.to_owned(), body }
}

fn error_line(fault: &ApiError) -> Markup {
    html! {
        p class="fault" role="alert" {
            (fault.refused.message)
            @if let Some(code) = &fault.refused.abide_code { " " span class="faint" { (code) } }
        }
    }
}

/// Renders a section of a page, or its error.
fn part<T>(found: Result<T, ApiError>, show: impl FnOnce(T) -> Markup) -> Markup {
    match found {
        Ok(found) => show(found),
        Err(fault) => error_line(&fault),
    }
}
