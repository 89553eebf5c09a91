//! Byte-order marks and UTF-16, which Windows editors and PowerShell write.

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Returns a JSON request body without its byte-order mark.
///
/// # Errors
/// Fails unless the body is UTF-8, which JSON requires.
pub fn json_body(bytes: &[u8]) -> Result<&[u8], &'static str> {
    match bytes {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err("the body starts with a UTF-16 byte-order mark; send it as UTF-8"),
        [0, _, ..] | [_, 0, ..] => Err("the body looks like UTF-16; send it as UTF-8"),
        _ if std::str::from_utf8(bytes).is_err() => Err("the encoding of the body is not UTF-8; send it as UTF-8"),
        _ => Ok(bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes)),
    }
}
