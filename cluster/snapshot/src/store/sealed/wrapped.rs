//! The repository key as the store holds it: encrypted with one key of the operator.

use bytes::Bytes;
use prost::Message;

use super::cipher::SealingKey;
use crate::{BackupKeyError, ObjectStore, StoreError, Tag, envelope, limits::SMALL_OBJECT_BYTES_MAX};

/// The name of the object. Its presence marks a location as encrypted.
pub const REPOSITORY_KEY: &str = "abide-repository-key";

/// Field numbers are persisted, so they must stay as they are.
#[derive(Message)]
struct WrappedKeyMessage {
    #[prost(string, tag = "1")]
    key_id: String,
    #[prost(bytes = "bytes", tag = "2")]
    sealed: Bytes,
}

pub(super) struct UnwrappedKey {
    pub(super) secret: SealingKey,
    pub(super) tag: Tag,
}

pub(super) fn encode(secret: &SealingKey, key: &SealingKey) -> Result<Bytes, BackupKeyError> {
    Ok(envelope::seal(&WrappedKeyMessage { key_id: key.id(), sealed: key.seal(REPOSITORY_KEY, &secret.0)? }).0)
}

/// Decrypts the repository key with one of `keys`. Returns `None` if the store has none.
pub(super) async fn read(store: &dyn ObjectStore, keys: &[SealingKey]) -> Result<Option<UnwrappedKey>, StoreError> {
    let object = match store.get(REPOSITORY_KEY, SMALL_OBJECT_BYTES_MAX).await {
        Err(StoreError::NotFound { .. }) => return Ok(None),
        Err(StoreError::Corrupt { .. }) => return Err(BackupKeyError::Damaged.into()),
        result => result?,
    };
    // The envelope's checksum distinguishes damage from a wrong key.
    let (WrappedKeyMessage { key_id, sealed }, _) =
        envelope::open(REPOSITORY_KEY, object.bytes).map_err(|_| BackupKeyError::Damaged)?;
    let Some(secret) = keys.iter().find_map(|key| key.open(REPOSITORY_KEY, sealed.clone())) else {
        let needed = key_id.escape_debug().to_string();
        let found: Vec<_> = keys.iter().map(SealingKey::id).collect();
        return Err(StoreError::Key(if found.is_empty() {
            BackupKeyError::Missing { needed }
        } else if found.contains(&needed) {
            BackupKeyError::Damaged
        } else {
            BackupKeyError::Wrong { needed, found }
        }));
    };
    let secret = SealingKey(secret[..].try_into().map_err(|_| BackupKeyError::Damaged)?);
    Ok(Some(UnwrappedKey { secret, tag: object.tag }))
}
