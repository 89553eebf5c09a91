//! The freshness that a read requires when the receiving node answers it from its own replica.

use std::time::Duration;

use abide_model::protocol::Header;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Sees all writes acknowledged before the read began. The leader confirms the index.
    Linear,
    /// Sees all writes acknowledged at least this long before the read began. Contacts the leader only if the replica
    /// may be older.
    Bounded(Duration),
    /// Sees the replica's current state, however old.
    Stale,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a read mode; use `linear`, `stale` or `bounded=500ms`")]
pub struct UnknownFreshness(String);

impl Freshness {
    pub const HEADER: &'static str = "x-abide-read";

    /// Parses the requested freshness. Returns `None` if the header is absent, in which case the leader answers.
    ///
    /// # Errors
    /// Returns [`UnknownFreshness`] for an invalid value.
    pub fn of_headers(headers: &[Header]) -> Result<Option<Self>, UnknownFreshness> {
        let Some(header) = headers.iter().find(|header| header.key.eq_ignore_ascii_case(Self::HEADER)) else {
            return Ok(None);
        };
        let unknown = || UnknownFreshness(header.value.chars().take(64).collect());
        match header.value.trim() {
            "linear" => Ok(Some(Self::Linear)),
            "stale" => Ok(Some(Self::Stale)),
            value => {
                let bound = value.strip_prefix("bounded=").ok_or_else(unknown)?;
                abide_api::input::duration(bound).map(|bound| Some(Self::Bounded(bound))).map_err(|_| unknown())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freshness_header_is_parsed() {
        let of = |value: &str| Freshness::of_headers(&[Header { key: "X-Abide-Read".into(), value: value.into() }]);
        assert_eq!(of("linear"), Ok(Some(Freshness::Linear)));
        assert_eq!(of("stale"), Ok(Some(Freshness::Stale)));
        assert_eq!(of("bounded=500ms"), Ok(Some(Freshness::Bounded(Duration::from_millis(500)))));
        assert!(of("bounded=soon").is_err() && of("fresh").is_err() && of("").is_err());
        assert_eq!(Freshness::of_headers(&[]), Ok(None));
    }
}
