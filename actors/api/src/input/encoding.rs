//! Byte-order marks and UTF-16, which Windows editors and PowerShell write.

use abide_model::text::without_bom;

/// Returns a JSON request body without its byte-order mark.
///
/// # Errors
/// Fails unless the body is UTF-8, which JSON requires.
pub fn json_body(bytes: &[u8]) -> Result<&[u8], &'static str> {
    match bytes {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err("the body starts with a UTF-16 byte-order mark; send it as UTF-8"),
        [0, _, ..] | [_, 0, ..] => Err("the body looks like UTF-16; send it as UTF-8"),
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => Ok(without_bom(text).as_bytes()),
            Err(_) => Err("the encoding of the body is not UTF-8; send it as UTF-8"),
        },
    }
}
