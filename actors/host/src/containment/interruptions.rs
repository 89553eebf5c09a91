//! Counts the steps that were interrupted, for the metrics and the list of problems.
//!
//! During a stop, a shared flow also ends its steps at a notification if another build has changed its collections.
//! Such steps count as `stopped`.

use std::collections::BTreeMap;

use abide_model::handover::{InterruptReason, InterruptedSteps};
use abide_model::id::Millis;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;

use crate::metrics::{attempts_lost, steps_cut_off};

/// Time for which a handler stays listed after its latest step was interrupted, in ms.
const LISTED_MS: u64 = 60 * 60 * 1_000;
/// Maximum reports. Further ones count only in the metrics.
const REPORTS_MAX: usize = 256;

/// The recent steps of one handler that were interrupted for the same reason. Nodes send it to each other.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct InterruptionReport {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub handler: String,
    /// See [`InterruptReason::word`].
    #[prost(string, tag = "3")]
    pub reason: String,
    /// The steps that are known to have run. 0 if only a lost leader knew whether any did.
    #[prost(uint64, tag = "4")]
    pub steps: u64,
    /// In ms since the Unix epoch, like `last_at`.
    #[prost(uint64, tag = "5")]
    pub first_at: u64,
    #[prost(uint64, tag = "6")]
    pub last_at: u64,
    /// The binary id of the latest invocation.
    #[prost(bytes = "bytes", tag = "7")]
    pub invocation: Bytes,
}

#[derive(Default)]
pub struct InterruptionLog(Mutex<BTreeMap<(String, String, InterruptReason), InterruptionReport>>);

impl InterruptionLog {
    /// Drops the names of the steps, because they may contain data that an erasure must remove.
    pub fn record(&self, interrupted: InterruptedSteps, now: Millis) {
        let InterruptedSteps { invocation, service, handler, reason, steps } = interrupted;
        let steps = match steps {
            Some(steps) => u64::from(steps.count),
            // The attempt may also have waited for a slot or a result.
            None if reason == InterruptReason::LeaderLost => {
                attempts_lost().increment(1);
                0
            }
            None => 1,
        };
        steps_cut_off(reason).increment(steps);

        let mut reports = self.0.lock();
        reports.retain(|_, report| is_recent(report, now));
        let key = (service.clone(), handler.clone(), reason);
        if reports.len() >= REPORTS_MAX && !reports.contains_key(&key) {
            return;
        }
        let reason = reason.word().to_owned();
        let first = InterruptionReport { service, handler, reason, first_at: now.0, ..InterruptionReport::default() };
        let report = reports.entry(key).or_insert(first);
        report.steps += steps;
        report.last_at = now.0;
        if steps > 0 || report.steps == 0 {
            report.invocation = Bytes::copy_from_slice(&invocation.to_bytes());
        }
    }

    #[must_use]
    pub fn recent(&self, now: Millis) -> Vec<InterruptionReport> {
        self.0.lock().values().filter(|report| is_recent(report, now)).cloned().collect()
    }
}

fn is_recent(report: &InterruptionReport, now: Millis) -> bool {
    now.0.saturating_sub(report.last_at) < LISTED_MS
}
