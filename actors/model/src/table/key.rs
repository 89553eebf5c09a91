//! Order-preserving key parts: numbers big endian, texts escaped and terminated.

use crate::id::InvocationId;
use crate::raw::RowKey;

/// Builds a key part by part.
#[derive(Debug)]
pub struct KeyWriter(RowKey);

impl KeyWriter {
    #[inline]
    #[must_use]
    pub fn new(tag: u8) -> Self {
        Self(RowKey::from(&[tag][..]))
    }

    #[inline]
    pub fn u8(&mut self, value: u8) {
        self.0.extend(&[value]);
    }

    #[inline]
    pub fn u32(&mut self, value: u32) {
        self.0.extend(&value.to_be_bytes());
    }

    #[inline]
    pub fn u64(&mut self, value: u64) {
        self.0.extend(&value.to_be_bytes());
    }

    /// A text: `00` becomes `00 FF`, and `00 00` ends it, so that a prefix sorts before its extensions.
    #[inline]
    pub fn text(&mut self, value: &str) {
        self.stored_text(value.as_bytes());
    }

    /// As [`KeyWriter::text`], for the bytes of a stored text, which need no second validation.
    #[inline]
    pub(crate) fn stored_text(&mut self, value: &[u8]) {
        self.escaped(value);
        self.0.extend(&[0, 0]);
    }

    /// The common start of all texts with this prefix. It must be the last part.
    #[inline]
    pub fn text_start(&mut self, value: &str) {
        self.escaped(value.as_bytes());
    }

    #[inline]
    fn escaped(&mut self, value: &[u8]) {
        if value.contains(&0) {
            for byte in value {
                self.0.extend(if *byte == 0 { &[0, 0xFF] } else { std::slice::from_ref(byte) });
            }
        } else {
            self.0.extend(value);
        }
    }

    #[inline]
    pub fn invocation(&mut self, value: InvocationId) {
        self.0.extend(&value.to_bytes());
    }

    /// Bytes without a terminator, which must be the last part.
    pub fn rest(&mut self, value: &[u8]) {
        self.0.extend(value);
    }

    /// Bytes after their length, which must fit 32 bits. They do not sort by value.
    pub fn sized(&mut self, value: &[u8]) {
        self.u32(u32::try_from(value.len()).unwrap_or(u32::MAX));
        self.rest(value);
    }

    #[inline]
    #[must_use]
    pub fn finish(self) -> RowKey {
        self.0
    }

    /// Bounds `[from, to)` of all keys that begin with the parts so far.
    #[must_use]
    pub fn prefix_bounds(self) -> (RowKey, RowKey) {
        let from = self.finish();
        let mut to = from.to_vec();
        while let Some(last) = to.last_mut() {
            if let Some(next) = last.checked_add(1) {
                *last = next;
                break;
            }
            to.pop();
        }
        (from, RowKey::from(&*to))
    }
}

/// Decodes a key part by part. Every method returns `None` if its part is missing or malformed.
#[derive(Debug)]
pub struct KeyReader<'a>(&'a [u8]);

impl<'a> KeyReader<'a> {
    /// Returns a reader positioned after `tag`, or `None` if `bytes` has another tag.
    #[must_use]
    pub fn new(bytes: &'a [u8], tag: u8) -> Option<Self> {
        bytes.split_first().filter(|(first, _)| **first == tag).map(|(_, rest)| Self(rest))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (head, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*head)
    }

    pub fn u8(&mut self) -> Option<u8> {
        self.take::<1>().map(|[byte]| byte)
    }

    pub fn u32(&mut self) -> Option<u32> {
        self.take().map(u32::from_be_bytes)
    }

    pub fn u64(&mut self) -> Option<u64> {
        self.take().map(u64::from_be_bytes)
    }

    /// Returns the inverse of [`KeyWriter::text`].
    pub fn text(&mut self) -> Option<String> {
        let mut text = Vec::new();
        loop {
            match self.u8()? {
                0 => match self.u8()? {
                    0 => return String::from_utf8(text).ok(),
                    0xFF => text.push(0),
                    _ => return None,
                },
                byte => text.push(byte),
            }
        }
    }

    pub fn rest(&mut self) -> &'a [u8] {
        std::mem::take(&mut self.0)
    }

    pub fn sized(&mut self) -> Option<&'a [u8]> {
        let len = usize::try_from(self.u32()?).ok()?;
        self.0.split_off(..len)
    }

    pub fn invocation(&mut self) -> Option<InvocationId> {
        self.take::<{ InvocationId::LEN }>().and_then(|bytes| InvocationId::from_bytes(&bytes))
    }
}
