//! Converts a JSON array into one line for each element.

use std::fmt;
use std::io::{self, BufReader, BufWriter, Cursor, Read, Seek as _, Write};

use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::CallArgs;
use super::lines::LineReader;
use crate::output;

/// Returns the elements if the input is one array, and otherwise its lines.
///
/// It reads the whole array first, so that no part of a broken document runs as a call.
pub(super) fn unpack(mut reader: LineReader, args: &CallArgs) -> io::Result<LineReader> {
    let needs_objects = args.key_field.is_some() || args.target.is_none();
    let first = reader.peek()?.and_then(|line| line.text.as_deref().ok());
    let Some(first) = first.filter(|first| first.starts_with('[')) else { return Ok(reader) };
    // A whole array on one line can be the argument of one call.
    if !needs_objects && serde_json::from_str::<IgnoredAny>(first).is_ok() {
        return Ok(reader);
    }
    let mut spool = BufWriter::new(tempfile::tempfile()?);
    let text = DecodedInput { reader, line: Cursor::default() };
    let mut parser = serde_json::Deserializer::from_reader(BufReader::new(text));
    let parsed = parser.deserialize_seq(ElementWriter { out: &mut spool, needs_objects }).and_then(|()| parser.end());
    parsed.map_err(|error| io::Error::other(format!("nothing of the JSON array was sent: {error}")))?;
    spool.rewind()?;
    let mut elements = LineReader::new(spool.into_inner()?)?;
    elements.is_array = true;
    Ok(elements)
}

/// The input as UTF-8.
struct DecodedInput {
    reader: LineReader,
    line: Cursor<String>,
}

impl Read for DecodedInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.line.position() == self.line.get_ref().len() as u64
            && let Some(line) = self.reader.read()?
        {
            self.line = Cursor::new(line.text? + "\n");
        }
        self.line.read(buffer)
    }
}

struct ElementWriter<W> {
    out: W,
    /// Null is then no call, and stands for an empty line.
    needs_objects: bool,
}

impl<'de, W: Write> Visitor<'de> for ElementWriter<W> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element::<Box<RawValue>>()? {
            let json = if self.needs_objects && element.get() == "null" { "" } else { element.get() };
            writeln!(self.out, "{}", output::lay_out(json, false)).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}
