//! Byte-order marks and UTF-16, which Windows editors and PowerShell write.

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Decodes a text file: UTF-8 with or without a byte-order mark, or UTF-16 with one.
///
/// # Errors
/// Fails for any other encoding.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty())
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes).to_vec()).ok(),
    };
    // UTF-16 without a mark can be valid UTF-8 with NUL characters.
    text.filter(|text| !text.contains('\0')).ok_or_else(|| "its encoding is not UTF-8; save it as UTF-8".to_owned())
}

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
