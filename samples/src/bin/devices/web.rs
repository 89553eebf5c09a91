//! Serves the sockets and the page on the port of the ingress.

use std::future::ready;

use abide::Client;
use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::routing::{MethodRouter, get};

use crate::socket;

/// The page may load only its own files, and other sites may not frame it.
const POLICY: &str = "default-src 'self'; img-src data:; frame-ancestors 'none'";

// ANCHOR: router
pub(crate) fn router(client: Client) -> Router {
    page().route("/sockets/{id}", get(socket::connect).with_state(client))
}
// ANCHOR_END: router

fn page() -> Router {
    Router::new()
        .route("/", file("text/html; charset=utf-8", include_str!("page/index.html")))
        .route("/page/style.css", file("text/css; charset=utf-8", include_str!("page/style.css")))
        .route("/page/main.js", file("text/javascript; charset=utf-8", include_str!("page/main.js")))
}

fn file(content_type: &'static str, text: &'static str) -> MethodRouter {
    let headers = [(CONTENT_TYPE, content_type), (CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")];
    get(move || ready((headers.clone(), text)))
}
