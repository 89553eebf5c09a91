//! The feature level that is in force in the cluster.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};

use abide_model::codec;
use abide_model::command::Invoke;
use abide_model::error::BUILD_TOO_OLD;
use abide_model::level;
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
        if self.0.level.load(Ordering::Relaxed) >= level::PEER_RULES {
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

    /// Returns whether every node stores the traces of invocations.
    pub(crate) fn has_traces(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::TRACES
    }

    /// Returns whether every node stores the marks that changes of code need, on targets and on schedules.
    #[must_use]
    pub fn has_code_marks(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::CODE_MARKS
    }

    /// Returns whether every node runs `authorize` functions and stores the owners of results.
    #[must_use]
    pub fn has_authorization(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::AUTHORIZATION
    }

    /// Returns whether every node applies the restore of an object.
    #[must_use]
    pub fn has_state_restores(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::STATE_RESTORES
    }

    /// Returns whether every node ties results to a life of their key.
    #[must_use]
    pub fn has_key_lives(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::KEY_LIVES
    }

    /// Returns whether every node reports the headers that a watched handler reads.
    #[must_use]
    pub fn reports_header_reads(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::HEADER_READS
    }

    /// Returns whether every node evaluates the watches of deployments.
    #[must_use]
    pub fn has_deployed_watches(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::DEPLOYED_WATCHES
    }

    /// Returns whether every node keeps the order of a turn's sends and cancellations.
    pub(crate) fn has_ordered_cancels(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::ORDERED_CANCELS
    }

    /// Returns whether every node stores the retries of steps.
    pub(crate) fn has_step_retries(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::STEP_RETRIES
    }

    /// Checks that every node supports named timers.
    pub(crate) fn check_named_timers(&self) -> Result<(), Failure> {
        if self.0.level.load(Ordering::Relaxed) >= level::NAMED_TIMERS {
            return Ok(());
        }
        Err(Failure::coded(503, BUILD_TOO_OLD, "some nodes run a build without named timers: upgrade them first"))
    }

    pub(crate) fn state_rules(&self) -> StateLevel {
        StateLevel::of(self.0.level.load(Ordering::Relaxed).into())
    }

    /// Checks that every node supports collections and cluster-wide limits.
    pub(crate) fn check_level_12(&self) -> Result<(), Failure> {
        if self.0.level.load(Ordering::Relaxed) >= level::NATIVE_MESSAGES {
            return Ok(());
        }
        Err(Failure::coded(
            503,
            BUILD_TOO_OLD,
            "some nodes run a build without `Map`, `Log` and `Limit`: upgrade them first",
        ))
    }

    /// Checks that every node can delete objects and erase keys.
    ///
    /// # Errors
    /// A failure with status 503 while older nodes are members.
    pub fn check_erasure(&self) -> Result<(), Failure> {
        if self.0.level.load(Ordering::Relaxed) >= level::ERASURE {
            return Ok(());
        }
        Err(Failure::coded(
            503,
            BUILD_TOO_OLD,
            "some nodes run a build that cannot delete or erase: upgrade them first",
        ))
    }

    /// Returns whether every node can maintain feeds.
    #[must_use]
    pub fn has_feeds(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::FEEDS
    }

    /// Checks that every node can prepare turns.
    ///
    /// # Errors
    /// A failure with status 503 while older nodes are members.
    pub fn check_transactions(&self) -> Result<(), Failure> {
        if self.0.level.load(Ordering::Relaxed) >= level::TRANSACTIONS {
            return Ok(());
        }
        let text = "some nodes run a build without transactions and unique fields: upgrade them first";
        Err(Failure::coded(503, BUILD_TOO_OLD, text))
    }

    /// See [`level::LENIENT_TIMES`].
    #[must_use]
    pub fn has_lenient_times(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::LENIENT_TIMES
    }

    /// Returns whether every node can maintain indexes.
    #[must_use]
    pub fn has_indexes(&self) -> bool {
        self.0.level.load(Ordering::Relaxed) >= level::INDEXES
    }

    /// Checks that every node can run an admitted invocation.
    ///
    /// # Errors
    /// [`Inadmissible`] when it needs the scopes or limits of a format that is not in force yet.
    pub fn check(&self, invoke: &Invoke) -> Result<(), Inadmissible> {
        if self.0.level.load(Ordering::Relaxed) >= level::SCOPES {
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
            assert_eq!(format.check_erasure().is_ok(), accepted);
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
