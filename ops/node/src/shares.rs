//! Shares a limited resource among clients, so that no single client can exhaust it.
//!
//! A fixed share per client would not work behind a proxy, where all requests come from one address. Instead, a client may hold [`LEAD`]
//! times the free amount. A single client gets three quarters of the total. Its share shrinks as others take more, and some always remains
//! for the next client.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

/// The multiple of the free amount that one client may hold.
const LEAD: usize = 3;

/// Tracks the free amount and the amount that each client holds.
pub(crate) struct Shares {
    taken: Mutex<Taken>,
    /// Notified on every release.
    returned: Notify,
}

struct Taken {
    free: usize,
    /// Clients that hold something.
    held: HashMap<IpAddr, usize>,
}

impl Shares {
    pub(crate) fn new(amount: usize) -> Arc<Self> {
        Arc::new(Self { taken: Mutex::new(Taken { free: amount, held: HashMap::new() }), returned: Notify::new() })
    }

    /// Creates an empty reservation for the client at `address`.
    pub(crate) fn part(self: &Arc<Self>, address: IpAddr) -> Part {
        Part { shares: Arc::clone(self), client: client(address), amount: 0 }
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock().unwrap_or_else(PoisonError::into_inner)
    }

    #[cfg(test)]
    pub(crate) fn free(&self) -> usize {
        self.taken().free
    }
}

/// Given back when it is dropped.
pub(crate) struct Part {
    shares: Arc<Shares>,
    client: IpAddr,
    amount: usize,
}

impl Part {
    pub(crate) fn client(&self) -> IpAddr {
        self.client
    }

    /// Returns the amount that the client holds in all of its reservations.
    pub(crate) fn client_total(&self) -> usize {
        self.shares.taken().held.get(&self.client).copied().unwrap_or(0)
    }

    /// Takes `amount` more, or nothing: then it is not there, or this client would hold more than it may.
    #[must_use]
    pub(crate) fn grow(&mut self, amount: usize) -> bool {
        let mut taken = self.shares.taken();
        let held = taken.held.get(&self.client).copied().unwrap_or(0).saturating_add(amount);
        if amount > taken.free || held > LEAD.saturating_mul(taken.free) {
            return false;
        }
        taken.free -= amount;
        taken.held.insert(self.client, held);
        self.amount += amount;
        true
    }

    /// Like [`Part::grow`], but waits for capacity and returns `false` at `until`. Only an empty part may wait, because parts that hold
    /// capacity could deadlock.
    pub(crate) async fn grow_patiently(&mut self, amount: usize, until: Instant) -> bool {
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

impl Drop for Part {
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

    fn take_all(shares: &Arc<Shares>, address: &str) -> (Part, usize) {
        let mut part = shares.part(address.parse().unwrap());
        let taken = std::iter::from_fn(|| part.grow(1).then_some(())).count();
        (part, taken)
    }

    #[test]
    fn whoever_takes_all_leaves_some_to_the_next() {
        let shares = Shares::new(1_000);
        let (first, taken) = take_all(&shares, "10.0.0.1");
        assert_eq!(taken, 750);
        // The same client by another connection.
        assert_eq!(take_all(&shares, "::ffff:10.0.0.1").1, 0);
        let (_second, taken) = take_all(&shares, "10.0.0.2");
        assert_eq!(taken, 188);
        assert!(take_all(&shares, "10.0.0.3").1 > 40);
        drop(first);
        assert!(take_all(&shares, "10.0.0.1").1 > 500);
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_gets_what_others_give_back() {
        let shares = Shares::new(100);
        let (first, taken) = take_all(&shares, "10.0.0.1");
        let mut second = shares.part("10.0.0.1".parse().unwrap());
        let second_from_now = || Instant::now() + std::time::Duration::from_secs(1);
        assert!(!second.grow_patiently(taken, second_from_now()).await);
        let until = second_from_now();
        let waits = tokio::spawn(async move { second.grow_patiently(taken, until).await });
        tokio::task::yield_now().await;
        drop(first);
        assert!(waits.await.unwrap());
        assert_eq!(shares.free(), 100);
    }

    #[test]
    fn nothing_is_taken_beyond_the_amount_and_all_is_given_back() {
        for amount in 0..4 {
            let shares = Shares::new(amount);
            let (part, taken) = take_all(&shares, "::1");
            assert_eq!((taken, shares.free()), (amount.min(3), amount - taken), "{amount}");
            drop(part);
            assert_eq!((shares.free(), shares.taken().held.len()), (amount, 0));
        }
        let shares = Shares::new(10);
        assert!(!shares.part("::1".parse().unwrap()).grow(11));
        assert_eq!(shares.free(), 10);
    }

    #[test]
    fn one_network_of_ipv6_is_one_client() {
        let client = |text: &str| client(text.parse().unwrap());
        assert_eq!(client("2001:db8:1:2:3::4"), client("2001:db8:1:2:ffff::"));
        assert_ne!(client("2001:db8:1:2::"), client("2001:db8:1:3::"));
        assert_eq!(client("::ffff:10.0.0.1"), client("10.0.0.1"));
        assert_ne!(client("10.0.0.1"), client("10.0.0.2"));
    }
}
