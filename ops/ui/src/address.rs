//! URLs of pages and API routes. A page's URL holds its whole view state, so users can share it.

use std::fmt;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// All characters but the unreserved ones of RFC 3986.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'~').remove(b'.');

/// The decoded fields of a query or a form.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Fields(Vec<(String, String)>);

impl Fields {
    pub(crate) fn parse(text: &str) -> Self {
        let decode = |text: &str| decode(&text.replace('+', " "));
        let pairs = text.split('&').filter_map(|pair| pair.split_once('='));
        Self(pairs.map(|(name, value)| (decode(name), decode(value))).collect())
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    pub(crate) fn find(&self, name: &str) -> Option<&str> {
        self.iter().find(|(known, _)| *known == name).map(|(_, value)| value)
    }

    /// Returns a value, or an empty string if the field is absent.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    /// Returns a value unless it is absent or empty.
    pub(crate) fn filled(&self, name: &str) -> Option<&str> {
        self.find(name).filter(|value| !value.is_empty())
    }

    /// Appends a field that may repeat.
    pub(crate) fn push(&mut self, name: &str, value: &str) {
        self.0.push((name.to_owned(), value.to_owned()));
    }

    /// Replaces a field. An empty value removes it.
    pub(crate) fn set(&mut self, name: &str, value: String) {
        self.0.retain(|(known, _)| known != name);
        if !value.is_empty() {
            self.0.push((name.to_owned(), value));
        }
    }
}

/// A path with a query. Its methods escape their arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    path: String,
    pub(crate) query: Fields,
}

impl Address {
    /// Parses a URL that is already escaped.
    pub(crate) fn new(url: &str) -> Self {
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        Self { path: path.to_owned(), query: Fields::parse(query) }
    }

    pub(crate) fn list(filter: &str) -> Self {
        Self::new("/ui/invocations").with("filter", filter)
    }

    pub(crate) fn invocation(id: &str) -> Self {
        Self::new("/ui/invocations").join(id)
    }

    pub(crate) fn objects(service: &str) -> Self {
        Self::new("/ui/objects").with("service", service)
    }

    pub(crate) fn object(service: &str, key: &str) -> Self {
        let mut base = Self::new("/ui/objects").join(service);
        // Browsers remove these segments from a path, even if they are escaped.
        if !matches!(key, "" | "." | "..") {
            return base.join(key);
        }
        base.query.push("key", key);
        base
    }

    pub(crate) fn service(name: &str) -> Self {
        Self::new("/ui/services").join(name)
    }

    pub(crate) fn schedule(name: &str) -> Self {
        Self::new("/ui/schedules").with("name", name)
    }

    pub(crate) fn join(mut self, segment: &str) -> Self {
        self.path.push('/');
        self.path.extend(utf8_percent_encode(segment, RESERVED));
        self
    }

    /// Returns a copy with one parameter replaced. An empty value removes it.
    pub(crate) fn with(&self, name: &str, value: impl ToString) -> Self {
        let mut changed = self.clone();
        changed.query.set(name, value.to_string());
        changed
    }

    pub(crate) fn get(&self, name: &str) -> &str {
        self.query.get(name)
    }

    /// Returns the decoded segments after `/ui`.
    pub(crate) fn segments(&self) -> Vec<String> {
        self.path.split('/').filter(|segment| !segment.is_empty()).skip(1).map(decode).collect()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.path)?;
        for (index, (name, value)) in self.query.iter().enumerate() {
            let [name, value] = [name, value].map(|text| utf8_percent_encode(text, RESERVED));
            write!(f, "{}{name}={value}", if index == 0 { '?' } else { '&' })?;
        }
        Ok(())
    }
}

fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_with_reserved_characters_round_trips() {
        let text = "ä/b?c=d e+f%41&#";
        let read = Address::new(&Address::object("A", text).with("after", text).to_string());
        assert_eq!(read.segments(), ["objects", "A", text]);
        assert_eq!(read.get("after"), text);
        assert_eq!(Address::object("A", "..").to_string(), "/ui/objects/A?key=..");
    }
}
