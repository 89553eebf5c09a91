//! The pages, rendered from current API responses. If the request for one section fails, that section shows the error.

mod audit;
mod cluster;
mod feeds;
mod indexes;
mod invocation;
mod invocations;
mod job;
mod letters;
mod now;
mod objects;
mod runbooks;
mod schedules;
mod service;
mod services;
mod sql;
mod subscriptions;

use axum::http::StatusCode;
use maud::{Html, html};

use crate::api::ApiError;
use crate::visit::Visit;
use crate::widget::{self, icon};

/// The number of rows of a paged list.
const PER_PAGE: usize = 50;

/// A page without its frame.
pub(crate) struct PageContent {
    pub(crate) status: StatusCode,
    pub(crate) title: String,
    pub(crate) body: Html,
    pub(crate) is_live: bool,
}

impl PageContent {
    pub(crate) fn new(title: impl Into<String>, body: Html) -> Self {
        Self { status: StatusCode::OK, title: title.into(), body, is_live: true }
    }
}

pub(crate) async fn render(visit: &Visit) -> PageContent {
    let segments = visit.here.segments();
    let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
    let key = visit.here.get("key");
    let page = match segments.as_slice() {
        [] => Ok(now::page(visit).await),
        ["invocations"] => Ok(invocations::page(visit).await),
        ["invocations", id] => invocation::page(visit, id).await,
        ["jobs", id] => job::page(visit, id),
        ["deadletters"] => letters::list(visit).await,
        ["deadletters", service, partition, seq] => letters::one(visit, service, partition, seq).await,
        ["objects"] => objects::list(visit).await,
        ["objects", service] if visit.here.query.find("key").is_some() => Ok(objects::one(visit, service, key).await),
        ["objects", service, key] => Ok(objects::one(visit, service, key).await),
        ["schedules"] => Ok(schedules::page(visit).await),
        ["services"] => services::page(visit).await,
        ["services", name] => service::page(visit, name).await,
        ["cluster"] => cluster::page(visit).await,
        ["runbooks"] => Ok(runbooks::page()),
        ["sql"] => Ok(sql::page(visit).await),
        ["audit"] => audit::page(visit).await,
        _ => Err(ApiError::new(StatusCode::NOT_FOUND, "There is no page at this address.")),
    };
    page.unwrap_or_else(|error| refused(&error))
}

pub(crate) fn refused(error: &ApiError) -> PageContent {
    let title = match error.status {
        StatusCode::NOT_FOUND => "Not found",
        StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => "No access",
        _ => "Couldn't load this page",
    };
    let body = html! {
        div class="card empty" {
            (if error.status == StatusCode::NOT_FOUND { icon::SEARCH } else { icon::WARNING })
            h1 { (title) }
            div role="alert" { (widget::reason(error)) }
            a class="button" href="/ui" { "Go to the overview" }
        }
    };
    PageContent { status: error.status, ..PageContent::new(title, body) }
}
