//! The key of a row, as bytes.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::ops::Deref;

/// Inline capacity in bytes. It fits the keys of invocations, journals and objects with short names.
const SHORT: usize = 38;

/// Table tag and table key, without the partition prefix. Ordered as its bytes are.
///
/// Maps compare keys often, so short keys are stored inline and compared eight bytes at a time.
///
/// ```
/// use abide_model::view::RowKey;
///
/// let mut key = RowKey::from(&[7, 1][..]);
/// key.extend(b"abc");
/// assert_eq!(*key, [7, 1, b'a', b'b', b'c']);
/// assert!(key > RowKey::from(&[7, 1][..]));
/// ```
#[derive(Clone)]
pub struct RowKey(KeyRepr);

#[derive(Clone)]
enum KeyRepr {
    /// The length and the zero-padded bytes.
    Short(u8, [u8; SHORT]),
    Long(Vec<u8>),
}

impl RowKey {
    #[inline]
    #[must_use]
    pub const fn new() -> Self {
        Self(KeyRepr::Short(0, [0; SHORT]))
    }

    #[inline(always)]
    #[expect(
        clippy::inline_always,
        reason = "most pieces have a fixed length: known here, they are copied without a call"
    )]
    pub fn extend(&mut self, bytes: &[u8]) {
        if let KeyRepr::Short(len, short) = &mut self.0
            && let Some(room) = short.get_mut(usize::from(*len)..usize::from(*len) + bytes.len())
        {
            room.copy_from_slice(bytes);
            *len += bytes.len() as u8;
        } else {
            self.extend_long(bytes);
        }
    }

    #[inline(never)]
    fn extend_long(&mut self, bytes: &[u8]) {
        if let KeyRepr::Short(..) = self.0 {
            let mut long = Vec::with_capacity(2 * SHORT + bytes.len());
            long.extend_from_slice(self);
            self.0 = KeyRepr::Long(long);
        }
        if let KeyRepr::Long(long) = &mut self.0 {
            long.extend_from_slice(bytes);
        }
    }

    /// Appends the key to `out`. A short key is copied with its padding, which needs no call and is then cut off.
    #[inline]
    pub fn append_to(&self, out: &mut Vec<u8>) {
        match &self.0 {
            KeyRepr::Short(len, short) => {
                let end = out.len() + usize::from(*len);
                out.extend_from_slice(short);
                out.truncate(end);
            }
            KeyRepr::Long(long) => out.extend_from_slice(long),
        }
    }

    /// Returns the eight bytes from `at` on, as a number that is ordered like them.
    #[inline]
    fn word(short: &[u8; SHORT], at: usize) -> u64 {
        short[at..].first_chunk().map_or(0, |word| u64::from_be_bytes(*word))
    }
}

impl Default for RowKey {
    fn default() -> Self {
        Self::new()
    }
}

impl From<&[u8]> for RowKey {
    #[inline]
    fn from(bytes: &[u8]) -> Self {
        let mut key = Self::new();
        key.extend(bytes);
        key
    }
}

impl Deref for RowKey {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match &self.0 {
            KeyRepr::Short(len, short) => &short[..usize::from(*len)],
            KeyRepr::Long(long) => long,
        }
    }
}

impl Borrow<[u8]> for RowKey {
    fn borrow(&self) -> &[u8] {
        self
    }
}

impl AsRef<[u8]> for RowKey {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for RowKey {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(formatter)
    }
}

impl Ord for RowKey {
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "most keys differ in their first word, which costs less than a call")]
    fn cmp(&self, other: &Self) -> Ordering {
        let (KeyRepr::Short(own_len, own), KeyRepr::Short(len, short)) = (&self.0, &other.0) else {
            return (**self).cmp(other);
        };
        // The last word overlaps the one before. Where all bytes are equal, zeros included, the shorter one is a
        // prefix.
        for at in [0, 8, 16, 24, SHORT - 8] {
            let own = Self::word(own, at);
            let other = Self::word(short, at);
            if own != other {
                return own.cmp(&other);
            }
        }
        own_len.cmp(len)
    }
}

impl PartialOrd for RowKey {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RowKey {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for RowKey {}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Generates keys from a small alphabet, so prefixes are common, with lengths around the inline capacity.
    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let byte = prop_oneof![Just(0), Just(1), Just(255)];
        prop_oneof![prop::collection::vec(byte.clone(), 0..4), prop::collection::vec(byte, 30..45)]
    }

    proptest! {
        #[test]
        fn keys_are_ordered_as_their_bytes(one in bytes(), other in bytes(), tail in bytes()) {
            let key = |bytes: &[u8]| RowKey::from(bytes);
            prop_assert_eq!(key(&one).cmp(&key(&other)), one.cmp(&other));
            prop_assert_eq!(key(&one) == key(&other), one == other);
            let mut longer = key(&one);
            let joined = [&one[..], &tail].concat();
            let mut appended = one.clone();
            key(&tail).append_to(&mut appended);
            prop_assert_eq!(&appended, &joined);
            longer.extend(&tail);
            prop_assert_eq!(&*longer, &joined[..]);
            prop_assert_eq!(longer.cmp(&key(&other)), joined.cmp(&other));
        }
    }

    #[test]
    fn key_takes_no_more_than_its_bytes_need() {
        assert_eq!(size_of::<RowKey>(), 40);
    }
}
