//! Tracks whether this node must require tokens.
//!
//! The meta tables decide, but the replica of a new or returning node lags. Status reports close that gap, and a
//! starting node waits for them before it serves.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use abide_api::{Identity, Role};
use abide_model::access::AccessRow;

use super::Cluster;

#[derive(Default)]
pub(super) struct AccessState {
    /// Whether this node's own settings have `auth.required`.
    configured: AtomicBool,
    /// The highest [`AccessRow::version`] that is known to require tokens.
    required: AtomicU64,
    /// The highest version that is known to require none.
    open: AtomicU64,
}

impl AccessState {
    pub(super) fn note_row(&self, row: &AccessRow) {
        let known = if row.required { &self.required } else { &self.open };
        known.fetch_max(row.version, Ordering::AcqRel);
    }

    pub(super) fn note_report(&self, required: u64) {
        self.required.fetch_max(required, Ordering::AcqRel);
    }
}

impl Cluster {
    /// Records that this node's settings have `auth.required`.
    pub fn configure_tokens(&self) {
        self.0.access.configured.store(true, Ordering::Release);
    }

    pub fn has_tokens_configured(&self) -> bool {
        self.0.access.configured.load(Ordering::Acquire)
    }

    /// Returns whether requests to this node need a token.
    pub fn requires_tokens(&self) -> bool {
        self.has_tokens_configured() || self.tokens_required_version() > 0
    }

    /// Returns whether `identity` stems from a JWT and has the name of a token that may call handlers.
    pub fn is_namesake_of_token(&self, identity: &Identity) -> bool {
        let role = || self.wanted().tokens.get(&identity.name)?.role.parse::<Role>().ok();
        identity.issuer.is_some() && role().is_some_and(|role| role.includes(Role::Invoke))
    }

    /// Returns the version of the access policy if it requires tokens, and otherwise 0.
    pub(crate) fn tokens_required_version(&self) -> u64 {
        let AccessState { required, open, .. } = &self.0.access;
        let required = required.load(Ordering::Acquire);
        if required > open.load(Ordering::Acquire) { required } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use abide_model::id::NodeId;
    use abide_placement::Wanted;

    use super::*;
    use crate::cluster::wire::NodeStatus;

    #[test]
    fn lagging_node_requires_tokens_from_the_first_report() {
        let cluster = Cluster::new(NodeId(2));
        let report = NodeStatus { tokens_required_version: 5, ..NodeStatus::default() };
        assert!(!cluster.requires_tokens());
        for (version, required, expected) in [(0, false, true), (4, false, true), (5, true, true), (6, false, false)] {
            let access = AccessRow { version, required, ..AccessRow::default() };
            cluster.set_wanted(Wanted { access, ..Wanted::default() });
            cluster.record_status(NodeId(1), report.clone());
            assert_eq!(cluster.requires_tokens(), expected, "{version}");
        }
    }
}
