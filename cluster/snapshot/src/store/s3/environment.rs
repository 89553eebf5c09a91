//! Completes a bucket's settings from the AWS environment variables and profile.

use abide_model::text;
use aws_config::{
    SdkConfig, environment::EnvironmentVariableRegionProvider, meta::region::ProvideRegion as _,
    profile::ProfileFileRegionProvider,
};
use aws_sdk_s3::config::{BehaviorVersion, Credentials, Region, SharedHttpClient};
use aws_smithy_http_client::tls::{self, rustls_provider::CryptoMode};
use aws_types::service_config::ServiceConfigKey;

use crate::store::{S3Credentials, S3Settings};

/// The default region of a compatible store. Most have no regions, but a signature needs one.
const COMPATIBLE_REGION: Region = Region::from_static("us-east-1");

/// Returns the SDK's configuration and the endpoint, which is `None` for AWS. `settings` override the environment.
pub(super) async fn load(
    settings: &S3Settings,
    credentials: S3Credentials,
) -> Result<(SdkConfig, Option<String>), String> {
    let http = http_client(settings, &credentials);
    let credentials = match credentials {
        S3Credentials::Chain => decoded_credentials(|name| std::env::var(name).ok()).unwrap_or(S3Credentials::Chain),
        fixed @ S3Credentials::Static { .. } => fixed,
    };
    let loader = || {
        let loader = aws_config::defaults(BehaviorVersion::latest()).http_client(http.clone());
        match credentials.clone() {
            S3Credentials::Chain => loader,
            S3Credentials::Static { access_key_id, secret_access_key, session_token } => {
                let fixed = Credentials::new(access_key_id, secret_access_key, session_token, None, "abide");
                loader.credentials_provider(fixed)
            }
        }
    };
    let region = configured_region(settings).await;
    let config = loader().region(region.clone().unwrap_or(COMPATIBLE_REGION)).load().await;
    let endpoint = match &settings.endpoint {
        Some(endpoint) => Some(endpoint.clone()),
        None => configured_endpoint(settings, &config)?,
    };
    if region.is_some() || endpoint.is_some() {
        return Ok((config, endpoint));
    }
    // The default chain also queries the instance metadata, which only describes AWS and times out elsewhere.
    let config = loader().load().await;
    if config.region().is_none() {
        return Err("no region is set; add `?region=…` to the location, or set AWS_REGION".into());
    }
    Ok((config, None))
}

/// Returns the credentials of the variables without quotes and comments, which the SDK would take for part of a key.
fn decoded_credentials(read: impl Fn(&str) -> Option<String>) -> Option<S3Credentials> {
    let decoded = |name| text::variable(&read(name)?);
    Some(S3Credentials::Static {
        access_key_id: decoded("AWS_ACCESS_KEY_ID")?,
        secret_access_key: decoded("AWS_SECRET_ACCESS_KEY")?,
        session_token: decoded("AWS_SESSION_TOKEN"),
    })
}

async fn configured_region(settings: &S3Settings) -> Option<Region> {
    if let Some(region) = &settings.region {
        return Some(Region::new(region.clone()));
    }
    let variable = EnvironmentVariableRegionProvider::new().region().await;
    match variable.and_then(|region| text::variable(region.as_ref())) {
        Some(region) => Some(Region::new(region)),
        None => ProfileFileRegionProvider::new().region().await,
    }
}

/// Returns the environment's endpoint, validated like one in a location.
fn configured_endpoint(settings: &S3Settings, config: &SdkConfig) -> Result<Option<String>, String> {
    let key = ServiceConfigKey::builder().service_id("S3").env("AWS_ENDPOINT_URL").profile("endpoint_url").build();
    let key = key.expect("all fields of the key are set");
    let endpoint = config.service_config().and_then(|services| services.load_config(key));
    let endpoint = endpoint.as_deref().and_then(text::variable);
    let endpoint = endpoint.or_else(|| config.endpoint_url().and_then(text::variable));
    let completed = S3Settings { endpoint, ..settings.clone() };
    completed.check().map_err(|reason| {
        format!(
            "AWS_ENDPOINT_URL or the profile's `endpoint_url`: {reason}; to use AWS instead, set \
             AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true"
        )
    })?;
    Ok(completed.endpoint)
}

fn http_client(settings: &S3Settings, credentials: &S3Credentials) -> SharedHttpClient {
    let builder = aws_smithy_http_client::Builder::new();
    let is_plain = settings.endpoint.as_deref().is_some_and(|endpoint| endpoint.starts_with("http://"));
    // The provider chain shares this client, and needs TLS for SSO and STS even if the store does not.
    if is_plain && *credentials != S3Credentials::Chain {
        return builder.build_http();
    }
    builder.tls_provider(tls::Provider::Rustls(CryptoMode::Ring)).build_https()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_variables_lose_quotes_and_comments() {
        let read = |name: &str| match name {
            "AWS_ACCESS_KEY_ID" => Some("id # for backups\r".to_owned()),
            "AWS_SECRET_ACCESS_KEY" => Some("\"a/b+c\"".to_owned()),
            _ => Some(String::new()),
        };
        let expected = S3Credentials::Static {
            access_key_id: "id".into(),
            secret_access_key: "a/b+c".into(),
            session_token: None,
        };
        assert_eq!(decoded_credentials(read), Some(expected));
        assert_eq!(decoded_credentials(|name| read(name).filter(|_| name == "AWS_ACCESS_KEY_ID")), None);
    }
}
