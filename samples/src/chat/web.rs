//! Serves the page beside the ingress. They share one origin, so the node needs no `ingress.origins`.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};

use abide::RouterContext;
use axum::Router;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use axum::routing::{MethodRouter, get};
use axum::serve::ListenerExt as _;

use crate::typescript::CLIENT_SCRIPTS;

const DEFAULT_PORT: u16 = 3000;
/// The page may load only its own files, and other sites may not frame it.
const POLICY: &str = "default-src 'self'; img-src data:; frame-ancestors 'none'";

pub(super) fn pages() -> Router {
    let mut router = Router::new()
        .route("/", file("text/html; charset=utf-8", include_str!("page.html")))
        .route("/page.css", file("text/css; charset=utf-8", include_str!("page.css")))
        .route("/page.js", file("text/javascript; charset=utf-8", include_str!("page.js")));
    for &(path, script) in CLIENT_SCRIPTS {
        router = router.route(path, file("text/javascript; charset=utf-8", script));
    }
    router
}

fn file(content_type: &'static str, text: &'static str) -> MethodRouter {
    let headers = [(CONTENT_TYPE, content_type), (CONTENT_SECURITY_POLICY, POLICY), (CACHE_CONTROL, "no-cache")];
    get(move || std::future::ready((headers.clone(), text)))
}

/// Serves the page and the ingress on a second port until the node stops. Returns the bound address.
pub(super) fn serve_second_port(node: &RouterContext, address: Option<SocketAddr>) -> io::Result<SocketAddr> {
    let listener = address.map_or_else(|| bind_default(node.ingress().ip()), TcpListener::bind)?;
    let address = listener.local_addr()?;
    listener.set_nonblocking(true)?;
    // Nagle's algorithm would delay small events.
    let listener = tokio::net::TcpListener::from_std(listener)?.tap_io(|connection| drop(connection.set_nodelay(true)));
    let router = pages().fallback_service(node.service().live());
    // The ingress needs the client's address for its limits per client.
    tokio::spawn(axum::serve(listener, router.into_make_service_with_connect_info::<SocketAddr>()).into_future());
    Ok(address)
}

/// Stays on loopback, because this port has no TLS even if the ingress has. Further nodes on one machine get a free
/// port.
fn bind_default(ingress: IpAddr) -> io::Result<TcpListener> {
    let ip = if ingress.is_loopback() { ingress } else { Ipv4Addr::LOCALHOST.into() };
    TcpListener::bind((ip, DEFAULT_PORT)).or_else(|_| TcpListener::bind((ip, 0)))
}
