//! The audit log.

use abide_api::{Audit, AuditEntry};
use maud::{Html, html};

use super::{PER_PAGE, PageContent};
use crate::address::Address;
use crate::api::ApiError;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, icon};

const COLUMNS: [(&str, &str); 5] =
    [("Identity", "w-name"), ("Result", "w-l"), ("Request", ""), ("From", "w-m"), ("Time", "w-l number")];

pub(super) async fn page(visit: &Visit) -> Result<PageContent, ApiError> {
    let name = visit.here.get("name").trim();
    let found: Audit = visit
        .api
        .get(Address::new("/audit").with("name", name).with("after", visit.here.get("after")).with("limit", PER_PAGE))
        .await?;
    let body = html! {
        (widget::heading("Audit log", "Changes, reads of payloads and refusals, newest first", ""))
        form class="toolbar" action="/ui/audit" {
            div class="filter" { (icon::SEARCH) input name="name" value=(name) aria-label="Identity" placeholder="Name of a token or user" autocomplete="off"; }
            button { "Filter" }
        }
        section class="card" {
            @if found.entries.is_empty() && found.next.is_none() {
                (widget::empty(icon::SHIELD, "No entries.", html! {
                    @if visit.user.identity.is_none() { "Set " code { "auth.required" } " to record each request with its identity." }
                }))
            } @else {
                (widget::table(&COLUMNS, found.entries.iter().map(row)))
                (widget::pager(&visit.here, format!("{} on this page", found.entries.len()), found.next.as_deref()))
            }
        }
        (widget::command("abide audit"))
    };
    Ok(PageContent::new("Audit log", body))
}

fn row(entry: &AuditEntry) -> Html {
    let (tone, result) = match entry.status {
        200..400 => ("good", "Done"),
        401 | 403 => ("bad", "Denied"),
        499 => ("warn", "No response"),
        400..500 => ("warn", "Refused"),
        _ => ("warn", "Error"),
    };
    html! {
        tr {
            td class="title" {
                @if let Some(name) = &entry.name { a href=(Address::new("/ui/audit").with("name", name)) { (name) } } @else { span class="hint" { "Anonymous" } }
                @if let Some(role) = entry.role { " " span class="tag" { (role) } }
                @if let Some(issuer) = &entry.issuer { small { (issuer) } }
            }
            td { (widget::badge(tone, &format!("{result} {}", entry.status))) @if entry.count > 1 { " ×" (text::number(entry.count.into())) } }
            td class="wide" { code { (entry.method) " " (entry.path) } @if let Some(detail) = &entry.detail { small { (detail) } } }
            td { (entry.address.as_deref().unwrap_or_default()) small { "via " (entry.node) } }
            td class="number hint" { (text::moment(entry.time)) }
        }
    }
}
