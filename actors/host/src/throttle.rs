//! Slows the handlers that send messages while a disk is almost full.
//!
//! A committed message is never refused, so only its sender can limit a backlog. Senders share an allowance of bytes
//! that the driver refills. Handlers that send nothing run at full speed, because they shrink the backlog.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use abide_model::backoff::Backoff;
use abide_model::command::Invoke;
use prost::Message as _;

use crate::env::Env;
use crate::port::Port;

/// The balance while disks have room.
const UNLIMITED: i64 = i64::MAX;
/// Estimated bytes of the rows and log entries of one message, without the message itself.
const MESSAGE_OVERHEAD_BYTES: usize = 512;
/// The first and the longest time between two checks of a waiting sender.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_secs(1);

/// The bytes of messages that handlers may send now, shared by all clones. A send can overdraw it.
#[derive(Clone, Debug)]
pub struct SendAllowance(Arc<AtomicI64>);

impl Default for SendAllowance {
    fn default() -> Self {
        Self(Arc::new(AtomicI64::new(UNLIMITED)))
    }
}

impl SendAllowance {
    /// Limits senders, and adds the bytes for the time that has `elapsed`. Unused bytes accumulate for at most a
    /// second.
    pub fn refill(&self, bytes_per_second: u64, elapsed: Duration) {
        let most = i64::try_from(bytes_per_second).unwrap_or(UNLIMITED - 1);
        let added = i64::try_from(u128::from(bytes_per_second) * elapsed.as_millis() / 1_000).unwrap_or(most);
        self.update(|balance| Some(balance.saturating_add(added).min(most)));
    }

    /// Lets senders run at full speed.
    pub fn lift(&self) {
        // Handler threads read the balance, so an unchanged one is not written.
        self.update(|balance| (balance != UNLIMITED).then_some(UNLIMITED));
    }

    /// Returns whether the rate of messages is limited.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.0.load(Ordering::Relaxed) != UNLIMITED
    }

    /// Returns whether senders must wait.
    #[must_use]
    pub fn is_spent(&self) -> bool {
        self.0.load(Ordering::Relaxed) <= 0
    }

    /// Subtracts messages that are about to be proposed. `extra_bytes` counts their journal entries.
    pub(crate) fn spend<'a>(&self, messages: impl Iterator<Item = &'a Invoke>, extra_bytes: usize) {
        if !self.is_limited() {
            return;
        }
        let bytes: usize = messages.map(|message| message.encoded_len() + MESSAGE_OVERHEAD_BYTES).sum();
        let bytes = i64::try_from(bytes + extra_bytes).unwrap_or(UNLIMITED);
        self.update(|balance| (balance != UNLIMITED).then(|| balance.saturating_sub(bytes)));
    }

    fn update(&self, change: impl FnMut(i64) -> Option<i64>) {
        // An error means that `change` kept the balance.
        let _ = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, change);
    }
}

/// Waits until handlers may send. Returns `false` once the work is no longer `wanted` or the node shuts down.
pub(crate) async fn wait<P: Port>(env: &Env<P>, wanted: impl Fn() -> bool) -> bool {
    let mut backoff = Backoff::new(POLL_MIN, POLL_MAX);
    while env.settings.sends.is_spent() {
        tokio::time::sleep(backoff.next_pause()).await;
        if !wanted() || env.is_draining() {
            return false;
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdraft_is_repaid_at_the_rate() {
        let allowance = SendAllowance::default();
        let send = |bytes| allowance.spend([].into_iter(), bytes);
        send(1 << 30);
        assert!(!allowance.is_spent());
        allowance.refill(1_000, Duration::from_secs(3_600));
        send(3_000);
        let mut ticks = 0;
        while allowance.is_spent() {
            allowance.refill(1_000, Duration::from_millis(100));
            ticks += 1;
        }
        assert_eq!(ticks, 21);
        send(1 << 30);
        allowance.lift();
        assert!(!allowance.is_spent());
    }
}
