//! The owner of each row when a partition, the *parent*, is divided into *children*.

use bytes::Bytes;

use super::{Expiry, FeedSubjects, Table};
use crate::feed::FeedChangeRow;
use crate::id::{InvocationId, ObjectId, PartitionKey};
use crate::raw::ReadError;

/// The children that receive a row of their parent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RowOwner {
    /// The child whose range has this hash.
    Hash(PartitionKey),
    /// The child of the object that [`crate::index::key::object_hash`] finds with the index's definition.
    IndexedObject,
    AllChildren,
    /// The row must exist once, in any child.
    FirstChild,
    /// Each child computes its own rows from those of another table.
    Derived,
    /// The division reads the row, but does not copy it.
    Parent,
    /// The row has no use after a division.
    Discarded,
    /// Only the meta group has the table, and that group is never divided.
    Meta,
}

impl RowOwner {
    /// Returns [`Table::owner`] for an encoded row of any table.
    ///
    /// # Errors
    /// [`ReadError`] if the table is unknown, or the row does not decode.
    pub fn of_row(key: &[u8], value: &Bytes) -> Result<Self, ReadError> {
        macro_rules! among {
            ($($table:ident)*) => {
                match key.first() {
                    $(Some(&super::$table::TAG) => super::$table::owner(&super::$table::decode_key(key)?, value),)*
                    tag => Err(ReadError(format!("no table has the tag {tag:02x?}"))),
                }
            };
        }
        among! {
            Applied Invocations Completions Journals Objects States Mailboxes Timers Outbox Sequences Ready Takeovers
            Promises Expiries Failures Letters LetterBounds Schedules Lanes Cluster Nodes Placements Settings Listings
            Counts Deployments CrowdedMailboxes AccessPolicy AccessTokens AuditEntries AuditBounds Receipts Entries
            Limits LimitQueues Permits FeedDefinitions FeedChanges FeedSubjects RestoredLogs Erasures ActiveErasures
            AwaitingErasure ErasedRequests UnauditedErasures IndexDefinitions IndexRows IndexCounts LaterParts Prepared
            RepeatingTimers Occupancies OccupiedTurns StartedBuilds
            Claims Duplicates Holds NamedTimers ErasureSpreads TrackedServices ResultKeys TenantWords Subscriptions
            Sources ScopeRules ImportLinks AwayKeys ImportAliases TransactionLines ActiveBuilds Results TypeHistories
        }
    }

    pub(super) fn invocation(id: InvocationId) -> Self {
        Self::Hash(id.partition_key)
    }

    pub(super) fn binary_id(id: &[u8]) -> Result<Self, ReadError> {
        let owner = InvocationId::from_bytes(id).map(Self::invocation);
        owner.ok_or_else(|| ReadError(format!("a row has a malformed invocation id: {id:02x?}")))
    }

    pub(super) fn object(object: &ObjectId) -> Self {
        Self::Hash(PartitionKey::of(&object.key))
    }

    pub(super) fn expiry(expiry: &Expiry) -> Self {
        match expiry {
            Expiry::Completion(id) | Expiry::Journal(id) | Expiry::ErasedRequest(id) => Self::invocation(*id),
            Expiry::State(object) => Self::object(object),
            Expiry::Promise(key) => Self::object(&key.0),
            Expiry::Entries(range) => Self::object(&range.object),
            Expiry::Permit(limit, _) => Self::Hash(limit.partition_key()),
            Expiry::Receipt(_)
            | Expiry::Waiters(_)
            | Expiry::Erasure { .. }
            | Expiry::ErasureRecord(_)
            | Expiry::Index(_)
            | Expiry::Feed(_) => Self::AllChildren,
            Expiry::FeedMark { .. } => Self::Derived,
        }
    }

    pub(super) fn feed_change(change: &FeedChangeRow) -> Result<Self, ReadError> {
        // A digest does not reveal the child. In another child, the mark could reach a reader after a new object of
        // the same key, and remove it. All readers start a new pass, which needs no earlier marks.
        if change.is_erased {
            return Ok(Self::Discarded);
        }
        Ok(Self::object(&FeedSubjects::decode_key(&change.subject)?.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_row_knows_exactly_the_declared_tables() {
        let declarations = include_str!("../table.rs");
        for tag in 0..=u8::MAX {
            let is_unknown = RowOwner::of_row(&[tag], &Bytes::new()).is_err_and(|error| error.0.contains("no table"));
            assert_eq!(declarations.contains(&format!(", 0x{tag:02X}, \"")), !is_unknown, "tag {tag:02X}");
        }
    }
}
