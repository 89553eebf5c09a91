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
}
