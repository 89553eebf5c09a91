//! The admin listener, with its access rules and limits. `abide_admin` handles the requests.
//!
//! The listener binds to loopback by default. It refuses requests that a web page could forge: those for a
//! foreign host name (DNS rebinding) and those from another origin. It sends no CORS headers.

mod deferred;
mod guard;
pub(crate) mod startup;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use abide_admin::BODY_BYTES_MAX;
use abide_engine::config;
use abide_engine::metrics::{ListenerMetrics, Rejections};
use abide_engine::shutdown::Stop;
use abide_ingress::listener::{ConnectionLimit, Drained, Listener, ListenerSettings, STALL_TIMEOUT};
use axum::{Router, middleware};

use self::guard::AdminGuard;

/// Time that a connection stays open between requests. It exceeds the idle timeouts of common proxies.
const IDLE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// Memory budget in bytes for bodies that arrive in several chunks.
const BODIES_BYTES_MAX: usize = 4 * BODY_BYTES_MAX;

/// The admin API would be exposed to the network without an explicit setting.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "refusing to serve the admin API on {0}: it is not a loopback address, and it lacks tokens or TLS. Bind \
     `admin.addr` to 127.0.0.1, or set `admin.allow_remote = true` when the network is trusted"
)]
pub(crate) struct OpenToNetwork(SocketAddr);

/// Serves `api` until `stop` is requested. Requests in flight then get up to `drain` to finish.
///
/// # Errors
/// [`OpenToNetwork`] when the listener is bound to an address that is not loopback and `admin.allow_remote` is not set.
pub(crate) async fn serve(
    listener: Listener,
    api: Router,
    settings: &config::Admin,
    limit: ConnectionLimit,
    stop: Stop,
    drain: Duration,
) -> Result<Drained, OpenToNetwork> {
    let addr = listener.addr();
    if !addr.ip().is_loopback() && !settings.allow_remote {
        return Err(OpenToNetwork(addr));
    }
    let metrics = ListenerMetrics::new("admin");
    let rejections = Arc::new(Rejections::new("admin"));
    let listening = ListenerSettings {
        limit,
        stall_timeout: STALL_TIMEOUT,
        idle_timeout: IDLE_TIMEOUT,
        open: metrics.connections.clone(),
        rejections: Arc::clone(&rejections),
    };
    let router = guarded(api, AdminGuard::new(settings, rejections, metrics));
    Ok(listener.serve_router(router, listening, stop, drain).await)
}

fn guarded(api: Router, guard: AdminGuard) -> Router {
    api.layer(middleware::from_fn_with_state(Arc::new(guard), guard::check))
}

#[cfg(test)]
mod tests;
