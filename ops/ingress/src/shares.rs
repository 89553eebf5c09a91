//! Shares a limited resource among clients, so that no single client can exhaust it.
//!
//! A fixed share per client would not work behind a proxy, where all requests come from one address. Instead, a client
//! may hold [`FREE_MULTIPLE`] times the free amount. A single client gets three quarters of the total. Its share
//! shrinks as others take more, and some always remains for the next client.
//!
//! A client is an address, or a verified caller at an address. The users behind a proxy thus have their own shares, and
//! so does each machine of a backend with one token.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::net::{IpAddr, Ipv6Addr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use abide_api::Identity;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The multiple of the free amount that one client may hold.
const FREE_MULTIPLE: usize = 3;

/// The client that a share belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shareholder {
    network: IpAddr,
    /// A hash of the issuer and the name of a verified caller.
    caller: Option<u64>,
}

impl Shareholder {
    pub(crate) fn new(address: IpAddr, identity: Option<&Identity>) -> Self {
        let caller = identity.map(|identity| {
            let mut hasher = DefaultHasher::new();
            (&identity.issuer, &identity.name).hash(&mut hasher);
            hasher.finish()
        });
        Self { network: client(address), caller }
    }
}

/// Tracks the free amount and the amount that each client holds.
pub(crate) struct Shares {
    taken: Mutex<ShareLedger>,
    /// Notified on every release.
    returned: Notify,
}

struct ShareLedger {
    free: usize,
    /// Clients that hold nothing have no entry.
    held: BTreeMap<Shareholder, usize>,
}

impl Shares {
    pub(crate) fn new(amount: usize) -> Arc<Self> {
        Arc::new(Self {
            taken: Mutex::new(ShareLedger { free: amount, held: BTreeMap::new() }),
            returned: Notify::new(),
        })
    }

    /// Creates an empty reservation for the client at `address`.
    pub(crate) fn reservation(self: &Arc<Self>, address: IpAddr) -> Reservation {
        self.reservation_of(Shareholder::new(address, None))
    }

    pub(crate) fn reservation_of(self: &Arc<Self>, client: Shareholder) -> Reservation {
        Reservation { shares: Arc::clone(self), client, amount: 0 }
    }

    /// Returns whether no client holds anything.
    pub(crate) fn is_unused(&self) -> bool {
        self.taken().held.is_empty()
    }

    fn taken(&self) -> MutexGuard<'_, ShareLedger> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(crate) fn free(&self) -> usize {
        self.taken().free
    }
}

/// An amount that one client holds until this is dropped.
pub(crate) struct Reservation {
    shares: Arc<Shares>,
    client: Shareholder,
    amount: usize,
}

impl Reservation {
    pub(crate) fn client(&self) -> IpAddr {
        self.client.network
    }

    /// Returns the amount that the client holds in all of its reservations.
    pub(crate) fn client_total(&self) -> usize {
        self.shares.taken().held.get(&self.client).copied().unwrap_or(0)
    }

    /// Reserves `amount` more. Returns `false` if that exceeds the free amount or the client's share.
    #[must_use]
    pub(crate) fn grow(&mut self, amount: usize) -> bool {
        let mut taken = self.shares.taken();
        let held = taken.held.get(&self.client).copied().unwrap_or(0).saturating_add(amount);
        if amount > taken.free || held > FREE_MULTIPLE.saturating_mul(taken.free) {
            return false;
        }
        taken.free -= amount;
        taken.held.insert(self.client, held);
        self.amount += amount;
        true
    }

    /// Like [`Reservation::grow`], but waits for capacity and returns `false` at `until`. Only an empty reservation may
    /// wait, because those that hold capacity could deadlock.
    pub(crate) async fn grow_or_wait(&mut self, amount: usize, until: Instant) -> bool {
        debug_assert_eq!(self.amount, 0);
        let shares = Arc::clone(&self.shares);
        loop {
            let mut returned = pin!(shares.returned.notified());
            // Register before checking, so that no release is missed.
            returned.as_mut().enable();
            if self.grow(amount) {
                return true;
            }
            if timeout_at(until, returned).await.is_err() {
                return false;
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.amount == 0 {
            return;
        }
        let mut taken = self.shares.taken();
        taken.free += self.amount;
        if let Some(held) = taken.held.get_mut(&self.client) {
            *held -= self.amount;
            if *held == 0 {
                taken.held.remove(&self.client);
            }
        }
        drop(taken);
        self.shares.returned.notify_waiters();
    }
}

/// Maps an address to its client: the IPv4 address, or the IPv6 /64 network, because one machine may use a whole /64.
fn client(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address @ IpAddr::V4(_) => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take_all(shares: &Arc<Shares>, address: &str) -> (Reservation, usize) {
        let mut part = shares.reservation(address.parse().unwrap());
        let taken = std::iter::from_fn(|| part.grow(1).then_some(())).count();
        (part, taken)
    }

    #[test]
    fn greedy_client_leaves_capacity_for_others() {
        let shares = Shares::new(1_000);
        let (first, taken) = take_all(&shares, "10.0.0.1");
        assert_eq!(taken, 750);
        // An IPv4-mapped address is the same client.
        assert_eq!(take_all(&shares, "::ffff:10.0.0.1").1, 0);
        let (_second, taken) = take_all(&shares, "10.0.0.2");
        assert_eq!(taken, 188);
        assert!(take_all(&shares, "10.0.0.3").1 > 40);
        drop(first);
        assert!(take_all(&shares, "10.0.0.1").1 > 500);
    }

    #[tokio::test(start_paused = true)]
    async fn waiter_receives_released_capacity() {
        let shares = Shares::new(100);
        let (first, taken) = take_all(&shares, "10.0.0.1");
        let mut second = shares.reservation("10.0.0.1".parse().unwrap());
        let second_from_now = || Instant::now() + std::time::Duration::from_secs(1);
        assert!(!second.grow_or_wait(taken, second_from_now()).await);
        let until = second_from_now();
        let waits = tokio::spawn(async move { second.grow_or_wait(taken, until).await });
        tokio::task::yield_now().await;
        drop(first);
        assert!(waits.await.unwrap());
        assert_eq!(shares.free(), 100);
    }

    #[test]
    fn reservations_stay_within_the_total_and_are_released() {
        for amount in 0..4 {
            let shares = Shares::new(amount);
            let (part, taken) = take_all(&shares, "::1");
            assert_eq!((taken, shares.free()), (amount.min(3), amount - taken), "{amount}");
            drop(part);
            assert_eq!((shares.free(), shares.taken().held.len()), (amount, 0));
        }
        let shares = Shares::new(10);
        assert!(!shares.reservation("::1".parse().unwrap()).grow(11));
        assert_eq!(shares.free(), 10);
    }

    #[test]
    fn ipv6_network_counts_as_one_client() {
        let client = |text: &str| client(text.parse().unwrap());
        assert_eq!(client("2001:db8:1:2:3::4"), client("2001:db8:1:2:ffff::"));
        assert_ne!(client("2001:db8:1:2::"), client("2001:db8:1:3::"));
        assert_eq!(client("::ffff:10.0.0.1"), client("10.0.0.1"));
        assert_ne!(client("10.0.0.1"), client("10.0.0.2"));
    }
}
