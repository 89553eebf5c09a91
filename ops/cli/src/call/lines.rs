//! Reads text line by line, in the encodings of [`text::decode`].

use std::io::{self, BufRead, BufReader, Cursor, Read};

use abide_model::limits::BODY_BYTES_MAX;
use abide_model::text::{self, EncodingError};

/// Longest line, in bytes. UTF-16 needs twice the bytes of a request.
const LINE_BYTES_MAX: usize = 2 * BODY_BYTES_MAX;
const GZIP_ADVICE: &str = "it is compressed with gzip: unpack it, or pipe it from `zcat` into `--lines -`";

pub(super) struct InputLine {
    /// The number that an editor shows, from 1.
    pub(super) number: u64,
    pub(super) text: Result<String, EncodingError>,
}

impl InputLine {
    pub(super) fn blank(number: u64) -> Self {
        Self { number, text: Ok(String::new()) }
    }

    pub(super) fn is_blank(&self) -> bool {
        self.text.as_deref() == Ok("")
    }
}

pub(super) struct LineReader {
    source: Box<dyn BufRead>,
    /// The byte-order mark of UTF-16, or empty.
    mark: Vec<u8>,
    line_feed: &'static [u8],
    lines_read: u64,
    /// A line that was read ahead. The lines before it are blank.
    peeked: Option<InputLine>,
    /// Whether the lines are the elements of an array.
    pub(super) is_array: bool,
}

impl LineReader {
    pub(super) fn new(mut source: impl Read + 'static) -> io::Result<Self> {
        let mut start = Vec::new();
        source.by_ref().take(2).read_to_end(&mut start)?;
        let line_feed: &[u8] = match start[..] {
            [0x1f, 0x8b] => return Err(io::Error::other(GZIP_ADVICE)),
            [0xff, 0xfe] => b"\n\0",
            [0xfe, 0xff] => b"\0\n",
            _ => b"\n",
        };
        let mark = if line_feed.len() > 1 { std::mem::take(&mut start) } else { Vec::new() };
        Ok(Self {
            source: Box::new(BufReader::new(Cursor::new(start).chain(source))),
            mark,
            line_feed,
            lines_read: 0,
            peeked: None,
            is_array: false,
        })
    }

    /// Returns the next line that is not blank, without consuming any line.
    pub(super) fn peek(&mut self) -> io::Result<Option<&InputLine>> {
        let lines_read = self.lines_read;
        while self.peeked.is_none()
            && let Some(line) = self.read()?
        {
            if !line.is_blank() || self.source.fill_buf()?.is_empty() {
                self.peeked = Some(line);
            }
        }
        self.lines_read = lines_read;
        Ok(self.peeked.as_ref())
    }

    /// Returns the next line without the white space around it, or `None` at the end.
    pub(super) fn read(&mut self) -> io::Result<Option<InputLine>> {
        let number = self.lines_read + 1;
        if self.peeked.is_some() {
            self.lines_read = number;
            return Ok(Some(self.peeked.take_if(|line| line.number == number).unwrap_or(InputLine::blank(number))));
        }
        let unit = self.line_feed.len();
        let mut bytes = self.mark.clone();
        let mut source = self.source.by_ref().take(LINE_BYTES_MAX as u64);
        // In UTF-16, the bytes of a line feed also occur inside other characters.
        while source.read_until(self.line_feed[unit - 1], &mut bytes)? > 0 {
            if bytes.len().is_multiple_of(unit) && bytes.ends_with(self.line_feed) {
                break;
            }
        }
        if source.limit() == 0 {
            let text = format!("line {number} is longer than {LINE_BYTES_MAX} bytes; `jq -c '.[]'` splits an array");
            return Err(io::Error::other(text));
        }
        if bytes.len() == self.mark.len() {
            return Ok(None);
        }
        self.lines_read = number;
        // Joined files have a mark before each part.
        let text = text::decode(&bytes).map(|text| text::without_bom(&text).trim().to_owned());
        Ok(Some(InputLine { number, text }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_yields_the_same_lines() {
        let text = "\u{feff}\u{100}\u{a05}\u{100}😀\r\n \r\n\u{feff}2";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
        for bytes in [text.into(), text[3..].into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            let mut reader = LineReader::new(Cursor::new(bytes)).unwrap();
            let lines: Vec<_> = std::iter::from_fn(|| reader.read().unwrap()).map(|line| line.text.unwrap()).collect();
            assert_eq!(lines, ["\u{100}\u{a05}\u{100}😀", "", "2"]);
        }
    }
}
