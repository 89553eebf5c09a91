//! The URL of a query.

use std::ops::Bound;

use abide_model::index::IndexQuery;

use super::segment;

pub(super) fn url(base: &str, query: &IndexQuery) -> String {
    let suffix = if query.is_count { "/count" } else { "" };
    let mut url = format!("{base}/restate/index/{}/{}{suffix}", segment(&query.service), segment(&query.index));
    let mut separator = '?';
    let mut add = |name: &str, value: &str| {
        url.push(std::mem::replace(&mut separator, '&'));
        url.extend([name, "=", segment(value).as_str()]);
    };
    for value in &query.equal {
        add("eq", value);
    }
    for (bound, included, excluded) in [(&query.from, "gte", "gt"), (&query.to, "lte", "lt")] {
        match bound {
            Bound::Included(value) => add(included, value),
            Bound::Excluded(value) => add(excluded, value),
            Bound::Unbounded => {}
        }
    }
    if query.is_descending {
        add("order", "desc");
    }
    let limit = query.limit.map(|limit| limit.to_string());
    for (name, value) in [
        ("limit", &limit),
        ("after", &query.after),
        ("until", &query.until),
        ("scope", &query.scope),
        ("fields", &query.fields),
    ] {
        if let Some(value) = value {
            add(name, value);
        }
    }
    url
}
