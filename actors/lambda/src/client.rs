//! Sends signed requests to Lambda's `Invoke` operation.

use std::time::{Duration, SystemTime};

use abide_model::causes::with_causes;
use abide_model::protocol::credentials::MASK;
use abide_model::text;
use abide_remote::function::InvokeError;
use abide_tls::{Authorities, ConnectionSettings, HttpsClient, https_client};
use aws_config::meta::region::RegionProviderChain;
use aws_config::profile::ProfileFileRegionProvider;
use aws_config::{BehaviorVersion, Region, SdkConfig};
use aws_credential_types::Credentials;
use aws_sigv4::http_request::{SignableBody, SignableRequest, SigningSettings, sign};
use aws_sigv4::sign::v4;
use aws_smithy_http_client::tls::{self, rustls_provider::CryptoMode};
use aws_types::service_config::ServiceConfigKey;
use bytes::Bytes;
use http::response::Parts;
use http::{Request, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::task::spawn_blocking;
use tracing::{Dispatch, dispatcher};

use crate::arn::FunctionArn;
use crate::credentials::CredentialCache;
use crate::{first_line, stopped};

const CONNECT_TIME: Duration = Duration::from_secs(5);
/// Idle connections close after this time, before AWS would close them.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// A running function sends nothing, and a NAT gateway drops a connection after 350 s of silence.
const KEEPALIVE_TIME: Duration = Duration::from_secs(30);
/// Maximum size of a result, with room above Lambda's limit of 6 MiB.
const RESULT_BYTES_MAX: usize = 7 << 20;
/// The characters to percent-encode in a path segment.
const SEGMENT: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

pub(crate) struct LambdaClient {
    http: HttpsClient<Full<Bytes>>,
    /// Replaces the URL of Lambda in all regions.
    endpoint: Option<String>,
    credentials: CredentialCache,
}

impl LambdaClient {
    /// Reads the AWS variables and profile. `region` applies if they name none.
    pub(crate) async fn from_environment(region: &str, external_id: &str) -> Result<Self, InvokeError> {
        let sdk_http = aws_smithy_http_client::Builder::new().tls_provider(tls::Provider::Rustls(CryptoMode::Ring));
        let mut loader = aws_config::defaults(BehaviorVersion::latest())
            .http_client(sdk_http.build_https())
            .region(own_region(region));
        if let Some(credentials) = credentials_of_variables() {
            loader = loader.credentials_provider(credentials);
        }
        let config = loader.load().await;
        let endpoint = configured_endpoint(&config)?;
        let authorities = if endpoint.as_deref().is_some_and(|url| url.starts_with("http://")) {
            Authorities::default()
        } else {
            Authorities::system()
                .map_err(|_| failed("this system has no certificate authorities, which Lambda needs"))?
        };
        let connections = ConnectionSettings {
            connect_timeout: Some(CONNECT_TIME),
            keepalive: Some(KEEPALIVE_TIME),
            idle_timeout: IDLE_TIME,
        };
        let http = https_client(authorities.client().with_no_client_auth(), connections);
        Ok(Self { http, endpoint, credentials: CredentialCache::new(config, external_id) })
    }

    /// Runs the function with `event`, and returns its result.
    pub(crate) async fn invoke(
        &self,
        arn: &FunctionArn,
        role: Option<&str>,
        event: Bytes,
    ) -> Result<Bytes, InvokeError> {
        let credentials = self.credentials.get(role, &arn.region).await?;
        let base = self.endpoint.clone().unwrap_or_else(|| arn.service_url());
        let call = UnsignedCall {
            url: format!("{base}/2015-03-31/functions/{}/invocations", utf8_percent_encode(&arn.text, SEGMENT)),
            region: arn.region.clone(),
            credentials: credentials.clone(),
            event,
        };
        let request = spawn_blocking(move || call.sign(SystemTime::now())).await.map_err(stopped)?;
        let request = request.ok_or_else(|| failed("cannot sign the request: check the AWS credentials"))?;
        let response = self.http.request(request).await;
        let response =
            response.map_err(|error| failed(format!("the request to {base} failed: {}", with_causes(&error))))?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, RESULT_BYTES_MAX).collect().await.map_err(|error| {
            if error.is::<LengthLimitError>() {
                InvokeError::ResponseTooLarge
            } else {
                failed(format!("the response of Lambda broke off: {}", with_causes(&*error)))
            }
        })?;
        let body = body.to_bytes();
        if head.status == StatusCode::OK { Ok(body) } else { Err(refusal(&head, &body, &credentials)) }
    }
}

struct UnsignedCall {
    url: String,
    region: String,
    credentials: Credentials,
    event: Bytes,
}

impl UnsignedCall {
    /// Returns the request with a Signature Version 4, or `None` if a header cannot hold the credentials.
    fn sign(self, now: SystemTime) -> Option<Request<Full<Bytes>>> {
        let identity = self.credentials.into();
        let params = v4::SigningParams::builder().identity(&identity).region(&self.region).name("lambda").time(now);
        let params = params.settings(SigningSettings::default()).build().ok()?.into();
        let body = SignableBody::Bytes(&self.event);
        let signable = SignableRequest::new("POST", self.url.as_str(), std::iter::empty(), body).ok()?;
        // The signer logs the key id and the event, which has the deployment's secret headers.
        let signed = dispatcher::with_default(&Dispatch::none(), || sign(signable, &params)).ok()?;
        let mut request = Request::post(&self.url).header(header::CONTENT_TYPE, "application/json");
        for (name, value) in signed.output().headers() {
            let mut value = header::HeaderValue::from_str(value).ok()?;
            value.set_sensitive(true);
            request = request.header(name, value);
        }
        request.body(Full::new(self.event)).ok()
    }
}

/// Returns a variable without quotes and comments, which the SDK would take for part of the value.
fn variable(name: &str) -> Option<String> {
    text::variable(&std::env::var(name).ok()?)
}

/// Returns the region whose STS issues the node's own credentials, for example for a web identity.
///
/// The client keeps it until the node stops, so a mistyped ARN must not override the operator's choice. The `fallback`
/// spares the SDK a request to the instance metadata.
fn own_region(fallback: &str) -> RegionProviderChain {
    let of_variables = variable("AWS_REGION").or_else(|| variable("AWS_DEFAULT_REGION"));
    RegionProviderChain::first_try(of_variables.map(Region::new))
        .or_else(ProfileFileRegionProvider::new())
        .or_else(Region::new(fallback.to_owned()))
}

fn credentials_of_variables() -> Option<Credentials> {
    let token = variable("AWS_SESSION_TOKEN");
    Some(Credentials::new(variable("AWS_ACCESS_KEY_ID")?, variable("AWS_SECRET_ACCESS_KEY")?, token, None, "abide"))
}

/// Returns the URL that the environment sets for Lambda, or else for all services.
fn configured_endpoint(config: &SdkConfig) -> Result<Option<String>, InvokeError> {
    let key = ServiceConfigKey::builder().service_id("Lambda").env("AWS_ENDPOINT_URL").profile("endpoint_url").build();
    let key = key.expect("all fields of the key are set");
    let own = config.service_config().and_then(|services| services.load_config(key));
    let url = own.as_deref().and_then(text::variable).or_else(|| config.endpoint_url().and_then(text::variable));
    let Some(url) = url else { return Ok(None) };
    let is_http = url.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    if !is_http || url.contains(['@', '?', '#']) {
        return Err(failed(
            "AWS_ENDPOINT_URL or the profile's `endpoint_url` must be an HTTP URL without user and query",
        ));
    }
    Ok(Some(url.trim_end_matches('/').to_owned()))
}

/// Converts a status other than 200. The text omits the `credentials`, which an error about a signature repeats.
fn refusal(head: &Parts, body: &[u8], credentials: &Credentials) -> InvokeError {
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let details: Value = serde_json::from_slice(body).unwrap_or_default();
    match head.status {
        StatusCode::PAYLOAD_TOO_LARGE => InvokeError::RequestTooLarge,
        StatusCode::TOO_MANY_REQUESTS => {
            let seconds = header("retry-after").and_then(|seconds| seconds.trim().parse().ok());
            InvokeError::Throttled { retry_after: seconds.map(Duration::from_secs) }
        }
        status => {
            let kind = header("x-amzn-errortype").and_then(|kind| kind.split(':').next());
            let message = details["message"].as_str().or(details["Message"].as_str());
            let parts: Vec<_> = [Some(status.as_str()), kind, message].into_iter().flatten().collect();
            let secrets =
                [Some(credentials.access_key_id()), Some(credentials.secret_access_key()), credentials.session_token()];
            let text = secrets.into_iter().flatten().fold(parts.join(": "), |text, secret| text.replace(secret, MASK));
            failed(format!("Lambda answered {}", first_line(&text)))
        }
    }
}

fn failed(text: impl Into<String>) -> InvokeError {
    InvokeError::Failed(text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// botocore computed the expected signature. The ARN is encoded twice in the signed path.
    #[test]
    fn signature_equals_that_of_botocore() {
        let arn = utf8_percent_encode("arn:aws:lambda:eu-west-1:123456789012:function:cart:$LATEST", SEGMENT);
        let call = UnsignedCall {
            url: format!("https://lambda.eu-west-1.amazonaws.com/2015-03-31/functions/{arn}/invocations"),
            region: "eu-west-1".to_owned(),
            credentials: Credentials::new("id", "secret", Some("token".to_owned()), None, "test"),
            event: Bytes::from_static(b"{}"),
        };
        let request = call.sign(SystemTime::UNIX_EPOCH + Duration::from_secs(1_700_000_000)).unwrap();
        assert_eq!(
            request.headers()[header::AUTHORIZATION].to_str().unwrap(),
            "AWS4-HMAC-SHA256 Credential=id/20231114/eu-west-1/lambda/aws4_request, \
             SignedHeaders=host;x-amz-date;x-amz-security-token, \
             Signature=4094dfe57f1b797c06ff072aa19e9ba31ec616401f03efdb9567b59261856bde"
        );
    }
}
