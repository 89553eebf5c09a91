//! The identity that a node presents to its peers.

/// Number of a node within its cluster.
pub type NodeId = u32;

/// The protocol versions that a build supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProtocolRange {
    pub min: u32,
    /// The newest one, not below `min`.
    pub max: u32,
}

impl ProtocolRange {
    /// Returns the newest version in both ranges.
    #[must_use]
    pub fn common(self, other: Self) -> Option<u32> {
        let newest = self.max.min(other.max);
        (newest >= self.min.max(other.min)).then_some(newest)
    }
}

/// A node's identity. Both ends send it at the start of every connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerIdentity {
    /// `None` while the node joins. It can then exchange requests, but no frames.
    pub cluster_id: Option<String>,
    /// The node; `None` while it joins.
    pub node: Option<NodeId>,
    /// Grows with every start, so a lower value identifies a dead process.
    pub boot_id: u64,
    pub protocol: ProtocolRange,
    /// The version of Abide, which a commit and the name of the program's release may follow.
    pub build: String,
    /// The advertised `host:port`, if the node has one.
    pub address: Option<String>,
}

impl PeerIdentity {
    /// Only members exchange frames.
    pub(crate) fn is_member(&self) -> bool {
        self.cluster_id.is_some() && self.node.is_some()
    }

    /// Returns whether the node is older than 0.1.16. It could store the entries of this release, but not apply them.
    ///
    /// All releases up to 0.1.16 announce protocol 1, so only their version tells them apart.
    pub(crate) fn predates_previous_release(&self) -> bool {
        let version = self.build.split([' ', ',']).next();
        self.protocol.max == 1 && version != Some("0.1.16")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_version_is_newest_shared() {
        let range = |min, max| ProtocolRange { min, max };
        for (ours, theirs, common) in [
            (range(1, 3), range(2, 5), Some(3)),
            (range(2, 5), range(1, 3), Some(3)),
            (range(1, 1), range(1, 1), Some(1)),
            (range(1, 2), range(3, 4), None),
            (range(3, 4), range(1, 2), None),
        ] {
            assert_eq!(ours.common(theirs), common);
        }
    }
}
