//! Quotas of tokens and services. Each is a row of [`crate::table::Settings`], since level 11.

use std::fmt;

use crate::limits::NAME_BYTES_MAX;
use crate::protocol::caller;

/// Maximum number of quotas. Nodes include the usage of each in their status reports.
pub const QUOTAS_MAX: usize = 1_000;

/// The token or service that a quota limits. It prints as the quota's name, such as `token/ci`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaSubject<'a> {
    Token(&'a str),
    Service(&'a str),
}

impl<'a> QuotaSubject<'a> {
    /// Returns `None` for an unknown kind or an invalid name.
    #[must_use]
    pub fn new(kind: &str, name: &'a str) -> Option<Self> {
        let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
        match kind {
            "token" if is_valid => Some(Self::Token(name)),
            "service" if is_valid => Some(Self::Service(name)),
            _ => None,
        }
    }

    /// Returns the inverse of [`QuotaSubject::setting`].
    #[must_use]
    pub fn of_setting(setting: &'a str) -> Option<Self> {
        let (kind, name) = setting.strip_prefix("quota/")?.split_once('/')?;
        Self::new(kind, name)
    }

    /// Returns the key of the quota's row.
    #[must_use]
    pub fn setting(self) -> String {
        format!("quota/{self}")
    }

    /// Returns the number that identifies the quota between nodes. For a token, it equals [`caller::hash`].
    #[must_use]
    pub fn id(self) -> u64 {
        match self {
            Self::Token(name) => caller::hash(name),
            Self::Service(name) => !caller::hash(name),
        }
    }
}

impl fmt::Display for QuotaSubject<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Token(name) => write!(f, "token/{name}"),
            Self::Service(name) => write!(f, "service/{name}"),
        }
    }
}

/// The limits of a quota, for the whole cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaLimits {
    pub requests_per_second: Option<u32>,
    pub stored_bytes: Option<u64>,
}

impl QuotaLimits {
    /// Returns the value of the quota's row: both numbers, with 0 for no limit.
    #[must_use]
    pub fn encode(self) -> String {
        format!("{} {}", self.requests_per_second.unwrap_or(0), self.stored_bytes.unwrap_or(0))
    }

    /// Returns `None` if `value` is malformed or sets no limit.
    #[must_use]
    pub fn decode(value: &str) -> Option<Self> {
        let (rate, bytes) = value.split_once(' ')?;
        let rate: u32 = rate.parse().ok()?;
        let bytes: u64 = bytes.parse().ok()?;
        let limits =
            Self { requests_per_second: (rate > 0).then_some(rate), stored_bytes: (bytes > 0).then_some(bytes) };
        (limits != Self::default()).then_some(limits)
    }
}
