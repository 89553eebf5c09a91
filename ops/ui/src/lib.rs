//! The web UI of a node. It shows problems with their causes and lets operators fix them.
//!
//! The node renders HTML from the documents of the admin API ([`abide_api`]), so the UI needs no JavaScript build or packages. The UI calls
//! the API's router in the same process and has no other access to the engine. It therefore shows the same data as the `abide` command, on
//! every node. New data must be added to the API first.
//!
//! All pages work without JavaScript. A small script keeps them up to date ([`live`]) and shows local times. A visible page costs a few API
//! requests per second, and a hidden tab costs none.
//!
//! | module | purpose |
//! |---|---|
//! | [`api`] | calls the admin API |
//! | [`address`] | page URLs, which hold the view state |
//! | [`page`] | one file for each page |
//! | [`act`] | handles submitted forms |
//! | [`form`] | forms for handler inputs |
//! | [`job`] | runs batch orders in the background |
//! | [`live`] | sends updates to open pages |
//! | [`frame`], [`controls`], [`text`] | shared layout and formatting |
//!
//! Names, keys and values come from users, and `maud` escapes all of them. The content security policy allows only resources that this node
//! serves.

mod act;
mod address;
mod api;
mod controls;
mod form;
mod frame;
mod job;
mod live;
mod page;
mod selection;
mod sign_in;
mod state;
mod text;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};

use self::address::PageAddress;
use self::api::AdminClient;
pub use self::sign_in::sign_in_page;
use self::state::UiState;

const STYLE: &str = include_str!("style.css");
const ICON: &str = include_str!("icon.svg");
const SCRIPT: &str = include_str!("live.js");

/// Returns the router of the UI, for `/` and `/ui`.
///
/// `admin` is this node's admin API router without its access checks. The caller must apply those checks to both routers.
pub fn router(admin: Router) -> Router {
    Router::new()
        .route("/", get(|| async { Redirect::temporary("/ui") }))
        .route("/ui", get(show))
        .route("/ui/find", get(find))
        .route("/ui/{*rest}", get(show))
        .route("/ui/do", post(act::act))
        .route("/ui/style.css", get(|| async { asset("text/css; charset=utf-8", STYLE) }))
        .route("/ui/icon.svg", get(|| async { asset("image/svg+xml", ICON) }))
        .route("/ui/live.js", get(|| async { asset("text/javascript; charset=utf-8", SCRIPT) }))
        .with_state(UiState::new(AdminClient::new(admin)))
}

/// Serves a page, or its stream of updates if the script requests that.
async fn show(State(ui): State<UiState>, uri: Uri, RawQuery(query): RawQuery, headers: HeaderMap) -> Response {
    let Some(place) = PageAddress::read(uri.path(), query.as_deref().unwrap_or_default()) else {
        return frame::response(StatusCode::NOT_FOUND, frame::nothing(uri.path()));
    };
    let accepts = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    if accepts.starts_with("text/event-stream") {
        return live::changes(ui, place);
    }
    let page = page::render(&ui, &place).await;
    frame::response(page.status, frame::whole(&ui.api, Some(&place), page).await)
}

/// Redirects a search to the matching page.
async fn find(RawQuery(query): RawQuery) -> Redirect {
    let text = address::parameter(query.as_deref().unwrap_or_default(), "q").unwrap_or_default();
    Redirect::to(&PageAddress::find(&text).address())
}

/// Serves an embedded asset. It changes only with the build, whose version is in the URL.
fn asset(kind: &'static str, text: &'static str) -> Response {
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
    (headers, text).into_response()
}

#[cfg(test)]
mod tests;
