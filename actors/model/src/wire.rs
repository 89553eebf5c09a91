//! Reads single fields of a protobuf message.
//!
//! Decoding a message allocates its strings and visits all its fields. A rule that runs for every invocation and needs
//! only one or two fields reads them here instead. The structs with prost's attributes remain the definition of every
//! format, so each user of this module has a test that compares it with prost.

use prost::encoding::{WireType, decode_varint};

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

/// Returns the value of a field of the type `string`.
pub(crate) fn text(bytes: &[u8]) -> Result<&str, ReadError> {
    std::str::from_utf8(bytes).map_err(|_| malformed())
}

#[cold]
fn malformed() -> ReadError {
    ReadError("a field of a stored row does not decode".into())
}
