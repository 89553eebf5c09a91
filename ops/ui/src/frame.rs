//! The layout that all pages share.

use std::time::Duration;

use abide_api::{Cluster, Node, NodeState, Severity, Time, Version};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Html, html};

use crate::page::PageContent;
use crate::visit::Visit;
use crate::widget::icon;
use crate::{asset, text};

/// The content security policy. It forbids inline scripts and styles, other hosts and framing.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// The longest time for which the number of problems may delay a page. The first live update supplies a late number.
const COUNT_TIMEOUT: Duration = Duration::from_millis(20);
/// The label, path segment and icon of each navigation entry.
const SECTIONS: [(&str, &str, icon::Icon); 9] = [
    ("Overview", "", icon::PULSE),
    ("Invocations", "invocations", icon::LIST),
    ("Dead letters", "deadletters", icon::LETTER),
    ("Schedules", "schedules", icon::CLOCK),
    ("Services", "services", icon::CODE),
    ("Objects", "objects", icon::CUBE),
    ("SQL", "sql", icon::TABLE),
    ("Cluster", "cluster", icon::SERVERS),
    ("Audit log", "audit", icon::SHIELD),
];

pub(crate) fn response(status: StatusCode, html: Html) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "same-origin"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    (status, headers, html.into_string()).into_response()
}

/// Returns the text of the problem badge. It is empty without problems.
pub(crate) async fn problem_count(visit: &Visit, timeout: Duration) -> Option<String> {
    let now = tokio::time::timeout(timeout, visit.now()).await.ok()?.ok()?;
    Some(match now.problems.iter().filter(|problem| problem.severity < Severity::Note).count() {
        0 => String::new(),
        count if now.problems_omitted > 0 => format!("{count}+"),
        count => count.to_string(),
    })
}

/// Responds with a page and the navigation around it.
pub(crate) async fn whole(visit: &Visit, page: PageContent) -> Response {
    let (version, cluster, problems) = tokio::join!(
        visit.api.get::<Version>("/version"),
        visit.api.get::<Cluster>("/cluster"),
        problem_count(visit, COUNT_TIMEOUT)
    );
    let problems = problems.unwrap_or_default();
    let version = version.unwrap_or_default().version;
    let cluster = cluster.unwrap_or_default();
    let title = if problems.is_empty() { page.title } else { format!("({problems}) {}", page.title) };
    let body = html! {
        a class="skip button" href="#main" { "Skip to content" }
        div class="sidebar" {
            (navigation(visit, &problems))
            footer {
                @if let Some(user) = &visit.user.identity {
                    form class="user" method="post" action="/ui/sign-out" {
                        span { strong { (user.name) } small { "Role: " (user.role) } }
                        button { "Sign out" }
                    }
                }
                p { "Node " (cluster.asked) " · Abide " (version) }
                p { "Times in " span data-zone { "UTC" } }
            }
        }
        div class="sheet" {
            header class="top" {
                (lost_connection(&cluster))
                div class="topbar" {
                    form class="find" action="/ui/find" role="search" {
                        (icon::SEARCH)
                        input name="q" placeholder="Search targets, keys, ids, errors" aria-label="Search"
                            autocomplete="off" spellcheck="false";
                        kbd class="scripted" { "/" }
                    }
                    span id="live" { "As of " (text::clock(Time::now())) }
                    button class="quiet scripted" id="theme" aria-label="Switch between light and dark" { (icon::THEME) }
                }
            }
            @if visit.user.open {
                aside class="banner" aria-label="Security" {
                    (icon::SHIELD) p { strong { "This node is open. " } (text::prose(&visit.user.warnings.join(" "))) }
                }
            }
            main id="main" data-live=[page.is_live.then(|| visit.here.to_string())] { (page.body) }
        }
        dialog id="dialog" aria-labelledby="panel-title" {}
        div id="toast" role="status" {}
        script src=(asset::url("app.js")) defer {}
        script src=(asset::url("live.js")) defer {}
    };
    response(page.status, document(&title, &body))
}

/// Responds with a page that needs no data of the node.
pub(crate) fn bare(page: &PageContent) -> Response {
    response(page.status, document(&page.title, &html! { main class="bare" { (logo()) (page.body) } }))
}

fn document(title: &str, body: &Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · Abide" }
                link rel="icon" href=(asset::url("icon.svg"));
                link rel="stylesheet" href=(asset::url("style.css"));
                script src=(asset::url("theme.js")) {}
            }
            body data-root="/ui" { (body) }
        }
    }
}

fn logo() -> Html {
    html! { img src=(asset::url("icon.svg")) alt="" width="24" height="24"; }
}

fn navigation(visit: &Visit, problems: &str) -> Html {
    let segments = visit.here.segments();
    let current = match segments.first().map_or("", String::as_str) {
        "jobs" => "invocations",
        section => section,
    };
    html! {
        nav aria-label="Pages" {
            a class="brand" href="/ui" { (logo()) "Abide" }
            button popovertarget="pages" { (icon::MENU) "Menu" }
            div id="pages" popover {
                @for (label, section, icon) in SECTIONS {
                    @if section != "audit" || visit.may(("get", "/audit")) {
                        a href=(format!("/ui/{section}").trim_end_matches('/')) aria-current=[(section == current).then_some("page")] {
                            (icon) (label)
                            @if section.is_empty() { span id="problems" title="Problems with failures" { (problems) } }
                        }
                    }
                }
            }
        }
    }
}

/// Renders the bar that the script shows when updates stop. It must be in the page before the node fails.
fn lost_connection(cluster: &Cluster) -> Html {
    let others = cluster.nodes.iter().filter(|node| node.id != cluster.asked && node.state != Some(NodeState::Removed));
    html! {
        div id="lost" hidden {
            (icon::WARNING)
            p { strong role="alert" { "Lost the connection to " (cluster.asked) ", reconnecting… " } span id="age" {} }
            @for node in others {
                @if let Some(url) = admin_url(node) { a href={ (url) "/ui" } { "Open " (node.id) } }
            }
        }
    }
}

/// Returns the base URL of a node's admin port. An address without a scheme takes that of the page.
fn admin_url(node: &Node) -> Option<String> {
    let admin = node.admin.as_deref()?.trim_end_matches('/');
    if admin.starts_with("http://") || admin.starts_with("https://") {
        return Some(admin.to_owned());
    }
    let (mut host, port) = admin.rsplit_once(':')?;
    if matches!(host, "0.0.0.0" | "[::]") {
        host = node.address.as_deref()?.rsplit_once(':')?.0;
    }
    Some(format!("//{host}:{port}"))
}
