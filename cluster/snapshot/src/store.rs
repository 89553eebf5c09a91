//! The object store interface that snapshots use.

use std::{future::Future, pin::Pin};

use bytes::Bytes;

use crate::{StoreError, limits::OBJECT_KEY_BYTES_MAX};

mod bucket;
#[cfg(feature = "cloud")]
mod cloud;
mod folder;
mod location;
mod memory;
#[cfg(any(feature = "cloud", feature = "s3"))]
mod reason;
mod retry;
#[cfg(feature = "s3")]
mod s3;
mod sealed;

pub use bucket::{CloudProvider, CloudSettings, S3Credentials, S3Settings};
#[cfg(feature = "cloud")]
pub use cloud::CloudStore;
pub use folder::FolderStore;
pub use location::{Location, open};
pub use memory::MemoryStore;
pub use retry::{RetryingStore, StoreRetryPolicy};
#[cfg(feature = "s3")]
pub use s3::S3Store;
pub use sealed::{BackupKeyError, BackupKeyFile, REPOSITORY_KEY, SealedStore};

/// Boxed, so that the store can be chosen at run time.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

/// An opaque version of an object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Tag(pub String);

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredObject {
    pub bytes: Bytes,
    pub tag: Tag,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectInfo {
    pub key: String,
    pub bytes: u64,
    /// When it was last written, in milliseconds since the epoch, by the store's clock.
    pub modified_ms: u64,
}

/// The scope of a listing.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Depth {
    /// All objects below the prefix.
    All,
    /// Objects directly below the prefix, and the folders beside them.
    Children,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ObjectPage {
    /// Objects, in the order of their keys.
    pub objects: Vec<ObjectInfo>,
    /// With [`Depth::Children`]: names of folders, without the prefix and the slash.
    pub folders: Vec<String>,
    /// The continuation token for the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// Stores byte strings under keys.
///
/// A key consists of segments separated by slashes. A segment has letters, digits, `.`, `_` and `-`, and no leading
/// dot. Writes are atomic, durable on return and visible to all later reads. A failed or cancelled write may have
/// succeeded, unless the error is [`PreconditionFailed`](StoreError::PreconditionFailed).
pub trait ObjectStore: Send + Sync + 'static {
    /// Describes the store for log messages, without credentials.
    fn describe(&self) -> String;

    /// The object, if it has at most `bytes_max` bytes.
    ///
    /// Fails with [`StoreError::NotFound`], and with [`StoreError::Corrupt`] if it is larger.
    fn get<'a>(&'a self, key: &'a str, bytes_max: u64) -> StoreFuture<'a, StoredObject>;

    /// Writes the object unconditionally.
    fn put<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag>;

    /// Writes the object if there is none; otherwise fails with [`StoreError::PreconditionFailed`].
    fn put_if_absent<'a>(&'a self, key: &'a str, bytes: Bytes) -> StoreFuture<'a, Tag>;

    /// Replaces the object if it still is the version `tag`; otherwise, also if there is none, fails with
    /// [`StoreError::PreconditionFailed`].
    fn put_if_match<'a>(&'a self, key: &'a str, bytes: Bytes, tag: &'a Tag) -> StoreFuture<'a, Tag>;

    /// Returns the object's metadata, or [`StoreError::NotFound`] if it does not exist.
    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ObjectInfo>;

    /// Lists one page below `prefix`, which is empty or ends with a slash. `next` is the token from the previous page.
    fn list<'a>(&'a self, prefix: &'a str, depth: Depth, next: Option<&'a str>) -> StoreFuture<'a, ObjectPage>;

    /// Removes the object; succeeds if there is none.
    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()>;
}

/// Rejects a key that is not valid in every store.
pub fn check_key(action: &'static str, key: &str) -> Result<(), StoreError> {
    if key.len() <= OBJECT_KEY_BYTES_MAX && key.split('/').all(is_segment) {
        return Ok(());
    }
    Err(StoreError::Rejected {
        action,
        key: key.escape_debug().to_string(),
        reason: "it is not a valid object key".into(),
    })
}

/// As [`check_key`] for the prefix of a listing.
pub(crate) fn check_prefix(prefix: &str) -> Result<(), StoreError> {
    if prefix.is_empty() {
        return Ok(());
    }
    let reason = || "the prefix of a listing must end with a slash".into();
    let inner = prefix.strip_suffix('/').ok_or_else(|| StoreError::Rejected {
        action: "list",
        key: prefix.escape_debug().to_string(),
        reason: reason(),
    })?;
    check_key("list", inner)
}

pub(crate) fn is_segment(text: &str) -> bool {
    let is_fine = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_fine)
}

/// All objects below `prefix`, page by page.
pub(crate) async fn list_all(store: &dyn ObjectStore, prefix: &str, depth: Depth) -> Result<ObjectPage, StoreError> {
    let mut all = ObjectPage::default();
    loop {
        let page = store.list(prefix, depth, all.next.as_deref()).await?;
        all.objects.extend(page.objects);
        all.folders.extend(page.folders);
        // A repeated token would loop forever.
        if page.next.is_none() || page.next == all.next {
            all.next = None;
            return Ok(all);
        }
        all.next = page.next;
    }
}

/// Checks that the store honours conditional writes. Some stores silently ignore the conditions, which lets nodes
/// overwrite each other.
///
/// # Errors
/// [`StoreError::Unsupported`] if it does not, or any store error.
pub async fn probe_conditions(store: &dyn ObjectStore, key: &str) -> Result<(), StoreError> {
    let ignored = |which: &str| StoreError::Unsupported { reason: format!("it ignores the condition {which}") };
    match store.put_if_absent(key, Bytes::from_static(b"probe")).await {
        Ok(_) | Err(StoreError::PreconditionFailed { .. }) => {}
        Err(error) => return Err(error),
    }
    match store.put_if_absent(key, Bytes::from_static(b"probe again")).await {
        Err(StoreError::PreconditionFailed { .. }) => {}
        Ok(_) => return Err(ignored("that an object is missing")),
        Err(error) => return Err(error),
    }
    // This false tag has the form of an MD5 sum for S3, and is a valid generation for Google. It is large,
    // because some stores count their writes.
    let other = Tag("\"00000000000001234567890123456789\"".into());
    match store.put_if_match(key, Bytes::from_static(b"probe again"), &other).await {
        Err(StoreError::PreconditionFailed { .. }) => Ok(()),
        Ok(_) => Err(ignored("that an object is unchanged")),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_keys_are_refused() {
        for key in ["a", "a/b-c_d.e/0", "A.b"] {
            check_key("put", key).unwrap();
        }
        let long = "a".repeat(OBJECT_KEY_BYTES_MAX + 1);
        for key in ["", "/", "a/", "/a", "a//b", "a/../b", ".", "a/.tmp", "a b", "a\\b", "a\0", "ä", &long] {
            assert_eq!(check_key("put", key).unwrap_err().code(), "SN007", "{key:?}");
        }
        check_prefix("").unwrap();
        check_prefix("a/b/").unwrap();
        assert!(check_prefix("a").is_err());
        assert!(check_prefix("/").is_err());
        assert!(check_prefix("../").is_err());
    }
}
