//! Bucket settings and credentials. Builds without a store's feature have them too, so that they can report the missing
//! feature.

use std::fmt;

use crate::{StoreError, store::is_segment};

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
        self.endpoint.as_deref().map_or(Ok(()), |endpoint| check_endpoint(endpoint, self.allow_http))
    }
}

/// A store that does not speak the protocol of S3.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CloudProvider {
    Google,
    Azure,
}

impl CloudProvider {
    pub(super) fn is_built(self) -> bool {
        match self {
            Self::Google => cfg!(feature = "gcs"),
            Self::Azure => cfg!(feature = "azure"),
        }
    }

    pub(super) fn missing_feature(self) -> String {
        let (name, feature) = match self {
            Self::Google => ("Google Cloud Storage", "gcs"),
            Self::Azure => ("Azure Blob Storage", "azure"),
        };
        format!("this program is built without {name}: add the feature `{feature}` of `abide`, or use a folder")
    }

    pub(super) fn bucket_noun(self) -> &'static str {
        match self {
            Self::Google => "bucket",
            Self::Azure => "container",
        }
    }
}

/// A location at Google or Azure. Its credentials come from the environment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CloudSettings {
    pub provider: CloudProvider,
    /// The bucket or container, which has to exist.
    pub bucket: String,
    /// The prefix of all keys, without leading or trailing slashes. May be empty.
    pub prefix: String,
    /// Azure's storage account. Defaults to that of the environment.
    pub account: Option<String>,
    /// Replaces the provider's public URL.
    pub endpoint: Option<String>,
    /// Whether the endpoint may be reached without encryption.
    pub allow_http: bool,
}

impl CloudSettings {
    pub(super) fn check(&self) -> Result<(), String> {
        self.check_bucket()?;
        if let Some(account) = &self.account {
            check_account(account)?;
        }
        let Some(endpoint) = self.endpoint.as_deref() else { return Ok(()) };

        // Azure's emulator has the account in its path.
        let origin = match endpoint.trim_end_matches('/').rsplit_once('/') {
            Some((origin, last))
                if self.provider == CloudProvider::Azure && origin.contains("://") && is_segment(last) =>
            {
                origin
            }
            _ => endpoint,
        };
        check_endpoint(origin, self.allow_http)
    }

    fn check_bucket(&self) -> Result<(), String> {
        let (length_max, signs) = match self.provider {
            CloudProvider::Google => (222, "-_."),
            CloudProvider::Azure => (63, "-"),
        };
        let is_allowed = |char: char| char.is_ascii_lowercase() || char.is_ascii_digit() || signs.contains(char);
        let name = &self.bucket;
        if (3..=length_max).contains(&name.len()) && !name.starts_with('.') && name.chars().all(is_allowed) {
            return Ok(());
        }
        let noun = self.provider.bucket_noun();
        Err(format!("the {noun} must have 3 to {length_max} lower-case letters, digits and `{signs}`"))
    }

    pub(super) fn rejected(&self, reason: String) -> StoreError {
        StoreError::Rejected { action: "open", key: self.bucket.clone(), reason }
    }
}

/// Checks the name of a storage account, which becomes part of a host's name.
pub(super) fn check_account(account: &str) -> Result<(), String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    if (3..=24).contains(&account.len()) && account.bytes().all(is_allowed) {
        return Ok(());
    }
    Err("the storage account must have 3 to 24 lower-case letters and digits".into())
}

fn check_endpoint(endpoint: &str, allow_http: bool) -> Result<(), String> {
    let host = match endpoint.split_once("://") {
        Some(("https", host)) => host,
        Some(("http", host)) if allow_http => host,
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

/// The credentials that sign requests to S3. They are never printed.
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
