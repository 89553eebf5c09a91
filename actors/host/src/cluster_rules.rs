//! The rules that the cluster sets for the handlers of this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use abide_model::quota::Quotas;

use crate::peer_rules::{CallerRule, PeerRules};

/// The quota of state and the access rules of other nodes, shared by all clones. The driver keeps them current.
#[derive(Clone, Debug, Default)]
pub struct ClusterRules(Arc<RulesInForce>);

#[derive(Debug)]
struct RulesInForce {
    state_bytes_max: AtomicU64,
    peer_rules: PeerRules,
}

impl Default for RulesInForce {
    fn default() -> Self {
        Self { state_bytes_max: Quotas::IMPLIED.state_bytes.into(), peer_rules: PeerRules::default() }
    }
}

impl ClusterRules {
    /// Sets the access rules that only other nodes have.
    pub fn set_peer_rules(&self, rules: BTreeSet<CallerRule>) {
        self.0.peer_rules.set(rules);
    }

    #[inline]
    #[must_use]
    pub fn peer_rules(&self) -> &PeerRules {
        &self.0.peer_rules
    }

    pub fn set_state_bytes_max(&self, bytes: u64) {
        self.0.state_bytes_max.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn state_bytes_max(&self) -> u64 {
        self.0.state_bytes_max.load(Ordering::Relaxed)
    }
}
