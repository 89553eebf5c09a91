//! Reads and replaces single conditions of an invocation filter.

use abide_api::{Status, filter_value, filter_words};

fn value_in<'a>(condition: &'a str, name: &str) -> Option<&'a str> {
    condition.strip_prefix(name)?.strip_prefix('=')
}

/// Returns the value of a condition as it is written, or an empty string.
pub(crate) fn get<'a>(filter: &'a str, name: &str) -> &'a str {
    filter_words(filter).into_iter().find_map(|condition| value_in(condition, name)).unwrap_or_default()
}

pub(crate) fn without(filter: &str, names: &[&str]) -> String {
    let mut conditions = filter_words(filter);
    conditions.retain(|condition| names.iter().all(|name| value_in(condition, name).is_none()));
    conditions.join(" ")
}

/// Replaces a condition. An empty value removes it.
pub(crate) fn with(filter: &str, name: &str, value: &str) -> String {
    let rest = without(filter, &[name]);
    if value.is_empty() { rest } else { format!("{rest} {name}={}", filter_value(value)).trim_start().to_owned() }
}

pub(crate) fn with_statuses(filter: &str, statuses: &[Status]) -> String {
    with(filter, "status", &statuses.iter().map(|status| status.word()).collect::<Vec<_>>().join(","))
}

/// Selects a handler, or the whole service if `handler` is empty.
pub(crate) fn handler(service: &str, handler: &str) -> String {
    with(&with("", "service", service), "handler", handler)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn condition_inside_quotes_is_not_replaced() {
        let filter = r#"error="bad status=5" status=paused"#;
        assert_eq!(get(filter, "status"), "paused");
        assert_eq!(with(filter, "status", "failed"), r#"error="bad status=5" status=failed"#);
    }
}
