//! Counts the steps that were cut off, for the metrics and the list of problems.
//!
//! During a stop, a shared flow also ends its steps at a notification if another build has changed its collections.
//! Such steps count as `stopped`.

use std::collections::BTreeMap;

use abide_model::handover::{CutOff, CutReason};
use abide_model::id::Millis;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;

use crate::metrics::steps_cut_off;

/// Time for which a handler stays listed after its latest step was cut off, in ms.
const LISTED_MS: u64 = 60 * 60 * 1_000;
/// Maximum reports. Further ones count only in the metrics.
const REPORTS_MAX: usize = 256;

/// The recent steps of one handler that were cut off for the same reason. Nodes send it to each other.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CutOffReport {
    #[prost(string, tag = "1")]
    pub service: String,
    #[prost(string, tag = "2")]
    pub handler: String,
    /// See [`CutReason::word`].
    #[prost(string, tag = "3")]
    pub reason: String,
    /// An attempt with an unknown number of steps counts as one.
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
pub struct CutOffLog(Mutex<BTreeMap<(String, String, CutReason), CutOffReport>>);

impl CutOffLog {
    /// Drops the names of the steps, because they may contain data that an erasure must remove.
    pub fn record(&self, cut_off: CutOff, now: Millis) {
        let CutOff { invocation, service, handler, reason, steps } = cut_off;
        let steps = steps.map_or(1, |steps| u64::from(steps.count));
        steps_cut_off(reason).increment(steps);

        let mut reports = self.0.lock();
        reports.retain(|_, report| is_recent(report, now));
        let key = (service.clone(), handler.clone(), reason);
        if reports.len() >= REPORTS_MAX && !reports.contains_key(&key) {
            return;
        }
        let reason = reason.word().to_owned();
        let first = CutOffReport { service, handler, reason, first_at: now.0, ..CutOffReport::default() };
        let report = reports.entry(key).or_insert(first);
        report.steps += steps;
        report.last_at = now.0;
        report.invocation = Bytes::copy_from_slice(&invocation.to_bytes());
    }

    #[must_use]
    pub fn recent(&self, now: Millis) -> Vec<CutOffReport> {
        self.0.lock().values().filter(|report| is_recent(report, now)).cloned().collect()
    }
}

fn is_recent(report: &CutOffReport, now: Millis) -> bool {
    now.0.saturating_sub(report.last_at) < LISTED_MS
}
