//! The transport of programs that talk to a node over HTTP.

mod batch;
mod events;
mod nodes;
mod presence;
mod query;
mod watch;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use abide_model::batch::{ErrorDocument, ItemResult};
use abide_model::causes::with_causes;
use abide_model::id::{AwakeableId, InvocationId, Millis, PartitionKey};
use abide_model::index::IndexQuery;
use abide_model::protocol::{Failure, Metadata, SignalResult};
use abide_model::transaction;
#[cfg(feature = "https")]
use abide_tls::Authorities;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderMap, HeaderValue, RETRY_AFTER};
use hyper::http::request::Builder;
use hyper::{Method, Request, Response, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use self::nodes::{KnownNodes, NodeChoice};
use super::request::transaction_id;
use crate::transport::{
    Accepted, AcceptedStatus, BoxFuture, BoxStream, JoinedRoom, OutgoingRequest, Start, Stop, Transport, TransportError,
};
use crate::wire;

/// The characters to percent-encode in a path segment.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The header that distinguishes failures of the invocation from errors on the way to it.
const ERROR_SOURCE: &str = "x-restate-error-source";
/// The status for an invocation that has not finished.
const NOT_READY: u16 = 470;

#[cfg(feature = "https")]
type Connector = hyper_rustls::HttpsConnector<HttpConnector>;
#[cfg(not(feature = "https"))]
type Connector = HttpConnector;

/// A node's ingress, reached over HTTP/1.1. Needs a tokio runtime with I/O and time.
///
/// ```no_run
/// use std::sync::Arc;
/// use abide_sdk::client::{Client, HttpTransport};
///
/// let client = Client::new(Arc::new(HttpTransport::new("http://127.0.0.1:8080")?));
/// # Ok::<(), abide_sdk::client::InvalidBase>(())
/// ```
///
/// `https://` URLs need the `https` feature. [`HttpTransport::new`] trusts the system's certificate authorities, and
/// `with_ca` a private one. [`HttpTransport::token`] sets the caller's credentials.
#[derive(Clone, Debug)]
pub struct HttpTransport {
    base: String,
    http: Client<Connector, Full<Bytes>>,
    /// `Authorization` of every request.
    authorization: Option<HeaderValue>,
    /// `None` while the transport has only one node.
    nodes: Option<Arc<KnownNodes>>,
}

/// The error for an invalid ingress URL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{base}` is not an address such as `http://127.0.0.1:8080`: {reason}")]
pub struct InvalidBase {
    base: String,
    reason: String,
}

/// The error for a token that is not a valid header value. It omits the token, which is a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token is not a valid header value: check for a trailing line break")]
pub struct InvalidToken;

/// Creates a connector, which uses TLS if `tls` is set.
#[cfg(feature = "https")]
fn connector(tls: bool) -> Result<Connector, String> {
    let refused = |error| format!("the system's certificate authorities cannot be read: {error}");
    // Plain HTTP needs no root certificates, and minimal containers have none.
    let authorities = if tls { Authorities::system().map_err(refused)? } else { Authorities::default() };
    let builder =
        hyper_rustls::HttpsConnectorBuilder::new().with_tls_config(authorities.client().with_no_client_auth());
    let mut tcp = tcp();
    tcp.enforce_http(false);
    Ok(builder.https_or_http().enable_http1().wrap_connector(tcp))
}

/// Creates a TLS connector that trusts only the authorities in `pem`.
#[cfg(feature = "https")]
fn private_connector(pem: &[u8]) -> Result<Connector, String> {
    let pem = abide_model::text::decode_pem(pem).unwrap_or_default();
    let authorities = Authorities::from_bundle(&pem).ok_or("its authority is not a certificate in PEM format")?;
    let mut tcp = tcp();
    tcp.enforce_http(false);
    Ok(hyper_rustls::HttpsConnectorBuilder::new()
        .with_tls_config(authorities.client().with_no_client_auth())
        .https_only()
        .enable_http1()
        .wrap_connector(tcp))
}

/// Creates a plain connector. Fails if `tls` is set.
#[cfg(not(feature = "https"))]
fn connector(tls: bool) -> Result<Connector, String> {
    if tls { Err("`https://` needs the feature `https`".to_owned()) } else { Ok(tcp()) }
}

/// Creates a TCP connector with `TCP_NODELAY`, so that the end of a request does not wait for an acknowledgement of its
/// start.
fn tcp() -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.set_nodelay(true);
    tcp
}

impl HttpTransport {
    /// Creates a transport to the ingress at `base`, which may include a path.
    ///
    /// # Errors
    /// [`InvalidBase`] unless `base` is an `http` URL; with the feature `https`, also an `https` one.
    pub fn new(base: &str) -> Result<Self, InvalidBase> {
        Self::with_connector(base, connector)
    }

    /// Creates a transport that trusts only the certificate authorities in `pem`, such as the content of `ca.pem` from
    /// `abide cluster certificates`.
    ///
    /// # Errors
    /// [`InvalidBase`] unless `base` is an `https` URL and `pem` holds a certificate.
    #[cfg(feature = "https")]
    pub fn with_ca(base: &str, pem: &[u8]) -> Result<Self, InvalidBase> {
        let plain = || Err("a certificate authority needs `https://`".to_owned());
        Self::with_connector(base, |tls| if tls { private_connector(pem) } else { plain() })
    }

    fn with_connector(
        base: &str,
        connector: impl FnOnce(bool) -> Result<Connector, String>,
    ) -> Result<Self, InvalidBase> {
        let connector =
            uses_tls(base).and_then(connector).map_err(|reason| InvalidBase { base: base.to_owned(), reason })?;
        let http = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { base: base.trim_end_matches('/').to_owned(), http, authorization: None, nodes: None })
    }

    /// Adds another node of the same cluster.
    ///
    /// The transport learns from the responses which node leads each partition, and sends requests there. It uses the
    /// next node if it cannot connect. It never contacts a node that was not added.
    ///
    /// # Errors
    /// [`InvalidBase`] unless `base` is a URL with the scheme of the first node.
    pub fn node(mut self, base: &str) -> Result<Self, InvalidBase> {
        let invalid = |reason: String| InvalidBase { base: base.to_owned(), reason };
        if Ok(uses_tls(base).map_err(invalid)?) != uses_tls(&self.base) {
            return Err(invalid("all nodes need the same scheme".to_owned()));
        }
        let mut bases = self.nodes.as_ref().map_or_else(|| vec![self.base.clone()], |nodes| nodes.bases.clone());
        bases.push(base.trim_end_matches('/').to_owned());
        self.nodes = Some(Arc::new(KnownNodes::new(bases)));
        Ok(self)
    }

    /// Sends `Authorization: Bearer TOKEN` with every request.
    ///
    /// # Errors
    /// [`InvalidToken`] if the token is not a valid header value.
    pub fn token(mut self, token: &str) -> Result<Self, InvalidToken> {
        let mut value = HeaderValue::try_from(format!("Bearer {token}")).map_err(|_| InvalidToken)?;
        value.set_sensitive(true);
        self.authorization = Some(value);
        Ok(self)
    }

    async fn exchange(
        &self,
        request: Result<Request<Full<Bytes>>, TransportError>,
        id: Option<InvocationId>,
    ) -> Result<IngressResponse, TransportError> {
        IngressResponse::read(self.begin(request, id).await?, id).await
    }

    /// Sends a request and waits for the head of its response.
    async fn begin(
        &self,
        request: Result<Request<Full<Bytes>>, TransportError>,
        id: Option<InvocationId>,
    ) -> Result<Response<Incoming>, TransportError> {
        let mut request = request?;
        if let Some(authorization) = &self.authorization {
            request.headers_mut().entry(AUTHORIZATION).or_insert_with(|| authorization.clone());
        }
        match &self.nodes {
            // Boxed, so that the future of a transport with one node stays small.
            Some(nodes) => Box::pin(nodes.begin(self, request, id)).await,
            None => self.begin_at_uri(request, id).await,
        }
    }

    async fn begin_at_uri(
        &self,
        request: Request<Full<Bytes>>,
        id: Option<InvocationId>,
    ) -> Result<Response<Incoming>, TransportError> {
        self.http.request(request).await.map_err(|error| {
            let message = with_causes(&error);
            // Without a connection nothing was sent.
            if error.is_connect() {
                TransportError::Overloaded { message, retry_after: None }
            } else {
                TransportError::OutcomeUnknown { id, message }
            }
        })
    }

    fn url(&self, request: &OutgoingRequest) -> String {
        format!("{}{}", self.base, path(request))
    }

    fn invoke(&self, request: &OutgoingRequest, suffix: &str) -> Result<Request<Full<Bytes>>, TransportError> {
        let mut builder = Request::builder().method(Method::POST).uri(self.url(request) + suffix);
        if !request.input.is_empty() {
            builder = builder.header(CONTENT_TYPE, "application/json");
        }
        if let Some((nodes, key)) = self.nodes.as_ref().zip(request.key.as_deref()) {
            builder = builder.extension::<NodeChoice>(nodes.choose(Some(PartitionKey::of(key))));
        }
        with_headers(builder, request).body(Full::new(request.input.clone())).map_err(rejected)
    }

    /// Builds a POST request to `/restate/{path}` that notifies an invocation.
    fn post(&self, path: &str, body: Bytes, json: bool) -> Result<Request<Full<Bytes>>, TransportError> {
        let mut builder = Request::builder().method(Method::POST).uri(format!("{}/restate/{path}", self.base));
        if json && !body.is_empty() {
            builder = builder.header(CONTENT_TYPE, "application/json");
        }
        builder.body(Full::new(body)).map_err(rejected)
    }

    fn result_of(&self, id: InvocationId, what: &str) -> Result<Request<Full<Bytes>>, TransportError> {
        let url = format!("{}/restate/invocation/{id}/{what}", self.base);
        Request::builder().uri(url).body(Full::default()).map_err(rejected)
    }
}

impl Transport for HttpTransport {
    fn call(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        Box::pin(async move {
            let id = known_id(&request);
            self.exchange(self.invoke(&request, ""), id).await?.into_body(id)
        })
    }

    fn send(&self, request: OutgoingRequest) -> BoxFuture<'_, Result<Accepted, TransportError>> {
        Box::pin(async move {
            let id = known_id(&request);
            let suffix = send_suffix(request.start);
            let body = self.exchange(self.invoke(&request, &suffix), id).await?.into_body(id)?;
            let result = serde_json::from_slice(&body).map_err(|error| error.to_string());
            result.and_then(accepted).map_err(|message| TransportError::OutcomeUnknown { id, message })
        })
    }

    fn call_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Bytes, TransportError>>> {
        Box::pin(self.batch(requests, "/call".to_owned(), batch::output))
    }

    fn send_batch(&self, requests: Vec<OutgoingRequest>) -> BoxFuture<'_, Vec<Result<Accepted, TransportError>>> {
        let start = requests.first().map_or(Start::Now, |request| request.start);
        Box::pin(self.batch(requests, send_suffix(start), |result, _| accepted(result)))
    }

    fn attach(&self, id: InvocationId) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        Box::pin(async move { self.exchange(self.result_of(id, "attach"), Some(id)).await?.into_body(Some(id)) })
    }

    fn output(&self, id: InvocationId) -> BoxFuture<'_, Result<Option<Bytes>, TransportError>> {
        Box::pin(async move {
            let answer = self.exchange(self.result_of(id, "output"), Some(id)).await?;
            // A handler's own error may have this code, too.
            let waits = answer.status.as_u16() == NOT_READY && answer.header(ERROR_SOURCE) != Some("invocation");
            if waits { Ok(None) } else { answer.into_body(Some(id)).map(Some) }
        })
    }

    fn signal(
        &self,
        target: InvocationId,
        name: String,
        result: SignalResult,
    ) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            if matches!(result, SignalResult::Failure(_)) {
                let what = "a named signal that is a failure";
                let instead = "send a value that describes the failure";
                return Err(TransportError::Unsupported { what, instead });
            }
            let path = format!("invocation/{target}/signal/{}", segment(&name));
            let request = self.post(&path, content(result), true);
            self.exchange(request, Some(target)).await?.into_body(Some(target)).map(drop)
        })
    }

    fn complete(&self, awakeable: AwakeableId, result: SignalResult) -> BoxFuture<'_, Result<(), TransportError>> {
        Box::pin(async move {
            let request = match result {
                SignalResult::Failure(failure) => {
                    self.post(&format!("awakeables/{awakeable}/reject"), failure.message.into(), false)
                }
                result => self.post(&format!("awakeables/{awakeable}/resolve"), content(result), true),
            };
            let target = Some(awakeable.invocation);
            self.exchange(request, target).await?.into_body(target).map(drop)
        })
    }

    fn watch(&self, request: OutgoingRequest) -> BoxStream<Result<Bytes, TransportError>> {
        let url = format!("{}?argument={}", self.url(&request), segment(&String::from_utf8_lossy(&request.input)));
        watch::watch(self.clone(), move || with_headers(Request::builder().uri(url.as_str()), &request))
    }

    fn join(&self, request: OutgoingRequest, value: Bytes) -> BoxFuture<'_, Result<JoinedRoom, TransportError>> {
        Box::pin(presence::join(self.clone(), request, value))
    }

    fn query_index(&self, query: IndexQuery) -> BoxFuture<'_, Result<Bytes, TransportError>> {
        let request = Request::builder().uri(query::url(&self.base, &query)).body(Full::default()).map_err(rejected);
        Box::pin(async move { self.exchange(request, None).await?.into_body(None) })
    }

    fn watch_index(&self, query: IndexQuery) -> BoxStream<Result<Bytes, TransportError>> {
        let url = query::url(&self.base, &query);
        watch::watch(self.clone(), move || Request::builder().uri(url.as_str()))
    }

    fn identity_hash(&self) -> Option<u64> {
        Some(BuildHasherDefault::<DefaultHasher>::default().hash_one(&self.authorization))
    }

    fn stop(&self, _: InvocationId, how: Stop) -> BoxFuture<'_, Result<(), TransportError>> {
        let what = match how {
            Stop::Cancel => "cancelling an invocation",
            Stop::Kill => "killing an invocation",
        };
        let instead = "use the admin API of the node";
        Box::pin(std::future::ready(Err(TransportError::Unsupported { what, instead })))
    }
}

/// Checks the URL of a node, and returns whether its scheme is `https`.
fn uses_tls(base: &str) -> Result<bool, String> {
    let uri = base.parse::<Uri>().map_err(|error| error.to_string())?;
    if !matches!(uri.scheme_str(), Some("http" | "https")) || uri.authority().is_none() || uri.query().is_some() {
        return Err("it needs `http://`, a host, and no query".to_owned());
    }
    Ok(uri.scheme_str() == Some("https"))
}

/// Returns the percent-encoded path of the request's handler.
fn path(request: &OutgoingRequest) -> String {
    let key = request.key.as_ref().map(|key| format!("/{}", segment(key))).unwrap_or_default();
    format!("/{}{key}/{}", segment(&request.service), segment(&request.handler))
}

fn send_suffix(start: Start) -> String {
    match start {
        Start::After(delay) => format!("/send?delay={}ms", wire::millis(delay)),
        Start::At(time) => format!("/send?delay={}ms", until(time)),
        Start::Now => "/send".to_owned(),
    }
}

fn with_headers(mut builder: Builder, request: &OutgoingRequest) -> Builder {
    if let Some(key) = &request.idempotency_key {
        builder = builder.header("idempotency-key", key);
    }
    request.headers.iter().fold(builder, |builder, header| builder.header(&header.key, &header.value))
}

/// Converts `time` to a delay in milliseconds by the local clock, because the ingress accepts only
/// delays.
fn until(time: Millis) -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    time.0.saturating_sub(u64::try_from(now.as_millis()).unwrap_or(u64::MAX))
}

/// Derives the invocation id from the idempotency key, if there is one.
fn known_id(request: &OutgoingRequest) -> Option<InvocationId> {
    let key = request.idempotency_key.as_ref()?;
    if transaction::is_target(&request.service, &request.handler) {
        return transaction_id(&request.input, key);
    }
    Some(InvocationId::idempotent(&request.service, request.key.as_deref(), &request.handler, key))
}

fn content(result: SignalResult) -> Bytes {
    match result {
        SignalResult::Value(value) => value.content,
        SignalResult::Void(_) | SignalResult::Failure(_) => Bytes::new(),
    }
}

fn segment(text: &str) -> String {
    utf8_percent_encode(text, SEGMENT).to_string()
}

fn rejected(error: hyper::http::Error) -> TransportError {
    TransportError::Rejected { code: 400, message: error.to_string() }
}

fn accepted(result: ItemResult) -> Result<Accepted, String> {
    let id = result.invocation_id.unwrap_or_default().parse::<InvocationId>().map_err(|error| error.to_string())?;
    let previously = result.status.as_deref() == Some("PreviouslyAccepted");
    let status = if previously { AcceptedStatus::PreviouslyAccepted } else { AcceptedStatus::Accepted };
    Ok(Accepted { id, status })
}

struct IngressResponse {
    status: StatusCode,
    headers: HeaderMap,
    body: Bytes,
}

fn failure_of(error: ErrorDocument) -> Failure {
    let metadata = error.metadata.into_iter().map(|(key, value)| Metadata { key, value }).collect();
    Failure { code: error.code, message: error.message, metadata }
}

/// Classifies an error that is not the failure of an invocation.
fn refusal_of(status: u16, message: String, retry_after: Option<Duration>, id: Option<InvocationId>) -> TransportError {
    match status {
        404 => TransportError::NotFound { message },
        429 | 430 | 503 => TransportError::Overloaded { message, retry_after },
        400..500 => TransportError::Rejected { code: status, message },
        _ => TransportError::OutcomeUnknown { id, message },
    }
}

impl IngressResponse {
    async fn read(response: Response<Incoming>, id: Option<InvocationId>) -> Result<Self, TransportError> {
        let (parts, body) = response.into_parts();
        let body = body
            .collect()
            .await
            .map_err(|error| TransportError::OutcomeUnknown { id, message: with_causes(&error) })?;
        Ok(Self { status: parts.status, headers: parts.headers, body: body.to_bytes() })
    }

    fn into_body(self, id: Option<InvocationId>) -> Result<Bytes, TransportError> {
        if self.status.is_success() { Ok(self.body) } else { Err(self.error(id)) }
    }

    fn error(&self, id: Option<InvocationId>) -> TransportError {
        let status = self.status.as_u16();
        let error = serde_json::from_slice(&self.body).unwrap_or_else(|_| ErrorDocument {
            code: u32::from(status),
            message: String::from_utf8_lossy(&self.body).trim().to_owned(),
            ..ErrorDocument::default()
        });
        let message = if error.message.is_empty() { self.status.to_string() } else { error.message };
        if self.header(ERROR_SOURCE) == Some("invocation") {
            return TransportError::Failure(failure_of(ErrorDocument { message, ..error }));
        }
        refusal_of(status, message, self.retry_after(), id)
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name).and_then(|value| value.to_str().ok())
    }

    fn retry_after(&self) -> Option<Duration> {
        self.header(RETRY_AFTER.as_str())?.parse().ok().map(Duration::from_secs)
    }
}
