//! Enforces the quotas of tokens and services.
//!
//! Each node decides locally, so a request waits for no other node. The status reports carry each node's usage.

mod anonymous;
mod rate;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use abide_api::Quota;
use abide_model::id::Millis;
use abide_model::quota::{QuotaLimits, QuotaSubject};
use metrics::{Counter, Gauge, counter, gauge};
use tokio::time::Instant;

use super::Cluster;
use super::wire::QuotaStatus;
use crate::clock;
pub use anonymous::AnonymousQuota;
use rate::RateShare;

/// The reason why a quota refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuotaExceeded {
    #[error("the quota `{quota}` allows {limit} requests per second; nothing was accepted, try again later")]
    Rate { quota: String, limit: u32 },
    #[error(
        "the quota `{quota}` allows {limit} stored bytes, and {used} are in use; nothing was accepted: clear state, purge \
         invocations and dead letters, or raise the quota"
    )]
    Bytes { quota: String, limit: u64, used: u64 },
}

/// The limits and the usage of all quotas.
#[derive(Default)]
pub struct QuotaMeters {
    /// Whether any quota exists. Requests take no lock while none does.
    any: AtomicBool,
    /// By [`QuotaSubject::id`].
    meters: Mutex<BTreeMap<u64, QuotaMeter>>,
    /// This node's last measurement of stored bytes.
    measured: Mutex<QuotaStatus>,
}

struct QuotaMeter {
    quota: Quota,
    rate: RateShare,
    rate_metrics: LimitMetrics,
    bytes_metrics: LimitMetrics,
}

struct LimitMetrics {
    used: Gauge,
    refused: Counter,
}

impl LimitMetrics {
    fn new(quota: &str, limit: &'static str) -> Self {
        Self {
            used: gauge!("abide_quota_used_ratio", "quota" => quota.to_owned(), "limit" => limit),
            refused: counter!("abide_quota_rejections_total", "quota" => quota.to_owned(), "limit" => limit),
        }
    }

    fn set(&self, used: Option<u64>, limit: Option<u64>) {
        self.used.set(used.zip(limit).map_or(0.0, |(used, limit)| used as f64 / limit as f64));
    }
}

impl Drop for LimitMetrics {
    /// The recorder cannot remove a series, and a removed quota must not keep an alert firing.
    fn drop(&mut self) {
        self.used.set(0.0);
    }
}

impl QuotaMeters {
    /// Counts a request of `subject`, and refuses it if it exceeds the rate.
    pub fn count_request(&self, subject: QuotaSubject<'_>) -> Result<(), QuotaExceeded> {
        self.check(subject, |meter| meter.count_request(clock::steady()))
    }

    /// Counts a further part of a transaction that [`Self::count_request`] has admitted. It cannot be refused, because
    /// a transaction with more parts than the rate would never pass.
    pub fn charge_request(&self, subject: QuotaSubject<'_>) {
        let _ = self.check(subject, |meter| {
            if meter.quota.requests_per_second.is_some() {
                meter.rate.charge();
            }
            Ok(())
        });
    }

    /// Refuses if `subject` has used up its stored bytes.
    pub fn check_bytes(&self, subject: QuotaSubject<'_>) -> Result<(), QuotaExceeded> {
        self.check(subject, |meter| match meter.quota.used_bytes.zip(meter.quota.stored_bytes) {
            Some((used, limit)) if used >= limit => {
                meter.bytes_metrics.refused.increment(1);
                Err(QuotaExceeded::Bytes { quota: meter.quota.name.clone(), limit, used })
            }
            _ => Ok(()),
        })
    }

    fn check(
        &self,
        subject: QuotaSubject<'_>,
        check: impl FnOnce(&mut QuotaMeter) -> Result<(), QuotaExceeded>,
    ) -> Result<(), QuotaExceeded> {
        if !self.any.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.meters().get_mut(&subject.id()).map_or(Ok(()), check)
    }

    pub fn get(&self, subject: QuotaSubject<'_>) -> Option<Quota> {
        self.meters().get(&subject.id()).map(|meter| meter.quota.clone())
    }

    /// Returns all quotas, ordered by name.
    pub fn list(&self) -> Vec<Quota> {
        let mut quotas: Vec<_> = self.meters().values().map(|meter| meter.quota.clone()).collect();
        quotas.sort_by(|a, b| a.name.cmp(&b.name));
        quotas
    }

    /// Returns the ids of the quotas that limit stored bytes.
    pub(crate) fn with_byte_limits(&self) -> Vec<u64> {
        self.meters().iter().filter(|(_, meter)| meter.quota.stored_bytes.is_some()).map(|(id, _)| *id).collect()
    }

    pub(crate) fn set_measured(&self, measured: QuotaStatus) {
        *self.measured.lock().unwrap_or_else(PoisonError::into_inner) = measured;
    }

    /// Takes the limits from the cluster's settings. Existing quotas keep their usage.
    pub(super) fn configure(&self, settings: &BTreeMap<String, String>) {
        let mut meters = self.meters();
        let mut previous = std::mem::take(&mut *meters);
        for (name, value) in settings {
            let Some((subject, limits)) = QuotaSubject::of_setting(name).zip(QuotaLimits::decode(value)) else {
                continue;
            };
            let mut meter = previous.remove(&subject.id()).unwrap_or_else(|| QuotaMeter::new(subject.to_string()));
            if meter.quota.requests_per_second != limits.requests_per_second {
                meter.rate = RateShare::default();
            }
            meter.quota.requests_per_second = limits.requests_per_second;
            meter.quota.stored_bytes = limits.stored_bytes;
            meter.quota.used_bytes = limits.stored_bytes.and(meter.quota.used_bytes);
            meters.insert(subject.id(), meter);
        }
        self.any.store(!meters.is_empty(), Ordering::Relaxed);
    }

    /// Adds up the usage of this node and the `others`, and returns this node's.
    fn exchange(&self, others: &[&QuotaStatus], partitions: u32, now: Millis) -> QuotaStatus {
        let measured = self.measured.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // During a change of leader, two nodes can report one partition. Only one of these reports counts.
        let mut seen = BTreeSet::new();
        let mut reports: Vec<_> = others.iter().copied().chain([&measured]).collect();
        reports.retain(|report| report.partitions.iter().all(|partition| seen.insert(*partition)));
        let mut requests = BTreeMap::new();
        for (id, QuotaMeter { quota, rate, rate_metrics, bytes_metrics }) in self.meters().iter_mut() {
            let here = rate.requests(now);
            requests.extend((here > 0).then_some((*id, here)));
            let elsewhere = others.iter().filter_map(|report| report.requests.get(id).copied());
            let limit = quota.requests_per_second.unwrap_or(0);
            rate.elsewhere = elsewhere.clone().map(|count| count.min(limit)).fold(0, u32::saturating_add);
            quota.used_requests_per_second = elsewhere.fold(here, u32::saturating_add);
            rate_metrics.set(Some(quota.used_requests_per_second.into()), quota.requests_per_second.map(u64::from));

            let parts = reports.iter().filter_map(|report| Some((*report.bytes.get(id)?, report.partitions.len())));
            if let Some((bytes, covered)) = quota.stored_bytes.and(parts.reduce(|a, b| (a.0 + b.0, a.1 + b.1))) {
                // A sum that lacks partitions is only a lower bound.
                let is_complete = covered >= partitions as usize;
                quota.used_bytes = if is_complete { Some(bytes) } else { quota.used_bytes.max(Some(bytes)) };
            }
            bytes_metrics.set(quota.used_bytes, quota.stored_bytes);
        }
        QuotaStatus { requests, ..measured }
    }

    fn meters(&self) -> MutexGuard<'_, BTreeMap<u64, QuotaMeter>> {
        self.meters.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QuotaMeter {
    fn new(name: String) -> Self {
        Self {
            rate: RateShare::default(),
            rate_metrics: LimitMetrics::new(&name, "requests_per_second"),
            bytes_metrics: LimitMetrics::new(&name, "stored_bytes"),
            quota: Quota { name, ..Quota::default() },
        }
    }

    fn count_request(&mut self, now: Millis) -> Result<(), QuotaExceeded> {
        let limit = self.quota.requests_per_second;
        if self.rate.admit(limit, now) {
            return Ok(());
        }
        self.rate_metrics.refused.increment(1);
        Err(QuotaExceeded::Rate { quota: self.quota.name.clone(), limit: limit.unwrap_or_default() })
    }
}

impl Cluster {
    pub fn quotas(&self) -> &QuotaMeters {
        &self.0.quotas
    }

    /// Updates the usage of all quotas from the reports of live nodes, and returns this node's report.
    pub(crate) fn exchange_quota_usage(&self) -> Option<QuotaStatus> {
        self.quotas().any.load(Ordering::Relaxed).then(|| {
            let statuses = self.statuses();
            let now = Instant::now();
            let others = statuses.iter().filter(|(node, report)| **node != self.node() && report.is_alive(now));
            let others: Vec<_> = others.filter_map(|(_, report)| report.status.quotas.as_ref()).collect();
            self.quotas().exchange(&others, self.wanted().cluster.partitions, clock::steady())
        })
    }
}

#[cfg(test)]
mod tests;
