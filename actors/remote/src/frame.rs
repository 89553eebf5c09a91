//! Message framing: an eight-byte header with type and length, then the payload (service protocol §2.2).

use abide_model::limits::RESULT_BYTES_MAX;
use abide_model::protocol::{Code, RawMessage};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message;

/// Type, flags and length.
const HEAD: usize = 8;
/// Largest message, in bytes: one value with the names and headers around it.
pub(crate) const MESSAGE_BYTES_MAX: usize = RESULT_BYTES_MAX + (256 << 10);

/// The header flag that requests an acknowledgement once the message is in the journal.
const REQUESTED_ACK: u16 = 0x8000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProtocolFrame {
    pub(crate) message: RawMessage,
    /// Whether the sender requested an acknowledgement.
    pub(crate) wants_ack: bool,
}

/// Returns the payload size of each message in `encoded`, which holds whole messages.
pub(crate) fn sizes(mut encoded: &[u8]) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let ([.., a, b, c, d], rest) = encoded.split_first_chunk::<HEAD>()?;
        let length = u32::from_be_bytes([*a, *b, *c, *d]) as usize;
        encoded = rest.get(length..)?;
        Some(length)
    })
}

/// Returns the payload of the first message in `encoded`, and the messages after it.
pub(crate) fn split_first(encoded: &Bytes) -> Option<(Bytes, Bytes)> {
    let end = HEAD + sizes(encoded).next()?;
    Some((encoded.slice(HEAD..end), encoded.slice(end..)))
}

/// A message that is larger than [`MESSAGE_BYTES_MAX`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the handler sent a message of {bytes} bytes, and the limit for a value is {RESULT_BYTES_MAX}: store large values elsewhere"
)]
pub(crate) struct OversizedMessage {
    code: Code,
    bytes: usize,
}

impl OversizedMessage {
    /// Returns whether the type is a protocol command or a step's result. Other types suggest that the bytes are no
    /// frame at all.
    pub(crate) fn is_journal_entry(self) -> bool {
        self.code == Code::PROPOSE_RUN_COMPLETION
            || (Code::OUTPUT.0..=Code::COMPLETE_AWAKEABLE.0).contains(&self.code.0)
    }
}

pub(crate) fn encode(message: &RawMessage) -> Bytes {
    let mut out = with_head(message.code, message.payload.len());
    out.put_slice(&message.payload);
    out.into()
}

/// As [`encode`], without a copy of the payload, which may hold a whole state.
pub(crate) fn encode_message(code: Code, message: &impl Message) -> Bytes {
    let mut out = with_head(code, message.encoded_len());
    message.encode(&mut out).expect("a vector has no size limit");
    out.into()
}

/// Returns a header, with room for its payload of `length` bytes.
fn with_head(code: Code, length: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEAD + length);
    out.put_u16(code.0);
    out.put_u16(0);
    out.put_u32(u32::try_from(length).expect("journal entries are smaller than 4 GiB"));
    out
}

/// Decodes messages from a byte stream.
#[derive(Debug, Default)]
pub(crate) struct Decoder(BytesMut);

impl Decoder {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    pub(crate) fn next(&mut self) -> Result<Option<ProtocolFrame>, OversizedMessage> {
        let Some(head) = self.0.first_chunk::<HEAD>() else { return Ok(None) };
        let mut head = &head[..];
        let code = head.get_u16();
        let flags = head.get_u16();
        let length = head.get_u32() as usize;
        if length > MESSAGE_BYTES_MAX {
            return Err(OversizedMessage { code: Code(code), bytes: length });
        }
        if self.0.len() < HEAD + length {
            self.0.reserve(HEAD + length - self.0.len());
            return Ok(None);
        }
        self.0.advance(HEAD);
        let message = RawMessage { code: Code(code), payload: self.0.split_to(length).freeze() };
        Ok(Some(ProtocolFrame { message, wants_ack: flags & REQUESTED_ACK != 0 }))
    }

    /// Returns whether the buffer ends within a message.
    pub(crate) fn is_partial(&self) -> bool {
        !self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    /// The specification's encoding of the result `"hi"`, followed by End.
    const WIRE: &[u8] = &[4, 1, 0, 0, 0, 0, 0, 8, 0x72, 6, 0x0a, 4, b'"', b'h', b'i', b'"', 0, 3, 0, 0, 0, 0, 0, 0];

    fn messages() -> [RawMessage; 2] {
        let output = RawMessage { code: Code::OUTPUT, payload: Bytes::from_static(&WIRE[8..16]) };
        [output, RawMessage { code: Code::END, payload: Bytes::new() }]
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(messages().iter().flat_map(encode).collect::<Vec<_>>(), WIRE);
    }

    #[test]
    fn decoder_accepts_any_split() {
        for size in 1..=WIRE.len() {
            let mut decoder = Decoder::default();
            let mut found = Vec::new();
            for piece in WIRE.chunks(size) {
                decoder.push(piece);
                while let Some(frame) = decoder.next().unwrap() {
                    assert!(!frame.wants_ack);
                    found.push(frame.message);
                }
            }
            assert_eq!(found, messages(), "pieces of {size}");
            assert!(!decoder.is_partial());
        }
    }

    /// The result of a step as version 7 sends it.
    #[test]
    fn ack_flag_is_decoded() {
        let mut decoder = Decoder::default();
        decoder.push(&[0, 5, 0x80, 0, 0, 0, 0, 2, 8, 1]);
        let message = RawMessage { code: Code::PROPOSE_RUN_COMPLETION, payload: Bytes::from_static(&[8, 1]) };
        assert_eq!(decoder.next(), Ok(Some(ProtocolFrame { message, wants_ack: true })));
    }

    proptest! {
        /// Any input, however it is split, decodes as a message, is too large, or is incomplete.
        #[test]
        fn arbitrary_bytes_are_decoded_or_buffered(pieces in vec(vec(prop_oneof![3 => Just(0), 1 => any::<u8>()], 0..40), 0..20)) {
            let mut decoder = Decoder::default();
            let mut taken = 0;
            for piece in &pieces {
                decoder.push(piece);
                while let Ok(Some(frame)) = decoder.next() {
                    taken += HEAD + frame.message.payload.len();
                }
            }
            let sent: usize = pieces.iter().map(Vec::len).sum();
            prop_assert_eq!(taken + decoder.0.len(), sent);
        }
    }

    #[test]
    fn oversized_message_is_refused_at_its_header() {
        let mut decoder = Decoder::default();
        decoder.push(&[4, 1, 0, 0, 2, 4, 0, 1]);
        assert_eq!(decoder.next().unwrap_err().bytes, MESSAGE_BYTES_MAX + 1);
    }
}
