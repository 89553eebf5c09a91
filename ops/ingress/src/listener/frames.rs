//! Finds the boundaries of the WebSocket frames that a program sends (RFC 6455, section 5.2).

/// Size of the longest frame header: two fixed bytes, a 64-bit length and a mask.
const HEADER_BYTES_MAX: usize = 14;
const CLOSE_OPCODE: u8 = 0x8;

/// A position in a sequence of frames.
#[derive(Default)]
pub(super) struct FrameCursor {
    header: [u8; HEADER_BYTES_MAX],
    /// The bytes of an incomplete header.
    header_bytes: usize,
    /// The bytes that the current payload still lacks.
    payload_bytes: u64,
    has_close: bool,
}

impl FrameCursor {
    pub(super) fn is_at_boundary(&self) -> bool {
        self.header_bytes == 0 && self.payload_bytes == 0
    }

    /// Returns whether a Close frame has begun.
    pub(super) fn has_close(&self) -> bool {
        self.has_close
    }

    pub(super) fn advance(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            bytes = &bytes[self.advance_to_boundary(bytes)..];
        }
    }

    /// Advances over `bytes` until a frame ends, and returns the number of bytes passed.
    pub(super) fn advance_to_boundary(&mut self, bytes: &[u8]) -> usize {
        let mut passed = 0;
        while passed < bytes.len() {
            if self.payload_bytes == 0 {
                self.read_header(bytes[passed]);
                passed += 1;
            } else {
                let count = usize::try_from(self.payload_bytes).unwrap_or(usize::MAX).min(bytes.len() - passed);
                self.payload_bytes -= count as u64;
                passed += count;
            }
            if self.is_at_boundary() {
                break;
            }
        }
        passed
    }

    fn read_header(&mut self, byte: u8) {
        self.header[self.header_bytes] = byte;
        self.header_bytes += 1;
        let [first, second, rest @ ..] = &self.header[..self.header_bytes] else { return };
        let short_length = second & 0x7f;
        let length_bytes = match short_length {
            126 => 2,
            127 => 8,
            _ => 0,
        };
        let mask_bytes = if second & 0x80 == 0 { 0 } else { 4 };
        if rest.len() < length_bytes + mask_bytes {
            return;
        }
        self.payload_bytes = match length_bytes {
            0 => short_length.into(),
            _ => rest[..length_bytes].iter().fold(0, |length, byte| (length << 8) | u64::from(*byte)),
        };
        self.has_close |= first & 0x0f == CLOSE_OPCODE;
        self.header_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_split_anywhere_ends_at_its_last_byte() {
        let headers: [(&[u8], usize); 5] = [
            (&[0x89, 0], 0),
            (&[0x81, 125], 125),
            (&[0x02, 126, 1, 2], 258),
            (&[0x80, 127, 0, 0, 0, 0, 0, 1, 0, 3], 65_539),
            (&[0x82, 0x80 | 127, 0, 0, 0, 0, 0, 0, 0, 2, 9, 9, 9, 9], 2),
        ];
        let mut cursor = FrameCursor::default();
        for (header, payload_bytes) in headers {
            // The payload looks like the start of a Close frame.
            let frame = [header, &vec![0x88; payload_bytes]].concat();
            let with_next = [&frame[..], &[0x81, 0]].concat();
            for split in 1..frame.len().min(20) {
                cursor.advance(&frame[..split]);
                assert!(!cursor.is_at_boundary());
                assert_eq!(cursor.advance_to_boundary(&with_next[split..]), frame.len() - split);
                assert!(cursor.is_at_boundary() && !cursor.has_close());
            }
        }
        cursor.advance(&[0x81, 1, b'a', 0x88, 0]);
        assert!(cursor.is_at_boundary() && cursor.has_close());
    }
}
