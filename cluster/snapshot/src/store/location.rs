//! The location of a snapshot store, as one line of text.

use std::{
    path::{Path, PathBuf},
    str::FromStr,
    sync::Arc,
};

use percent_encoding::percent_decode_str;

use crate::{
    LocationError, StoreError,
    store::{
        CloudProvider, CloudSettings, FolderStore, ObjectStore, RetryingStore, S3Credentials, S3Settings,
        StoreRetryPolicy, is_segment,
    },
};

/// The location of a snapshot store.
///
/// | text | meaning |
/// |---|---|
/// | `s3://bucket/prefix` | a bucket of S3 or a compatible store |
/// | `…?region=eu-central-1` | its region; without it, that of the environment |
/// | `…?endpoint=https://host:port` | a compatible store |
/// | `…&path_style=true` | the bucket is part of the path, not of the host's name |
/// | `…&allow_http=true` | the endpoint may be reached without encryption |
/// | `gs://bucket/prefix` | a bucket of Google Cloud Storage; also takes `endpoint` and `allow_http` |
/// | `az://container/prefix?account=name` | a container of Azure Blob Storage; also takes `endpoint` and `allow_http` |
/// | `file:///folder`, `/folder`, `folder` | a folder of the local file system |
///
/// A program refuses a store whose feature it lacks: `s3`, `gcs` or `azure`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Location {
    S3(S3Settings),
    Cloud(CloudSettings),
    Folder(PathBuf),
}

impl FromStr for Location {
    type Err = LocationError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (place, query) = text.split_once('?').map_or((text, None), |(place, query)| (place, Some(query)));
        // Errors omit the query, because it may contain a misplaced secret.
        let refuse = |reason: String| LocationError { text: without_user(place), reason };
        match place.split_once("://") {
            Some(("s3", _)) if !cfg!(feature = "s3") => {
                Err(refuse("this program is built without S3: add the feature `s3` of `abide`, or use a folder".into()))
            }
            Some(("s3", place)) => parse_s3(place, query.unwrap_or("")).map(Self::S3).map_err(refuse),
            Some((scheme @ ("gs" | "az"), place)) => {
                let provider = if scheme == "gs" { CloudProvider::Google } else { CloudProvider::Azure };
                parse_cloud(provider, place, query.unwrap_or("")).map(Self::Cloud).map_err(refuse)
            }
            Some(("file", path)) => {
                if query.is_some() {
                    return Err(refuse("a folder has no options".into()));
                }
                let path = decode(path).map_err(refuse)?;
                if !path.starts_with('/') {
                    return Err(refuse("`file://` must be followed by an absolute path".into()));
                }
                Ok(Self::Folder(path.into()))
            }
            Some((scheme, _)) => Err(refuse(format!("`{}` is unknown", scheme.escape_debug()))),
            None if text.is_empty() => Err(refuse("it is empty".into())),
            // Such a folder may exist, because earlier releases created it.
            None if is_misspelt_bucket(place) && !Path::new(text).exists() => {
                Err(refuse("a bucket begins with `s3://`, `gs://` or `az://`; for a folder, put `./` first".into()))
            }
            None => Ok(Self::Folder(text.into())),
        }
    }
}

fn is_misspelt_bucket(place: &str) -> bool {
    let place = place.to_ascii_lowercase();
    let rest = ["s3", "gs", "az"].into_iter().find_map(|scheme| place.strip_prefix(scheme));
    rest.is_some_and(|rest| rest.starts_with(':') || rest.starts_with("//"))
}

/// Masks the credentials in a URL.
fn without_user(place: &str) -> String {
    match (place.split_once("://"), place.rsplit_once('@')) {
        (Some((scheme, _)), Some((_, rest))) => format!("{scheme}://…@{rest}"),
        _ => place.to_owned(),
    }
}

fn parse_s3(place: &str, query: &str) -> Result<S3Settings, String> {
    let BucketPath { bucket, prefix } = parse_path(place)?;
    let is_bucket = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || matches!(byte, b'-' | b'.');
    if bucket.len() < 3 || bucket.len() > 63 || bucket.starts_with('.') || !bucket.bytes().all(is_bucket) {
        return Err("the bucket must have 3 to 63 lower-case letters, digits, `-` and `.`".into());
    }
    let mut settings = S3Settings { bucket, prefix, ..S3Settings::default() };
    for (name, value) in parse_options(query)? {
        match name {
            "endpoint" => settings.endpoint = Some(value),
            "region" => settings.region = Some(value),
            "path_style" => settings.path_style = parse_bool(name, &value)?,
            "allow_http" => settings.allow_http = parse_bool(name, &value)?,
            _ => return Err(unknown_option(name, "endpoint, region, path_style or allow_http")),
        }
    }
    settings.check()?;
    Ok(settings)
}

fn parse_cloud(provider: CloudProvider, place: &str, query: &str) -> Result<CloudSettings, String> {
    if !provider.is_built() {
        return Err(provider.missing_feature());
    }
    let BucketPath { bucket, prefix } = parse_path(place)?;
    let mut settings = CloudSettings { provider, bucket, prefix, account: None, endpoint: None, allow_http: false };
    for (name, value) in parse_options(query)? {
        match (name, provider) {
            ("endpoint", _) => settings.endpoint = Some(value),
            ("allow_http", _) => settings.allow_http = parse_bool(name, &value)?,
            ("account", CloudProvider::Azure) => settings.account = Some(value),
            (_, CloudProvider::Google) => return Err(unknown_option(name, "endpoint or allow_http")),
            (_, CloudProvider::Azure) => {
                let known = "account, endpoint or allow_http, and pass a signature in AZURE_STORAGE_SAS_TOKEN";
                return Err(unknown_option(name, known));
            }
        }
    }
    settings.check()?;
    Ok(settings)
}

struct BucketPath {
    bucket: String,
    prefix: String,
}

/// Splits `bucket/prefix`. The caller checks the bucket's name, because each provider has its own rules.
fn parse_path(place: &str) -> Result<BucketPath, String> {
    if place.contains('@') {
        return Err("it must not contain credentials; configure them separately".into());
    }
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    let prefix = decode(prefix)?;
    let prefix = prefix.trim_matches('/');
    if !prefix.is_empty() && (prefix.len() > 512 || !prefix.split('/').all(is_segment)) {
        return Err("the prefix must have up to 512 letters, digits, `.`, `_`, `-` and `/`".into());
    }
    Ok(BucketPath { bucket: bucket.to_owned(), prefix: prefix.to_owned() })
}

/// Returns the name and the decoded value of each option.
fn parse_options(query: &str) -> Result<Vec<(&str, String)>, String> {
    let mut options = Vec::new();
    for option in query.split('&').filter(|option| !option.is_empty()) {
        let (name, value) = option.split_once('=').ok_or("an option consists of a name, `=` and a value")?;
        options.push((name, decode(value)?));
    }
    Ok(options)
}

fn unknown_option(name: &str, known: &str) -> String {
    let name: String = name.chars().filter(char::is_ascii_alphanumeric).take(20).collect();
    format!("option `{name}` is unknown; use {known}")
}

fn parse_bool(name: &str, value: &str) -> Result<bool, String> {
    value.parse().map_err(|_| format!("option `{name}` must be `true` or `false`"))
}

fn decode(text: &str) -> Result<String, String> {
    percent_decode_str(text).decode_utf8().map(Into::into).map_err(|_| "it is not UTF-8".into())
}

/// Opens a store with retries. A missing folder is created, but a bucket is not contacted yet.
///
/// Only S3 uses `credentials`. Google and Azure take theirs from the environment.
pub async fn open(
    location: &Location,
    credentials: S3Credentials,
    policy: StoreRetryPolicy,
) -> Result<Arc<dyn ObjectStore>, StoreError> {
    let store: Arc<dyn ObjectStore> = match location {
        #[cfg(feature = "s3")]
        Location::S3(settings) => Arc::new(crate::S3Store::open(settings, credentials).await?),
        #[cfg(not(feature = "s3"))]
        Location::S3(settings) => {
            drop(credentials);
            let reason = "this program is built without the feature `s3`".to_owned();
            return Err(StoreError::Rejected { action: "open", key: settings.bucket.clone(), reason });
        }
        #[cfg(feature = "cloud")]
        Location::Cloud(settings) => Arc::new(crate::CloudStore::open(settings, |name| std::env::var(name).ok())?),
        #[cfg(not(feature = "cloud"))]
        Location::Cloud(settings) => return Err(settings.rejected(settings.provider.missing_feature())),
        Location::Folder(path) => Arc::new(FolderStore::open(Path::new(path)).await?),
    };
    Ok(Arc::new(RetryingStore::new(store, policy)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(not(feature = "s3"))]
    #[test]
    fn bucket_without_feature_is_refused() {
        let error = "s3://bucket".parse::<Location>().unwrap_err().to_string();
        assert!(error.contains("add the feature `s3`"), "{error}");
    }

    #[test]
    fn misspelt_bucket_is_no_folder() {
        for text in ["az:/backups?sig=hunter2", "az//backups", "S3:bucket", "gs:/bucket/abide"] {
            let error = text.parse::<Location>().unwrap_err().to_string();
            assert!(error.contains("a bucket begins with") && !error.contains("hunter2"), "{text}: {error}");
        }
        for text in ["./az:/backups", "s3", "s3/backups", "azure"] {
            assert_eq!(text.parse::<Location>().unwrap(), Location::Folder(text.into()));
        }
    }

    #[test]
    fn cloud_location_needs_its_feature() {
        for (text, feature, is_built) in
            [("gs://bucket", "`gcs`", cfg!(feature = "gcs")), ("az://container", "`azure`", cfg!(feature = "azure"))]
        {
            match text.parse::<Location>() {
                Ok(_) => assert!(is_built, "{text}"),
                Err(error) => assert!(!is_built && error.reason.contains(feature), "{error}"),
            }
        }
    }

    #[cfg(all(feature = "gcs", feature = "azure"))]
    #[test]
    fn valid_cloud_locations_parse() {
        let google = CloudSettings {
            provider: CloudProvider::Google,
            bucket: "my_bucket.example".into(),
            prefix: "a/b".into(),
            account: None,
            endpoint: None,
            allow_http: false,
        };
        assert_eq!("gs://my_bucket.example/a/b/".parse::<Location>().unwrap(), Location::Cloud(google));

        let azure = CloudSettings {
            provider: CloudProvider::Azure,
            bucket: "backups".into(),
            prefix: String::new(),
            account: Some("shop".into()),
            endpoint: Some("http://127.0.0.1:10000/shop/".into()),
            allow_http: true,
        };
        let text = "az://backups?account=shop&endpoint=http://127.0.0.1:10000/shop/&allow_http=true";
        assert_eq!(text.parse::<Location>().unwrap(), Location::Cloud(azure));
        "az://backups?endpoint=https://shop.blob.example".parse::<Location>().unwrap();
    }

    #[cfg(all(feature = "gcs", feature = "azure"))]
    #[test]
    fn invalid_cloud_location_is_refused_with_reason() {
        for (text, reason) in [
            ("gs://Bucket", "the bucket must have"),
            ("gs://bucket/a//b", "prefix"),
            ("gs://bucket?account=shop", "option `account` is unknown"),
            ("gs://bucket?endpoint=http://host", "allow_http"),
            ("gs://bucket?endpoint=https://host/path", "nothing else"),
            ("az://my_container", "the container must have"),
            ("az://shop:hunter2@container", "credentials"),
            ("az://container?sv=2022-11-02&sig=hunter2", "AZURE_STORAGE_SAS_TOKEN"),
            ("az://container?account=other.example/hunter2", "the storage account must have"),
            ("az://container?endpoint=http://host/shop", "allow_http"),
            ("az://container?endpoint=https://host/shop%3Fsig=hunter2", "nothing else"),
            ("https://shop.blob.example/container?sig=hunter2", "az://container/prefix"),
        ] {
            let error = text.parse::<Location>().unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("hunter2"), "{text}: {error}");
        }
    }

    #[cfg(feature = "s3")]
    #[test]
    fn valid_locations_parse() {
        let Ok(Location::S3(settings)) = "s3://bucket".parse() else { panic!() };
        assert_eq!(settings, S3Settings::new("bucket"));

        let text =
            "s3://my-bucket/a/b/?endpoint=http%3A%2F%2F127.0.0.1:9000&region=eu-1&path_style=true&allow_http=true";
        let Ok(Location::S3(settings)) = text.parse() else { panic!() };
        let expected = S3Settings {
            prefix: "a/b".into(),
            endpoint: Some("http://127.0.0.1:9000".into()),
            region: Some("eu-1".into()),
            path_style: true,
            allow_http: true,
            ..S3Settings::new("my-bucket")
        };
        assert_eq!(settings, expected);
        let Ok(Location::S3(_)) = "s3://bucket?endpoint=https://host:9000/&path_style=false".parse() else { panic!() };

        for (text, path) in [("file:///a%20b", "/a b"), ("/a", "/a"), ("a/b", "a/b"), ("a?b", "a?b")] {
            assert_eq!(text.parse::<Location>().unwrap(), Location::Folder(path.into()));
        }
    }

    #[cfg(feature = "s3")]
    #[test]
    fn invalid_location_is_refused_with_reason() {
        for (text, reason) in [
            ("", "empty"),
            ("http://bucket", "`http` is unknown"),
            ("file://a", "absolute"),
            ("file:///a?b=c", "no options"),
            ("s3://", "3 to 63"),
            ("s3://Bucket", "3 to 63"),
            ("s3://bucket/a//b", "prefix"),
            ("s3://bucket/../b", "prefix"),
            ("s3://bucket/%FF", "UTF-8"),
            ("s3://bucket?endpoint", "name, `=`"),
            ("s3://bucket?secret_key=hunter2", "option `secretkey` is unknown"),
            ("s3://bucket?path_style=yes", "`true` or `false`"),
            ("s3://bucket?endpoint=http://host", "allow_http"),
            ("s3://bucket?endpoint=ftp://host&allow_http=true", "https://"),
            ("s3://bucket?endpoint=https://user:hunter2@host", "credentials"),
            ("s3://bucket?endpoint=https://", "host"),
            ("s3://key:hunter2@bucket", "credentials"),
        ] {
            let error = text.parse::<Location>().unwrap_err();
            assert_eq!(error.code(), "SN010");
            assert!(error.to_string().contains(reason), "{text}: {error}");
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
