//! A bucket of S3, or of a store that speaks its protocol.

mod environment;
mod signing;

use std::{error::Error, time::Duration};

use aws_sdk_s3::{
    Client,
    config::{RequestChecksumCalculation, ResponseChecksumValidation, retry::RetryConfig, timeout::TimeoutConfig},
    error::{ProvideErrorMetadata, SdkError},
    operation::put_object::builders::PutObjectFluentBuilder,
    primitives::ByteStream,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::{Bytes, BytesMut};
use md5::{Digest as _, Md5};
use signing::SigningClock;

use crate::{
    StoreError,
    store::{
        Depth, ObjectInfo, ObjectPage, ObjectStore, S3Credentials, S3Settings, StoreFuture, StoredObject, Tag,
        check_key, check_prefix,
        memory::check_size,
        reason::{causes, shorten},
    },
};

/// A store that accepts no connection within this time counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Objects in a bucket. Wrap it in [`RetryingStore`](crate::RetryingStore) for retries.
#[derive(Clone)]
pub struct S3Store {
    client: Client,
    clock: SigningClock,
    bucket: String,
    /// Empty, or ends with a slash.
    prefix: String,
    description: String,
}

impl S3Store {
    /// Creates the client without contacting the bucket.
    ///
    /// # Errors
    /// [`StoreError::Rejected`] if the endpoint is invalid or no region is found.
    pub async fn open(settings: &S3Settings, credentials: S3Credentials) -> Result<Self, StoreError> {
        let rejected = |reason: String| StoreError::Rejected { action: "open", key: settings.bucket.clone(), reason };
        settings.check().map_err(rejected)?;
        let (shared, endpoint) = environment::load(settings, credentials).await.map_err(rejected)?;
        let mut config = aws_sdk_s3::config::Builder::from(&shared)
            .force_path_style(settings.path_style)
            // `RetryingStore` handles retries and lost responses for all stores.
            .retry_config(RetryConfig::disabled())
            .timeout_config(TimeoutConfig::builder().connect_timeout(CONNECT_TIMEOUT).build())
            // Many compatible stores lack the newer checksums. Uploads carry `Content-MD5`, and the repository verifies
            // reads.
            .request_checksum_calculation(RequestChecksumCalculation::WhenRequired)
            .response_checksum_validation(ResponseChecksumValidation::WhenRequired);
        config.set_endpoint_url(endpoint.clone());
        let clock = SigningClock::default();
        let config = config.time_source(clock.clone()).disable_clock_skew_correction(true);
        let prefix = if settings.prefix.is_empty() { String::new() } else { format!("{}/", settings.prefix) };
        let place = endpoint.as_deref().unwrap_or("S3");
        Ok(Self {
            client: Client::from_conf(config.build()),
            clock,
            bucket: settings.bucket.clone(),
            description: format!("bucket `{}/{prefix}` of {place}", settings.bucket),
            prefix,
        })
    }

    fn full(&self, key: &str) -> String {
        format!("{}{key}", self.prefix)
    }

    async fn write(
        &self,
        key: &str,
        bytes: Bytes,
        condition: impl Fn(PutObjectFluentBuilder) -> PutObjectFluentBuilder,
    ) -> Result<Tag, StoreError> {
        check_key("write", key)?;
        // Buckets with Object Lock require a checksum, and all compatible stores support this one.
        let checksum = BASE64_STANDARD.encode(Md5::digest(&bytes));
        let request = || {
            let request = self.client.put_object().bucket(&self.bucket).key(self.full(key));
            condition(request).content_md5(&checksum).body(ByteStream::from(bytes.clone())).send()
        };
        let answer = self.clock.send(request).await.map_err(|error| failed("write", key, &error))?;
        Ok(Tag(answer.e_tag.unwrap_or_default()))
    }

    /// Writes conditionally, and never falls back to an unconditional write.
    async fn write_if(
        &self,
        key: &str,
        bytes: Bytes,
        condition: impl Fn(PutObjectFluentBuilder) -> PutObjectFluentBuilder,
    ) -> Result<Tag, StoreError> {
        match self.write(key, bytes, condition).await {
            // If the object is gone, the condition is not met.
            Err(StoreError::NotFound { key }) => Err(StoreError::PreconditionFailed { key }),
            result => result,
        }
    }

    async fn read(&self, key: &str, bytes_max: u64) -> Result<StoredObject, StoreError> {
        check_key("read", key)?;
        let request = self.client.get_object().bucket(&self.bucket).key(self.full(key));
        let answer = self.clock.send(|| request.clone().send()).await;
        let mut answer = answer.map_err(|error| failed("read", key, &error))?;
        let broken = |reason: String| StoreError::Unavailable { action: "read", key: key.to_owned(), reason };
        let declared = answer.content_length.and_then(|bytes| u64::try_from(bytes).ok());
        check_size(key, declared.unwrap_or(0), bytes_max)?;
        let mut bytes = BytesMut::new();
        while let Some(chunk) = answer.body.next().await {
            let chunk = chunk.map_err(|error| broken(shorten(&causes(&error))))?;
            bytes.extend_from_slice(&chunk);
            check_size(key, bytes.len() as u64, bytes_max)?;
        }
        if declared.is_some_and(|declared| declared != bytes.len() as u64) {
            return Err(broken(format!("the connection ended after {} bytes", bytes.len())));
        }
        Ok(StoredObject { bytes: bytes.freeze(), tag: Tag(answer.e_tag.unwrap_or_default()) })
    }

    async fn metadata(&self, key: &str) -> Result<ObjectInfo, StoreError> {
        check_key("inspect", key)?;
        let request = self.client.head_object().bucket(&self.bucket).key(self.full(key));
        let answer = self.clock.send(|| request.clone().send()).await;
        let answer = answer.map_err(|error| failed("inspect", key, &error))?;
        let bytes = answer.content_length.and_then(|bytes| u64::try_from(bytes).ok());
        let bytes = bytes.ok_or_else(|| no_size(key))?;
        Ok(ObjectInfo { key: key.to_owned(), bytes, modified_ms: millis(answer.last_modified) })
    }

    async fn page(&self, prefix: &str, depth: Depth, next: Option<&str>) -> Result<ObjectPage, StoreError> {
        check_prefix(prefix)?;
        let mut request = self.client.list_objects_v2().bucket(&self.bucket).prefix(self.full(prefix));
        if depth == Depth::Children {
            request = request.delimiter("/");
        }
        let request = request.set_continuation_token(next.map(str::to_owned));
        let answer = self.clock.send(|| request.clone().send()).await;
        let answer = answer.map_err(|error| failed("list", prefix, &error))?;
        let mut page = ObjectPage::default();
        for object in answer.contents() {
            let key = object.key().and_then(|key| key.strip_prefix(&self.prefix));
            // Skip foreign objects and the folder markers that consoles create.
            let Some(key) = key.filter(|key| key.starts_with(prefix) && check_key("list", key).is_ok()) else {
                continue;
            };
            let bytes = object.size().and_then(|bytes| u64::try_from(bytes).ok()).ok_or_else(|| no_size(key))?;
            page.objects.push(ObjectInfo {
                key: key.to_owned(),
                bytes,
                modified_ms: millis(object.last_modified().copied()),
            });
        }
        let folders = answer.common_prefixes().iter().filter_map(|folder| folder.prefix());
        let folders = folders.filter_map(|folder| folder.strip_prefix(&self.prefix)?.strip_prefix(prefix));
        page.folders = folders.map(|folder| folder.trim_end_matches('/').to_owned()).collect();
        if answer.is_truncated() == Some(true) {
            page.next = answer.next_continuation_token;
        }
        Ok(page)
    }

    async fn remove(&self, key: &str) -> Result<(), StoreError> {
        check_key("delete", key)?;
        let request = self.client.delete_object().bucket(&self.bucket).key(self.full(key));
        let answer = self.clock.send(|| request.clone().send()).await;
        match answer.map_err(|error| failed("delete", key, &error)) {
            Ok(_) | Err(StoreError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl ObjectStore for S3Store {
    fn describe(&self) -> String {
        self.description.clone()
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreFuture<'a, StoredObject> {
        Box::pin(self.read(key, bytes_max))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(self.write(key, bytes, |request| request))
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(self.write_if(key, bytes, |request| request.if_none_match("*")))
    }

    fn put_if_match<'a>(&'a self, key: &'a str, bytes: Bytes, tag: &'a Tag) -> StoreFuture<'a, Tag> {
        Box::pin(async move {
            // An empty header would be no condition at all.
            if tag.0.is_empty() {
                return Err(StoreError::Unsupported { reason: "it returns no `ETag`".into() });
            }
            self.write_if(key, bytes, |request| request.if_match(&tag.0)).await
        })
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ObjectInfo> {
        Box::pin(self.metadata(key))
    }

    fn list<'a>(&'a self, prefix: &'a str, depth: Depth, next: Option<&'a str>) -> StoreFuture<'a, ObjectPage> {
        Box::pin(self.page(prefix, depth, next))
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(self.remove(key))
    }
}

fn no_size(key: &str) -> StoreError {
    StoreError::Corrupt { key: key.to_owned(), reason: "the store did not report its size".into() }
}

fn millis(time: Option<aws_sdk_s3::primitives::DateTime>) -> u64 {
    time.and_then(|time| time.to_millis().ok()).and_then(|ms| u64::try_from(ms).ok()).unwrap_or(0)
}

/// Classifies an SDK error as a store error.
fn failed<E>(action: &'static str, key: &str, error: &SdkError<E>) -> StoreError
where
    E: ProvideErrorMetadata + Error + 'static,
{
    let key = key.to_owned();
    let Some(answer) = error.raw_response() else {
        let reason = shorten(&causes(error));
        // The SDK has no typed error for missing credentials.
        return if reason.contains("credential") {
            StoreError::Denied { action, key, reason }
        } else if matches!(error, SdkError::ConstructionFailure(_)) {
            StoreError::Rejected { action, key, reason }
        } else {
            StoreError::Unavailable { action, key, reason }
        };
    };
    let status = answer.status().as_u16();
    let code = error.code().unwrap_or("");
    let message = error.message().unwrap_or("");
    let reason = shorten(&format!("the store answered {status} {code} {message}"));
    let reason = reason.trim_end().to_owned();
    match (status, code) {
        (_, "NoSuchBucket") => StoreError::Rejected { action, key, reason },
        (404, _) => StoreError::NotFound { key },
        (412, _) => StoreError::PreconditionFailed { key },
        (501, _) if action == "write" => StoreError::Unsupported { reason },
        (501, _) => StoreError::Rejected { action, key, reason },
        (_, "ExpiredToken" | "InvalidToken" | "TokenRefreshRequired") | (401 | 403, _) => {
            StoreError::Denied { action, key, reason }
        }
        // 409: two conditional writes at the same time; neither may have won.
        (408 | 409 | 429 | 500.., _) | (_, "BadDigest" | "RequestTimeout" | "SlowDown") | (200..300, _) => {
            StoreError::Unavailable { action, key, reason }
        }
        _ => StoreError::Rejected { action, key, reason },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_without_a_response_lists_its_causes_without_a_dump() {
        let error = SdkError::<aws_sdk_s3::operation::get_object::GetObjectError>::timeout_error("too slow");
        let text = failed("read", "key", &error).to_string();
        assert!(text.contains(": too slow; ") && !text.contains('{'), "{text}");
    }

    #[test]
    fn credentials_are_never_printed() {
        let credentials = S3Credentials::Static {
            access_key_id: "hunter2-1".into(),
            secret_access_key: "hunter2-2".into(),
            session_token: Some("hunter2-3".into()),
        };
        assert_eq!(format!("{credentials:?}"), "Static { .. }");
    }
}
