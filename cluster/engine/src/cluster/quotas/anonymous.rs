//! The quota of requests without a token. Each node has its own, so it holds before an operator sets any other.

use std::sync::{Mutex, PoisonError};

use metrics::counter;

use super::QuotaExceeded;
use super::rate::RateShare;
use crate::clock;

const NAME: &str = "anonymous";

pub struct AnonymousQuota {
    /// Requests per second.
    limit: u32,
    rate: Mutex<RateShare>,
}

impl AnonymousQuota {
    #[must_use]
    pub fn new(limit: u32) -> Self {
        Self { limit, rate: Mutex::default() }
    }

    /// Counts a request, and refuses it if it exceeds the rate.
    pub fn count_request(&self) -> Result<(), QuotaExceeded> {
        if self.rate.lock().unwrap_or_else(PoisonError::into_inner).admit(Some(self.limit), clock::steady()) {
            return Ok(());
        }
        counter!("abide_quota_rejections_total", "quota" => NAME, "limit" => "requests_per_second").increment(1);
        Err(QuotaExceeded::Rate { quota: NAME.to_owned(), limit: self.limit })
    }
}
