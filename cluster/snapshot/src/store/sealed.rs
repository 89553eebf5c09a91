//! Encrypts and authenticates all objects of a location.
//!
//! A random repository key encrypts the objects. The location holds that key, encrypted with the operator's key, so a
//! rotation rewrites one small object.
//!
//! Every write and deletion first checks that object against the key file. Otherwise a running node could keep saving
//! backups that no key opens, or add plain objects to a location that was encrypted after the node had opened it.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use super::{Depth, ObjectInfo, ObjectPage, ObjectStore, StoreFuture, StoredObject, Tag, is_segment, list_all};
use crate::{StoreError, limits::SMALL_OBJECT_BYTES_MAX, pointer::cluster_key};

mod cipher;
mod error;
mod key_file;
mod wrapped;

use cipher::{MAGIC, OVERHEAD_BYTES, SealingKey};
pub use error::BackupKeyError;
pub use key_file::BackupKeyFile;
pub use wrapped::REPOSITORY_KEY;

/// Encrypts a store if it has a key file, and otherwise refuses an encrypted one. It reports the sizes of the content.
pub struct SealedStore {
    store: Arc<dyn ObjectStore>,
    key_file: Option<BackupKeyFile>,
    /// The repository key. It is unset while the location has none.
    secret: OnceLock<SealingKey>,
}

impl SealedStore {
    /// Wraps `store` without changing it. The first write to an empty location creates the repository key.
    ///
    /// # Errors
    /// [`StoreError::Key`] if the key, or its absence, does not fit the location. Also any store error.
    pub async fn open(
        store: Arc<dyn ObjectStore>,
        key_file: Option<BackupKeyFile>,
    ) -> Result<Arc<dyn ObjectStore>, StoreError> {
        let sealed = Self { store, key_file, secret: OnceLock::new() };
        sealed.check_location(&read_keys(sealed.key_file.as_ref()).await?).await?;
        Ok(Arc::new(sealed))
    }

    /// Encrypts the repository key of the unwrapped `store` with the key in `new`, and returns that key's id. It is
    /// safe to repeat.
    ///
    /// # Errors
    /// [`StoreError::Key`] if neither file opens the location, and [`StoreError::PreconditionFailed`] if a concurrent
    /// rotation won.
    pub async fn rotate(
        store: &dyn ObjectStore,
        current: Option<&BackupKeyFile>,
        new: &BackupKeyFile,
    ) -> Result<String, StoreError> {
        let new_keys = read_keys(Some(new)).await?;
        let [new_key] = &new_keys[..] else {
            return Err(new.fault("has several keys; pass a file with only the new one".into()).into());
        };
        let found = match wrapped::read(store, &new_keys).await {
            Err(StoreError::Key(BackupKeyError::Wrong { .. })) => {
                wrapped::read(store, &read_keys(current).await?).await
            }
            result => result,
        };
        let found = found?.ok_or(BackupKeyError::NothingToRotate)?;
        store.put_if_match(REPOSITORY_KEY, wrapped::encode(&found.secret, new_key)?, &found.tag).await?;
        Ok(new_key.id())
    }

    /// Like [`Self::stored_secret`], but plain backups need no access to the repository key.
    ///
    /// A policy may cover only the cluster's folder, and S3 denies reads of missing objects without the right to list.
    /// An encrypted cluster is still refused, because its descriptor does not open.
    async fn check_location(&self, keys: &[SealingKey]) -> Result<Option<SealingKey>, StoreError> {
        match self.stored_secret(keys).await {
            Err(StoreError::Denied { .. }) if keys.is_empty() => Ok(None),
            result => result,
        }
    }

    /// Reads the repository key. With `keys`, the result `None` means that the location may receive one.
    async fn stored_secret(&self, keys: &[SealingKey]) -> Result<Option<SealingKey>, StoreError> {
        let mut found = wrapped::read(&*self.store, keys).await?;
        if found.is_none()
            && !keys.is_empty()
            && let Some(obstacle) = self.foreign_backups().await?
        {
            // Another node may have created the key and its cluster since the first read.
            found = Some(wrapped::read(&*self.store, keys).await?.ok_or(obstacle)?);
        }
        let Some(found) = found else { return Ok(None) };
        if *self.secret.get_or_init(|| found.secret.clone()) != found.secret {
            return Err(BackupKeyError::Replaced.into());
        }
        Ok(Some(found.secret))
    }

    /// Describes the first cluster in the location that the known repository key does not open.
    async fn foreign_backups(&self) -> Result<Option<BackupKeyError>, StoreError> {
        let folders = list_all(&*self.store, "", Depth::Children).await?.folders;
        for folder in folders.iter().filter(|folder| is_segment(folder)) {
            let name = cluster_key(folder);
            let stored = match self.store.get(&name, SMALL_OBJECT_BYTES_MAX + OVERHEAD_BYTES).await {
                Err(StoreError::NotFound { .. }) => continue,
                result => result?.bytes,
            };
            if !stored.starts_with(MAGIC) {
                return Ok(Some(BackupKeyError::PlainLocation));
            }
            if self.secret.get().and_then(|secret| secret.open(&name, stored)).is_none() {
                return Ok(Some(BackupKeyError::Lost));
            }
        }
        Ok(None)
    }

    /// Confirms that this process may change the location. Returns the repository key, or `None` without a key file.
    async fn prepare_change(&self) -> Result<Option<SealingKey>, StoreError> {
        let keys = read_keys(self.key_file.as_ref()).await?;
        let stored = self.check_location(&keys).await?;
        let (None, Some(key)) = (&stored, keys.first()) else { return Ok(stored) };
        let secret = match self.secret.get() {
            Some(known) => {
                tracing::warn!(object = REPOSITORY_KEY, "the store has lost the repository key; writing it again");
                known.clone()
            }
            None => SealingKey::generate()?,
        };
        match self.store.put_if_absent(REPOSITORY_KEY, wrapped::encode(&secret, key)?).await {
            // All racing nodes read the winner's key.
            Ok(_) | Err(StoreError::PreconditionFailed { .. }) => {
                Ok(Some(self.stored_secret(&keys).await?.ok_or(BackupKeyError::Lost)?))
            }
            Err(error) => Err(error),
        }
    }

    async fn seal(&self, key: &str, content: Bytes) -> Result<Bytes, StoreError> {
        let Some(secret) = self.prepare_change().await? else { return Ok(content) };
        let name = key.to_owned();
        Ok(blocking(key, move || secret.seal(&name, &content)).await??)
    }

    async fn read(&self, key: &str, bytes_max: u64) -> Result<StoredObject, StoreError> {
        let object = self.store.get(key, bytes_max.saturating_add(self.overhead())).await?;
        if self.key_file.is_none() && !object.bytes.starts_with(MAGIC) {
            return Ok(object);
        }
        let secret = match self.secret.get() {
            Some(known) => known.clone(),
            None => self.stored_secret(&read_keys(self.key_file.as_ref()).await?).await?.ok_or(BackupKeyError::Lost)?,
        };
        let StoredObject { bytes, tag } = object;
        let name = key.to_owned();
        match blocking(key, move || secret.open(&name, bytes)).await? {
            Some(bytes) => Ok(StoredObject { bytes, tag }),
            None => Err(StoreError::Unauthentic { key: key.to_owned(), tag }),
        }
    }

    fn overhead(&self) -> u64 {
        if self.key_file.is_some() { OVERHEAD_BYTES } else { 0 }
    }

    fn content_info(&self, stored: ObjectInfo) -> ObjectInfo {
        ObjectInfo { bytes: stored.bytes.saturating_sub(self.overhead()), ..stored }
    }
}

impl ObjectStore for SealedStore {
    fn describe(&self) -> String {
        self.store.describe()
    }

    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreFuture<'a, StoredObject> {
        Box::pin(self.read(key, bytes_max))
    }

    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(async move { self.store.put(key, self.seal(key, bytes).await?).await })
    }

    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag> {
        Box::pin(async move { self.store.put_if_absent(key, self.seal(key, bytes).await?).await })
    }

    fn put_if_match<'a>(&'a self, key: &'a str, bytes: Bytes, tag: &'a Tag) -> StoreFuture<'a, Tag> {
        Box::pin(async move { self.store.put_if_match(key, self.seal(key, bytes).await?, tag).await })
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ObjectInfo> {
        Box::pin(async move { Ok(self.content_info(self.store.head(key).await?)) })
    }

    fn list<'a>(&'a self, prefix: &'a str, depth: Depth, next: Option<&'a str>) -> StoreFuture<'a, ObjectPage> {
        Box::pin(async move {
            let page = self.store.list(prefix, depth, next).await?;
            let objects = page.objects.into_iter().filter(|object| object.key != REPOSITORY_KEY);
            Ok(ObjectPage { objects: objects.map(|object| self.content_info(object)).collect(), ..page })
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            self.prepare_change().await?;
            self.store.delete(key).await
        })
    }
}

/// The result is empty only without a file.
async fn read_keys(file: Option<&BackupKeyFile>) -> Result<Vec<SealingKey>, StoreError> {
    let Some(file) = file.cloned() else { return Ok(Vec::new()) };
    Ok(blocking(REPOSITORY_KEY, move || file.read()).await??)
}

async fn blocking<T: Send + 'static>(key: &str, work: impl FnOnce() -> T + Send + 'static) -> Result<T, StoreError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|error| StoreError::Unavailable { action: "process", key: key.to_owned(), reason: error.to_string() })
}
