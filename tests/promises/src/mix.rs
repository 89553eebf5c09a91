//! The features that a round may use, in addition to plain calls and reads.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MixedFeature {
    Sends,
    /// Sends with a delay.
    Delays,
    /// Writes that often change nothing.
    Labels,
    /// Turns and parts that fail after a write.
    Failures,
    /// Idempotency keys, and retries after unknown outcomes.
    Retries,
    /// Repeats of acknowledged requests, much later.
    Repeats,
    /// Two users send with one idempotency key.
    SharedKeys,
    Batches,
    /// Messages between keys.
    Messages,
    Owners,
    Polls,
    /// Stored results that name no caller.
    Exports,
    Deletions,
    /// A handler erases its key.
    KeyErasures,
    /// A handler erases the prefix.
    PrefixErasures,
    /// An operator erases a key or the prefix.
    OperatorErasures,
    Transactions,
    SentTransactions,
    UniqueValues,
    Flows,
    /// Flows that hold their key for several seconds.
    LongFlows,
    Timers,
    /// A turn cancels a timer, and sets it again with the same idempotency key.
    MovedTimers,
    NamedTimers,
    Timeouts,
    /// Timeouts around failing steps.
    StepTimeouts,
    RepeatingTimers,
    /// Flows that free their key until it changes.
    Conditions,
    /// Visitors join rooms, on keys of their own.
    Presence,
}

const NAMES: &[(MixedFeature, &str)] = &[
    (MixedFeature::Sends, "sends"),
    (MixedFeature::Delays, "delays"),
    (MixedFeature::Labels, "labels"),
    (MixedFeature::Failures, "failures"),
    (MixedFeature::Retries, "retries"),
    (MixedFeature::Repeats, "repeats"),
    (MixedFeature::SharedKeys, "shared-keys"),
    (MixedFeature::Batches, "batches"),
    (MixedFeature::Messages, "messages"),
    (MixedFeature::Owners, "owners"),
    (MixedFeature::Polls, "polls"),
    (MixedFeature::Exports, "exports"),
    (MixedFeature::Deletions, "deletions"),
    (MixedFeature::KeyErasures, "key-erasures"),
    (MixedFeature::PrefixErasures, "prefix-erasures"),
    (MixedFeature::OperatorErasures, "operator-erasures"),
    (MixedFeature::Transactions, "transactions"),
    (MixedFeature::SentTransactions, "sent-transactions"),
    (MixedFeature::UniqueValues, "unique-values"),
    (MixedFeature::Flows, "flows"),
    (MixedFeature::LongFlows, "long-flows"),
    (MixedFeature::Timers, "timers"),
    (MixedFeature::MovedTimers, "moved-timers"),
    (MixedFeature::NamedTimers, "named-timers"),
    (MixedFeature::Timeouts, "timeouts"),
    (MixedFeature::StepTimeouts, "step-timeouts"),
    (MixedFeature::RepeatingTimers, "repeating-timers"),
    (MixedFeature::Conditions, "conditions"),
    (MixedFeature::Presence, "presence"),
];

/// A set of features. Its text lists names and `all` with commas, and `no-NAME` removes a feature.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureMix(u64);

#[derive(Debug, thiserror::Error)]
#[error("there is no feature `{0}`; use `all` or some of {all}", all = FeatureMix::ALL)]
pub struct UnknownFeature(String);

impl FeatureMix {
    pub const ALL: Self = Self((1 << NAMES.len()) - 1);

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        NAMES.iter().filter(move |(feature, _)| self.has(*feature)).map(|(_, name)| *name)
    }

    #[must_use]
    pub fn has(self, feature: MixedFeature) -> bool {
        self != self.without(feature)
    }

    pub(crate) fn with(self, feature: MixedFeature) -> Self {
        Self(self.0 | (1 << feature as u32))
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    #[must_use]
    pub fn without(self, feature: MixedFeature) -> Self {
        Self(self.0 & !(1 << feature as u32))
    }

    /// Keeps each feature with a chance of 3 in 4, because one feature can hide the faults of another.
    pub(crate) fn thin_out(self, rng: &mut fastrand::Rng) -> Self {
        let first = rng.u64(..);
        let second = rng.u64(..);
        Self(self.0 & (first | second))
    }
}

impl FromStr for FeatureMix {
    type Err = UnknownFeature;

    fn from_str(text: &str) -> Result<Self, UnknownFeature> {
        let find = |name: &str| {
            let found = NAMES.iter().find(|(_, known)| *known == name);
            found.map(|(feature, _)| *feature).ok_or_else(|| UnknownFeature(name.to_owned()))
        };
        text.split_terminator(',').try_fold(Self(0), |mix, word| {
            Ok(match word.strip_prefix("no-") {
                Some(name) => mix.without(find(name)?),
                None if word == "all" => Self::ALL,
                None => mix.with(find(word)?),
            })
        })
    }
}

impl fmt::Display for FeatureMix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.names().collect();
        f.write_str(&names.join(","))
    }
}
