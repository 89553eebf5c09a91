//! Decodes text that people save in files and environment variables. Every reader of such text uses this module.

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";
const QUOTES: [char; 2] = ['"', '\''];

/// A file is neither UTF-8 nor UTF-16 with a byte-order mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("its encoding is not UTF-8; save it as UTF-8")]
pub struct EncodingError;

impl From<EncodingError> for std::io::Error {
    fn from(error: EncodingError) -> Self {
        Self::new(std::io::ErrorKind::InvalidData, error)
    }
}

/// Decodes a text file: UTF-8 with or without a byte-order mark, or UTF-16 with one, as Windows editors and PowerShell
/// write it.
///
/// # Errors
/// Fails for any other encoding.
pub fn decode(bytes: &[u8]) -> Result<String, EncodingError> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(strip_utf8_bom(bytes).to_vec()).ok(),
    };
    // UTF-16 without a mark can be valid UTF-8 with NUL characters.
    text.filter(|text| !text.contains('\0')).ok_or(EncodingError)
}

/// Removes one leading UTF-8 byte-order mark without copying, for a parser that checks the encoding itself.
#[must_use]
pub fn strip_utf8_bom(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes)
}

/// Decodes a PEM file. A bundle that was joined from several files can have a byte-order mark before each part.
///
/// # Errors
/// Fails like [`decode`].
pub fn decode_pem(bytes: &[u8]) -> Result<String, EncodingError> {
    Ok(decode(bytes)?.replace('\u{feff}', ""))
}

/// Removes the byte-order marks at the start of text that was pasted or read from a file.
#[must_use]
pub fn without_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

/// Removes surrounding white space and one pair of quotes.
#[must_use]
pub fn unquote(value: &str) -> &str {
    let value = value.trim();
    let inner = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote).filter(|inner| !inner.contains(quote));
    QUOTES.into_iter().find_map(inner).unwrap_or(value)
}

/// Removes a trailing comment, which starts at a `#` that stands alone after white space, outside of a quoted value.
///
/// A `#` before other text belongs to the value, as in `rack #1`.
#[must_use]
pub fn without_comment(value: &str) -> &str {
    let start = value.trim_start();
    let after_quotes = QUOTES.into_iter().find_map(|quote| Some(start.strip_prefix(quote)?.split_once(quote)?.1));
    let searched = value.len() - after_quotes.unwrap_or(value).len();
    let mut marks = value.match_indices('#').map(|(index, _)| index);
    let stands_alone = |index: usize| {
        value[..index].ends_with(char::is_whitespace)
            && value[index + 1..].chars().next().is_none_or(char::is_whitespace)
    };
    let comment = marks.find(|index| *index >= searched && stands_alone(*index));
    comment.map_or(value, |index| &value[..index])
}

/// Returns the meaning of an environment variable's value, or `None` if it is empty.
///
/// `docker run --env-file` and similar tools pass on the quotes, the comment and the `\r` of a line as part of the
/// value.
#[must_use]
pub fn variable(value: &str) -> Option<String> {
    Some(unquote(without_comment(value)).to_owned()).filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_loses_quotes_comments_and_line_ends() {
        for (value, meant) in [
            ("ä # b # c\r", Some("ä")),
            (" \"a # b\" # \"c\"", Some("a # b")),
            ("ada's # note", Some("ada's")),
            ("\"open # note", Some("\"open")),
            ("#1", Some("#1")),
            ("a#b", Some("a#b")),
            ("rack #1 # note", Some("rack #1")),
            ("a #", Some("a")),
            (" # unset", None),
            ("''\r", None),
        ] {
            assert_eq!(variable(value).as_deref(), meant, "{value}");
        }
    }

    #[test]
    fn joined_pem_files_lose_every_mark() {
        assert_eq!(decode_pem("\u{feff}a\n\u{feff}b\n".as_bytes()).as_deref(), Ok("a\nb\n"));
        assert_eq!(decode_pem(b"a\0b\0"), Err(EncodingError));
    }
}
