//! The embedded style sheet, scripts and icon.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::LazyLock;

use axum::Router;
use axum::http::header;
use axum::routing::get;

const SCRIPT: &str = "text/javascript; charset=utf-8";
/// The files of `script/` share one scope, so they need only one request.
const APP: &str = concat!(
    include_str!("script/dom.js"),
    include_str!("script/status.js"),
    include_str!("script/panel.js"),
    include_str!("script/list.js"),
    include_str!("script/chart.js"),
    include_str!("script/shell.js"),
);
/// The path, media type and content of each asset.
const ASSETS: [(&str, &str, &str); 5] = [
    ("/ui/style.css", "text/css; charset=utf-8", include_str!("style.css")),
    ("/ui/icon.svg", "image/svg+xml", include_str!("icon.svg")),
    ("/ui/theme.js", SCRIPT, include_str!("script/theme.js")),
    ("/ui/live.js", SCRIPT, include_str!("live.js")),
    ("/ui/app.js", SCRIPT, APP),
];

static FINGERPRINT: LazyLock<u64> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    ASSETS.hash(&mut hasher);
    hasher.finish()
});

/// Returns a URL that changes with the content, because browsers cache assets for a year.
pub(crate) fn url(name: &str) -> String {
    format!("/ui/{name}?v={:x}", *FINGERPRINT)
}

pub(crate) fn routes() -> Router {
    ASSETS.into_iter().fold(Router::new(), |router, (path, kind, text)| {
        let headers = [(header::CONTENT_TYPE, kind), (header::CACHE_CONTROL, "public, max-age=31536000, immutable")];
        router.route(path, get((headers, text)))
    })
}
