//! Limits the requests in flight to a peer.

use tokio::sync::{Semaphore, SemaphorePermit, TryAcquireError};

use crate::{
    bound::{LastRefusal, Lasts},
    error::NotSent,
    settings::Limits,
};

/// The permits of one request class for one peer.
struct ClassPermits {
    requests: Semaphore,
    bytes: Semaphore,
    refusal: LastRefusal,
}

impl ClassPermits {
    fn new(requests: usize, limits: &Limits) -> Self {
        let (requests, bytes) = (Semaphore::new(requests), Semaphore::new(limits.request_bytes));
        Self { requests, bytes, refusal: LastRefusal::default() }
    }

    fn take(&self, bytes: u32) -> Result<Permit<'_>, TryAcquireError> {
        let request = self.requests.try_acquire()?;
        Ok(Permit { _request: request, _bytes: self.bytes.try_acquire_many(bytes)? })
    }

    fn is_full(&self) -> bool {
        self.requests.available_permits() == 0 || self.refusal.is_recent()
    }
}

pub(crate) struct RequestPermits {
    moment: ClassPermits,
    work: ClassPermits,
    long: ClassPermits,
}

pub(crate) struct Permit<'a> {
    _request: SemaphorePermit<'a>,
    _bytes: SemaphorePermit<'a>,
}

impl RequestPermits {
    pub(crate) fn new(limits: &Limits) -> Self {
        Self {
            moment: ClassPermits::new(limits.asks_in_flight, limits),
            work: ClassPermits::new(limits.works_in_flight, limits),
            long: ClassPermits::new(limits.waits_in_flight, limits),
        }
    }

    /// Reserves one request and its `bytes` until the permit is dropped.
    pub(crate) fn take(&self, lasts: Lasts, bytes: usize) -> Result<Permit<'_>, NotSent> {
        let share = self.of(lasts);
        // The settings guarantee that the largest request fits.
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        share.take(bytes).map_err(|_| {
            share.refusal.note();
            NotSent::Full
        })
    }

    /// Returns the classes that are at their limit, or were recently.
    pub(crate) fn full(&self) -> impl Iterator<Item = Lasts> {
        [Lasts::Moment, Lasts::Work, Lasts::Long].into_iter().filter(|lasts| self.of(*lasts).is_full())
    }

    fn of(&self, lasts: Lasts) -> &ClassPermits {
        match lasts {
            Lasts::Moment => &self.moment,
            Lasts::Work => &self.work,
            Lasts::Long => &self.long,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_classes_have_independent_limits() {
        let limits = Limits { asks_in_flight: 2, request_bytes: 10, ..Limits::default() };
        let permits = RequestPermits::new(&limits);
        let first = permits.take(Lasts::Moment, 6).unwrap();
        assert!(permits.take(Lasts::Moment, 5).is_err(), "too many bytes");
        assert_eq!(permits.full().collect::<Vec<_>>(), [Lasts::Moment], "a request was refused");
        let _second = permits.take(Lasts::Moment, 4).unwrap();
        assert!(permits.take(Lasts::Moment, 0).is_err(), "too many requests");
        let _others = [permits.take(Lasts::Work, 10).unwrap(), permits.take(Lasts::Long, 10).unwrap()];
        assert_eq!(permits.full().collect::<Vec<_>>(), [Lasts::Moment]);
        drop(first);
        permits.take(Lasts::Moment, 6).unwrap();
    }
}
