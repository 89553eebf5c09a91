//! Reads and writes single fields of a protobuf message.
//!
//! Decoding a message allocates its strings and visits all its fields. A rule that runs for every invocation and needs
//! only one or two fields reads them here instead. The structs with prost's attributes remain the definition of every
//! format, so each user of this module has a test that compares it with prost.

use prost::Message;
use prost::encoding::{WireType, decode_varint, encode_varint};

use crate::raw::ReadError;

/// The first number that needs a second byte as a varint.
const VARINT_BASE: u8 = 0x80;

/// Iterates over the fields of a protobuf message.
pub(crate) struct WireFields<'a>(pub(crate) &'a [u8]);

pub(crate) enum WireValue<'a> {
    Number(u64),
    Bytes(&'a [u8]),
    /// A number of four or eight bytes.
    Fixed,
}

#[expect(clippy::inline_always, reason = "a call costs more than reading a field")]
impl<'a> WireFields<'a> {
    /// Returns the tag and the value of the next field.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<(u32, WireValue<'a>)>, ReadError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        let tag = u32::try_from(key >> 3).map_err(|_| malformed())?;
        let wire_type = WireType::try_from(key & 7).map_err(|_| malformed())?;
        let length = match wire_type {
            WireType::Varint => return Ok(Some((tag, WireValue::Number(self.varint()?)))),
            WireType::LengthDelimited => usize::try_from(self.varint()?).map_err(|_| malformed())?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::StartGroup | WireType::EndGroup => return Err(malformed()),
        };
        let (bytes, rest) = self.0.split_at_checked(length).ok_or_else(malformed)?;
        self.0 = rest;
        let value = if wire_type == WireType::LengthDelimited { WireValue::Bytes(bytes) } else { WireValue::Fixed };
        Ok(Some((tag, value)))
    }

    /// Advances to the next field with this tag, and returns its bytes.
    pub(crate) fn find(&mut self, tag: u32) -> Result<Option<&'a [u8]>, ReadError> {
        while let Some(field) = self.next()? {
            if let (found, WireValue::Bytes(bytes)) = field
                && found == tag
            {
                return Ok(Some(bytes));
            }
        }
        Ok(None)
    }

    #[inline(always)]
    fn varint(&mut self) -> Result<u64, ReadError> {
        match self.0.split_first() {
            Some((&byte, rest)) if byte < VARINT_BASE => {
                self.0 = rest;
                Ok(byte.into())
            }
            _ => decode_varint(&mut self.0).map_err(|_| malformed()),
        }
    }
}

/// Appends fields to a message. Like protobuf, it omits a zero or an empty value unless the field is optional.
pub(crate) struct WireWriter(pub(crate) Vec<u8>);

#[expect(clippy::inline_always, reason = "the key of a known tag is a constant, and most fields are absent")]
impl WireWriter {
    /// Writes a field of the type `uint32`, `uint64` or `bool`.
    #[inline(always)]
    pub(crate) fn number(&mut self, tag: u32, number: impl Into<u64>) {
        self.optional_number(tag, Some(number.into()).filter(|number| *number != 0));
    }

    #[inline(always)]
    pub(crate) fn optional_number(&mut self, tag: u32, number: Option<u64>) {
        if let Some(number) = number {
            self.key(tag, WireType::Varint);
            self.varint(number);
        }
    }

    /// Writes the value of an enumeration whose default is 0.
    #[inline(always)]
    pub(crate) fn enumeration(&mut self, tag: u32, value: i32) {
        self.number(tag, i64::from(value).cast_unsigned());
    }

    /// Writes a field of the type `fixed64`.
    #[inline(always)]
    pub(crate) fn fixed(&mut self, tag: u32, number: u64) {
        if number != 0 {
            self.key(tag, WireType::SixtyFourBit);
            self.0.extend_from_slice(&number.to_le_bytes());
        }
    }

    #[inline(always)]
    pub(crate) fn bytes(&mut self, tag: u32, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.begin_bytes(tag, bytes.len());
            self.0.extend_from_slice(bytes);
        }
    }

    #[inline(always)]
    pub(crate) fn optional_text(&mut self, tag: u32, text: Option<&str>) {
        if let Some(text) = text {
            self.begin_bytes(tag, text.len());
            self.0.extend_from_slice(text.as_bytes());
        }
    }

    /// Writes a repeated or an optional message with its derived encoder.
    #[inline(always)]
    pub(crate) fn messages<'m, M: Message + 'm>(&mut self, tag: u32, messages: impl IntoIterator<Item = &'m M>) {
        for message in messages {
            prost::encoding::message::encode(tag, message, &mut self.0);
        }
    }

    /// Begins a field, even an empty one. The caller then writes exactly `len` bytes.
    #[inline(always)]
    pub(crate) fn begin_bytes(&mut self, tag: u32, len: usize) {
        self.key(tag, WireType::LengthDelimited);
        self.varint(len as u64);
    }

    #[inline(always)]
    fn key(&mut self, tag: u32, wire_type: WireType) {
        let key = u64::from(tag) << 3 | wire_type as u64;
        let base = u64::from(VARINT_BASE);
        if (base..base * base).contains(&key) {
            self.0.extend_from_slice(&[key as u8 | VARINT_BASE, (key / base) as u8]);
        } else {
            self.varint(key);
        }
    }

    #[inline(always)]
    fn varint(&mut self, number: u64) {
        if number < VARINT_BASE.into() {
            self.0.push(number as u8);
        } else {
            encode_varint(number, &mut self.0);
        }
    }
}

/// Returns the value of a field of the type `string`.
pub(crate) fn text(bytes: &[u8]) -> Result<&str, ReadError> {
    std::str::from_utf8(bytes).map_err(|_| malformed())
}

#[cold]
fn malformed() -> ReadError {
    ReadError("a field of a stored row does not decode".into())
}
