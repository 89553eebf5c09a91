//! Errors of backup keys. They name keys only by their ids.

use std::path::PathBuf;

use super::REPOSITORY_KEY;

/// The key is unusable or does not fit the location. This is not evidence of damage to any snapshot.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BackupKeyError {
    #[error("the key file `{}` {reason}", path.display())]
    File { path: PathBuf, reason: String },

    #[error("the key file does not exist, and its path looks like a key; save the key in a file and pass that path")]
    KeyAsPath,

    #[error("the system provides no random numbers for a key: {reason}")]
    NoRandomness { reason: String },

    #[error(
        "the backups are encrypted with key {needed}; set ABIDE_SNAPSHOT__KEY, or `snapshot.key` on a node, to the \
         path of its file"
    )]
    Missing { needed: String },

    #[error("the backups are encrypted with key {needed}, but the key file has only {}", found.join(", "))]
    Wrong { needed: String, found: Vec<String> },

    #[error(
        "a key is set, but the location has unencrypted backups; choose an empty location for encrypted ones, or unset \
         ABIDE_SNAPSHOT__KEY and `snapshot.key` to use these"
    )]
    PlainLocation,

    #[error("the location has no encrypted backups, so it has no key to rotate")]
    NothingToRotate,

    #[error("the backups are encrypted, but their object `{REPOSITORY_KEY}` is missing; put back a copy of it")]
    Lost,

    #[error(
        "the object `{REPOSITORY_KEY}` is damaged; put back a copy of it, or move it away so that a node that still \
         runs writes it again"
    )]
    Damaged,

    #[error(
        "the object `{REPOSITORY_KEY}` was replaced with that of other backups; put back a copy of it, or restart the \
         node if the location was emptied on purpose"
    )]
    Replaced,
}

impl BackupKeyError {
    /// The stable code of the error, as used in logs, alerts and runbooks.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::File { .. } | Self::KeyAsPath | Self::NoRandomness { .. } => "SN030",
            Self::Missing { .. } => "SN031",
            Self::Wrong { .. } => "SN032",
            Self::PlainLocation | Self::NothingToRotate => "SN033",
            Self::Lost | Self::Damaged | Self::Replaced => "SN034",
        }
    }
}
