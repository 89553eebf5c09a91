//! Page URLs. A URL holds the whole view state, so users can share it.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::api::escaped;

/// A page and its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PageAddress {
    /// Problems and current activity.
    Now,
    /// Invocations that match a filter.
    Invocations {
        filter: String,
        after: Option<String>,
    },
    Invocation {
        id: String,
    },
    /// An order for many invocations.
    Job {
        number: u64,
    },
    /// Keys with state.
    Objects {
        service: Option<String>,
        prefix: String,
        after: Option<String>,
    },
    /// The state of one key.
    Object {
        service: String,
        key: String,
    },
    /// Schedules and scheduled invocations.
    Schedules,
    Services,
    Service {
        name: String,
    },
    /// Nodes and partitions.
    Cluster,
}

impl PageAddress {
    /// Parses a page URL. Returns `None` for an unknown page.
    pub(crate) fn read(path: &str, query: &str) -> Option<Self> {
        let path = path.strip_prefix("/ui")?;
        let segments: Vec<String> = path.split('/').filter(|segment| !segment.is_empty()).map(decoded).collect();
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let query = |name: &str| parameter(query, name).filter(|value| !value.is_empty());
        Some(match segments.as_slice() {
            [] => Self::Now,
            ["invocations"] => Self::Invocations { filter: query("filter").unwrap_or_default(), after: query("after") },
            ["invocations", id] => Self::Invocation { id: (*id).to_owned() },
            ["jobs", number] => Self::Job { number: number.parse().ok()? },
            ["objects"] => Self::Objects {
                service: query("service"),
                prefix: query("prefix").unwrap_or_default(),
                after: query("after"),
            },
            ["objects", service, key] => Self::Object { service: (*service).to_owned(), key: (*key).to_owned() },
            ["schedules"] => Self::Schedules,
            ["services"] => Self::Services,
            ["services", name] => Self::Service { name: (*name).to_owned() },
            ["cluster"] => Self::Cluster,
            _ => return None,
        })
    }

    pub(crate) fn address(&self) -> String {
        match self {
            Self::Now => "/ui".to_owned(),
            Self::Invocations { filter, after } => {
                with("/ui/invocations", &[("filter", Some(filter)), ("after", after.as_ref())])
            }
            Self::Invocation { id } => format!("/ui/invocations/{}", escaped(id)),
            Self::Job { number } => format!("/ui/jobs/{number}"),
            Self::Objects { service, prefix, after } => {
                let query = [("service", service.as_ref()), ("prefix", Some(prefix)), ("after", after.as_ref())];
                with("/ui/objects", &query)
            }
            Self::Object { service, key } => format!("/ui/objects/{}/{}", escaped(service), escaped(key)),
            Self::Schedules => "/ui/schedules".to_owned(),
            Self::Services => "/ui/services".to_owned(),
            Self::Service { name } => format!("/ui/services/{}", escaped(name)),
            Self::Cluster => "/ui/cluster".to_owned(),
        }
    }

    pub(crate) fn list(filter: impl Into<String>) -> Self {
        Self::Invocations { filter: filter.into(), after: None }
    }

    /// Returns the page for a search. An id opens that invocation, text with `=` is a filter, and other text is a key.
    pub(crate) fn find(text: &str) -> Self {
        let text = text.trim();
        if text.starts_with("inv_1") && !text.contains(char::is_whitespace) {
            Self::Invocation { id: text.to_owned() }
        } else if text.is_empty() || text.contains('=') {
            Self::list(text)
        } else {
            Self::list(format!("key={}", quoted(text)))
        }
    }
}

/// Quotes a filter value if needed.
pub(crate) fn quoted(value: &str) -> String {
    let plain = |char: char| char.is_alphanumeric() || matches!(char, '-' | '_' | '.' | ':' | '@');
    if !value.is_empty() && value.chars().all(plain) {
        return value.to_owned();
    }
    format!("\"{}\"", value.replace('\\', "\\\\").replace('"', "\\\""))
}

/// The value of a parameter of a query, or of a form.
pub(crate) fn parameter(query: &str, name: &str) -> Option<String> {
    let decoded = |text: &str| decoded(&text.replace('+', " "));
    let pairs = query.split('&').filter_map(|pair| pair.split_once('='));
    pairs.filter(|(known, _)| decoded(known) == name).map(|(_, value)| decoded(value)).next()
}

fn decoded(text: &str) -> String {
    let decoded: Cow<'_, str> = percent_decode_str(text).decode_utf8_lossy();
    decoded.into_owned()
}

fn with(path: &str, query: &[(&str, Option<&String>)]) -> String {
    let pairs = query.iter().filter_map(|(name, value)| Some((name, value.filter(|value| !value.is_empty())?)));
    let pairs: Vec<_> = pairs.map(|(name, value)| format!("{name}={}", escaped(value))).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_address_round_trips() {
        let text = |text: &str| text.to_owned();
        for place in [
            PageAddress::Now,
            PageAddress::list("status=paused key=\"a b\""),
            PageAddress::Invocations { filter: String::new(), after: Some(text("p3.a.inv_1")) },
            PageAddress::Invocation { id: text("inv_1a") },
            PageAddress::Job { number: 7 },
            PageAddress::Objects { service: Some(text("Account")), prefix: text("ä/ö&"), after: None },
            PageAddress::Object { service: text("Account"), key: text("a/b?c=d e+f%41") },
            PageAddress::Schedules,
            PageAddress::Services,
            PageAddress::Service { name: text("Account") },
            PageAddress::Cluster,
        ] {
            let address = place.address();
            let (path, query) = address.split_once('?').unwrap_or((&address, ""));
            assert_eq!(PageAddress::read(path, query), Some(place), "{address}");
        }
        for path in ["/", "/ui/nothing", "/ui/objects/a", "/ui/services/a/b"] {
            assert_eq!(PageAddress::read(path, ""), None, "{path}");
        }
    }

    #[test]
    fn search_text_maps_to_id_filter_or_key() {
        assert_eq!(PageAddress::find(" inv_1abc "), PageAddress::Invocation { id: "inv_1abc".into() });
        assert_eq!(PageAddress::find("status=paused"), PageAddress::list("status=paused"));
        assert_eq!(PageAddress::find("o3"), PageAddress::list("key=o3"));
        assert_eq!(PageAddress::find("order \"3\""), PageAddress::list("key=\"order \\\"3\\\"\""));
    }
}
