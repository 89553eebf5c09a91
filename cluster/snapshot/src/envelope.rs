//! The encoding of a repository's small objects: version byte, BLAKE3 of the message (32 bytes), protobuf message.
//!
//! The embedded checksum detects damage without a second object, so it works even if the pointer is lost.
//! Segments have a [`fast_checksum`] instead of BLAKE3.

use bytes::{Buf, Bytes};
use prost::Message;

use crate::SnapshotError;

/// Newest format that this build reads, and the one it writes.
pub(crate) const FORMAT: u8 = 1;

pub(crate) type Checksum = [u8; 32];

/// Bytes before the message.
pub(crate) const HEADER_BYTES: usize = 1 + size_of::<Checksum>();

/// Detects damage at a fraction of the cost of BLAKE3, for objects that their checksum does not name.
pub(crate) fn fast_checksum(body: &[u8]) -> [u8; 16] {
    xxhash_rust::xxh3::xxh3_128(body).to_be_bytes()
}

fn checksum(body: &[u8]) -> Checksum {
    *blake3::hash(body).as_bytes()
}

/// The stored form of a message, and its checksum.
pub(crate) fn seal(message: &impl Message) -> (Bytes, Checksum) {
    seal_with(message, checksum)
}

pub(crate) fn seal_with<const N: usize>(message: &impl Message, hash: fn(&[u8]) -> [u8; N]) -> (Bytes, [u8; N]) {
    let mut stored = Vec::with_capacity(1 + N + message.encoded_len());
    stored.push(FORMAT);
    stored.extend([0; N]);
    message.encode(&mut stored).expect("a vector has room for any message");
    let (header, body) = stored.split_at_mut(1 + N);
    let checksum = hash(body);
    header[1..].copy_from_slice(&checksum);
    (stored.into(), checksum)
}

/// Verifies and decodes a message. `object` names it in errors.
pub(crate) fn open<M: Message + Default>(object: &str, stored: Bytes) -> Result<(M, Checksum), SnapshotError> {
    open_with(object, stored, checksum)
}

pub(crate) fn open_with<M: Message + Default, const N: usize>(
    object: &str,
    mut stored: Bytes,
    hash: fn(&[u8]) -> [u8; N],
) -> Result<(M, [u8; N]), SnapshotError> {
    let damaged = |reason: String| SnapshotError::Damaged { object: object.to_owned(), reason };
    match stored.first() {
        Some(&FORMAT) => stored.advance(1),
        Some(&found) => {
            return Err(SnapshotError::UnknownFormat { object: object.to_owned(), found, known: FORMAT });
        }
        None => return Err(damaged("it is empty".into())),
    }
    if stored.len() < N {
        return Err(damaged("it is shorter than its checksum".into()));
    }
    let mut checksum = [0; N];
    stored.copy_to_slice(&mut checksum);
    if hash(&stored) != checksum {
        return Err(damaged("its checksum does not match its content".into()));
    }
    let message = M::decode(stored).map_err(|error| damaged(error.to_string()))?;
    Ok((message, checksum))
}
