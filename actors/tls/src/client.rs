//! Creates the HTTP clients with which a node calls other services.

use std::time::Duration;

use http_body::Body;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::ClientConfig;

/// An HTTP/1 client for `https` and `http` URLs, whose requests have bodies of type `B`. It follows no redirects.
pub type HttpsClient<B> = Client<HttpsConnector<HttpConnector>, B>;

/// The timing of a client's connections. The caller limits the time of each request.
#[derive(Clone, Copy, Debug)]
pub struct ConnectionSettings {
    /// Maximum time to open a TCP connection. `None` leaves the limit to the operating system.
    pub connect_timeout: Option<Duration>,
    /// Silence after which TCP sends keepalive probes. `None` sends none.
    pub keepalive: Option<Duration>,
    /// Time for which an idle connection stays open for another request. Zero closes it after each response.
    pub idle_timeout: Duration,
}

impl Default for ConnectionSettings {
    /// Returns the defaults of hyper.
    fn default() -> Self {
        Self { connect_timeout: None, keepalive: None, idle_timeout: Duration::from_secs(90) }
    }
}

/// Creates a client, whose requests need a Tokio runtime with timers.
///
/// Plain HTTP works even if `tls` trusts no authority, as in a container without certificates.
pub fn https_client<B>(tls: ClientConfig, settings: ConnectionSettings) -> HttpsClient<B>
where
    B: Body + Send,
    B::Data: Send,
{
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    tcp.set_connect_timeout(settings.connect_timeout);
    tcp.set_keepalive(settings.keepalive);
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1();

    let mut builder = Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new()).pool_idle_timeout(settings.idle_timeout);
    if settings.idle_timeout.is_zero() {
        builder.pool_max_idle_per_host(0);
    }
    builder.build(connector.wrap_connector(tcp))
}
