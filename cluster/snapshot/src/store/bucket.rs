//! Bucket settings and credentials. Builds without the feature `s3` parse them too, so that they can report the missing feature.

use std::fmt;

/// Which bucket, and how it is reached.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct S3Settings {
    /// The bucket, which has to exist.
    pub bucket: String,
    /// The prefix of all keys, without leading or trailing slashes. May be empty.
    pub prefix: String,
    /// Address of a compatible store; S3 itself if there is none.
    pub endpoint: Option<String>,
    /// Region; without one that of the environment, or `us-east-1` if an endpoint is given.
    pub region: Option<String>,
    /// Whether the bucket is part of the path instead of the host's name.
    pub path_style: bool,
    /// Whether the endpoint may be reached without encryption.
    pub allow_http: bool,
}

impl S3Settings {
    /// A bucket of S3 in the region of the environment.
    #[must_use]
    pub fn new(bucket: &str) -> Self {
        Self {
            bucket: bucket.to_owned(),
            prefix: String::new(),
            endpoint: None,
            region: None,
            path_style: false,
            allow_http: false,
        }
    }

    /// Whether a store can be opened with these.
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
            _ => return Err("the endpoint begins with `https://`".into()),
        };
        if host.contains('@') {
            return Err("credentials do not belong into the endpoint; configure them apart".into());
        }
        let host = host.strip_suffix('/').unwrap_or(host);
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte);
        if host.is_empty() || !host.bytes().all(is_host) {
            return Err("behind `://` the endpoint has a host and perhaps a port, nothing else".into());
        }
        Ok(())
    }
}

/// The credentials that sign requests. They are never printed.
#[derive(Clone, PartialEq, Eq)]
pub enum S3Credentials {
    /// Those of the environment: variables, profile files, web identity, container and instance roles.
    Chain,
    /// These.
    Static {
        /// Its name.
        access_key_id: String,
        /// Its secret.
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
