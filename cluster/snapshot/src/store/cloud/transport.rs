//! Sends the requests of `object_store` with hyper, and with the same certificate authorities as the rest of a node.

use std::{sync::Arc, time::Duration};

use abide_tls::{Authorities, ConnectionSettings, HttpsClient, NoSystemAuthorities, https_client};
use http_body_util::{BodyExt as _, Limited};
use hyper::{Uri, http::uri::Scheme};
use object_store::{
    ClientConfigKey, ClientOptions,
    client::{
        HttpClient, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpResponseBody, HttpService,
    },
};

use super::failure::{Cause, RequestFailure};
use crate::store::reason::causes;

/// The time to accept a connection, unless the client asks for another. It allows a metadata service one second.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Azure's load balancers silently drop connections that are idle for four minutes.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Bytes that are read of a response with an error.
const ERROR_BYTES_MAX: usize = 64 << 10;

/// Creates the HTTP clients of one store: one for its objects, and others for the services that issue its tokens.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    store: Uri,
    /// Plain HTTP works without authorities, so their absence fails only requests over TLS.
    authorities: Arc<Result<Authorities, NoSystemAuthorities>>,
    /// A likely cause of missing or refused credentials, which such errors name.
    pub(super) credentials_hint: Option<&'static str>,
}

impl Connector {
    pub(super) fn new(endpoint: &str) -> Result<Self, String> {
        let store = endpoint.parse().map_err(|_| "the endpoint is not a URL")?;
        Ok(Self { store, authorities: Arc::new(Authorities::system()), credentials_hint: None })
    }

    fn is_store(&self, uri: &Uri) -> bool {
        let port = |uri: &Uri| uri.port_u16().unwrap_or(if is_tls(uri) { 443 } else { 80 });
        let host = |uri: &Uri| uri.host().map(str::to_ascii_lowercase);
        host(uri) == host(&self.store) && port(uri) == port(&self.store)
    }
}

impl object_store::client::HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connections = ConnectionSettings {
            connect_timeout: Some(connect_timeout(options).unwrap_or(CONNECT_TIMEOUT)),
            keepalive: None,
            idle_timeout: IDLE_TIMEOUT,
        };
        let none = Authorities::default();
        let tls = (*self.authorities).as_ref().unwrap_or(&none).client().with_no_client_auth();
        let client = https_client(tls, connections);

        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).is_some_and(|value| value == "true");
        Ok(HttpClient::new(Transport { client, connector: self.clone(), allows_http }))
    }
}

fn connect_timeout(options: &ClientOptions) -> Option<Duration> {
    let text = options.get_config_value(&ClientConfigKey::ConnectTimeout)?;
    Some(Duration::from_secs(text.strip_suffix('s')?.parse().ok()?))
}

fn is_tls(uri: &Uri) -> bool {
    uri.scheme() == Some(&Scheme::HTTPS)
}

#[derive(Debug)]
struct Transport {
    client: HttpsClient<HttpRequestBody>,
    connector: Connector,
    allows_http: bool,
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, Cause> {
        if !is_tls(request.uri()) && !self.allows_http {
            return Err(Cause::Unsent("it is not encrypted; use https, or set `allow_http=true`".into()));
        }
        if is_tls(request.uri())
            && let Err(error) = &*self.connector.authorities
        {
            return Err(Cause::Unsent(error.to_string()));
        }

        let response = self.client.request(request).await.map_err(|error| Cause::Connection(causes(&error)))?;
        if response.status().is_success() {
            let interrupted = |error: hyper::Error| HttpError::new(HttpErrorKind::Interrupted, error);
            return Ok(response.map(|body| HttpResponseBody::new(body.map_err(interrupted))));
        }

        // Without its body, a missing bucket would pass for a missing object.
        let (head, body) = response.into_parts();
        let body = Limited::new(body, ERROR_BYTES_MAX).collect().await;
        let body = body.map_err(|error| Cause::Connection(causes(&*error)))?.to_bytes();
        Err(Cause::of_response(&head, &String::from_utf8_lossy(&body)))
    }
}

#[async_trait::async_trait]
impl HttpService for Transport {
    /// Fails for every status but success, because the client's own errors do not expose the status or the error code.
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let uri = request.uri();
        let token_host = (!self.connector.is_store(uri)).then(|| uri.host().unwrap_or_default().to_owned());
        // The service has several addresses, and only its requests have this header.
        let is_azure_identity = request.headers().contains_key("metadata");
        let credentials_hint = self.connector.credentials_hint;

        let response = self.send(request).await;
        response.map_err(|cause| {
            let failure = RequestFailure { token_host, is_azure_identity, credentials_hint, cause };
            HttpError::new(HttpErrorKind::Unknown, failure)
        })
    }
}
