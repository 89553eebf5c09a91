//! The stored form of an encrypted object: [`MAGIC`], a random salt, the ciphertext and its tag.
//!
//! HKDF-SHA256 (RFC 5869) derives the object's key from a secret and the salt. AES-256-GCM (NIST SP 800-38D)
//! encrypts the content, with the object's name as associated data. Servers have instructions for that cipher.

use bytes::Bytes;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce},
    hkdf::{HKDF_SHA256, Salt},
};

use crate::BackupKeyError;

/// Builds without encryption read the first byte as a newer format, so they refuse the repository.
pub(super) const MAGIC: &[u8] = b"\x02ABE";
pub(super) const SECRET_BYTES: usize = 32;
const SALT_BYTES: usize = 32;
const HEADER_BYTES: usize = MAGIC.len() + SALT_BYTES;
pub(super) const OVERHEAD_BYTES: u64 = (HEADER_BYTES + MAX_TAG_LEN) as u64;
const ID_DIGITS: usize = 8;

/// A constant nonce is safe, because each derived key encrypts only once.
const NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];

/// An operator's key or a repository key. It lacks `Debug`, so it cannot reach a log.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct SealingKey(pub(super) [u8; SECRET_BYTES]);

impl SealingKey {
    pub(super) fn generate() -> Result<Self, BackupKeyError> {
        random().map(Self)
    }

    /// Returns a fingerprint that is safe to print.
    pub(super) fn id(&self) -> String {
        blake3::Hash::from(blake3::derive_key("abide backup key id", &self.0)).to_hex()[..ID_DIGITS].to_owned()
    }

    pub(super) fn seal(&self, name: &str, content: &[u8]) -> Result<Bytes, BackupKeyError> {
        let salt: [u8; SALT_BYTES] = random()?;
        let mut stored = [MAGIC, &salt, content, &[0; MAX_TAG_LEN]].concat();
        let (body, tag) = stored[HEADER_BYTES..].split_at_mut(content.len());
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let sealed = self.derive(&salt).seal_in_place_separate_tag(nonce, Aad::from(name), body);
        tag.copy_from_slice(sealed.expect("objects are far below the cipher's limit of 64 GiB").as_ref());
        Ok(stored.into())
    }

    /// Returns `None` unless this key sealed exactly these bytes under `name`.
    pub(super) fn open(&self, name: &str, stored: Bytes) -> Option<Bytes> {
        let key = self.derive(stored.strip_prefix(MAGIC)?.first_chunk()?);
        let mut buffer = Vec::from(stored);
        let nonce = Nonce::assume_unique_for_key(NONCE);
        let length = key.open_in_place(nonce, Aad::from(name), &mut buffer[HEADER_BYTES..]).ok()?.len();
        Some(Bytes::from(buffer).slice(HEADER_BYTES..HEADER_BYTES + length))
    }

    fn derive(&self, salt: &[u8; SALT_BYTES]) -> LessSafeKey {
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let derived = extracted.expand(&[MAGIC], &AES_256_GCM).expect("one key is within the limit of HKDF");
        LessSafeKey::new(derived.into())
    }
}

fn random<const BYTES: usize>() -> Result<[u8; BYTES], BackupKeyError> {
    let mut bytes = [0; BYTES];
    getrandom::fill(&mut bytes).map_err(|error| BackupKeyError::NoRandomness { reason: error.to_string() })?;
    Ok(bytes)
}
