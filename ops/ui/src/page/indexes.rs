//! The card that lists the indexes of a service, with their progress.

use std::time::Duration;

use abide_api::{IndexList, IndexStatus, IndexSummary, IndexUsage};
use axum::http::StatusCode;
use maud::{Html, html};

use crate::address::Address;
use crate::api::ApiError;
use crate::visit::Visit;
use crate::widget;

/// The list needs every partition, and the rest of a page must not wait for a lost one.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(2);
const COLUMNS: [(&str, &str); 4] = [("Index", "w-target"), ("Fields", ""), ("Usage", "w-xl"), ("Status", "w-xl")];

pub(super) fn may_query(visit: &Visit) -> bool {
    visit.may(("get", "/indexes/{service}/{index}"))
}

pub(super) async fn fetch(visit: &Visit, service: &str) -> Result<Vec<IndexSummary>, ApiError> {
    let list = visit.api.get::<IndexList>(Address::new("/indexes").with("service", service));
    let late = |_| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, "some partitions did not report their indexes");
    Ok(tokio::time::timeout(LIST_TIMEOUT, list).await.map_err(late)??.indexes)
}

pub(super) fn card(visit: &Visit, found: Result<Vec<IndexSummary>, ApiError>) -> Html {
    if found.as_ref().is_ok_and(Vec::is_empty) {
        return html! {};
    }
    let table = widget::or_error(found, |all| widget::table(&COLUMNS, all.iter().map(|index| row(visit, index))));
    widget::card("Indexes", "", table)
}

fn row(visit: &Visit, index: &IndexSummary) -> Html {
    let usage = match index.usage {
        IndexUsage::Declared => "Declared in the code",
        IndexUsage::Operator => "Created by an operator",
        IndexUsage::Replaced => "Kept for a rollback",
        IndexUsage::Unused => "No longer declared",
        IndexUsage::Unknown => "Unknown",
    };
    html! {
        tr {
            td class="title" {
                @if index.current && may_query(visit) {
                    (widget::row_link(&Address::objects(&index.service).with("index", &index.name), &index.name))
                } @else { (index.name) }
                @if index.unique { " " span class="tag" { "unique" } }
                @if index.counted { " " span class="tag" { "counted" } }
                @if index.public { " " span class="tag" { "public" } }
            }
            td class="wide" {
                code { (index.field_list()) }
                @if !index.differences.is_empty() { small { "Differences: " (index.differences.join(", ")) } }
            }
            td { (usage) }
            td { (status(index)) }
        }
    }
}

fn status(index: &IndexSummary) -> Html {
    html! { (badge(index.status)) @if let Some(progress) = index.progress() { small { (progress) } } }
}

pub(super) fn badge(status: IndexStatus) -> Html {
    match status {
        IndexStatus::Ready => widget::badge("good", "Ready"),
        IndexStatus::Building => widget::badge("busy", "Building"),
        IndexStatus::Missing => widget::badge("warn", "Missing"),
        IndexStatus::Dropping => widget::badge("", "Dropping"),
        IndexStatus::Unknown => widget::badge("", "Unknown"),
    }
}
