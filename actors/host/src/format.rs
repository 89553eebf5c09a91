//! The feature level that is in force in the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use abide_model::codec;
use abide_model::command::Invoke;
use abide_model::level::{self, FeatureLevel};
use abide_model::limits::SizeLimits;
use abide_model::protocol::{Failure, scope};
use abide_model::quota::Quotas;
use abide_sdk::__private::StateLevel;

use crate::admission::{Inadmissible, check_against};
use crate::peer_rules::{CallerRule, PeerRules};

/// The cluster's feature level, shared by all clones. It is the lowest level until the driver sets it.
#[derive(Clone, Debug, Default)]
pub struct LogFormat(Arc<RulesInForce>);

#[derive(Debug)]
struct RulesInForce {
    level: AtomicU8,
    state_bytes_max: AtomicU64,
    peer_rules: PeerRules,
}

impl Default for RulesInForce {
    fn default() -> Self {
        Self {
            level: AtomicU8::new(0),
            state_bytes_max: Quotas::IMPLIED.state_bytes.into(),
            peer_rules: PeerRules::default(),
        }
    }
}

impl LogFormat {
    /// Sets the format from the cluster's feature level.
    pub fn set_features(&self, level: u32) {
        self.0.level.store(codec::entry_version(level), Ordering::Relaxed);
    }

    /// Sets the access rules that only other nodes have. It has no effect while older builds are members.
    pub fn set_peer_rules(&self, rules: BTreeSet<CallerRule>) {
        if self.level().has(level::PEER_RULES) {
            self.0.peer_rules.set(rules);
        }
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

    /// Returns the size limits that every node supports.
    #[must_use]
    pub fn sizes(&self) -> &'static SizeLimits {
        SizeLimits::of(self.0.level.load(Ordering::Relaxed))
    }

    #[inline]
    #[must_use]
    pub fn level(&self) -> FeatureLevel {
        FeatureLevel(self.0.level.load(Ordering::Relaxed).into())
    }

    pub(crate) fn state_rules(&self) -> StateLevel {
        StateLevel::of(self.level().0)
    }

    pub(crate) fn check_named_timers(&self) -> Result<(), Failure> {
        self.level().require(level::NAMED_TIMERS, "without named timers")
    }

    pub(crate) fn check_level_12(&self) -> Result<(), Failure> {
        self.level().require(level::NATIVE_MESSAGES, "without `Map`, `Log` and `Limit`")
    }

    /// Fails with status 503 unless every node can delete objects and erase keys.
    pub fn check_erasure(&self) -> Result<(), Failure> {
        self.level().require(level::ERASURE, "that cannot delete or erase")
    }

    /// Fails with status 503 unless every node can prepare turns.
    pub fn check_transactions(&self) -> Result<(), Failure> {
        self.level().require(level::TRANSACTIONS, "without transactions and unique fields")
    }

    /// Checks that every node can run an admitted invocation.
    ///
    /// # Errors
    /// [`Inadmissible`] when it needs the scopes or limits of a format that is not in force yet.
    pub fn check(&self, invoke: &Invoke) -> Result<(), Inadmissible> {
        if self.level().has(level::SCOPES) {
            return Ok(());
        }
        if invoke.headers.iter().any(|header| header.key == scope::HEADER) {
            return Err(Inadmissible::Invalid("some nodes run a build without scopes: upgrade them first".to_owned()));
        }
        let key = invoke.target.as_ref().and_then(|target| target.key.as_deref());
        check_against(self.sizes(), key, invoke.idempotency_key.as_deref(), invoke.input.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn erasure_needs_level_13() {
        let format = LogFormat::default();
        for (level, accepted) in [(12, false), (13, true)] {
            format.set_features(level);
            let refusal = format.check_erasure().err().map(|failure| (failure.code, failure.stable_code()));
            assert_eq!(refusal, (!accepted).then_some((503, Some(abide_model::error::BUILD_TOO_OLD))));
        }
    }

    #[test]
    fn scopes_and_large_arguments_need_format_9() {
        let scoped = Invoke { headers: vec![scope::Scope::new("s").unwrap().header()], ..Invoke::default() };
        let large = Invoke { input: vec![0; 12 << 20].into(), ..Invoke::default() };
        let format = LogFormat::default();
        for (level, accepted) in [(8, false), (9, true)] {
            format.set_features(level);
            assert_eq!([&scoped, &large].map(|invoke| format.check(invoke).is_ok()), [accepted; 2]);
        }
    }
}
