//! Distinguishes a client's retry from another request that reuses its idempotency key.

use crate::error::KEY_REUSED;
use crate::protocol::Failure;

/// The summary of a client's request with an idempotency key. Its invocation and its result store it.
///
/// The receiving node computes it, so the rules never parse an argument. It is 0 for all other requests, and in rows
/// from before level 17.
///
/// | bits | content |
/// |---|---|
/// | 63 to 40 | [`ArgumentHashes::filled`] |
/// | 39 to 16 | [`ArgumentHashes::whole`] |
/// | 15 to 2 | the build of the receiving node |
/// | 1 | whether the fields above are set |
/// | 0 | whether the result is private |
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestDigest(pub u64);

/// Two hashes of an argument's canonical JSON.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ArgumentHashes {
    pub whole: u64,
    /// Omits the members with an empty value, because a deploy may add such members to a retry.
    pub filled: u64,
}

impl RequestDigest {
    const FILLED: u64 = 0xFFFF_FF00_0000_0000;
    const WHOLE: u64 = 0x0000_00FF_FFFF_0000;
    const BUILD: u64 = 0xFFFC;
    const HAS_ARGUMENT: u64 = 2;
    const PRIVATE: u64 = 1;

    /// Returns the digest of an argument that a node of `build` has received. Only the low bits of `build` count.
    #[must_use]
    pub fn of_argument(hashes: ArgumentHashes, build: u64) -> Self {
        let argument = (hashes.filled & Self::FILLED) | (hashes.whole & Self::WHOLE);
        Self(argument | ((build << Self::BUILD.trailing_zeros()) & Self::BUILD) | Self::HAS_ARGUMENT)
    }

    /// Keeps the result from all verified callers but the sender.
    #[must_use]
    pub fn private(self) -> Self {
        Self(self.0 | Self::PRIVATE)
    }

    #[inline]
    #[must_use]
    pub fn is_private(self) -> bool {
        self.0 & Self::PRIVATE != 0
    }

    /// Returns whether the arguments of both requests are known.
    #[must_use]
    pub fn is_comparable_to(self, other: Self) -> bool {
        self.0 & other.0 & Self::HAS_ARGUMENT != 0
    }

    /// Returns whether the two requests have different arguments.
    #[must_use]
    pub fn conflicts_with(self, other: Self) -> bool {
        let difference = self.0 ^ other.0;
        let is_same_build = difference & Self::BUILD == 0;
        let compared = if is_same_build { Self::FILLED | Self::WHOLE } else { Self::FILLED };
        self.is_comparable_to(other) && difference & compared != 0
    }
}

impl Failure {
    /// Creates the refusal of a request whose digest conflicts with that of an earlier one. The earlier request may be
    /// another caller's, so the text reveals nothing of it.
    #[must_use]
    pub fn reused_key() -> Self {
        let text = "an earlier request used this idempotency key with another argument, so this request was not \
                    accepted: give each request its own key, and repeat a request unchanged";
        Self::coded(422, KEY_REUSED, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digest(whole: u64, filled: u64, build: u64) -> RequestDigest {
        RequestDigest::of_argument(ArgumentHashes { whole, filled }, build)
    }

    #[test]
    fn empty_members_conflict_only_within_one_build() {
        let first = digest(0, 0, 1);
        assert!(!first.conflicts_with(first.private()));
        assert!(first.conflicts_with(digest(u64::MAX, 0, 1)));
        assert!(!first.conflicts_with(digest(u64::MAX, 0, 2)));
        assert!(first.conflicts_with(digest(u64::MAX, u64::MAX, 2)));
    }

    #[test]
    fn digest_without_an_argument_conflicts_with_none() {
        for unknown in [RequestDigest::default(), RequestDigest::default().private()] {
            let known = digest(u64::MAX, u64::MAX, 0);
            assert!(!known.conflicts_with(unknown) && !unknown.conflicts_with(known));
        }
    }
}
