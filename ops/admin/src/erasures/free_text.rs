//! Finds the texts of an audit entry that may contain a key of any service, such as the tenant of a limit.

use abide_access::KeyPath;
use abide_inspect::Filter;

/// The query parameters of changes whose values are switches, numbers, times or versions. Any other one may hold a key.
const PLAIN_PARAMETERS: &[&str] =
    &["at", "create_only", "decision", "delay", "deployment", "force", "from", "limit", "mode", "version", "wait"];
/// The conditions of a filter that may hold a key, apart from `key` itself.
const FREE_CONDITIONS: &[&str] = &["caller-name", "error", "idempotency-key", "key-prefix", "search", "target"];

/// Splits `path` before the value of its first parameter that may hold a key.
///
/// The value extends to the end, because an entry stores it decoded, so it may contain `&`.
pub(super) fn split_query(path: &str) -> Option<(&str, &str)> {
    let (_, mut query) = path.split_once('?')?;
    loop {
        let (name, rest) = query.split_once('=')?;
        if !PLAIN_PARAMETERS.contains(&name) {
            let is_replaced = rest == KeyPath::ERASED || rest == KeyPath::REPEATED;
            return (!is_replaced).then(|| path.split_at(path.len() - rest.len()));
        }
        (_, query) = rest.split_once('&')?;
    }
}

/// Returns `filter` without its escapes, if it has a condition that may hold a key.
pub(super) fn of_filter(filter: &str) -> Option<String> {
    let has_condition = |name: &&str| Filter::with_value(filter, name, "") != filter;
    FREE_CONDITIONS.iter().any(has_condition).then(|| filter.replace("\\\"", "\"").replace("\\\\", "\\"))
}

/// Returns the parts of `text` that have no letter or digit directly before or after them. An erasure finds its key in
/// the tenants of limits by the same rule.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    let positions = move || text.char_indices().map(|(position, _)| position).chain([text.len()]);
    let starts = positions().filter(|start| !text[..*start].ends_with(char::is_alphanumeric));
    starts.flat_map(move |start| {
        let ends = positions().filter(move |end| *end > start && !text[*end..].starts_with(char::is_alphanumeric));
        ends.map(move |end| &text[start..end])
    })
}
