//! Marks the failures that mean "not now". The mark travels to the first part, and never reaches a caller.

use crate::protocol::{Failure, Metadata};

const OBSTACLE_METADATA: &str = "abide.obstacle";
/// The end of the message of a busy key that only an operator or a timeout can free.
pub const DEADLOCK_NOTE: &str = "; the holder waits for this transaction, so cancel one of them";

/// A passing condition that keeps a turn or a transaction from its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// A later part has waited for its key in vain.
    BusyKey,
    /// A later part has not waited, because the key's holder is older than the part's patience.
    HeldKey,
    /// The leader lacks the code of a part, or the partition cannot store the code's unique index yet.
    MissingCode,
    /// A rival has reserved a unique value, and may still fail.
    Reservation,
    /// A unique index does not know all stored values yet.
    IndexBuild,
    /// The release of a unique value was in flight, and has arrived now.
    Release,
    /// A [hold](crate::hold) covers the code of a later part. Since level 15.
    HeldCode,
}

impl Obstacle {
    const ALL: [Self; 7] = [
        Self::BusyKey,
        Self::HeldKey,
        Self::MissingCode,
        Self::Reservation,
        Self::IndexBuild,
        Self::Release,
        Self::HeldCode,
    ];

    /// Outboxes store these names.
    fn name(self) -> &'static str {
        match self {
            Self::BusyKey => "busy",
            Self::HeldKey => "held",
            Self::MissingCode => "code",
            Self::Reservation => "reserved",
            Self::IndexBuild => "index",
            Self::Release => "released",
            Self::HeldCode => "hold",
        }
    }

    #[must_use]
    pub fn mark(self, mut failure: Failure) -> Failure {
        failure.metadata.push(Metadata { key: OBSTACLE_METADATA.to_owned(), value: self.name().to_owned() });
        failure
    }

    /// Removes the mark from `failure`, and returns it.
    pub fn take(failure: &mut Failure) -> Option<Self> {
        let position = failure.metadata.iter().position(|fact| fact.key == OBSTACLE_METADATA)?;
        let mark = failure.metadata.remove(position);
        Self::ALL.into_iter().find(|obstacle| obstacle.name() == mark.value)
    }
}
