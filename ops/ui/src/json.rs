//! Reformats JSON as text, so that large numbers and the order of keys survive an edit.

use serde_json::value::RawValue;

use crate::api::ApiError;

/// The deepest indentation, in levels. It keeps the output linear in the input.
const INDENT_MAX: usize = 16;

/// Parses the text of a form field. Returns `None` if it is blank.
pub(crate) fn parse(text: &str) -> Result<Option<Box<RawValue>>, ApiError> {
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() {
        return Ok(None);
    }
    let value = serde_json::from_str::<&RawValue>(text).and_then(|_| RawValue::from_string(compact(text)));
    value
        .map(Some)
        .map_err(|error| ApiError::invalid(format!("This is not JSON: {error}. Strings need quotes: \"yes\"")))
}

pub(crate) struct JsonCharacter {
    pub(crate) char: char,
    pub(crate) offset: usize,
    /// Whether it is inside a string.
    pub(crate) is_quoted: bool,
}

pub(crate) fn characters(json: &str) -> impl Iterator<Item = JsonCharacter> {
    let mut is_quoted = false;
    let mut escaped = false;
    json.char_indices().map(move |(offset, char)| {
        is_quoted ^= char == '"' && !escaped;
        escaped = is_quoted && char == '\\' && !escaped;
        JsonCharacter { char, offset, is_quoted }
    })
}

/// Skips the white space between the tokens of valid JSON.
fn significant(json: &str) -> impl Iterator<Item = JsonCharacter> {
    characters(json).filter(|it| it.is_quoted || !it.char.is_whitespace())
}

pub(crate) fn compact(json: &str) -> String {
    significant(json).map(|it| it.char).collect()
}

/// Indents JSON. Other text stays as it is.
pub(crate) fn pretty(text: &str) -> String {
    if serde_json::from_str::<&RawValue>(text).is_err() {
        return text.to_owned();
    }
    let mut out = String::new();
    let mut depth = 0;
    let mut line_ended = false;
    for JsonCharacter { char, is_quoted, .. } in significant(text) {
        let opens = !is_quoted && matches!(char, '[' | '{');
        let closes = !is_quoted && matches!(char, ']' | '}');
        depth -= usize::from(closes);
        // An empty list or object stays on one line.
        if line_ended != closes {
            out.push('\n');
            out.push_str(&"  ".repeat(depth.min(INDENT_MAX)));
        }
        out.push(char);
        if !is_quoted && char == ':' {
            out.push(' ');
        }
        depth += usize::from(opens);
        line_ended = opens || (!is_quoted && char == ',');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_without_changes_keeps_the_bytes() {
        let stored = r#"{"z":[],"a":[123456789012345678901234567890,1.10,"x, \"{ \\"]}"#;
        let shown = pretty(stored);
        assert!(shown.starts_with("{\n  \"z\": [],\n  \"a\": [\n    1234"), "{shown}");
        let typed = format!("\u{feff}{}\r\n", shown.replace('\n', "\r\n"));
        assert_eq!(parse(&typed).unwrap().unwrap().get(), stored);
        assert!(parse("1 2").is_err());
    }
}
