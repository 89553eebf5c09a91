//! The address of a deployment and the connections to it.
//!
//! Attempts share HTTP/2 connections through the [`Pool`]. An HTTP/1.1 connection serves one attempt at a time.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_model::causes::with_causes;
use abide_model::protocol::Header;
use abide_tls::Authorities;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Uri, header};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::body::{ExchangeError, ResponseBody};
use crate::connect::connect;
use crate::function::{FunctionInvoker, FunctionLink, FunctionTarget};
use crate::gate::KnownRules;
use crate::http1::{Http1Lease, Http1Pool};
use crate::http2::{Http2Link, PING_TIMEOUT_MIN, remove_connection_headers};
use crate::identity::SigningIdentity;
use crate::outbox::RequestQueue;
use crate::pool::{Negotiated, Pool, StreamPermit};
use crate::quick_acks::QuickAcks;
use crate::reach::Reach;
use crate::silent::{SilentHandler, SilentRequests};

/// Time limit for the name lookup and all handshakes.
const CONNECT_TIME: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{uri}` is not the address of a deployment, such as `http://localhost:9080`: {reason}")]
pub struct InvalidUri {
    uri: String,
    reason: String,
}

impl InvalidUri {
    fn new(uri: &str, reason: &str) -> Self {
        Self { uri: uri.chars().take(200).collect(), reason: reason.to_owned() }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot connect to {authority}: {reason}")]
pub struct ConnectError {
    authority: String,
    reason: String,
}

/// Settings for requests to all deployments.
#[derive(Clone)]
pub struct CallerSettings {
    pub reach: Reach,
    /// The key that signs requests, if any.
    pub identity: Option<Arc<SigningIdentity>>,
    /// The client for AWS Lambda, if the node has one.
    pub functions: Option<Arc<dyn FunctionInvoker>>,
    pub rules: KnownRules,
}

pub(crate) enum Address {
    Http(HttpAddress),
    Function(FunctionLink),
}

pub(crate) struct HttpAddress {
    scheme: Scheme,
    authority: Authority,
    host: String,
    port: u16,
    /// The prefix of every path, without a trailing slash.
    path: String,
    /// Whether to use HTTP/1.1 instead of HTTP/2.
    http1: bool,
}

impl HttpAddress {
    /// Returns the URL of `path`, which is relative to this address, or the text of the failure.
    pub(crate) fn uri(&self, path: &str) -> Result<Uri, String> {
        let uri = format!("{}://{}{}{path}", self.scheme, self.authority, self.path);
        uri.parse().map_err(|error| format!("cannot build the request: {error}"))
    }
}

pub struct Endpoint {
    pub(crate) address: Address,
    headers: HeaderMap,
    caller: CallerSettings,
    /// Created for the first connection, because most registered deployments are no longer used.
    tls: OnceLock<TlsConnector>,
    pool: Pool,
    http1_pool: Http1Pool,
    /// The longest inactivity timeout of the deployment's handlers.
    pub(crate) inactivity_max: OnceLock<Duration>,
    pub(crate) silent: Arc<SilentRequests>,
    /// Whether a connection has failed after a long silence, and no response has begun since.
    pub(crate) seems_frozen: AtomicBool,
    /// Whether the last connection used HTTP/2. Otherwise attempts do not wait for a shared handshake.
    expects_http2: AtomicBool,
    /// The number of [`LaunchedAttempt`]s.
    launched: AtomicUsize,
}

/// Marks an endpoint as in use, from the request of a flow's attempt until the attempt is dropped.
pub(crate) struct LaunchedAttempt(Arc<Endpoint>);

impl LaunchedAttempt {
    pub(crate) fn new(endpoint: &Arc<Endpoint>) -> Self {
        endpoint.launched.fetch_add(1, Ordering::AcqRel);
        Self(Arc::clone(endpoint))
    }
}

impl Drop for LaunchedAttempt {
    fn drop(&mut self) {
        self.0.launched.fetch_sub(1, Ordering::AcqRel);
    }
}

/// A connection that is ready for one request.
pub(crate) struct RequestChannel {
    link: OpenedLink,
    permit: Option<StreamPermit>,
    /// Whether the connection was open already, so the server may have closed it unnoticed.
    pub(crate) is_reused: bool,
}

enum OpenedLink {
    Http1(Http1Lease),
    Http2(Http2Link),
}

impl RequestChannel {
    /// Returns the head of a request to the absolute `uri`, in the form of this connection's protocol.
    pub(crate) fn head(&self, method: Method, uri: &Uri, mut headers: HeaderMap) -> Request<()> {
        let mut head = Request::new(());
        *head.method_mut() = method;
        match self.link {
            OpenedLink::Http1(_) => {
                let host = uri.authority().and_then(|authority| HeaderValue::try_from(authority.as_str()).ok());
                headers.append(header::HOST, host.expect("an absolute URL has an authority of visible ASCII"));
                *head.uri_mut() = uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
            }
            OpenedLink::Http2(_) => {
                remove_connection_headers(&mut headers);
                *head.uri_mut() = uri.clone();
            }
        }
        *head.headers_mut() = headers;
        head
    }

    /// Sends a request and waits for the response headers. Poll it again after each change of `outbox`.
    pub(crate) async fn send(
        self,
        head: Request<()>,
        outbox: &RequestQueue,
    ) -> Result<Response<ResponseBody>, ExchangeError> {
        match self.link {
            OpenedLink::Http1(mut lease) => {
                let response = lease.sender().send_request(head.map(|()| outbox.body())).await?;
                Ok(response.map(|body| ResponseBody::Http1 { body, _lease: lease }))
            }
            OpenedLink::Http2(link) => {
                let response = link.send(head, outbox).await?;
                Ok(response.map(|stream| ResponseBody::Http2 { stream, _permit: self.permit }))
            }
        }
    }
}

pub(crate) trait Io: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}

impl Endpoint {
    pub(crate) fn rules(&self) -> &KnownRules {
        &self.caller.rules
    }

    /// Creates an endpoint that sends `headers` with every request.
    ///
    /// # Errors
    /// [`InvalidUri`] unless `uri` is an `http` or `https` URL without user, query and fragment, and the headers can be
    /// sent.
    pub fn new(uri: &str, http1: bool, headers: &[Header], caller: CallerSettings) -> Result<Self, InvalidUri> {
        let invalid = |reason| InvalidUri::new(uri, reason);
        let parsed: Uri = uri.parse().map_err(|_| invalid("it is not a URL"))?;
        let scheme = parsed.scheme().filter(|scheme| [Scheme::HTTP, Scheme::HTTPS].contains(scheme));
        let scheme = scheme.ok_or_else(|| invalid("it needs `http://` or `https://`"))?.clone();
        let authority = parsed.authority().ok_or_else(|| invalid("the host is missing"))?.clone();
        if authority.as_str().contains('@') {
            return Err(invalid("credentials are not allowed in the URL; use additional headers"));
        }
        if parsed.query().is_some() || uri.contains('#') {
            return Err(invalid("a query or fragment is not allowed"));
        }
        let is_tls = scheme == Scheme::HTTPS;
        let port = authority.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let host = authority.host().trim_start_matches('[').trim_end_matches(']').to_owned();
        let path = parsed.path().trim_end_matches('/').to_owned();
        Self::at(uri, Address::Http(HttpAddress { scheme, authority, host, port, path, http1 }), headers, caller)
    }

    /// Creates an endpoint that invokes a Lambda function.
    ///
    /// # Errors
    /// [`InvalidUri`] unless the headers can be sent.
    pub fn function(target: FunctionTarget, headers: &[Header], caller: CallerSettings) -> Result<Self, InvalidUri> {
        let arn = target.arn.clone();
        Self::at(&arn, Address::Function(FunctionLink::new(target, caller.functions.clone())), headers, caller)
    }

    fn at(uri: &str, address: Address, headers: &[Header], caller: CallerSettings) -> Result<Self, InvalidUri> {
        let invalid = |reason| InvalidUri::new(uri, reason);
        let mut map = HeaderMap::new();
        for Header { key, value } in headers {
            let name = HeaderName::try_from(key).map_err(|_| invalid("a header name is invalid"))?;
            let mut value = HeaderValue::try_from(value).map_err(|_| invalid("a header value is invalid"))?;
            value.set_sensitive(true);
            map.append(name, value);
        }
        let expects_http2 = matches!(address, Address::Http(HttpAddress { http1: false, .. }));
        Ok(Self {
            address,
            headers: map,
            caller,
            tls: OnceLock::new(),
            pool: Pool::default(),
            http1_pool: Http1Pool::default(),
            inactivity_max: OnceLock::new(),
            silent: Arc::default(),
            seems_frozen: AtomicBool::new(false),
            expects_http2: AtomicBool::new(expects_http2),
            launched: AtomicUsize::new(0),
        })
    }

    /// Returns whether the attempt of a flow runs on this endpoint. One that waits for permits does not count.
    #[must_use]
    pub fn runs_attempts(&self) -> bool {
        self.launched.load(Ordering::Acquire) > 0
    }

    /// Returns the handlers with requests that have been silent for longer than their inactivity timeout.
    #[must_use]
    pub fn silent_handlers(&self) -> Vec<SilentHandler> {
        self.silent.handlers()
    }

    /// Returns the time for which the deployment may leave a ping unanswered.
    pub(crate) fn ping_timeout(&self) -> Duration {
        self.inactivity_max.get().copied().unwrap_or_default().max(PING_TIMEOUT_MIN)
    }

    pub(crate) fn is_function(&self) -> bool {
        matches!(self.address, Address::Function(_))
    }

    /// Returns the fixed headers and the request identity for a request to `path`.
    pub(crate) fn signed_headers(&self, path: &str, key: Option<&str>) -> HeaderMap {
        let mut headers = self.headers.clone();
        if let Some(identity) = &self.caller.identity {
            identity.sign(path, key, &mut headers);
        }
        headers
    }

    /// Returns a connection for one request. `fresh` excludes connections that are open already.
    pub(crate) async fn channel(&self, address: &HttpAddress, fresh: bool) -> Result<RequestChannel, ConnectError> {
        let failed = |reason: String| ConnectError { authority: address.authority.to_string(), reason };
        let mut unshared = None;
        while self.expects_http2.load(Ordering::Relaxed) {
            let permit = self.pool.reserve(fresh);
            let is_reused = !fresh && permit.connection().initialized();
            let open = async {
                match self.open(address).await {
                    Ok(OpenedLink::Http2(link)) => {
                        self.pool.close_when_idle(&permit);
                        Negotiated::Http2(link)
                    }
                    Ok(OpenedLink::Http1(lease)) => {
                        unshared = Some(lease);
                        Negotiated::Http1
                    }
                    Err(reason) => Negotiated::Failed(reason),
                }
            };
            let link = match permit.connection().get_or_init(|| open).await {
                Negotiated::Http2(link) => link,
                Negotiated::Failed(reason) => return Err(failed(reason.clone())),
                Negotiated::Http1 => break,
            };
            if permit.is_allowed(link).await {
                let link = OpenedLink::Http2(link.clone());
                return Ok(RequestChannel { link, permit: Some(permit), is_reused });
            }
        }
        let idle = if fresh || unshared.is_some() { None } else { self.http1_pool.take() };
        let is_reused = idle.is_some();
        let link = match unshared.or(idle) {
            Some(lease) => OpenedLink::Http1(lease),
            None => self.open(address).await.map_err(failed)?,
        };
        Ok(RequestChannel { link, permit: None, is_reused })
    }

    async fn open(&self, address: &HttpAddress) -> Result<OpenedLink, String> {
        // Boxed, so that attempts on an open connection do not carry the state of a handshake.
        let opened = timeout(CONNECT_TIME, Box::pin(self.handshake(address))).await;
        let link = opened.map_err(|_| format!("timed out after {CONNECT_TIME:?}"))??;
        self.expects_http2.store(matches!(link, OpenedLink::Http2(_)), Ordering::Relaxed);
        Ok(link)
    }

    async fn handshake(&self, address: &HttpAddress) -> Result<OpenedLink, String> {
        let tcp = QuickAcks(connect(&address.host, address.port, self.caller.reach).await?);
        let (io, http1): (Box<dyn Io>, bool) = if address.scheme == Scheme::HTTPS {
            let name = ServerName::try_from(address.host.clone()).map_err(|error| error.to_string())?;
            let stream = self.connector(address)?.connect(name, tcp).await.map_err(|error| error.to_string())?;
            let http1 = stream.get_ref().1.alpn_protocol() != Some(b"h2");
            (Box::new(stream), http1)
        } else {
            (Box::new(tcp), address.http1)
        };
        if http1 {
            return self.http1_pool.open(io).await.map(OpenedLink::Http1).map_err(|error| with_causes(&error));
        }
        Http2Link::open(io, self.ping_timeout()).await.map(OpenedLink::Http2).map_err(|error| with_causes(&error))
    }

    fn connector(&self, address: &HttpAddress) -> Result<&TlsConnector, String> {
        if let Some(connector) = self.tls.get() {
            return Ok(connector);
        }
        let connector = tls(address.http1)?;
        Ok(self.tls.get_or_init(|| connector))
    }
}

/// Trusts the certificate authorities of the system.
fn tls(http1: bool) -> Result<TlsConnector, String> {
    let authorities =
        Authorities::system().map_err(|_| "this system has no certificate authorities, which `https://` needs")?;
    let mut config = authorities.client().with_no_client_auth();
    config.alpn_protocols = if http1 { vec![b"http/1.1".to_vec()] } else { vec![b"h2".to_vec(), b"http/1.1".to_vec()] };
    Ok(TlsConnector::from(Arc::new(config)))
}
