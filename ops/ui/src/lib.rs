//! The web UI of a node. It shows problems with their causes and lets operators fix them.
//!
//! The node renders HTML from the documents of the admin API ([`abide_api`]), so the UI needs no JavaScript build or
//! packages. The UI calls the API's router in the same process with the user's credential, and has no other access to
//! the engine. New data must be added to the API first.
//!
//! | module | purpose |
//! |---|---|
//! | `visit`, `api` | the user, the address and the API client of one request |
//! | `address`, `filter` | page URLs, which hold the view state |
//! | `page` | one module for each page |
//! | `act`, `form` | questions and forms, and their execution |
//! | `selection`, `job` | batch orders |
//! | `live` | updates for open pages |
//! | `frame`, `widget`, `text`, `json`, `cron` | layout, components and formatting |
//! | `asset`, `delivery` | the style sheet and scripts; compression and proxy paths |
//!
//! Names, keys and values come from users, and `maud` escapes all of them. The content security policy allows only
//! resources that this node serves.

mod act;
mod address;
mod api;
mod asset;
mod cron;
mod delivery;
mod filter;
mod form;
mod frame;
mod job;
mod json;
mod live;
mod page;
mod selection;
mod sign_in;
mod text;
mod visit;
mod widget;

use abide_api::{Invocation, search_filter};
use axum::Router;
use axum::http::{HeaderMap, header};
use axum::response::{Redirect, Response};
use axum::routing::get;

use self::address::Address;
pub use self::delivery::deliver;
pub use self::job::{JobAudit, JobEntry};
pub use self::sign_in::sign_in_page;
use self::visit::{UiState, Visit};

/// Returns the router of the UI, for `/` and `/ui`.
///
/// `admin` is this node's admin API with its access checks. Wrap the result in the middleware [`deliver`].
pub fn router(admin: Router, audit: impl JobAudit) -> Router {
    Router::new()
        .route("/", get(|| async { Redirect::temporary("/ui") }))
        .route("/ui", get(show))
        .route("/ui/", get(show))
        .route("/ui/find", get(find))
        .route("/ui/{*rest}", get(show))
        .route("/ui/do", get(act::ask).post(act::submit))
        .with_state(UiState::new(admin, audit))
        .merge(asset::routes())
}

/// Serves a page, or its stream of updates if the script requests that.
async fn show(visit: Visit, headers: HeaderMap) -> Response {
    if headers.get(header::ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/event-stream")) {
        return live::changes(visit, delivery::prefix(&headers));
    }
    frame::whole(&visit, page::render(&visit).await).await
}

/// Redirects a search to the invocation with that id, or to the list of matches.
async fn find(visit: Visit) -> Redirect {
    let text = visit.here.get("q").trim();
    if text.starts_with("inv_1") && visit.api.get::<Invocation>(Address::new("/invocations").join(text)).await.is_ok() {
        return Redirect::to(&Address::invocation(text).to_string());
    }
    let mut filter = search_filter(text);
    for name in ["since", "until"] {
        if let Some(time) = visit.here.query.filled(name) {
            filter = filter::with(&filter, name, time);
        }
    }
    Redirect::to(&Address::list(&filter).to_string())
}

#[cfg(test)]
mod tests;
