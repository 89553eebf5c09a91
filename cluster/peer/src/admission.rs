//! Decides whether peers must authenticate.

/// The peers with which a node shares plain connections. It always accepts a peer that has authenticated with a
/// certificate or with the local key, and [`TlsMode::Require`](crate::TlsMode::Require) accepts no other.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PeerAdmission {
    /// The node has not read its tables yet. New plain connections wait for the decision.
    Undecided,
    /// Peers need no credential.
    #[default]
    Anyone,
    /// Only nodes of 0.1.16 need no credential, so that a rolling upgrade can add credentials.
    PreviousRelease,
    /// Every peer needs a credential.
    Authenticated,
}

impl PeerAdmission {
    pub(crate) fn needs_credential(self) -> bool {
        matches!(self, Self::PreviousRelease | Self::Authenticated)
    }

    /// Returns whether a peer may use a plain connection. `protocol` is its newest version, which is 1 in 0.1.16.
    pub(crate) fn allows_plain(self, protocol: u32) -> bool {
        match self {
            Self::Undecided | Self::Anyone => true,
            Self::PreviousRelease => protocol == 1,
            Self::Authenticated => false,
        }
    }
}
