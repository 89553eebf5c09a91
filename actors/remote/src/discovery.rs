//! Fetches the manifest of a deployment (service protocol §1.1).

use std::time::Duration;

use abide_model::limits;
use bytes::Bytes;
use http::{StatusCode, header};
use http_body_util::{BodyExt as _, Limited};
use tokio::time::{sleep, timeout};

use crate::endpoint::{ConnectError, Endpoint, with_causes};
use crate::manifest::{Manifest, ManifestError};
use crate::outbox::Outbox;

/// Versions of the description that are understood.
const ACCEPT: &str = "application/vnd.restate.endpointmanifest.v1+json, application/vnd.restate.endpointmanifest.v2+json, \
                      application/vnd.restate.endpointmanifest.v3+json, application/vnd.restate.endpointmanifest.v4+json, \
                      application/vnd.restate.endpointmanifest.v5+json";
/// How long a deployment may take to describe itself.
const PATIENCE: Duration = Duration::from_secs(10);
/// Pauses before it is asked again: it may just be starting.
const PAUSES: [Duration; 3] = [Duration::from_millis(250), Duration::from_millis(500), Duration::from_secs(1)];

/// A deployment's response to discovery.
#[derive(Clone, Debug, PartialEq)]
pub struct Discovered {
    pub manifest: Manifest,
    /// The manifest exactly as received.
    pub json: Bytes,
    /// The SDK and its version, if reported.
    pub sdk: Option<String>,
}

/// Why a deployment cannot be registered.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DiscoveryError {
    /// The deployment is unreachable, or its address is not allowed.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// It speaks another version of HTTP.
    #[error("it does not speak HTTP/2: register it with `use_http_11`")]
    Http1,
    /// It did not answer as a deployment does.
    #[error("{0}")]
    Answer(String),
    /// The manifest is invalid.
    #[error(transparent)]
    Manifest(#[from] ManifestError),
}

/// Asks the deployment.
///
/// # Errors
/// [`DiscoveryError`].
pub async fn discover(endpoint: &Endpoint) -> Result<Discovered, DiscoveryError> {
    let silent = |_| DiscoveryError::Answer(format!("the deployment did not answer within {PATIENCE:?}"));
    timeout(PATIENCE, ask_patiently(endpoint)).await.map_err(silent)?
}

async fn ask_patiently(endpoint: &Endpoint) -> Result<Discovered, DiscoveryError> {
    for pause in PAUSES {
        match ask(endpoint).await {
            Err(Failed { again: true, .. }) => sleep(pause).await,
            other => return other.map_err(|failed| failed.error),
        }
    }
    ask(endpoint).await.map_err(|failed| failed.error)
}

/// Why one question had no answer.
struct Failed {
    error: DiscoveryError,
    /// Whether the next one may have.
    again: bool,
}

impl<E: Into<DiscoveryError>> From<E> for Failed {
    fn from(error: E) -> Self {
        Self { error: error.into(), again: false }
    }
}

/// Statuses of servers that are busy, or not there yet.
fn is_passing(status: StatusCode) -> bool {
    matches!(status.as_u16(), 408 | 429 | 500 | 502 | 503 | 504)
}

async fn ask(endpoint: &Endpoint) -> Result<Discovered, Failed> {
    let answer = |text: String| DiscoveryError::Answer(text);
    let broken = |text: String| Failed { error: answer(text), again: true };
    let mut line = endpoint.line(true).await.map_err(|error| Failed { error: error.into(), again: true })?;
    let nothing = Outbox::default();
    nothing.close();
    let request = endpoint.request(&line, "/discover", None).header(header::ACCEPT, ACCEPT).body(nothing.body());
    let request = request.map_err(|error| answer(error.to_string()))?;
    let response = line.send(request).await.map_err(|error| {
        // A server of HTTP/1.1 takes the beginning of HTTP/2 for a request that it does not understand.
        let text = with_causes(&error);
        if text.contains("frame") || text.contains("http2") { DiscoveryError::Http1.into() } else { broken(text) }
    })?;
    let (parts, body) = response.into_parts();
    if parts.status != StatusCode::OK {
        let text = format!("it answered {} to the question what it offers: is it a Restate service?", parts.status);
        return Err(Failed { error: answer(text), again: is_passing(parts.status) });
    }
    let text = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok()).map(str::to_owned);
    let found = text("content-type").unwrap_or_default();
    if !ACCEPT.split(", ").any(|known| known.trim() == found) {
        return Err(answer(format!("it describes itself as `{found}`, which this node does not read")).into());
    }
    let body =
        Limited::new(body, limits::MANIFEST_BYTES_MAX).collect().await.map_err(|error| broken(error.to_string()))?;
    let json = body.to_bytes();
    let manifest = Manifest::parse(&json)?;
    manifest.check_terms()?;
    Ok(Discovered { manifest, json, sdk: text("x-restate-server") })
}
