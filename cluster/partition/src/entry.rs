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
use abide_model::level::COMPRESSED_LARGE_ENTRIES;
use abide_model::limits::{COMMAND_BYTES_MAX, ENTRY_BYTES_SOFT_MAX};
use bytes::Bytes;
use prost::encoding::{DecodeContext, decode_key, skip_field};

/// The first feature level with compressed entries. Stored entries of lower levels are all plain.
const COMPRESSED_LEVEL_MIN: u8 = 14;
/// No protobuf message begins with this byte.
const MARKER: u8 = 0;
/// Bytes from which a command is worth compressing. The cost of smaller ones is CPU time, not bytes.
const LARGE_COMMAND_BYTES_MIN: usize = 1 << 10;
/// Bytes of the largest entry: one command, those batched before it, and their framing. It bounds the memory that a
/// damaged length can claim.
const PLAIN_BYTES_MAX: usize = COMMAND_BYTES_MAX + 2 * ENTRY_BYTES_SOFT_MAX;
/// That limit below the level [`COMPRESSED_LARGE_ENTRIES`].
const EARLIER_PLAIN_BYTES_MAX: usize = 1 << 20;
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
    let level = *plain.first()?;
    debug_assert!(level >= codec::FLOOR, "only new entries are compressed");
    let bytes_max = if level >= COMPRESSED_LARGE_ENTRIES { PLAIN_BYTES_MAX } else { EARLIER_PLAIN_BYTES_MAX };
    if !(LARGE_COMMAND_BYTES_MIN..=bytes_max).contains(&plain.len()) {
        return None;
    }

    let large_bytes: usize = lengths.iter().filter(|length| **length >= LARGE_COMMAND_BYTES_MIN).sum();
    if large_bytes < plain.len() / 2 {
        return None;
    }
    let len = u32::try_from(plain.len()).ok()?.to_be_bytes();
    abide_storage::compress(&[&[level, MARKER][..], &len].concat(), plain)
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
    }

    #[test]
    fn large_entry_during_an_upgrade_stays_plain() {
        let lengths = [EARLIER_PLAIN_BYTES_MAX];
        assert_eq!(compress(&plain(codec::FLOOR, &lengths), &lengths), None);
    }

    #[test]
    fn largest_entry_is_compressed_and_decodes() {
        let lengths = [ENTRY_BYTES_SOFT_MAX, COMMAND_BYTES_MAX];
        let plain = plain(COMPRESSED_LARGE_ENTRIES, &lengths);
        let data = Bytes::from(compress(&plain, &lengths).unwrap());
        assert_eq!(plain_len(&data), plain.len());
        assert_eq!(decode_entry(&data).unwrap().commands.len(), 2);
    }

    /// The first change of a field in a flow records its old value and its new one.
    #[test]
    fn field_ten_times_as_large_takes_at_most_fifteen_times_the_bytes() {
        let stored_bytes = |lines: u64, copies: usize| {
            let line = |number: u64| format!(r#"{{"sku":"{:016x}"}},"#, number.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            let input = String::from_iter((0..lines).map(line)).repeat(copies);
            let lengths = [input.len()];
            let invoke = Box::new(Invoke { input: input.into(), ..Invoke::default() });
            let entry = Entry { commands: vec![Command::new(Body::Invoke(invoke))], ..Entry::default() };
            let plain = codec::encode_as(COMPRESSED_LARGE_ENTRIES, &entry);
            compress(&plain, &lengths).map_or(plain.len(), |data| data.len())
        };
        for copies in [1, 2] {
            assert!(stored_bytes(40_000, copies) <= 15 * stored_bytes(4_000, copies), "{copies} copies");
        }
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
