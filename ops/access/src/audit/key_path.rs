//! Finds the key of an object in the path of an audit entry.

/// A path of the form `/services/{service}/state/{key}`, with any version prefix and suffix. Its parts stay escaped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPath<'a> {
    version: &'a str,
    pub service: &'a str,
    pub key: &'a str,
    suffix: &'a str,
}

impl<'a> KeyPath<'a> {
    /// Replaces a text that is not recorded, such as the key in an entry that only counts repeats.
    pub const REPEATED: &'static str = "*";
    /// Replaces an erased key.
    pub const ERASED: &'static str = "(erased)";

    /// Ignores the query. Returns `None` for other paths, and for those whose key was replaced.
    #[must_use]
    pub fn parse(path: &'a str) -> Option<Self> {
        let path = path.split_once('?').map_or(path, |(path, _)| path);
        let (version, rest) = path.split_once("/services/")?;
        let (service, rest) = rest.split_once('/')?;
        let rest = rest.strip_prefix("state/")?;
        let (key, suffix) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        (key != Self::REPEATED && key != Self::ERASED).then_some(Self { version, service, key, suffix })
    }

    #[must_use]
    pub fn with_key(&self, key: &str) -> String {
        format!("{}/services/{}/state/{key}{}", self.version, self.service, self.suffix)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_replaced_keeps_the_rest_of_the_path() {
        let path = KeyPath::parse("/v2/services/Ticket/state/a%2Fb/entries/notes?version=1.2").unwrap();
        assert_eq!((path.service, path.key), ("Ticket", "a%2Fb"));
        let erased = path.with_key(KeyPath::ERASED);
        assert_eq!(erased, "/v2/services/Ticket/state/(erased)/entries/notes");
        for other in [erased.as_str(), "/services/Ticket/state", "/services/Ticket/handlers/state/invoke", "/tokens"] {
            assert_eq!(KeyPath::parse(other), None, "{other}");
        }
    }
}
