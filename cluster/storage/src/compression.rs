//! Compresses large rows and log entries with zstd.
//!
//! The output is one standard frame that states its content size. It may differ between versions of zstd, so replicas
//! must never hash or compare it. Frames have no checksum, because the stores and the transport have their own.

use std::{cell::RefCell, io, ops::Range};

use bytes::Bytes;
use zstd::bulk::{Compressor, Decompressor};
use zstd::zstd_safe::{self, CParameter};

/// Shorter input saves too few bytes for the fixed cost of a frame.
pub const COMPRESSED_BYTES_MIN: usize = 512;

/// The fastest level that also codes the literals, which shrinks numbers and ids that never repeat.
const LEVEL: i32 = 1;

/// Lengths in bytes of input that is also searched for distant repetitions, such as the old and the new value of a
/// field. [`LEVEL`] alone looks back 512 KiB, which suffices below this range. Above it, the search would delay a driver.
const DISTANT_SEARCH_BYTES: Range<usize> = (1 << 20)..(8 << 20);
/// The search samples one position in 4,096 and ignores repetitions below 1 KiB, so it needs little time and memory.
const DISTANT_SEARCH: [CParameter; 5] = [
    CParameter::EnableLongDistanceMatching(true),
    CParameter::WindowLog(DISTANT_SEARCH_BYTES.end.ilog2()),
    CParameter::LdmHashRateLog(12),
    CParameter::LdmMinMatch(1 << 10),
    CParameter::LdmHashLog(16),
];

/// The first bytes of a frame. They mark a compressed row, because a plain one begins with its version.
const FRAME_MAGIC: [u8; 4] = zstd_safe::MAGICNUMBER.to_le_bytes();
/// The longest value that fjall stores.
const ROW_BYTES_MAX: usize = u32::MAX as usize;

thread_local! {
    // A new context costs more than the compression of a row.
    static COMPRESSOR: RefCell<Option<Compressor<'static>>> = RefCell::new(Compressor::new(LEVEL).ok());
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Returns `prefix` followed by a frame of `plain`, or `None` if `plain` is short or shrinks by less than an eighth.
#[must_use]
pub fn compress(prefix: &[u8], plain: &[u8]) -> Option<Vec<u8>> {
    if plain.len() < COMPRESSED_BYTES_MIN {
        return None;
    }
    let frame = if DISTANT_SEARCH_BYTES.contains(&plain.len()) {
        compress_with_distant_search(plain).ok()?
    } else {
        COMPRESSOR.with_borrow_mut(|compressor| compressor.as_mut()?.compress(plain).ok())?
    };
    // The copy has no spare capacity, which a memtable or a cache would hold without counting it.
    (prefix.len() + frame.len() <= plain.len() - plain.len() / 8).then(|| [prefix, &frame].concat())
}

fn compress_with_distant_search(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut compressor = Compressor::new(LEVEL)?;
    for parameter in DISTANT_SEARCH {
        compressor.set_parameter(parameter)?;
    }
    compressor.compress(plain)
}

/// Returns the content of a frame from [`compress`].
///
/// # Errors
/// Fails if the frame is damaged, or if its content exceeds `bytes_max`.
pub fn decompress(frame: &[u8], bytes_max: usize) -> io::Result<Vec<u8>> {
    let stated = zstd_safe::get_frame_content_size(frame).ok().flatten();
    let bytes = stated.and_then(|bytes| usize::try_from(bytes).ok()).filter(|bytes| *bytes <= bytes_max);
    let bytes = bytes.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "the frame states no valid size"))?;
    DECOMPRESSOR.with_borrow_mut(|decompressor| decompressor.decompress(frame, bytes))
}

/// Returns the compressed form of a row of the state store, or `None` if the row should stay as it is.
pub(crate) fn compress_row(row: &[u8]) -> Option<Bytes> {
    if row.starts_with(&FRAME_MAGIC) { None } else { compress(&[], row).map(Bytes::from) }
}

/// Returns the plain form of a row of the state store.
pub(crate) fn plain_row(stored: fjall::Slice) -> fjall::Result<Bytes> {
    Ok(if stored.starts_with(&FRAME_MAGIC) { decompress(&stored, ROW_BYTES_MAX)?.into() } else { stored.into() })
}

/// Returns the content of all frames in `file`, for tests that search a data folder.
#[doc(hidden)]
#[must_use]
pub fn decompress_embedded(file: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    let mut rest = file;
    while let [first, later @ ..] = rest {
        if *first == FRAME_MAGIC[0]
            && let Ok(length) = zstd_safe::find_frame_compressed_size(rest)
        {
            content.extend(decompress(&rest[..length], ROW_BYTES_MAX).unwrap_or_default());
        }
        rest = later;
    }
    content
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_short_or_random_stays_plain() {
        assert_eq!(compress(&[], &[7; COMPRESSED_BYTES_MIN - 1]), None);
        let random = (0..=u8::MAX).flat_map(|seed| xxhash_rust::xxh3::xxh3_64(&[seed]).to_le_bytes());
        assert_eq!(compress(&[], &random.collect::<Vec<_>>()), None);
    }

    #[test]
    fn frame_truncated_or_above_the_limit_is_refused() {
        let plain = [7; COMPRESSED_BYTES_MIN];
        let compressed = compress(b"ab", &plain).unwrap();
        let frame = compressed.strip_prefix(b"ab").unwrap();
        for length in 0..frame.len() {
            decompress(&frame[..length], plain.len()).unwrap_err();
        }
        decompress(frame, plain.len() - 1).unwrap_err();
        assert_eq!(decompress(frame, plain.len()).unwrap(), plain);
    }
}
