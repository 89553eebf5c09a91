//! Rate limits of requests from outside, per service, handler and key.
//!
//! Each limit is a token bucket that holds `count` requests and refills in `per`. It is stored as the time at which it
//! will be full again (the generic cell rate algorithm).

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use abide_model::id::{Millis, PartitionKey};
use abide_sdk::Registry;
use abide_sdk::service::Rate;
use metrics::{Counter, counter};

/// Size of each of the two generations of key buckets. An evicted key starts with a full bucket.
const KEYS_MAX: usize = 50_000;

/// The limits of all bound handlers.
pub(super) struct Limiter {
    /// By service, then by number of the handler. Services without any limit are absent.
    services: HashMap<String, Vec<HandlerLimits>>,
    buckets: Mutex<Buckets>,
}

/// The limits of one handler. Handlers that inherit a limit from their service share its bucket.
struct HandlerLimits {
    rate: Option<(usize, Spacing)>,
    key_rate: Option<(usize, Spacing)>,
    refused: Counter,
}

#[derive(Clone, Copy)]
struct Spacing {
    /// Nanoseconds to refill one token.
    interval: u64,
    /// Nanoseconds by which a bucket may be ahead of the clock and still admit.
    tolerance: u64,
}

impl From<Rate> for Spacing {
    fn from(rate: Rate) -> Self {
        let count = u64::from(rate.count.max(1));
        let interval = (u64::try_from(rate.per.as_nanos()).unwrap_or(u64::MAX) / count).max(1);
        Self { interval, tolerance: interval.saturating_mul(count - 1) }
    }
}

impl Spacing {
    /// Returns the time until the bucket has a token.
    fn wait(self, bucket: u64, now: u64) -> Duration {
        Duration::from_nanos(bucket.saturating_sub(now).saturating_sub(self.tolerance))
    }

    /// Returns the bucket after taking a token.
    fn take(self, bucket: u64, now: u64) -> u64 {
        bucket.max(now).saturating_add(self.interval)
    }
}

/// The buckets from which one call takes a token.
pub(super) struct RateCharge<'a> {
    limits: &'a HandlerLimits,
    by_key: Option<((usize, u64), Spacing)>,
}

struct Buckets {
    rates: Vec<u64>,
    /// Two generations of buckets, by limit number and key hash.
    young: HashMap<(usize, u64), u64>,
    old: HashMap<(usize, u64), u64>,
}

impl Buckets {
    fn of_key(&self, bucket_key: &(usize, u64)) -> u64 {
        self.young.get(bucket_key).or_else(|| self.old.get(bucket_key)).copied().unwrap_or(0)
    }

    fn set_key(&mut self, bucket_key: (usize, u64), bucket: u64) {
        if self.young.len() >= KEYS_MAX && !self.young.contains_key(&bucket_key) {
            self.old = std::mem::take(&mut self.young);
        }
        self.young.insert(bucket_key, bucket);
    }
}

impl Limiter {
    pub(super) fn new(registry: &Registry) -> Self {
        let mut numbers = 0;
        let mut number = || {
            numbers += 1;
            numbers - 1
        };
        let mut services = HashMap::new();
        for service in registry.services() {
            let descriptor = service.descriptor();
            let wide = &descriptor.options;
            let shared = wide.rate.map(|rate| (number(), rate.into()));
            let shared_by_key = wide.key_rate.map(|rate| (number(), rate.into()));
            let limits: Vec<_> = descriptor
                .handlers
                .iter()
                .map(|handler| HandlerLimits {
                    rate: handler.options.rate.map(|rate| (number(), rate.into())).or(shared),
                    key_rate: handler.options.key_rate.map(|rate| (number(), rate.into())).or(shared_by_key),
                    refused: counter!("abide_requests_rate_limited_total",
                        "service" => descriptor.name.clone(), "handler" => handler.name.clone()),
                })
                .collect();
            if limits.iter().any(|limits| limits.rate.is_some() || limits.key_rate.is_some()) {
                services.insert(descriptor.name.clone(), limits);
            }
        }
        let buckets = Buckets { rates: vec![0; numbers], young: HashMap::new(), old: HashMap::new() };
        Self { services, buckets: Mutex::new(buckets) }
    }

    /// Returns `None` for a call without limits.
    pub(super) fn charge(&self, service: &str, handler: usize, key: Option<&str>) -> Option<RateCharge<'_>> {
        let limits = &self.services.get(service)?[handler];
        let by_key = limits.key_rate.zip(key).map(|((number, rate), key)| ((number, PartitionKey::of(key).0), rate));
        (limits.rate.is_some() || by_key.is_some()).then_some(RateCharge { limits, by_key })
    }

    /// Admits a request, or returns the time to wait. A refused request consumes no tokens.
    ///
    /// A bucket that the parts of a transaction share goes into debt, because it may never hold enough for all of them.
    pub(super) fn admit_all(&self, charges: &[RateCharge<'_>], now: Millis) -> Result<(), Duration> {
        if charges.is_empty() {
            return Ok(());
        }
        let now = now.0.saturating_mul(1_000_000);
        // No update below can panic halfway, so a poisoned lock still guards consistent data.
        let mut buckets = self.buckets.lock().unwrap_or_else(PoisonError::into_inner);
        for RateCharge { limits, by_key } in charges {
            let for_rate = limits.rate.map(|(number, rate)| rate.wait(buckets.rates[number], now));
            let for_key = by_key.map(|(bucket_key, rate)| rate.wait(buckets.of_key(&bucket_key), now));
            if let Some(wait) = for_rate.max(for_key).filter(|wait| !wait.is_zero()) {
                limits.refused.increment(1);
                return Err(wait);
            }
        }
        for RateCharge { limits, by_key } in charges {
            if let Some((number, rate)) = limits.rate {
                buckets.rates[number] = rate.take(buckets.rates[number], now);
            }
            if let Some((bucket_key, rate)) = *by_key {
                let bucket = rate.take(buckets.of_key(&bucket_key), now);
                buckets.set_key(bucket_key, bucket);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use abide_model::command::{Access, Form};
    use abide_sdk::service::{HandlerDescriptor, Kind, Options, Payload, ServiceDescriptor};

    use super::*;
    use crate::engine::tests::StubService;

    impl Limiter {
        fn admit(&self, service: &str, handler: usize, key: Option<&str>, now: Millis) -> Result<(), Duration> {
            self.admit_all(self.charge(service, handler, key).as_slice(), now)
        }
    }

    fn per_second(count: u32) -> Option<Rate> {
        Some(Rate { count, per: Duration::from_secs(1) })
    }

    /// Builds a service with three handlers. The third has its `own` options.
    fn limiter(service: Options, own: Options) -> Limiter {
        let handler = |name: &str, options| HandlerDescriptor {
            name: name.to_owned(),
            access: Access::Exclusive,
            form: Form::Turn,
            options,
            public: true,
            input: Payload::Json,
            output: Payload::Json,
            documentation: None,
        };
        let descriptor = ServiceDescriptor {
            name: "S".into(),
            kind: Kind::Object,
            version: String::new(),
            options: service,
            handlers: vec![handler("a", Options::default()), handler("b", Options::default()), handler("c", own)],
            documentation: None,
        };
        Limiter::new(&Registry::builder().with(Arc::new(StubService(descriptor))).build())
    }

    #[test]
    fn limiter_admits_burst_then_rate() {
        let mut options = Options::default();
        options.rate = per_second(4);
        let limiter = limiter(options, Options::default());
        let admit = |ms: u64| limiter.admit("S", 0, None, Millis(1_000_000 + ms));
        for _ in 0..4 {
            assert_eq!(admit(0), Ok(()));
        }
        assert_eq!(admit(0), Err(Duration::from_millis(250)));
        assert_eq!(admit(100), Err(Duration::from_millis(150)));
        assert_eq!(admit(250), Ok(()));
        assert_eq!(admit(250), Err(Duration::from_millis(250)));
        assert_eq!((0..10).filter(|_| admit(60_000).is_ok()).count(), 4, "a pause fills the bucket, not more");
    }

    #[test]
    fn handlers_without_own_limit_share_service_limit() {
        let mut own = Options::default();
        own.rate = per_second(2);
        let mut options = Options::default();
        options.rate = per_second(1);
        let limiter = limiter(options, own);
        let admit = |handler| limiter.admit("S", handler, None, Millis(5_000)).is_ok();
        assert!(admit(0));
        assert!(!admit(1) && !admit(0));
        assert!(admit(2) && admit(2) && !admit(2));
        assert!(limiter.admit("Unlimited", 0, None, Millis(5_000)).is_ok());
    }

    #[test]
    fn key_limit_refusal_consumes_no_tokens() {
        let mut options = Options::default();
        options.rate = per_second(3);
        options.key_rate = per_second(1);
        let limiter = limiter(options, Options::default());
        let admit = |key| limiter.admit("S", 0, Some(key), Millis(5_000)).is_ok();
        assert!(admit("a"));
        for _ in 0..10 {
            assert!(!admit("a"));
        }
        assert!(admit("b") && admit("c"), "refusals for `a` consumed no shared tokens");
        assert!(!admit("d"), "the shared limit is three");
    }

    #[test]
    fn transaction_above_the_burst_is_admitted_and_delays_later_calls() {
        let mut options = Options::default();
        options.rate = per_second(1);
        let limiter = limiter(options, Options::default());
        let parts = ["a", "b", "c"].map(|key| limiter.charge("S", 0, Some(key)).unwrap());
        assert_eq!(limiter.admit_all(&parts, Millis(5_000)), Ok(()));
        assert_eq!(limiter.admit_all(&parts, Millis(5_000)), Err(Duration::from_secs(3)));
        assert_eq!(limiter.admit_all(&parts, Millis(8_000)), Ok(()));
    }

    #[test]
    fn key_buckets_are_bounded() {
        let mut options = Options::default();
        options.key_rate = per_second(1);
        let limiter = limiter(options, Options::default());
        assert!(limiter.admit("S", 0, Some("first"), Millis(5_000)).is_ok());
        for n in 0..3 * KEYS_MAX {
            let _ = limiter.admit("S", 0, Some(&n.to_string()), Millis(5_000));
        }
        let buckets = limiter.buckets.lock().unwrap();
        assert!(buckets.young.len() + buckets.old.len() <= 2 * KEYS_MAX);
    }
}
