//! The URL parameters of a query of an index. The ingress and the admin API take the same ones.

use std::ops::{Bound, Range};

use abide_model::index::{IndexDefinition, IndexQuery, ValueKind, standard_time, unix_millis};
use abide_model::limits::INDEX_HITS_MAX;
use percent_encoding::percent_decode_str;

use super::{TimeError, time};

const PARAMETERS: [&str; 11] = ["eq", "gt", "gte", "lt", "lte", "order", "limit", "after", "until", "scope", "fields"];
/// Characters of a refused name or value that its error repeats. A parameter without a name may be a token.
const SHOWN_CHARS: usize = 20;
/// The values of hits from April 1970 to 2001. As seconds, they would be after the year 2285.
const EARLY_MILLIS: Range<i64> = 10_000_000_000..1_000_000_000_000;

/// The reason why a query string is not a query of an index.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum IndexParameterError {
    #[error("unknown parameter `{0}`; a query takes `{known}`", known = PARAMETERS.join("`, `"))]
    Unknown(String),
    #[error("`{0}` has no value; write `{0}=VALUE`")]
    NoValue(&'static str),
    #[error("the value of `{0}` is not UTF-8 once percent-decoded")]
    Encoding(&'static str),
    #[error("`{0}` is given twice; only `eq` may repeat")]
    Repeated(&'static str),
    #[error("`{0}` and `{0}e` exclude each other")]
    TwoBounds(&'static str),
    #[error("a count takes no `{0}`")]
    OnlyForPages(&'static str),
    #[error("`order` is `asc` or `desc`, not `{0}`")]
    Order(String),
    #[error("`limit` is a number from 1 to {INDEX_HITS_MAX}, not `{0}`")]
    Limit(String),
    #[error("the field `{field}` takes a time: {reason}")]
    Time { field: String, reason: TimeError },
}

/// Adds the `parameters` of a URL to a new `query`, which names the index and says whether it counts.
///
/// # Errors
/// [`IndexParameterError`] names the parameter. A count refuses `order`, `limit` and cursors, because it would ignore
/// them. The values of fields are checked later, against the index.
pub fn index_query(mut query: IndexQuery, parameters: &str) -> Result<IndexQuery, IndexParameterError> {
    let mut seen = Vec::new();
    for pair in parameters.split('&').filter(|pair| !pair.is_empty()) {
        let given = pair.split_once('=').map_or(pair, |(name, _)| name);
        let known = PARAMETERS.into_iter().find(|name| *name == given);
        let name = known.ok_or_else(|| IndexParameterError::Unknown(shown(given)))?;
        if name != "eq" && seen.contains(&name) {
            return Err(IndexParameterError::Repeated(name));
        }
        seen.push(name);
        let encoded = pair[name.len()..].strip_prefix('=').ok_or(IndexParameterError::NoValue(name))?;
        let value = decode(encoded).ok_or(IndexParameterError::Encoding(name))?;
        apply(&mut query, name, value)?;
    }
    Ok(query)
}

fn apply(query: &mut IndexQuery, name: &'static str, value: String) -> Result<(), IndexParameterError> {
    match name {
        "gt" | "gte" if query.from != Bound::Unbounded => return Err(IndexParameterError::TwoBounds("gt")),
        "lt" | "lte" if query.to != Bound::Unbounded => return Err(IndexParameterError::TwoBounds("lt")),
        "order" | "limit" | "after" | "until" if query.is_count => return Err(IndexParameterError::OnlyForPages(name)),
        "order" if value != "asc" && value != "desc" => return Err(IndexParameterError::Order(shown(&value))),
        "eq" => query.equal.push(value),
        "gt" => query.from = Bound::Excluded(value),
        "gte" => query.from = Bound::Included(value),
        "lt" => query.to = Bound::Excluded(value),
        "lte" => query.to = Bound::Included(value),
        "order" => query.is_descending = value == "desc",
        "limit" => query.limit = Some(value.parse().map_err(|_| IndexParameterError::Limit(shown(&value)))?),
        "after" => query.after = Some(value),
        "until" => query.until = Some(value),
        "fields" => query.fields = Some(value),
        "scope" => query.scope = Some(value),
        _ => return Err(IndexParameterError::Unknown(name.to_owned())),
    }
    Ok(())
}

/// Converts times into the stored form of their fields. They may have any format of [`standard_time`] or [`time()`].
///
/// # Errors
/// [`IndexParameterError::Time`] for a value that is no time, or whose unit is unclear.
pub fn resolve_times(query: &mut IndexQuery, definition: &IndexDefinition) -> Result<(), IndexParameterError> {
    // A typed client sends milliseconds, whatever their number of digits.
    let is_typed = query.is_typed || query.fields.is_some();
    let bounded = definition.fields.get(query.equal.len());
    let bounds = [&mut query.from, &mut query.to].into_iter().filter_map(|bound| match bound {
        Bound::Included(value) | Bound::Excluded(value) => Some((bounded?, value)),
        Bound::Unbounded => None,
    });
    for (field, value) in definition.fields.iter().zip(&mut query.equal).chain(bounds) {
        let is_millis = |number: &i64| match field.kind() {
            ValueKind::Time if query.is_typed => true,
            ValueKind::Time | ValueKind::Millis => !is_typed && EARLY_MILLIS.contains(number),
            _ => false,
        };
        if let Some(Ok(time)) = value.parse().ok().filter(is_millis).map(jiff::Timestamp::from_millisecond) {
            *value = time.to_string();
        }
        let is_stored = is_typed && value.parse::<serde_json::Number>().is_ok();
        if !matches!(field.kind(), ValueKind::Time | ValueKind::Millis) || is_stored || value.trim_ascii() == "null" {
            continue;
        }
        let text: String = serde_json::from_str(value).unwrap_or_else(|_| value.clone());
        let standard = standard_time(&text).map_or_else(|| time(&text).map(|time| time.to_string()), Ok);
        let standard = standard.map_err(|reason| IndexParameterError::Time { field: field.name.clone(), reason })?;
        *value = match unix_millis(&standard) {
            Some(millis) if field.kind() == ValueKind::Millis => millis.to_string(),
            _ => serde_json::Value::from(standard).to_string(),
        };
    }
    Ok(())
}

/// Returns `None` for invalid UTF-8, because a replacement character would select other objects.
fn decode(encoded: &str) -> Option<String> {
    String::from_utf8(percent_decode_str(&encoded.replace('+', " ")).collect()).ok()
}

fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(parameters: &str) -> Result<IndexQuery, IndexParameterError> {
        index_query(IndexQuery::new("Order", "by_status"), parameters)
    }

    #[test]
    fn index_query_with_every_parameter_keeps_the_order_of_values() {
        let query =
            parse("eq=%22a%26b%22&gt=1&eq=&eq=%C3%A9+%2B=%00&lte=2&&order=desc&limit=3&after=c&scope=s").unwrap();
        let mut expected = parse("order=asc").unwrap();
        assert_eq!(expected, IndexQuery::new("Order", "by_status"));
        expected.equal = vec![r#""a&b""#.into(), String::new(), "é +=\0".into()];
        expected.from = Bound::Excluded("1".into());
        expected.to = Bound::Included("2".into());
        expected.is_descending = true;
        expected.limit = Some(3);
        expected.after = Some("c".into());
        expected.scope = Some("s".into());
        assert_eq!(query, expected);

        let query = parse("gte=1&lt=2").unwrap();
        assert_eq!([query.from, query.to], [Bound::Included("1".into()), Bound::Excluded("2".into())]);
    }

    #[test]
    fn index_query_with_a_bad_parameter_names_it() {
        for (parameters, cause) in [
            ("status=Open", "unknown parameter `status`; a query takes `eq`, `gt`"),
            ("eq", "`eq` has no value"),
            ("eq=%ff", "`eq` is not UTF-8"),
            ("limit=1&limit=2", "`limit` is given twice"),
            ("gte=1&gt=2", "`gt` and `gte` exclude"),
            ("lt=1&lte=2", "`lt` and `lte` exclude"),
            ("order=down", "not `down`"),
            ("limit=-1", "1 to 1000, not `-1`"),
            ("limit=99999999999", "1 to 1000"),
        ] {
            let error = parse(parameters).unwrap_err().to_string();
            assert!(error.contains(cause), "{parameters}: {error}");
        }
    }

    #[test]
    fn index_query_for_a_count_refuses_paging() {
        let mut count = IndexQuery::new("Order", "by_status");
        count.is_count = true;
        assert!(index_query(count.clone(), "eq=1&gt=2&scope=s").unwrap().is_count);
        for name in ["order", "limit", "after", "until"] {
            assert_eq!(index_query(count.clone(), &format!("{name}=1")), Err(IndexParameterError::OnlyForPages(name)));
        }
    }
}
