//! Limits of the replicated rules that operators can change, and the settings of the cluster that hold them.
//!
//! Nodes learn of a changed setting at different times. The leader therefore writes its values into each log entry, and
//! all replicas apply the entry with those values.

mod named;

use prost::Message;

pub use self::named::{QUOTAS_MAX, QuotaLimits, QuotaSubject};
use crate::limits::MAILBOX_MAX;
use crate::setting::Setting;
pub use crate::setting::{FLOW_MEMORY, JOURNAL_BYTES, MAILBOX, STATE_BYTES};

/// The settings of this module. Log entries before level 9 cannot change them.
pub const SETTINGS: [Setting; 4] = [MAILBOX, STATE_BYTES, JOURNAL_BYTES, FLOW_MEMORY];

/// Bytes that each journal entry counts in addition to its payload. This also bounds the number of rows that one
/// command deletes when a flow ends.
pub const JOURNAL_ENTRY_OVERHEAD_BYTES: u64 = 2 << 10;

/// The limits with which a log entry is applied.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Quotas {
    /// Invocations in a mailbox at which it refuses requests of clients and operators.
    #[prost(uint64, tag = "1")]
    pub mailbox: u64,
    /// Bytes of field names and values to which the state of an object may grow.
    #[prost(uint64, tag = "2")]
    pub state_bytes: u64,
    /// Size of a journal at which its flow is cancelled, as counted by [`journal_entry_bytes`].
    #[prost(uint64, tag = "3")]
    pub journal_bytes: u64,
}

impl Quotas {
    /// The limits of entries that carry none. These values are part of the log format and must never change.
    pub const IMPLIED: Self = Self { mailbox: MAILBOX_MAX, state_bytes: 64 << 20, journal_bytes: 256 << 20 };

    /// Reads the limits from the settings of the cluster.
    #[must_use]
    pub fn from_settings(value: impl Fn(&Setting) -> u64) -> Self {
        Self { mailbox: value(&MAILBOX), state_bytes: value(&STATE_BYTES), journal_bytes: value(&JOURNAL_BYTES) }
    }
}

/// Returns whether a mailbox is at least half full, and is therefore reported to operators.
#[must_use]
pub fn is_crowded(queued: u64, limit: u64) -> bool {
    queued >= limit.div_ceil(2)
}

/// Returns the bytes that an entry with this payload counts towards [`Quotas::journal_bytes`].
#[must_use]
pub fn journal_entry_bytes(payload: &[u8]) -> u64 {
    payload.len() as u64 + JOURNAL_ENTRY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_equal_implied_quotas() {
        assert_eq!(Quotas::from_settings(|setting| setting.number(None)), Quotas::IMPLIED);
    }

    #[test]
    fn implied_quotas_have_golden_bytes() {
        assert_eq!(Quotas::IMPLIED.encode_to_vec(), [8, 160, 141, 6, 16, 128, 128, 128, 32, 24, 128, 128, 128, 128, 1]);
    }
}
