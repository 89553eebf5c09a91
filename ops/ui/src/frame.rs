//! The layout that all pages share.

use abide_api::{Cluster, Severity, Version};
use axum::http::{HeaderName, StatusCode, header};
use axum::response::{IntoResponse, Response};
use maud::{DOCTYPE, Markup, html};

use crate::address::PageAddress;
use crate::api::AdminClient;
use crate::page::PageContent;

/// The content security policy. It forbids inline scripts and styles, other hosts and framing.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

pub(crate) fn response(status: StatusCode, page: Markup) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
    ];
    (status, headers, page.into_string()).into_response()
}

/// Renders a complete page. The response to an order has no address and gets no live updates.
pub(crate) async fn whole(api: &AdminClient, place: Option<&PageAddress>, page: PageContent) -> Markup {
    let (version, cluster) = (api.get::<Version>("/version").await.ok(), api.get::<Cluster>("/cluster").await.ok());
    let version = version.map(|version| version.version).unwrap_or_default();
    let search = match place {
        Some(PageAddress::Invocations { filter, .. }) => filter.as_str(),
        _ => "",
    };
    let worst = cluster.as_ref().and_then(|cluster| cluster.problems.iter().map(|problem| problem.severity).min());
    let alarm = worst.is_some_and(|worst| worst < Severity::Note);
    html! {
        (DOCTYPE)
        html lang="en" {
            (head(&page.title, &version))
            body {
                header {
                    a class="brand" href="/ui" { "Abide" }
                    nav aria-label="Pages" {
                        @for (name, to) in pages() {
                            a href=(to.address()) aria-current=[place.is_some_and(|place| is_under(&to, place)).then_some("page")] {
                                (name)
                                @if alarm && to == PageAddress::Cluster { span class="alarm" title="the cluster has problems" { "!" } }
                            }
                        }
                    }
                    form class="find" action="/ui/find" role="search" {
                        input name="q" value=(search) placeholder="id, key, or status=paused service=…"
                            aria-label="Find invocations" autocomplete="off" spellcheck="false";
                        button { "Find" }
                    }
                }
                main id="main" data-live=[place.map(PageAddress::address)] { (page.body) }
                footer {
                    @if let Some(cluster) = &cluster { "node " (cluster.asked) " · " }
                    "Abide " (version)
                    span id="live" role="status" {}
                }
            }
        }
    }
}

/// Renders the page for an unknown path.
pub(crate) fn nothing(path: &str) -> Markup {
    html! {
        (DOCTYPE)
        html lang="en" {
            (head("Not found", ""))
            body { main { h1 { "Page not found" } p { "There is no page " code { (path) } "." } a href="/ui" { "Go to Now" } } }
        }
    }
}

fn head(title: &str, version: &str) -> Markup {
    html! {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="color-scheme" content="light dark";
            title { (title) " · Abide" }
            link rel="icon" href={ "/ui/icon.svg?v=" (version) };
            link rel="stylesheet" href={ "/ui/style.css?v=" (version) };
            script src={ "/ui/live.js?v=" (version) } defer {}
        }
    }
}

fn pages() -> [(&'static str, PageAddress); 6] {
    [
        ("Now", PageAddress::Now),
        ("Invocations", PageAddress::list("")),
        ("Objects", PageAddress::Objects { service: None, prefix: String::new(), after: None }),
        ("Schedules", PageAddress::Schedules),
        ("Services", PageAddress::Services),
        ("Cluster", PageAddress::Cluster),
    ]
}

/// Returns whether `place` belongs to the navigation entry `top`.
fn is_under(top: &PageAddress, place: &PageAddress) -> bool {
    matches!(
        (top, place),
        (PageAddress::Now, PageAddress::Now)
            | (
                PageAddress::Invocations { .. },
                PageAddress::Invocations { .. } | PageAddress::Invocation { .. } | PageAddress::Job { .. }
            )
            | (PageAddress::Objects { .. }, PageAddress::Objects { .. } | PageAddress::Object { .. })
            | (PageAddress::Schedules, PageAddress::Schedules)
            | (PageAddress::Services, PageAddress::Services | PageAddress::Service { .. })
            | (PageAddress::Cluster, PageAddress::Cluster)
    )
}
