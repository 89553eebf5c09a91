//! The rules that the cluster sets for the handlers of this node.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use abide_model::command::Invoke;
use abide_model::level::{self, FeatureLevel};
use abide_model::quota::Quotas;

use crate::peer_rules::{CallerRule, PeerRules};

/// The quota of state, the feature level and the access rules of other nodes, shared by all clones. The driver keeps
/// them current.
#[derive(Clone, Debug, Default)]
pub struct ClusterRules(Arc<RulesInForce>);

#[derive(Debug)]
struct RulesInForce {
    state_bytes_max: AtomicU64,
    has_random_secrets: AtomicBool,
    has_timer_rules: AtomicBool,
    has_turn_awakeables: AtomicBool,
    peer_rules: PeerRules,
}

impl Default for RulesInForce {
    fn default() -> Self {
        Self {
            state_bytes_max: Quotas::IMPLIED.state_bytes.into(),
            has_random_secrets: false.into(),
            has_timer_rules: false.into(),
            has_turn_awakeables: false.into(),
            peer_rules: PeerRules::default(),
        }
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

    pub fn set_level(&self, level: FeatureLevel) {
        self.0.has_random_secrets.store(level.has(level::RANDOM_SECRETS), Ordering::Relaxed);
        self.0.has_timer_rules.store(level.has(level::TIMER_RULES), Ordering::Relaxed);
        self.0.has_turn_awakeables.store(level.has(level::TURN_AWAKEABLES), Ordering::Relaxed);
    }

    pub(crate) fn has_timer_rules(&self) -> bool {
        self.0.has_timer_rules.load(Ordering::Relaxed)
    }

    pub(crate) fn has_turn_awakeables(&self) -> bool {
        self.0.has_turn_awakeables.load(Ordering::Relaxed)
    }

    /// Makes the random numbers of a new invocation and of its later parts unpredictable, if every node supports that.
    ///
    /// The runs of schedules and Kafka records need no secret, because their ids are random and reach no caller.
    #[inline]
    pub fn add_random_secrets(&self, invoke: &mut Invoke, draw: impl Fn() -> u64) {
        if self.0.has_random_secrets.load(Ordering::Relaxed) {
            invoke.random_secret = draw();
            for part in &mut invoke.parts {
                part.random_secret = draw();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_secrets_below_their_level_are_omitted() {
        let rules = ClusterRules::default();
        for (level, secret) in [(level::RANDOM_SECRETS - 1, 0), (level::RANDOM_SECRETS, 7)] {
            let mut invoke = Invoke { parts: vec![Invoke::default()], ..Invoke::default() };
            rules.set_level(FeatureLevel(level.into()));
            rules.add_random_secrets(&mut invoke, || 7);
            assert_eq!([invoke.random_secret, invoke.parts[0].random_secret], [secret; 2], "level {level}");
        }
    }
}
