//! The address of a deployment and the connections to it.
//!
//! An endpoint uses several HTTP/2 connections, because attempts on one connection share its window and fail with it. [`STREAMS_MAX`] and
//! the next two constants follow from the limits of the SDKs' servers.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use abide_model::protocol::Header;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, Uri, header};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};
use tokio_rustls::TlsConnector;

use crate::identity::Identity;
use crate::outbox::Body;
use crate::quick_acks::QuickAcks;
use crate::reach::Reach;

/// Attempts on one connection. Servers take 100 (hypercorn 0.18) or more, and a client that asks for one more waits silently.
const STREAMS_MAX: usize = 64;
/// Maximum requests over a connection's lifetime. hypercorn 0.18 closes it after 1,000 without answering the open ones.
const REQUESTS_MAX: usize = 900;
/// A connection without attempts is left after this time: hypercorn 0.18 closes it after 5 s without a word.
const IDLE_TIME: Duration = Duration::from_secs(4);
/// How long it may take to connect.
const CONNECT_TIME: Duration = Duration::from_secs(5);
/// Unread bytes that a server may send on one stream.
const STREAM_WINDOW: u32 = 2 << 20;
/// Unread bytes that a server may send on one connection: Node.js refuses new streams while 10 MB are unread.
const CONNECTION_WINDOW: u32 = 64 << 20;

/// A text that is not the address of a deployment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{uri}` is not the address of a deployment, such as `http://localhost:9080`: {reason}")]
pub struct InvalidUri {
    uri: String,
    reason: String,
}

/// No connection to a deployment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect to {authority}: {reason}")]
pub struct ConnectError {
    authority: String,
    reason: String,
}

/// Settings for requests to all deployments.
#[derive(Clone)]
pub struct Caller {
    /// Where they may go.
    pub reach: Reach,
    /// The key that signs requests, if any.
    pub identity: Option<Arc<Identity>>,
}

/// Where a deployment is.
pub struct Endpoint {
    scheme: Scheme,
    authority: Authority,
    host: String,
    port: u16,
    /// In front of every path, without a slash at its end.
    path: String,
    /// Speaks HTTP/1.1, where HTTP/2 is expected otherwise.
    http1: bool,
    headers: HeaderMap,
    caller: Caller,
    tls: Option<TlsConnector>,
    pool: Mutex<Vec<Arc<Connection>>>,
}

/// An HTTP/2 connection.
struct Connection {
    sender: http2::SendRequest<Body>,
    streams: AtomicUsize,
    requests: AtomicUsize,
    idle_since: Mutex<Instant>,
}

impl Connection {
    fn is_usable(&self) -> bool {
        let idle = || self.idle_since.lock().unwrap_or_else(PoisonError::into_inner).elapsed() > IDLE_TIME;
        !self.sender.is_closed()
            && self.requests.load(Ordering::Relaxed) < REQUESTS_MAX
            && (self.streams.load(Ordering::Relaxed) > 0 || !idle())
    }
}

/// The place of a request on its connection, until it is dropped.
pub(crate) struct Stream(Option<Arc<Connection>>);

impl Drop for Stream {
    fn drop(&mut self) {
        if let Some(connection) = &self.0 {
            *connection.idle_since.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
            connection.streams.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

/// A way for one request.
pub(crate) struct Line {
    sender: Sender,
    pub(crate) stream: Stream,
    /// Whether the connection was used before: its end may not have been heard of yet.
    pub(crate) is_reused: bool,
}

enum Sender {
    Http1(http1::SendRequest<Body>),
    Http2(http2::SendRequest<Body>),
}

impl Line {
    /// Sends a request; the response as soon as it begins.
    pub(crate) async fn send(&mut self, request: Request<Body>) -> Result<Response<Incoming>, hyper::Error> {
        match &mut self.sender {
            Sender::Http1(sender) => sender.send_request(request).await,
            Sender::Http2(sender) => sender.send_request(request).await,
        }
    }
}

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Endpoint {
    /// The deployment at `uri`, which is sent `headers` with every request.
    ///
    /// # Errors
    /// [`InvalidUri`] unless `uri` is an `http` or `https` URL without user, query and fragment, and the headers can be sent.
    pub fn new(uri: &str, http1: bool, headers: &[Header], caller: Caller) -> Result<Self, InvalidUri> {
        let invalid = |reason: &str| InvalidUri { uri: uri.chars().take(200).collect(), reason: reason.to_owned() };
        let parsed: Uri = uri.parse().map_err(|_| invalid("it is no URL"))?;
        let scheme = parsed.scheme().filter(|scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme));
        let scheme = scheme.ok_or_else(|| invalid("it needs `http://` or `https://`"))?.clone();
        let authority = parsed.authority().ok_or_else(|| invalid("it names no host"))?.clone();
        if authority.as_str().contains('@') {
            return Err(invalid("a user has no place in it; use additional headers"));
        }
        if parsed.query().is_some() || uri.contains('#') {
            return Err(invalid("it may have a path, and no query or fragment"));
        }
        let is_tls = scheme == Scheme::HTTPS;
        let port = authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let mut map = HeaderMap::new();
        for Header { key, value } in headers {
            let name = HeaderName::try_from(key).map_err(|_| invalid("a header has a name that cannot be sent"))?;
            let mut value = HeaderValue::try_from(value).map_err(|_| invalid("a header cannot be sent"))?;
            value.set_sensitive(true);
            map.append(name, value);
        }
        let tls = if is_tls { Some(tls(http1).map_err(|reason| invalid(&reason))?) } else { None };
        let path = parsed.path().trim_end_matches('/').to_owned();
        Ok(Self { scheme, authority, host, port, path, http1, headers: map, caller, tls, pool: Mutex::default() })
    }

    /// A request on `line` to `path` below that of the deployment, about the object `key`.
    pub(crate) fn request(&self, line: &Line, path: &str, key: Option<&str>) -> http::request::Builder {
        let mut builder = Request::builder();
        if let Some(headers) = builder.headers_mut() {
            headers.clone_from(&self.headers);
            if let Some(identity) = &self.caller.identity {
                identity.sign(path, key, headers);
            }
        }
        let path = format!("{}{path}", self.path);
        if matches!(line.sender, Sender::Http1(_)) {
            return builder.uri(path).header(header::HOST, self.authority.as_str());
        }
        builder.uri(format!("{}://{}{path}", self.scheme, self.authority))
    }

    /// A way for one more request: on a connection with room, or on a new one.
    pub(crate) async fn line(&self, anew: bool) -> Result<Line, ConnectError> {
        if !anew && let Some(connection) = self.pooled() {
            let sender = Sender::Http2(connection.sender.clone());
            return Ok(Line { sender, stream: Stream(Some(connection)), is_reused: true });
        }
        let failed = |reason: String| ConnectError { authority: self.authority.to_string(), reason };
        timeout(CONNECT_TIME, self.open()).await.map_err(|_| failed("it takes too long".to_owned()))?.map_err(failed)
    }

    /// The connection with the fewest attempts.
    fn pooled(&self) -> Option<Arc<Connection>> {
        let mut pool = self.pool.lock().unwrap_or_else(PoisonError::into_inner);
        pool.retain(|connection| connection.is_usable());
        let streams = |connection: &&Arc<Connection>| connection.streams.load(Ordering::Relaxed);
        let found = pool.iter().min_by_key(streams).filter(|found| streams(found) < STREAMS_MAX)?;
        found.streams.fetch_add(1, Ordering::Relaxed);
        found.requests.fetch_add(1, Ordering::Relaxed);
        Some(Arc::clone(found))
    }

    async fn open(&self) -> Result<Line, String> {
        let tcp = QuickAcks(self.connect().await?);
        let (io, http1): (Box<dyn Io>, bool) = match &self.tls {
            None => (Box::new(tcp), self.http1),
            Some(tls) => {
                let name = ServerName::try_from(self.host.clone()).map_err(|error| error.to_string())?;
                let stream = tls.connect(name, tcp).await.map_err(|error| error.to_string())?;
                let http1 = stream.get_ref().1.alpn_protocol() != Some(b"h2");
                (Box::new(stream), http1)
            }
        };
        if http1 {
            let (sender, connection) = http1::handshake(TokioIo::new(io)).await.map_err(|error| with_causes(&error))?;
            // Connection errors surface through the request.
            tokio::spawn(connection);
            return Ok(Line { sender: Sender::Http1(sender), stream: Stream(None), is_reused: false });
        }
        let (sender, connection) = http2::Builder::new(TokioExecutor::new())
            .initial_stream_window_size(STREAM_WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .handshake(TokioIo::new(io))
            .await
            .map_err(|error| with_causes(&error))?;
        tokio::spawn(connection);
        let connection = Arc::new(Connection {
            sender: sender.clone(),
            streams: AtomicUsize::new(1),
            requests: AtomicUsize::new(1),
            idle_since: Mutex::new(Instant::now()),
        });
        self.pool.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(&connection));
        Ok(Line { sender: Sender::Http2(sender), stream: Stream(Some(connection)), is_reused: false })
    }

    /// Resolves the host name and connects to an allowed address.
    async fn connect(&self) -> Result<TcpStream, String> {
        let found =
            tokio::net::lookup_host((self.host.as_str(), self.port)).await.map_err(|error| error.to_string())?;
        let mut reason = "the name stands for no address".to_owned();
        for address in found.collect::<Vec<SocketAddr>>() {
            if let Some(refusal) = self.caller.reach.refusal(address.ip()) {
                reason = format!("{} is not connected to: {refusal}", address.ip());
                continue;
            }
            match TcpStream::connect(address).await {
                Ok(stream) => {
                    let _ = stream.set_nodelay(true);
                    return Ok(stream);
                }
                Err(error) => reason = format!("{address}: {error}"),
            }
        }
        Err(reason)
    }
}

/// Trusts the certificate authorities of the system.
fn tls(http1: bool) -> Result<TlsConnector, String> {
    let mut roots = rustls::RootCertStore::empty();
    let found = rustls_native_certs::load_native_certs();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        return Err("this system has no certificate authorities, which `https://` needs".to_owned());
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let mut config = config.map_err(|error| error.to_string())?.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = if http1 { vec![b"http/1.1".to_vec()] } else { vec![b"h2".to_vec(), b"http/1.1".to_vec()] };
    Ok(TlsConnector::from(Arc::new(config)))
}

/// Formats an error with its causes: `connection error: broken pipe`.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}
