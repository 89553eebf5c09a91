//! The web UI of a node: what is wrong, why, and one click to mend it.
//!
//! Pages are made here, as HTML, from the documents of the admin API ([`abide_api`]): the UI asks the API of its own node in the
//! same process, so it shows what the command `abide` shows, from every node of the cluster. Everything works without a script;
//! with it, a page stays up to date ([`live`]).
//!
//! | part | what it does |
//! |---|---|
//! | [`api`] | asks the admin API |
//! | [`place`] | addresses of pages: what is shown is kept in them |
//! | [`page`] | one file for each page |
//! | [`act`] | orders: what forms send |
//! | [`form`] | forms for what handlers take |
//! | [`job`] | orders for many, which take their time |
//! | [`live`] | tells an open page what has changed |
//! | [`frame`], [`text`] | what all pages have in common |
//!
//! Names, keys and values come from users. `maud` escapes all of them, and the policy that is sent with every page lets nothing
//! run or load that this node did not serve.

mod act;
mod api;
mod form;
mod frame;
mod job;
mod live;
mod page;
mod place;
mod selection;
mod text;

use axum::Router;
use axum::extract::{RawQuery, State};
use axum::http::{HeaderMap, HeaderName, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};

use self::api::Api;
use self::place::Place;

const STYLE: &str = include_str!("style.css");
const ICON: &str = include_str!("icon.svg");
const SCRIPT: &str = include_str!("live.js");

/// Nothing but what this node serves: no inline script or style, no other host, no frame around it.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self'; connect-src 'self'; \
                      form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// The UI, under `/` and `/ui`. `admin` is the router of the admin API of this node, without what guards it from outside: whoever
/// serves this router guards both.
///
/// # Errors
/// None: what the API does not answer is shown as such.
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
        .with_state(Api::new(admin))
}

/// A page; or, when the script asks for it, what changes on it from now on.
async fn show(State(api): State<Api>, uri: Uri, RawQuery(query): RawQuery, headers: HeaderMap) -> Response {
    let Some(place) = Place::read(uri.path(), query.as_deref().unwrap_or_default()) else {
        return html(StatusCode::NOT_FOUND, frame::nothing(uri.path()));
    };
    let accepts = headers.get(header::ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
    if accepts.starts_with("text/event-stream") {
        return live::changes(api, place);
    }
    let page = page::render(&api, &place).await;
    html(page.status, frame::whole(&api, Some(&place), page).await)
}

/// Where what is typed into the search field leads.
async fn find(RawQuery(query): RawQuery) -> Redirect {
    let text = place::parameter(query.as_deref().unwrap_or_default(), "q").unwrap_or_default();
    Redirect::to(&Place::find(&text).address())
}

fn html(status: StatusCode, page: maud::Markup) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::CACHE_CONTROL, "no-store"),
        (header::REFERRER_POLICY, "same-origin"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
    ];
    (status, headers, page.into_string()).into_response()
}

/// Part of the program: it changes with its build, whose version is in the address.
fn asset(kind: &'static str, text: &'static str) -> Response {
    let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
    (headers, text).into_response()
}

#[cfg(test)]
mod tests;
