//! The rules of the handshake and the reasons for refusing a peer.

use std::sync::Arc;

use crate::identity::{NodeId, PeerIdentity};

/// The label of reasons that only newer builds know.
const UNKNOWN: &str = "unknown";

/// Why a handshake or a call was refused, before any handler saw it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Refusal {
    OtherCluster,
    NoCommonProtocol,
    CertificateMismatch,
    OldBoot,
    /// The other side has our own node number: an address that leads back here, or two nodes with one number.
    Ourselves,
    Banned,
    WrongNode,
    /// The node has not joined its cluster, so it accepts only requests.
    NotJoined,
    NoHandshake,
    Superseded,
    Overloaded,
    /// One node demands a credential, and the nodes share none.
    Unauthenticated,
    Unknown,
}

impl Refusal {
    /// All reasons with their numbers on the wire and their labels in metrics. Numbers are never reused.
    const ALL: [(Self, u32, &'static str); 12] = [
        (Self::OtherCluster, 1, "other_cluster"),
        (Self::NoCommonProtocol, 2, "no_common_protocol"),
        (Self::CertificateMismatch, 3, "certificate_mismatch"),
        (Self::OldBoot, 4, "old_boot"),
        (Self::Ourselves, 5, "ourselves"),
        (Self::Banned, 6, "banned"),
        (Self::WrongNode, 7, "wrong_node"),
        (Self::NotJoined, 8, "not_joined"),
        (Self::NoHandshake, 9, "no_handshake"),
        (Self::Superseded, 10, "superseded"),
        (Self::Overloaded, 11, "overloaded"),
        (Self::Unauthenticated, 12, "unauthenticated"),
    ];

    /// The label of the reason in metrics and logs.
    #[must_use]
    pub fn label(self) -> &'static str {
        Self::ALL.iter().find(|(refusal, ..)| *refusal == self).map_or(UNKNOWN, |(.., label)| label)
    }

    pub(crate) fn labels() -> impl Iterator<Item = &'static str> {
        Self::ALL.iter().map(|(.., label)| *label).chain([UNKNOWN])
    }

    /// The number on the wire.
    pub(crate) fn number(self) -> u32 {
        Self::ALL.iter().find(|(refusal, ..)| *refusal == self).map_or(u32::MAX, |(_, number, _)| *number)
    }

    /// The reason of a number on the wire; 0 is none.
    pub(crate) fn from_number(number: u32) -> Option<Self> {
        let known = Self::ALL.iter().find(|(_, known, _)| *known == number).map(|(refusal, ..)| *refusal);
        if number == 0 { None } else { Some(known.unwrap_or(Self::Unknown)) }
    }
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::OtherCluster => "the nodes belong to different clusters",
            Self::NoCommonProtocol => {
                "the releases of the two nodes are too far apart for a rolling upgrade: stop all nodes, then start all \
                 with the newer release"
            }
            Self::CertificateMismatch => "the certificate does not match the claimed node",
            Self::OldBoot => "a newer process of the node was seen: two processes may run under one node number",
            Self::Ourselves => "the other side has the same node number",
            Self::Banned => "the node was removed from the cluster",
            Self::WrongNode => "another node answers at this address",
            Self::NotJoined => "the node has not joined the cluster yet",
            Self::NoHandshake => "the connection began without a handshake",
            Self::Superseded => "a newer connection of the node took over",
            Self::Overloaded => "the node takes no more connections or requests",
            Self::Unauthenticated => {
                "nodes must authenticate each other in a cluster that requires tokens: on loopback, run all nodes as \
                 one user with `auth.required` and the same `XDG_CONFIG_HOME`; otherwise give all nodes \
                 certificates with `peer.certs` and `peer.tls`"
            }
            Self::Unknown => "the other node, a newer build, gave a reason that this build does not know",
        })
    }
}

/// The outcome of a successful handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Agreement {
    pub(crate) node: Option<NodeId>,
    pub(crate) boot: u64,
    pub(crate) protocol: u32,
    pub(crate) build: Arc<str>,
    /// Set if both nodes belong to the same cluster.
    pub(crate) members: bool,
}

/// Checks a peer's identity against this node's. The [registry](crate::registry) makes the checks that depend on
/// earlier connections.
pub(crate) fn validate(own: &PeerIdentity, other: &PeerIdentity) -> Result<Agreement, Refusal> {
    if let (Some(ours), Some(theirs)) = (&own.cluster_id, &other.cluster_id)
        && ours != theirs
    {
        return Err(Refusal::OtherCluster);
    }
    let protocol = own.protocol.common(other.protocol).ok_or(Refusal::NoCommonProtocol)?;
    if other.predates_previous_release() {
        return Err(Refusal::NoCommonProtocol);
    }
    if own.node.is_some() && own.node == other.node {
        return Err(Refusal::Ourselves);
    }
    Ok(Agreement {
        node: other.node,
        boot: other.boot_id,
        protocol,
        build: other.build.as_str().into(),
        members: own.is_member() && other.is_member(),
    })
}

/// Checks that this node is the caller's intended receiver.
pub(crate) fn validate_receiver(own: &PeerIdentity, meant: Option<NodeId>) -> Result<(), Refusal> {
    match (meant, own.node) {
        (None, _) => Ok(()),
        (Some(_), None) => Err(Refusal::NotJoined),
        (Some(meant), Some(own)) if meant == own => Ok(()),
        (Some(_), Some(_)) => Err(Refusal::WrongNode),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ProtocolRange;

    fn identity(cluster: Option<&str>, node: Option<NodeId>) -> PeerIdentity {
        PeerIdentity {
            cluster_id: cluster.map(str::to_owned),
            node,
            boot_id: 7,
            protocol: ProtocolRange { min: 1, max: 2 },
            build: "1.0".to_owned(),
            address: None,
        }
    }

    #[test]
    fn refusal_numbers_are_stable() {
        for (refusal, number, label) in Refusal::ALL {
            assert_eq!(Refusal::from_number(number), Some(refusal));
            assert_eq!((refusal.number(), refusal.label()), (number, label));
        }
        assert_eq!(Refusal::from_number(0), None);
        assert_eq!(Refusal::from_number(4_000), Some(Refusal::Unknown));
    }

    #[test]
    fn only_members_of_one_cluster_exchange_frames() {
        let own = identity(Some("a"), Some(1));
        let members =
            |own: &PeerIdentity, other: &PeerIdentity| validate(own, other).map(|agreement| agreement.members);
        assert_eq!(members(&own, &identity(Some("a"), Some(2))), Ok(true));
        assert_eq!(members(&own, &identity(Some("b"), Some(2))), Err(Refusal::OtherCluster));
        assert_eq!(members(&own, &identity(Some("a"), Some(1))), Err(Refusal::Ourselves));
        assert_eq!(members(&own, &identity(Some("a"), None)), Ok(false));
        assert_eq!(members(&own, &identity(None, None)), Ok(false));
        assert_eq!(members(&identity(None, None), &identity(None, None)), Ok(false));
        let newer = PeerIdentity { protocol: ProtocolRange { min: 3, max: 3 }, ..identity(Some("a"), Some(2)) };
        assert_eq!(members(&own, &newer), Err(Refusal::NoCommonProtocol));
    }

    #[test]
    fn peer_of_protocol_1_is_accepted_only_from_the_previous_release() {
        let validate_build = |build: &str| {
            let protocol = ProtocolRange { min: 1, max: 1 };
            let other = PeerIdentity { protocol, build: build.to_owned(), ..identity(Some("a"), Some(2)) };
            validate(&identity(Some("a"), Some(1)), &other).err()
        };
        for build in ["0.1.16", "0.1.16 (1021b54)", "0.1.16, release 0.1.15"] {
            assert_eq!(validate_build(build), None, "{build}");
        }
        for build in ["0.1.15 (be1b82d)", "0.1.0", "0.1.0 (be8915a), release 0.1.16", "0.1.160", ""] {
            assert_eq!(validate_build(build), Some(Refusal::NoCommonProtocol), "{build}");
        }
    }

    #[test]
    fn handshake_for_other_node_is_refused() {
        assert_eq!(validate_receiver(&identity(None, None), None), Ok(()));
        assert_eq!(validate_receiver(&identity(None, None), Some(1)), Err(Refusal::NotJoined));
        assert_eq!(validate_receiver(&identity(None, Some(1)), Some(1)), Ok(()));
        assert_eq!(validate_receiver(&identity(None, Some(1)), Some(2)), Err(Refusal::WrongNode));
    }
}
