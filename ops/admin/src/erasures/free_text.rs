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

/// The conditions of a filter that may hold a key.
pub(super) struct FilterTexts {
    pub(super) values: Vec<String>,
    /// The filter with these values replaced. Its other conditions still show what the operator has selected.
    pub(super) redacted: String,
}

impl FilterTexts {
    /// Returns `None` if no condition may hold a key.
    pub(super) fn of(filter: &str) -> Option<Self> {
        if Filter::parse(filter).is_err() {
            // The request was refused, and its conditions cannot be told apart.
            let text = filter.replace("\\\"", "\"").replace("\\\\", "\\");
            let has_condition = FREE_CONDITIONS.iter().chain(&["key"]).any(|name| filter.contains(name));
            return has_condition.then(|| Self { values: vec![text], redacted: KeyPath::ERASED.to_owned() });
        }
        let mut texts = Self { values: Vec::new(), redacted: filter.to_owned() };
        for name in FREE_CONDITIONS {
            let Some(value) = Filter::written_value(filter, name).filter(|value| value != KeyPath::ERASED) else {
                continue;
            };
            texts.values.push(value);
            texts.redacted = Filter::with_value(&texts.redacted, name, KeyPath::ERASED);
        }
        (!texts.values.is_empty()).then_some(texts)
    }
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
