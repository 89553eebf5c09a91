//! The name that a program gives to its own release.

use std::fmt;

use abide_model::limits::NODE_TEXT_BYTES_MAX;

/// Maximum length of a name, in bytes.
const RELEASE_BYTES_MAX: usize = 64;
const SEPARATOR: &str = ", release ";

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRelease {
    #[error("the name of the release has {bytes} bytes; the limit is {max}")]
    TooLong { bytes: usize, max: usize },
    #[error("the name of the release contains the control character {0:?}")]
    Control(char),
}

/// The code that a node runs. The node announces it as one text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeBuild<'a> {
    /// The version of Abide.
    pub version: &'a str,
    pub release: Option<&'a str>,
}

impl<'a> NodeBuild<'a> {
    /// Trims `release`. An empty one counts as unnamed.
    pub fn new(version: &'a str, release: &'a str) -> Result<Self, InvalidRelease> {
        let release = release.trim();
        // A very long `ABIDE_COMMIT` leaves less room in the announced text.
        let max = RELEASE_BYTES_MAX.min(NODE_TEXT_BYTES_MAX.saturating_sub(version.len() + SEPARATOR.len()));
        if release.len() > max {
            return Err(InvalidRelease::TooLong { bytes: release.len(), max });
        }
        match release.chars().find(|char| char.is_control()) {
            Some(control) => Err(InvalidRelease::Control(control)),
            None => Ok(Self { version, release: Some(release).filter(|name| !name.is_empty()) }),
        }
    }

    #[must_use]
    pub fn parse(announced: &'a str) -> Self {
        match announced.split_once(SEPARATOR) {
            Some((version, release)) => Self { version, release: Some(release) },
            None => Self { version: announced, release: None },
        }
    }
}

impl fmt::Display for NodeBuild<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.version)?;
        self.release.map_or(Ok(()), |release| write!(f, "{SEPARATOR}{release}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const VERSION: &str = "0.1.0 (0123456789012345678901234567890123456789)";

    #[test]
    fn valid_release_fits_an_announcement_and_reads_back() {
        let longest = "ä".repeat(RELEASE_BYTES_MAX / 2);
        for (given, release) in [(" ", None), ("a, release b\r\n", Some("a, release b")), (&longest, Some(&longest))] {
            let announced = NodeBuild::new(VERSION, given).unwrap().to_string();
            assert!(announced.len() <= NODE_TEXT_BYTES_MAX);
            assert_eq!(NodeBuild::parse(&announced), NodeBuild { version: VERSION, release });
        }
    }

    #[test]
    fn release_that_is_long_or_has_control_characters_is_refused() {
        assert_eq!(NodeBuild::new(VERSION, &"ä".repeat(33)), Err(InvalidRelease::TooLong { bytes: 66, max: 64 }));
        assert!(NodeBuild::new(&"v".repeat(72), &"r".repeat(47)).is_err());
        assert_eq!(NodeBuild::new(VERSION, "a\nb"), Err(InvalidRelease::Control('\n')));
    }
}
