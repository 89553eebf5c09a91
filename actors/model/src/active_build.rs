//! The build that runs the code of a partition (decision 0044).

use prost::Message;

/// The default row, which is not stored, admits every build.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ActiveBuildRow {
    /// The fingerprint of the program, or 0 for any.
    #[prost(fixed64, tag = "1")]
    pub build: u64,
    /// The build that was active before.
    #[prost(fixed64, tag = "2")]
    pub previous: u64,
    /// The voters that made the switch. `previous` returns only if one of them goes back to it.
    #[prost(uint64, repeated, tag = "3")]
    pub voters: Vec<u64>,
}

impl ActiveBuildRow {
    /// Returns whether a node with `build` may run the partition's code.
    #[inline]
    #[must_use]
    pub fn admits(&self, build: u64) -> bool {
        self.build == 0 || self.build == build
    }
}

/// The build of the latest leader that has started work. It tells a deploy from a failover.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct StartedBuildRow {
    /// The fingerprint of the program.
    #[prost(fixed64, tag = "1")]
    pub build: u64,
    /// Changes with each restore that has lost messages, and when the same build requests other limits.
    #[prost(fixed64, tag = "2")]
    pub salt: u64,
    /// Whether this leader has not yet changed the salt. It does so only once, because a program may compute another
    /// limit in every attempt.
    #[prost(bool, tag = "3")]
    pub may_rescan: bool,
}

impl StartedBuildRow {
    /// Returns a number that changes with each deploy and each salt, or 0 if the build is unknown.
    #[must_use]
    pub fn mark(&self) -> u64 {
        if self.build == 0 { 0 } else { self.build ^ self.salt }
    }
}

/// Names the build of a leader that began before level 17.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct NameBuild {
    #[prost(fixed64, tag = "1")]
    pub build: u64,
}
