//! Converts the spellings that people use into the value that a setting expects.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use abide_api::input::{duration, unquote};
use toml::Value;

use crate::units::ByteSize;

/// Settings that name a file or folder.
pub(super) const PATHS: &[&str] = &[
    "data",
    "peer.certs",
    "snapshot.to",
    "snapshot.key",
    "deployments.identity",
    "ingress.tls_cert",
    "ingress.tls_key",
    "admin.tls_cert",
    "admin.tls_key",
    "auth.jwt.keys",
    "auth.jwt.ca",
];

const QUOTES: [char; 7] = ['"', '\'', '“', '”', '„', '‘', '’'];

/// Converts `value` to the type of `default`. A value that does not fit is returned unchanged, so deserializing reports
/// it.
pub(super) fn convert(value: Value, default: &Value) -> Value {
    let text = match &value {
        Value::String(text) => text.trim().to_owned(),
        Value::Integer(number) if !default.is_array() => number.to_string(),
        _ => return value,
    };
    let converted = match default {
        Value::Integer(_) => text.replace('_', "").parse().ok().map(Value::Integer),
        Value::Float(_) => text.parse().ok().map(Value::Float),
        Value::Boolean(_) => match text.to_ascii_lowercase().as_str() {
            "true" | "1" | "yes" | "on" => Some(true.into()),
            "false" | "0" | "no" | "off" => Some(false.into()),
            _ => None,
        },
        Value::Array(_) => {
            let items = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(&text);
            Some(items.split(',').map(unquote).filter(|item| !item.is_empty()).collect::<Vec<_>>().into())
        }
        _ if address(default).is_some() => {
            let port = text.to_ascii_lowercase().trim_start_matches("localhost:").parse::<u16>().ok();
            port.map(|port| format!("{}:{port}", Ipv4Addr::LOCALHOST).into())
        }
        _ => None,
    };
    converted.unwrap_or(value)
}

fn address(value: &Value) -> Option<SocketAddr> {
    value.as_str()?.parse().ok()
}

/// Returns whether a setting with this default is a duration or a size.
pub(super) fn has_unit(default: &Value) -> bool {
    default.as_str().is_some_and(|text| duration(text).is_ok() || text.parse::<ByteSize>().is_ok())
}

/// Returns valid values to show in the error for a setting with this default.
pub(super) fn example(default: &Value) -> String {
    match (default, address(default)) {
        (_, Some(local)) => format!("`{local}` for this machine only, or `0.0.0.0:{}` for all networks", local.port()),
        (Value::Boolean(_), _) => "`true` or `false`".to_owned(),
        (Value::Array(_), _) => r#"`["a", "b"]`"#.to_owned(),
        _ => format!("`{default}`"),
    }
}

/// Returns the path that `text` means: without surrounding quotes and white space, and with `~` replaced by `home`.
///
/// Fails if the path has leftovers of file syntax, because the node would silently create another folder.
pub(super) fn path(text: &str, home: Option<&str>) -> Result<String, String> {
    // Released builds took the text literally. A node that has its data there must not start empty after an upgrade.
    if Path::new(text).exists() {
        return Ok(text.to_owned());
    }
    let path = unquote(text);
    let fault = |cause: &str| format!("{cause}; write for example `/var/lib/abide`");
    if path.contains(char::is_control) {
        return Err(fault("has a control character (a backslash in double quotes starts an escape)"));
    }
    if path.contains(" #") {
        return Err(fault("has a comment after the path (if `#` is part of the name, create the folder first)"));
    }
    if path.starts_with(QUOTES) || path.ends_with(QUOTES) {
        return Err(fault("has an unmatched or typographic quote"));
    }
    if path.starts_with(['$', '%']) || path.contains("${") {
        return Err(fault("has a variable that was not expanded"));
    }
    match (path.strip_prefix('~'), home) {
        (None, _) => Ok(path.to_owned()),
        (Some(rest), Some(home)) if rest.is_empty() || rest.starts_with(std::path::is_separator) => {
            Ok(format!("{home}{rest}"))
        }
        (Some(_), Some(_)) => Err(fault("starts with `~`, but only `~/` is expanded")),
        (Some(_), None) => Err(fault("starts with `~`, but HOME is not set")),
    }
}
