//! Escapes text for text logs, so that a caller's input can neither forge a line nor control a terminal.

use std::fmt;

use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};

pub(super) fn needs_escape(character: char) -> bool {
    let is_layout = matches!(character, '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    character.is_control() || is_layout
}

/// Displays a text on one line, with escapes for control characters and direction marks.
pub(super) struct Escaped<'a>(pub(super) &'a str);

impl fmt::Display for Escaped<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|character| match needs_escape(character) {
            true => write!(formatter, "{}", character.escape_default()),
            false => write!(formatter, "{character}"),
        })
    }
}

/// Formats the message and the fields of an event as usual, but [`Escaped`].
pub(super) struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'writer>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        write!(writer, "{}", Escaped(&text))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;

    use super::*;

    #[test]
    fn event_with_control_characters_stays_on_one_line() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_ansi(false).fmt_fields(EscapedFields);
        let text = "ä\r\nERROR\u{202e}";
        tracing::subscriber::with_default(subscriber.with_writer(File::create(&log).unwrap()).finish(), || {
            tracing::warn!(%text, "got {text}");
        });
        let line = std::fs::read_to_string(&log).unwrap();
        assert!(line.ends_with("got ä\\r\\nERROR\\u{202e} text=ä\\r\\nERROR\\u{202e}\n"), "{line}");
    }
}
