//! The compression of log entries.
//!
//! The leader compresses an entry once, for all logs and connections. Limits on messages, writes and memory count its
//! [`plain_len`], because a replica needs that much memory to apply it.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | the feature level, as in a plain entry |
//! | 1 | [`MARKER`] |
//! | 4 | the length of the plain entry, big endian |
//! | the rest | a zstd frame of the plain entry |

use abide_model::codec::{self, CodecError};
use abide_model::command::Entry;
use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// The first feature level with compressed entries. Stored entries of lower levels are all plain.
const COMPRESSED_LEVEL_MIN: u8 = 14;
/// No protobuf message begins with this byte.
const MARKER: u8 = 0;
/// Bytes from which a command is worth compressing. The cost of smaller ones is CPU time, not bytes.
const LARGE_COMMAND_BYTES_MIN: usize = 1 << 10;
/// Bytes above which an entry stays plain, because its compression would delay the driver's other work.
const PLAIN_BYTES_MAX: usize = 1 << 20;
/// The field number of [`Entry::commands`].
const COMMANDS_TAG: u32 = 2;
const WHAT: &str = "a log entry";

struct CompressedEntry<'a> {
    plain_len: usize,
    frame: &'a [u8],
}

impl<'a> CompressedEntry<'a> {
    #[inline]
    fn parse(data: &'a [u8]) -> Option<Self> {
        let [COMPRESSED_LEVEL_MIN..=u8::MAX, MARKER, rest @ ..] = data else { return None };
        let (len, frame) = rest.split_first_chunk()?;
        Some(Self { plain_len: u32::from_be_bytes(*len) as usize, frame })
    }
}

/// Compresses an entry that consists mostly of large commands. `lengths` are those of its commands.
pub(crate) fn compress(plain: &[u8], lengths: &[usize]) -> Option<Vec<u8>> {
    if !(LARGE_COMMAND_BYTES_MIN..=PLAIN_BYTES_MAX).contains(&plain.len()) {
        return None;
    }
    debug_assert!(plain[0] >= codec::FLOOR, "only new entries are compressed");
    let large_bytes: usize = lengths.iter().filter(|length| **length >= LARGE_COMMAND_BYTES_MIN).sum();
    if large_bytes < plain.len() / 2 {
        return None;
    }
    let len = u32::try_from(plain.len()).ok()?.to_be_bytes();
    abide_storage::compress(&[&[plain[0], MARKER][..], &len].concat(), plain)
}

/// Returns the length of an entry before its compression.
#[inline]
pub(crate) fn plain_len(data: &[u8]) -> usize {
    CompressedEntry::parse(data).map_or(data.len(), |entry| entry.plain_len.max(data.len()))
}

/// Counts the commands of an entry without decoding them. Returns `None` if it is compressed, empty or damaged.
#[must_use]
pub fn count_commands(data: &[u8]) -> Option<usize> {
    let mut fields = data.get(1..).filter(|_| CompressedEntry::parse(data).is_none())?;
    let mut count = 0;
    while !fields.is_empty() {
        let (tag, wire_type) = decode_key(&mut fields).ok()?;
        skip_field(wire_type, tag, &mut fields, DecodeContext::default()).ok()?;
        count += usize::from(tag == COMMANDS_TAG);
    }
    Some(count)
}

/// Decodes the data of a normal log entry, whether it is compressed or plain.
///
/// # Errors
/// Fails if the entry is damaged or has an unknown level.
pub fn decode_entry(data: &Bytes) -> Result<Entry, CodecError> {
    let Some(CompressedEntry { plain_len, frame }) = CompressedEntry::parse(data) else {
        return codec::decode(WHAT, data);
    };
    // A newer build may use another codec, so its level is the better error.
    codec::content(WHAT, data)?;
    let plain = abide_storage::decompress(frame, plain_len.min(PLAIN_BYTES_MAX))
        .map_err(|error| CodecError::Malformed { what: WHAT, reason: error.to_string() })?;
    codec::decode(WHAT, &plain.into())
}

#[cfg(test)]
mod tests {
    use abide_model::command::{Body, Command, Invoke};

    use super::*;

    fn plain(level: u8, lengths: &[usize]) -> Bytes {
        let invoke = |length| Box::new(Invoke { input: vec![b'x'; length].into(), ..Invoke::default() });
        let commands = lengths.iter().map(|length| Command::new(Body::Invoke(invoke(*length)))).collect();
        codec::encode_as(level, &Entry { commands, ..Entry::default() })
    }

    #[test]
    fn entry_of_small_commands_stays_plain() {
        let is_compressed = |level, lengths: &[usize]| compress(&plain(level, lengths), lengths).is_some();
        assert!(is_compressed(codec::FLOOR, &[200, 2_000, 200]));
        assert!(!is_compressed(codec::FLOOR, &[[200; 100].as_slice(), &[2_000]].concat()));
        assert!(!is_compressed(codec::FLOOR, &[PLAIN_BYTES_MAX]));
    }

    #[test]
    fn entry_beyond_its_stated_length_or_the_limit_is_refused() {
        let decodes = |length, stated: u32| {
            let head = [&[codec::FLOOR, MARKER][..], &stated.to_be_bytes()].concat();
            decode_entry(&abide_storage::compress(&head, &plain(codec::FLOOR, &[length])).unwrap().into()).is_ok()
        };
        assert!(decodes(2_000, 2_100));
        assert!(!decodes(2_000, 1_000));
        assert!(!decodes(PLAIN_BYTES_MAX, u32::MAX));
    }

    #[test]
    fn truncated_entry_is_refused() {
        let data = Bytes::from(compress(&plain(codec::FLOOR, &[2_000]), &[2_000]).unwrap());
        assert!((2..data.len()).all(|len| decode_entry(&data.slice(..len)).is_err()));
    }
}
