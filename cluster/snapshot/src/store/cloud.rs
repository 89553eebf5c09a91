//! A bucket of Google Cloud Storage or a container of Azure, through the crate `object_store`.

#[cfg(feature = "azure")]
mod azure;
mod failure;
#[cfg(feature = "gcs")]
mod google;
mod transport;

use std::{error::Error, io};

use bytes::{Bytes, BytesMut};
use futures_util::TryStreamExt as _;
use object_store::{
    ObjectMeta, ObjectStoreExt as _, PutMode, RetryConfig, UpdateVersion,
    list::{PaginatedListOptions, PaginatedListStore},
    path::Path,
};

use crate::{
    StoreError,
    store::{
        CloudProvider, CloudSettings, Depth, ObjectInfo, ObjectPage, ObjectStore, StoreFuture, StoredObject, Tag,
        check_key, check_prefix, memory::check_size, reason::sources,
    },
};
use failure::classify;

/// Objects and folders in one page of a listing. Google returns no more than that.
const PAGE_ENTRIES_MAX: usize = 1000;

/// Returns the value of an environment variable.
type Variables<'a> = &'a dyn Fn(&str) -> Option<String>;

trait Client: object_store::ObjectStore + PaginatedListStore {}

impl<T: object_store::ObjectStore + PaginatedListStore> Client for T {}

/// A provider's client, and the URL that it sends its requests to.
struct Service {
    client: Box<dyn Client>,
    endpoint: String,
}

/// Objects at Google or Azure. Wrap it in [`RetryingStore`](crate::RetryingStore) for retries.
pub struct CloudStore {
    client: Box<dyn Client>,
    provider: CloudProvider,
    /// Empty, or ends with a slash.
    prefix: String,
    description: String,
}

impl CloudStore {
    /// Creates the client without contacting the store. `environment` returns the variables with the credentials.
    /// Without those, each request needs a token from the machine's metadata service.
    ///
    /// # Errors
    /// [`StoreError::Rejected`] if the settings are invalid, and [`StoreError::Denied`] if the credentials are malformed.
    pub fn open(settings: &CloudSettings, environment: impl Fn(&str) -> Option<String>) -> Result<Self, StoreError> {
        settings.check().map_err(|reason| settings.rejected(reason))?;
        let variables = |name: &str| abide_model::text::variable(&environment(name)?);
        let Service { client, endpoint } = match settings.provider {
            #[cfg(feature = "gcs")]
            CloudProvider::Google => google::service(settings, &variables)?,
            #[cfg(feature = "azure")]
            CloudProvider::Azure => azure::service(settings, &variables)?,
            #[cfg(not(all(feature = "gcs", feature = "azure")))]
            provider => return Err(settings.rejected(provider.missing_feature())),
        };

        let prefix = if settings.prefix.is_empty() { String::new() } else { format!("{}/", settings.prefix) };
        let description = format!("{} `{}/{prefix}` of {endpoint}", settings.provider.bucket_noun(), settings.bucket);
        Ok(Self { client, provider: settings.provider, prefix, description })
    }

    fn path(&self, action: &'static str, key: &str) -> Result<Path, StoreError> {
        check_key(action, key)?;
        Ok(Path::from(format!("{}{key}", self.prefix)))
    }

    /// Returns the version that the provider's conditions compare. Google ignores `If-Match` on writes, so its tag is the
    /// object's generation. That gets quotes like an ETag, so that one false tag can probe all stores.
    fn tag(&self, version: UpdateVersion) -> Result<Tag, StoreError> {
        let tag = match self.provider {
            CloudProvider::Google => version.version.map(|generation| format!("\"{generation}\"")),
            CloudProvider::Azure => version.e_tag,
        };
        tag.map(Tag).ok_or_else(|| StoreError::Unsupported { reason: "it returns no version of an object".into() })
    }

    /// Reverses [`Self::tag`]. Returns `None` if no object can have this tag.
    fn version(&self, tag: &Tag) -> Option<UpdateVersion> {
        match self.provider {
            CloudProvider::Google => {
                // The generation 0 would mean that the object must be missing.
                let generation: std::num::NonZeroU64 = tag.0.trim_matches('"').parse().ok()?;
                Some(UpdateVersion { e_tag: None, version: Some(generation.to_string()) })
            }
            // An empty header would be no condition at all.
            CloudProvider::Azure if tag.0.is_empty() => None,
            CloudProvider::Azure => Some(UpdateVersion { e_tag: Some(tag.0.clone()), version: None }),
        }
    }

    async fn write(&self, key: &str, bytes: Bytes, mode: PutMode) -> Result<Tag, StoreError> {
        let path = self.path("write", key)?;
        let is_update = matches!(mode, PutMode::Update(_));
        let written = self.client.put_opts(&path, bytes.into(), mode.into()).await;
        match written.map_err(|error| classify("write", key, &error)) {
            Ok(written) => self.tag(written.into()),
            // If the object is gone, the condition is not met.
            Err(StoreError::NotFound { key }) if is_update => Err(StoreError::PreconditionFailed { key }),
            Err(error) => Err(error),
        }
    }

    async fn read(&self, key: &str, bytes_max: u64) -> Result<StoredObject, StoreError> {
        let failed = |error| classify("read", key, &error);
        let object = self.client.get(&self.path("read", key)?).await.map_err(failed)?;
        let ObjectMeta { size, e_tag, version, .. } = object.meta.clone();
        check_size(key, size, bytes_max)?;

        // The HTTP client fails a body whose length differs from the declared size.
        let mut chunks = object.into_stream();
        let mut bytes = BytesMut::new();
        while let Some(chunk) = chunks.try_next().await.map_err(failed)? {
            bytes.extend_from_slice(&chunk);
            check_size(key, bytes.len() as u64, bytes_max)?;
        }
        Ok(StoredObject { bytes: bytes.freeze(), tag: self.tag(UpdateVersion { e_tag, version })? })
    }

    async fn metadata(&self, key: &str) -> Result<ObjectInfo, StoreError> {
        let found = self.client.head(&self.path("inspect", key)?).await;
        let meta = found.map_err(|error| classify("inspect", key, &error))?;
        Ok(object_info(key, &meta))
    }

    async fn page(&self, prefix: &str, depth: Depth, next: Option<&str>) -> Result<ObjectPage, StoreError> {
        check_prefix(prefix)?;
        let full_prefix = format!("{}{prefix}", self.prefix);
        let options = PaginatedListOptions {
            delimiter: (depth == Depth::Children).then(|| "/".into()),
            max_keys: Some(PAGE_ENTRIES_MAX),
            page_token: next.map(str::to_owned),
            ..PaginatedListOptions::default()
        };
        let filter = (!full_prefix.is_empty()).then_some(full_prefix.as_str());
        let listed = self.client.list_paginated(filter, options).await;
        let listed = listed.map_err(|error| classify("list", prefix, &error))?;

        let mut page = ObjectPage { next: listed.page_token, ..ObjectPage::default() };
        for meta in &listed.result.objects {
            let key = meta.location.as_ref().strip_prefix(&self.prefix);
            // Skip foreign objects and the folder markers that consoles create.
            if let Some(key) = key.filter(|key| key.starts_with(prefix) && check_key("list", key).is_ok()) {
                page.objects.push(object_info(key, meta));
            }
        }
        let folders = listed.result.common_prefixes.iter();
        let names = folders.filter_map(|folder| folder.as_ref().strip_prefix(&full_prefix));
        page.folders = names.map(str::to_owned).collect();
        Ok(page)
    }

    async fn remove(&self, key: &str) -> Result<(), StoreError> {
        let removed = self.client.delete(&self.path("delete", key)?).await;
        match removed.map_err(|error| classify("delete", key, &error)) {
            Ok(()) | Err(StoreError::NotFound { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }
}

impl ObjectStore for CloudStore {
    fn describe(&self) -> String {
        self.description.clone()
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreFuture<'a, StoredObject> {
        Box::pin(self.read(key, bytes_max))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(self.write(key, bytes, PutMode::Overwrite))
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(self.write(key, bytes, PutMode::Create))
    }

    fn put_if_match<'a>(&'a self, key: &'a str, bytes: Bytes, tag: &'a Tag) -> StoreFuture<'a, Tag> {
        Box::pin(async move {
            let version = self.version(tag).ok_or_else(|| StoreError::PreconditionFailed { key: key.to_owned() })?;
            self.write(key, bytes, PutMode::Update(version)).await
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

fn object_info(key: &str, meta: &ObjectMeta) -> ObjectInfo {
    let modified_ms = u64::try_from(meta.last_modified.timestamp_millis()).unwrap_or(0);
    ObjectInfo { key: key.to_owned(), bytes: meta.size, modified_ms }
}

/// `RetryingStore` handles retries and lost responses for all stores. A retry inside the client would report its own
/// earlier write as a conflict.
fn no_retries() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

/// Reports credentials that the client cannot load. The text of `error` is omitted, because it may quote them.
fn unusable_credentials(settings: &CloudSettings, mut reason: String, error: &(dyn Error + 'static)) -> StoreError {
    if let Some(cause) = sources(error).find_map(|source| source.downcast_ref::<io::Error>()) {
        reason = format!("{reason} ({})", cause.kind());
    }
    StoreError::Denied { action: "open", key: settings.bucket.clone(), reason }
}
