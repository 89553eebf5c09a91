//! The HTTP client for the collector.

use std::error::Error;
use std::io::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use abide_tls::{ConnectionSettings, HttpsClient, https_client};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::CONTENT_ENCODING;
use http::uri::Scheme;
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use opentelemetry_http::{HttpClient, HttpError};
use prost::Message as _;

use crate::settings::ExportSettings;
use crate::tls;

/// Largest response of a collector, in bytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// The protocol's `ExportTraceServiceResponse`. The OTLP crate decodes it too, but does not return it.
#[derive(Clone, PartialEq, prost::Message)]
struct ExportResponse {
    #[prost(message, optional, tag = "1")]
    partial_success: Option<PartialSuccess>,
}

/// The part of a batch that the collector rejected in a successful response.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct PartialSuccess {
    #[prost(int64, tag = "1")]
    pub(crate) rejected_spans: i64,
    #[prost(string, tag = "2")]
    pub(crate) error_message: String,
}

#[derive(Clone, Debug)]
pub(crate) struct CollectorClient {
    client: HttpsClient<Full<Bytes>>,
    timeout: Duration,
    uses_gzip: bool,
    last_error: Arc<Mutex<Option<String>>>,
    last_rejection: Arc<Mutex<PartialSuccess>>,
}

impl CollectorClient {
    pub(crate) fn new(settings: &ExportSettings) -> Result<Self, String> {
        let tls = tls::client_config(&settings.certificates, settings.url.scheme() == Some(&Scheme::HTTPS))?;
        Ok(Self {
            client: https_client(tls, ConnectionSettings::default()),
            timeout: settings.timeout,
            uses_gzip: settings.uses_gzip,
            last_error: Arc::default(),
            last_rejection: Arc::default(),
        })
    }

    /// Returns the reason why the last request had no response. The OTLP crate reports only "network error".
    pub(crate) fn last_error(&self) -> Option<String> {
        self.last_error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the spans that the last response rejected. The default value means none.
    pub(crate) fn last_rejection(&self) -> PartialSuccess {
        self.last_rejection.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn exchange(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        // The OTLP crate has already compressed the body if the program enables its feature `gzip-http`.
        if self.uses_gzip && !request.headers().contains_key(CONTENT_ENCODING) {
            *request.body_mut() = gzip(request.body())?;
            request.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        let (head, body) = self.client.request(request.map(Full::new)).await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, RESPONSE_BYTES_MAX).collect().await?.to_bytes()))
    }
}

#[async_trait::async_trait]
impl HttpClient for CollectorClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = tokio::time::timeout(self.timeout, self.exchange(request)).await;
        let result = result.unwrap_or_else(|_| Err(format!("no response within {:?}", self.timeout).into()));
        let cause = result.as_ref().err().map(|error| root_cause(&**error));
        *self.last_error.lock().unwrap_or_else(PoisonError::into_inner) = cause;
        let response = result.as_ref().ok().and_then(|response| ExportResponse::decode(response.body().clone()).ok());
        let rejection = response.and_then(|response| response.partial_success).unwrap_or_default();
        *self.last_rejection.lock().unwrap_or_else(PoisonError::into_inner) = rejection;
        result
    }
}

fn gzip(body: &[u8]) -> std::io::Result<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body)?;
    encoder.finish().map(Bytes::from)
}

fn root_cause(error: &(dyn Error + 'static)) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

#[cfg(test)]
mod tests;
