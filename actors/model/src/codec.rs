//! The envelope of stored values and of messages between nodes: one version byte, then a protobuf message.
//!
//! Rows and messages use [`VERSION`]. A log entry uses the cluster's feature level, which selects the rules that apply
//! it. Every changed rule checks its level, because old and new builds must apply older entries identically.
//!
//! | level | release | adds |
//! |---|---|---|
//! | 1 | `3afbe5d` | – |
//! | 8 | `5a508b6` | awakeable tokens, start times, step durations, the invocation index, prompt cancellation, deployments, inline state |
//! | 9 | `de7fa5a` | quotas, larger size limits, conditional schedule edits, form changes, queued cyclic calls, removal of credentials |
//! | 10 | `fc3c317` | awakeable ids with base64 padding |
//! | 11 | `bd092dc` | tokens, the audit log, callers, quotas of tokens and services, traces, receipts of orders, times of first failures |
//! | 12 | `be8915ac` | collections, the output of running steps, limits for the whole cluster |
//! | 13 | `80b251e5` | changes of code, erasure, `authorize`, indexes, feeds, transactions, packed journals, turns of deployments |
//! | 14 | `ce7490c0` | holds |
//! | 15 | `be1b82d6` | the order of sent transactions, held parts, cancellation of waiting timers, handovers, active builds |
//! | 16 | `1021b54f` | results in the order of their expiry, last failures, received cancellations, postponed cuts |
//! | 17 | – | the rules of the current release, which [`crate::level`] lists |
//!
//! No release wrote levels 2 to 7.

use bytes::Bytes;
use prost::Message;

/// The version of rows and messages, and the lowest level of a stored entry.
pub const VERSION: u8 = 1;
pub const LEVEL_16: u8 = 16;
pub const LEVEL_17: u8 = 17;
/// The lowest level that a node runs at, which is that of the previous release. Only stored entries have lower ones.
pub const FLOOR: u8 = LEVEL_16;
/// The newest version that this build can apply.
const KNOWN: u8 = LEVEL_17;

#[cfg(feature = "next")]
static IS_NEXT: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);

/// Makes this process act as a future build with the next feature level, for tests of rolling upgrades. Call it at
/// startup.
#[cfg(feature = "next")]
pub fn become_next() {
    IS_NEXT.store(true, std::sync::atomic::Ordering::Relaxed);
}

#[must_use]
pub fn newest() -> u8 {
    #[cfg(feature = "next")]
    if IS_NEXT.load(std::sync::atomic::Ordering::Relaxed) {
        return KNOWN + 1;
    }
    KNOWN
}

/// Returns the highest feature level that this build supports.
#[must_use]
pub fn features() -> u32 {
    newest().into()
}

/// A decoding error.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Written by a newer build.
    #[error("{what} has format version {found}; this build reads up to {newest}: start the newer build", newest = newest())]
    UnknownVersion {
        /// The type that was expected.
        what: &'static str,
        found: u8,
    },
    /// Not an encoding of the type.
    #[error("{what} does not decode: {reason}")]
    Malformed {
        /// The type that was expected.
        what: &'static str,
        reason: String,
    },
}

/// Returns the version of new log entries for a cluster at the level `features`, which is at least [`FLOOR`].
///
/// Do not pass a stored entry's version through this function to apply it. That entry keeps its own level.
#[must_use]
pub fn entry_version(features: u32) -> u8 {
    u8::try_from(features).unwrap_or(u8::MAX).clamp(FLOOR, newest())
}

#[must_use]
pub fn encode<M: Message>(message: &M) -> Bytes {
    encode_as(VERSION, message)
}

#[must_use]
pub fn encode_as<M: Message>(version: u8, message: &M) -> Bytes {
    let len = message.encoded_len();
    if len == 0 && version == VERSION {
        return Bytes::from_static(&[VERSION]);
    }
    let mut bytes = Vec::with_capacity(1 + len);
    bytes.push(version);
    message.encode_raw(&mut bytes);
    bytes.into()
}

/// Decodes a message whose byte fields share the memory of `bytes`.
///
/// # Errors
/// [`CodecError`] when the version is unknown or the rest is not an `M`.
pub fn decode<M: Message + Default>(what: &'static str, bytes: &Bytes) -> Result<M, CodecError> {
    content(what, bytes)?;
    M::decode(bytes.slice(1..)).map_err(|error| CodecError::Malformed { what, reason: error.to_string() })
}

/// As [`decode`], but copies byte fields. This is cheaper for a message that skips most of the input.
///
/// # Errors
/// As [`decode`].
pub fn decode_part<M: Message + Default>(what: &'static str, bytes: &[u8]) -> Result<M, CodecError> {
    M::decode(content(what, bytes)?).map_err(|error| CodecError::Malformed { what, reason: error.to_string() })
}

/// Returns the protobuf bytes after the version.
///
/// # Errors
/// [`CodecError`] when the version is unknown.
pub fn content<'a>(what: &'static str, bytes: &'a [u8]) -> Result<&'a [u8], CodecError> {
    match bytes.split_first() {
        Some((found, fields)) if (VERSION..=newest()).contains(found) => Ok(fields),
        Some((&found, _)) => Err(CodecError::UnknownVersion { what, found }),
        None => Err(CodecError::Malformed { what, reason: "no bytes".into() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_version_is_between_the_floor_and_the_newest_level() {
        assert_eq!([0, 1, u32::from(FLOOR) - 1, FLOOR.into()].map(entry_version), [FLOOR; 4]);
        assert_eq!([KNOWN.into(), 99, u32::MAX].map(entry_version), [KNOWN; 3]);
    }

    #[test]
    fn stored_value_below_the_floor_decodes() {
        let text = "stored".to_owned();
        for version in VERSION..FLOOR {
            assert_eq!(decode::<String>("a string", &encode_as(version, &text)), Ok(text.clone()));
        }
    }

    #[test]
    fn unknown_versions_are_refused_by_name() {
        let bytes = Bytes::from_static(&[200, 1, 2]);
        assert_eq!(
            decode::<String>("a string", &bytes),
            Err(CodecError::UnknownVersion { what: "a string", found: 200 })
        );
        assert!(matches!(decode::<String>("a string", &Bytes::new()), Err(CodecError::Malformed { .. })));
    }
}
