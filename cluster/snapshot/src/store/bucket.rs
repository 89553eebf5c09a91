//! Bucket settings and credentials. Builds without the feature `s3` parse them too, so that they can report the missing
//! feature.

use std::fmt;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct S3Settings {
    /// The bucket, which has to exist.
    pub bucket: String,
    /// The prefix of all keys, without leading or trailing slashes. May be empty.
    pub prefix: String,
    /// The URL of a compatible store. Defaults to the environment's endpoint, then to AWS.
    pub endpoint: Option<String>,
    /// Defaults to the environment's region, then to `us-east-1` for a compatible store.
    pub region: Option<String>,
    /// Whether the bucket is part of the path instead of the host's name.
    pub path_style: bool,
    /// Whether the endpoint may be reached without encryption.
    pub allow_http: bool,
}

impl S3Settings {
    #[must_use]
    pub fn new(bucket: &str) -> Self {
        Self { bucket: bucket.to_owned(), ..Self::default() }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let Some(endpoint) = &self.endpoint else { return Ok(()) };
        let host = match endpoint.split_once("://") {
            Some(("https", host)) => host,
            Some(("http", host)) if self.allow_http => host,
            Some(("http", _)) => {
                return Err(
                    "the endpoint is not encrypted; use https, or set `allow_http=true` on a trusted network".into()
                );
            }
            _ => return Err("the endpoint must begin with `https://`".into()),
        };
        if host.contains('@') {
            return Err("the endpoint must not contain credentials; configure them separately".into());
        }
        let host = host.strip_suffix('/').unwrap_or(host);
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        if host.is_empty() || !host.bytes().all(is_host) {
            return Err("the endpoint must have a host and an optional port, nothing else".into());
        }
        Ok(())
    }
}

/// The credentials that sign requests. They are never printed.
#[derive(Clone, PartialEq, Eq)]
pub enum S3Credentials {
    /// The AWS provider chain: variables, profiles (also SSO and `credential_process`), web identity, container and
    /// instance roles.
    Chain,
    Static {
        access_key_id: String,
        secret_access_key: String,
        /// The additional token that temporary credentials require.
        session_token: Option<String>,
    },
}

impl fmt::Debug for S3Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Chain => "Chain",
            Self::Static { .. } => "Static { .. }",
        })
    }
}
