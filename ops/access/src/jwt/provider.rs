//! The HTTP client for the identity provider. It follows no redirects.

use std::time::Duration;

use abide_engine::config;
use abide_model::causes::with_causes;
use abide_tls::{Authorities, ConnectionSettings, HttpsClient, https_client};
use bytes::Bytes;
use http::{Request, header, request};
use http_body_util::{BodyExt as _, Full, Limited};
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, timeout};

use super::JwtSetupError;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// Time for which a discovery document is reused.
const DISCOVERY_AGE_MAX: Duration = Duration::from_secs(600);
/// Time after a failed discovery before the next attempt.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(5);
/// Maximum concurrent exchanges of authorization codes.
const EXCHANGES_MAX: usize = 8;

/// The used fields of an OpenID Connect discovery document.
#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(super) struct ProviderEndpoints {
    issuer: String,
    pub(super) jwks_uri: String,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
}

pub(super) struct Provider {
    issuer: String,
    client: HttpsClient<Full<Bytes>>,
    /// The result of the last discovery, and the time until which it is reused.
    discovered: Mutex<Option<(Result<ProviderEndpoints, String>, Instant)>>,
    pub(super) exchanges: Semaphore,
}

impl Provider {
    pub(super) fn new(settings: &config::Jwt) -> Result<Self, JwtSetupError> {
        let tls = authorities(settings)?.client().with_no_client_auth();
        // Requests are rare, so an idle connection would usually be closed before its next use.
        let connections = ConnectionSettings { idle_timeout: Duration::ZERO, ..ConnectionSettings::default() };
        Ok(Self {
            issuer: settings.issuer.clone(),
            client: https_client(tls, connections),
            discovered: Mutex::default(),
            exchanges: Semaphore::new(EXCHANGES_MAX),
        })
    }

    pub(super) async fn endpoints(&self) -> Result<ProviderEndpoints, String> {
        let mut discovered = self.discovered.lock().await;
        if let Some((result, until)) = &*discovered
            && Instant::now() < *until
        {
            return result.clone();
        }
        let result = self.discover().await;
        let age_max = if result.is_ok() { DISCOVERY_AGE_MAX } else { DISCOVERY_PAUSE };
        *discovered = Some((result.clone(), Instant::now() + age_max));
        result
    }

    async fn discover(&self) -> Result<ProviderEndpoints, String> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let found = ProviderEndpoints::deserialize(self.get(&url).await?).map_err(|error| format!("{url}: {error}"))?;
        if found.issuer != self.issuer {
            return Err(format!("{url} names the issuer {:?}; `auth.jwt.issuer` must match it exactly", found.issuer));
        }
        Ok(found)
    }

    pub(super) async fn get(&self, url: &str) -> Result<Value, String> {
        self.send(url, Request::builder(), String::new()).await
    }

    /// Returns the JSON of a successful response.
    pub(super) async fn send(&self, url: &str, request: request::Builder, body: String) -> Result<Value, String> {
        check_url(url)?;
        let request = request.uri(url).header(header::ACCEPT, "application/json").header(header::USER_AGENT, "abide");
        let exchange = async {
            let request = request.body(Full::from(body)).map_err(|error| error.to_string())?;
            let (head, body) = self.client.request(request).await.map_err(|error| with_causes(&error))?.into_parts();
            let body = Limited::new(body, RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| format!("no response of up to {RESPONSE_BYTES_MAX} bytes: {error}"))?;
            let document = serde_json::from_slice::<Value>(&body.to_bytes());
            if !head.status.is_success() {
                let document = document.unwrap_or_default();
                let code = document["error"].as_str().map(|code| format!(" ({code:.100})"));
                return Err(format!("status {}{}", head.status.as_u16(), code.unwrap_or_default()));
            }
            document.map_err(|error| format!("the response is not JSON: {error}"))
        };
        let result = timeout(REQUEST_TIMEOUT, exchange).await;
        let result = result.unwrap_or_else(|_| Err(format!("no response within {REQUEST_TIMEOUT:?}")));
        result.map_err(|reason| format!("{url}: {reason}"))
    }
}

pub(super) fn check_url(url: &str) -> Result<(), String> {
    if config::Jwt::is_secure_url(url) { Ok(()) } else { Err(format!("the endpoint {url:?} is not an https URL")) }
}

fn authorities(settings: &config::Jwt) -> Result<Authorities, JwtSetupError> {
    let path = &settings.ca;
    if path.as_os_str().is_empty() {
        return Ok(Authorities::system().unwrap_or_default());
    }
    let pem = abide_tls::read_pem(path).map_err(|source| JwtSetupError::UnreadableCa { path: path.clone(), source })?;
    Authorities::from_bundle(&pem).ok_or_else(|| JwtSetupError::EmptyCa { path: path.clone() })
}
