//! Fetches the manifest of a deployment (service protocol §1.1).

use std::time::Duration;

use abide_model::causes::with_causes;
use abide_model::limits;
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::time::{sleep, timeout};

use crate::body::{ExchangeError, ResponseBody};
use crate::endpoint::{Address, ConnectError, Endpoint, HttpAddress};
use crate::function::{COLD_START_TIME, FunctionLink, FunctionRequest, InvokeError};
use crate::manifest::{Manifest, ManifestError};
use crate::outbox::RequestQueue;

/// The supported manifest versions.
const ACCEPT: &str = "application/vnd.restate.endpointmanifest.v1+json, application/vnd.restate.endpointmanifest.v2+json, \
                      application/vnd.restate.endpointmanifest.v3+json, application/vnd.restate.endpointmanifest.v4+json, \
                      application/vnd.restate.endpointmanifest.v5+json";
const PATH: &str = "/discover";
/// Time limit of a discovery, including retries.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Delays between retries, for a deployment that is still starting.
const RETRY_DELAYS: [Duration; 3] = [Duration::from_millis(250), Duration::from_millis(500), Duration::from_secs(1)];

/// A deployment's response to discovery.
#[derive(Clone, Debug, PartialEq)]
pub struct Discovered {
    pub manifest: Manifest,
    /// The manifest exactly as received.
    pub json: Bytes,
    /// The SDK and its version, if reported.
    pub sdk: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoveryError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("the deployment does not support HTTP/2: register it with `use_http_11`")]
    Http1,
    #[error("{0}")]
    Answer(String),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

pub async fn discover(endpoint: &Endpoint) -> Result<Discovered, DiscoveryError> {
    let limit = if endpoint.is_function() { TIMEOUT + COLD_START_TIME } else { TIMEOUT };
    let silent = |_| DiscoveryError::Answer(format!("the deployment did not answer within {limit:?}"));
    timeout(limit, fetch_with_retries(endpoint)).await.map_err(silent)?
}

async fn fetch_with_retries(endpoint: &Endpoint) -> Result<Discovered, DiscoveryError> {
    for pause in RETRY_DELAYS {
        match fetch(endpoint).await {
            Err(FetchError { is_transient: true, .. }) => sleep(pause).await,
            other => return other.map_err(|failed| failed.error),
        }
    }
    fetch(endpoint).await.map_err(|failed| failed.error)
}

struct FetchError {
    error: DiscoveryError,
    /// Whether a retry may succeed.
    is_transient: bool,
}

impl<E: Into<DiscoveryError>> From<E> for FetchError {
    fn from(error: E) -> Self {
        Self { error: error.into(), is_transient: false }
    }
}

fn is_transient(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

fn answer(text: String) -> DiscoveryError {
    DiscoveryError::Answer(text)
}

fn broken(text: String) -> FetchError {
    FetchError { error: answer(text), is_transient: true }
}

async fn fetch(endpoint: &Endpoint) -> Result<Discovered, FetchError> {
    match &endpoint.address {
        Address::Http(address) => fetch_over_http(endpoint, address).await,
        Address::Function(function) => fetch_from_function(endpoint, function).await,
    }
}

async fn fetch_from_function(endpoint: &Endpoint, function: &FunctionLink) -> Result<Discovered, FetchError> {
    let mut headers = endpoint.signed_headers(PATH, None);
    headers.insert(header::ACCEPT, HeaderValue::from_static(ACCEPT));
    let request = FunctionRequest { method: Method::GET, path: PATH.to_owned(), headers, body: Vec::new() };
    let response = function.invoke(request).await.map_err(|error| FetchError {
        error: answer(error.to_string()),
        is_transient: matches!(error, InvokeError::Throttled { .. }),
    })?;
    read_manifest(response.map(|body| ResponseBody::Whole(Some(body)))).await
}

async fn fetch_over_http(endpoint: &Endpoint, address: &HttpAddress) -> Result<Discovered, FetchError> {
    let uri = address.uri(PATH).map_err(answer)?;
    let channel = endpoint
        .channel(address, true)
        .await
        .map_err(|error| FetchError { error: error.into(), is_transient: true })?;
    let mut request = channel.head(Method::GET, &uri, endpoint.signed_headers(PATH, None));
    request.headers_mut().append(header::ACCEPT, HeaderValue::from_static(ACCEPT));

    let nothing = RequestQueue::default();
    nothing.close();
    let response = channel.send(request, &nothing).await.map_err(|error| match error {
        // An HTTP/1.1 server rejects the HTTP/2 preface as a bad request, which is no valid frame.
        ExchangeError::Http2(error) if !error.is_io() => DiscoveryError::Http1.into(),
        error => broken(with_causes(&error)),
    })?;
    read_manifest(response).await
}

async fn read_manifest(response: Response<ResponseBody>) -> Result<Discovered, FetchError> {
    let (parts, body) = response.into_parts();
    if parts.status != StatusCode::OK {
        let text = format!("discovery returned {}: is it a Restate service?", parts.status);
        return Err(FetchError { error: answer(text), is_transient: is_transient(parts.status) });
    }
    let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let found = text("content-type").unwrap_or_default();
    if !ACCEPT.split(", ").any(|known| known.trim() == found) {
        return Err(answer(format!("the manifest has the unsupported content type `{found}`")).into());
    }
    let body = Limited::new(body, limits::MANIFEST_BYTES_MAX).collect().await.map_err(|error| {
        if error.is::<LengthLimitError>() {
            let max = limits::MANIFEST_BYTES_MAX;
            answer(format!("the manifest has more than {max} bytes: split its services over several deployments"))
                .into()
        } else {
            broken(error.to_string())
        }
    })?;
    let json = body.to_bytes();
    let manifest = Manifest::parse(&json)?;
    manifest.check_terms()?;
    Ok(Discovered { manifest, json, sdk: text("x-restate-server") })
}
