//! Keeps invocations without a key near their caller.
//!
//! Such an invocation may have any partition. One that this node leads saves the forwarding, and the calling handler's
//! own also saves the outbox and two commits. The choice becomes part of the id before the invocation enters a log, so
//! replays, retries and other builds never repeat it.
//!
//! A driver keeps new work only below a limit on its *load*, which is the number of its invocations in flight. Further
//! work goes to random partitions. The engine derives the limits from the load of the cluster's other drivers.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use abide_model::id::{InvocationId, Millis, PartitionId, PartitionKey};
use abide_sdk::service::Options;

use crate::admission::HandlerRequest;

/// Each report lowers a driver's peak by one in this many parts, so that one quiet interval does not erase it.
const PEAK_DECAY_PARTS: usize = 4;
/// Consecutive requests of a driver that go to one partition. Requests in flight then share their raft entries.
const RUN_LENGTH: usize = 256;

/// The loads of a node's drivers, and the partitions that may keep new work. Clones share them.
#[derive(Clone, Debug)]
pub struct Locality(Arc<LocalityState>);

#[derive(Debug)]
struct LocalityState {
    /// By driver.
    loads: Vec<DriverLoad>,
    plan: RwLock<LocalityPlan>,
}

/// Aligned, so that two drivers never write to one cache line.
#[derive(Debug, Default)]
#[repr(align(128))]
struct DriverLoad {
    /// The driver's last count, plus the invocations that were placed since.
    current: AtomicUsize,
    peak: AtomicUsize,
    /// The number of clients' requests that the driver has kept.
    kept: AtomicUsize,
}

/// The drivers that may keep new work. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalityPlan {
    /// The number of the cluster's partitions.
    pub partitions: u32,
    pub drivers: Vec<LeadingDriver>,
}

/// A driver that leads at least one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeadingDriver {
    pub number: usize,
    pub led: Vec<PartitionId>,
    /// The load from which it keeps no further work.
    pub load_max: usize,
}

impl Locality {
    /// Creates the state of a node with at least one driver. It keeps no work until it has a plan.
    #[must_use]
    pub fn new(drivers: usize) -> Self {
        let loads = (0..drivers.max(1)).map(|_| DriverLoad::default()).collect();
        Self(Arc::new(LocalityState { loads, plan: RwLock::default() }))
    }

    #[must_use]
    pub fn drivers(&self) -> usize {
        self.0.loads.len()
    }

    pub fn set_plan(&self, plan: LocalityPlan) {
        *self.0.plan.write().unwrap_or_else(PoisonError::into_inner) = plan;
    }

    pub fn set_load(&self, driver: usize, count: usize) {
        let Some(load) = self.0.loads.get(driver) else { return };
        let before = load.current.swap(count, Ordering::Relaxed);
        load.peak.fetch_max(before.max(count), Ordering::Relaxed);
    }

    /// Returns the recent peak load of each driver, and lets the peaks decay. A sample would not do, because a load
    /// swings between zero and its peak with each commit.
    #[must_use]
    pub fn take_peaks(&self) -> Vec<u32> {
        let take = |load: &DriverLoad| {
            let peak = load.peak.swap(0, Ordering::Relaxed);
            load.peak.fetch_max(peak - peak.div_ceil(PEAK_DECAY_PARTS), Ordering::Relaxed);
            u32::try_from(peak).unwrap_or(u32::MAX)
        };
        self.0.loads.iter().map(take).collect()
    }

    /// Returns [`HandlerRequest::home`] for a client's request: a key of a partition that this node leads.
    pub fn near_node(
        &self,
        request: &HandlerRequest,
        options: &Options,
        draw: impl Fn() -> u64,
    ) -> Option<PartitionKey> {
        if !may_stay(request, options) {
            return None;
        }
        let plan = self.0.plan.read().unwrap_or_else(PoisonError::into_inner);
        // The driver is drawn first, because drivers lead different numbers of partitions.
        let (earlier, later) = plan.drivers.split_at(draw_index(plan.drivers.len(), &draw)?);
        let driver = later.iter().chain(earlier).find(|driver| self.reserve(driver))?;
        let run = self.0.loads[driver.number].kept.fetch_add(1, Ordering::Relaxed) / RUN_LENGTH;
        let partition = driver.led[run.checked_rem(driver.led.len())?];
        Some(key_in(partition, plan.partitions, draw()))
    }

    /// Returns [`HandlerRequest::home`] for a handler's request: a key of the partition of `caller`.
    pub(crate) fn near_caller(
        &self,
        caller: InvocationId,
        request: &HandlerRequest,
        options: &Options,
        draw: impl Fn() -> u64,
    ) -> Option<PartitionKey> {
        if !may_stay(request, options) {
            return None;
        }
        let plan = self.0.plan.read().unwrap_or_else(PoisonError::into_inner);
        let partition = PartitionId::of(caller.partition_key, plan.partitions);
        let driver = plan.drivers.iter().find(|driver| driver.led.contains(&partition))?;
        self.reserve(driver).then(|| key_in(partition, plan.partitions, draw()))
    }

    /// Adds an invocation to the driver's load if it has room. A batch, or a flow with many children, therefore spreads
    /// before the driver has seen any of it.
    fn reserve(&self, driver: &LeadingDriver) -> bool {
        let Some(load) = self.0.loads.get(driver.number) else { return false };
        let has_room = load.current.load(Ordering::Relaxed) < driver.load_max;
        if has_room {
            load.current.fetch_add(1, Ordering::Relaxed);
        }
        has_room
    }
}

fn may_stay(request: &HandlerRequest, options: &Options) -> bool {
    let has_fixed_partition = request.key.is_some() || request.idempotency_key.is_some();
    // Delayed work adds no load now, so nothing would stop it from piling up.
    let is_delayed = request.execute_at != Millis(0);
    // The option counts on each node, so the work would queue here while other nodes have free slots.
    let is_limited = options.concurrency.is_some();
    !has_fixed_partition && !is_delayed && !is_limited
}

fn draw_index(len: usize, draw: impl Fn() -> u64) -> Option<usize> {
    match len {
        0 => None,
        1 => Some(0),
        _ => usize::try_from(draw() % len as u64).ok(),
    }
}

/// Returns a key from the whole range of `partition`. Its low bits select a handler thread, and its high bits the
/// partition after a restore into more partitions.
fn key_in(partition: PartitionId, partitions: u32, random: u64) -> PartitionKey {
    let width = u64::MAX / u64::from(partitions);
    PartitionKey(partition.first_key(partitions).0 + random % width)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::random::SeededRandom;

    /// Returns a node whose first driver leads p0 and p2 of eight partitions, and whose second leads p5.
    fn node(load_max: usize) -> Locality {
        let first = LeadingDriver { number: 0, led: vec![PartitionId(0), PartitionId(2)], load_max };
        let second = LeadingDriver { number: 1, led: vec![PartitionId(5)], load_max };
        let locality = Locality::new(2);
        locality.set_plan(LocalityPlan { partitions: 8, drivers: vec![first, second] });
        locality
    }

    fn kept_keys(locality: &Locality, requests: usize) -> Vec<PartitionKey> {
        let random = SeededRandom::new(Some(1), 0);
        let place = |_| locality.near_node(&HandlerRequest::default(), &Options::default(), || random.u64());
        (0..requests).filter_map(place).collect()
    }

    #[track_caller]
    fn assert_even(keys: &[PartitionKey], classes: usize, class_of: impl Fn(PartitionKey) -> u64) {
        let mut counts = BTreeMap::<u64, usize>::new();
        for key in keys {
            *counts.entry(class_of(*key)).or_default() += 1;
        }
        let even = keys.len() / classes;
        assert!(counts.len() == classes && counts.values().all(|count| count.abs_diff(even) < even / 10), "{counts:?}");
    }

    #[test]
    fn kept_keys_spread_over_drivers_threads_and_later_partitions() {
        let keys = kept_keys(&node(usize::MAX), 12_000);
        assert!(keys.iter().all(|key| [0, 2, 5].contains(&PartitionId::of(*key, 8).0)));
        assert_even(&keys, 2, |key| u64::from(PartitionId::of(key, 8).0 % 2));
        assert_even(&keys, 6, |key| key.0 % 6);
        assert_even(&keys, 4, |key| u64::from(PartitionId::of(key, 32).0 % 4));
    }

    #[test]
    fn consecutive_requests_of_a_driver_share_a_partition() {
        let partitions = kept_keys(&node(3 * RUN_LENGTH), 12_000).into_iter().map(|key| PartitionId::of(key, 8).0);
        let of_first_driver = Vec::from_iter(partitions.filter(|partition| *partition != 5));
        assert_eq!(of_first_driver, [[0; RUN_LENGTH], [2; RUN_LENGTH], [0; RUN_LENGTH]].concat());
    }

    #[test]
    fn key_at_either_end_of_its_range_stays_in_its_partition() {
        for count in [1, 3, 8, 1_023] {
            for partition in (0..count).map(PartitionId) {
                for random in [0, u64::MAX / u64::from(count) - 1, u64::MAX] {
                    assert_eq!(PartitionId::of(key_in(partition, count, random), count), partition);
                }
            }
        }
    }

    #[test]
    fn burst_fills_each_driver_to_its_limit_and_then_spreads() {
        let locality = node(16);
        assert_eq!(kept_keys(&locality, 1_000).len(), 32);
        locality.set_load(0, 10);
        locality.set_load(1, 400);
        assert_eq!(kept_keys(&locality, 1_000).len(), 6);
        assert_eq!(locality.take_peaks(), [16, 400]);
        assert_eq!(locality.take_peaks(), [12, 300]);
    }

    #[test]
    fn delayed_or_limited_request_spreads() {
        let delayed = HandlerRequest { execute_at: Millis(1), ..HandlerRequest::default() };
        assert_eq!(node(16).near_node(&delayed, &Options::default(), || 0), None);
        let mut limited = Options::default();
        limited.concurrency = Some(2);
        assert_eq!(node(16).near_node(&HandlerRequest::default(), &limited, || 0), None);
    }

    #[test]
    fn child_of_a_borrowed_attempt_spreads() {
        let home = |partition| {
            let caller = InvocationId { partition_key: PartitionId(partition).first_key(8), unique: 1 };
            let key = node(16).near_caller(caller, &HandlerRequest::default(), &Options::default(), || 7);
            key.map(|key| PartitionId::of(key, 8))
        };
        assert_eq!(home(2), Some(PartitionId(2)));
        assert_eq!(home(3), None);
    }
}
