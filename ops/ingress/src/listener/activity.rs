//! Tracks whether a connection is in use.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::socket::{SocketRelay, SocketSlots};

/// Idle time before a connection may be evicted. Evicting a busy client between two requests would lose the second.
pub(super) const EVICTION_AGE: Duration = Duration::from_millis(250);
/// Size of a write that suggests a large response: a full HTTP/2 frame.
const LARGE_WRITE_BYTES: usize = 16 << 10;
/// Replaces [`EVICTION_AGE`] after a large write, because the rest of the response may be waiting for flow control.
const LARGE_WRITE_EVICTION_AGE: Duration = Duration::from_secs(10);

/// The parts of a WebSocket on their way to the connection's task. That task takes them, because the program can keep
/// the activity alive after the client has left.
#[derive(Default)]
pub(super) struct UpgradeParts {
    pub(super) slots: Option<SocketSlots>,
    pub(super) relay: Option<Box<SocketRelay>>,
}

pub(super) struct ConnectionActivity {
    /// Requests with a complete head. The count wraps.
    pub(super) begun: AtomicU32,
    pub(super) in_flight: AtomicU32,
    /// Bytes written since the last idle check.
    pub(super) written: AtomicU64,
    /// The last write found the socket's buffer full.
    pub(super) blocked: AtomicBool,
    /// The next response is the last one.
    pub(super) stopping: AtomicBool,
    /// A response has made the client a member, whose departure others wait for.
    pub(super) has_member: AtomicBool,
    /// Notified when the connection should close to make room.
    pub(super) evicted: Notify,
    /// Set by the response that makes the connection a WebSocket.
    is_socket: AtomicBool,
    upgrade: Mutex<UpgradeParts>,
    opened: Instant,
    /// Microseconds after `opened` from which the connection may be evicted.
    protected_us: AtomicU64,
}

impl ConnectionActivity {
    pub(super) fn new() -> Self {
        let activity = Self {
            begun: AtomicU32::new(0),
            in_flight: AtomicU32::new(0),
            written: AtomicU64::new(0),
            blocked: AtomicBool::new(false),
            stopping: AtomicBool::new(false),
            has_member: AtomicBool::new(false),
            evicted: Notify::new(),
            is_socket: AtomicBool::new(false),
            upgrade: Mutex::default(),
            opened: Instant::now(),
            protected_us: AtomicU64::new(0),
        };
        activity.touch();
        activity
    }

    pub(super) fn is_socket(&self) -> bool {
        self.is_socket.load(Ordering::Relaxed)
    }

    pub(super) fn become_socket(&self, slots: SocketSlots) {
        self.upgrade().slots = Some(slots);
        self.is_socket.store(true, Ordering::Relaxed);
    }

    pub(super) fn upgrade(&self) -> MutexGuard<'_, UpgradeParts> {
        self.upgrade.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Restarts the idle time that must pass before an eviction.
    pub(super) fn touch(&self) {
        self.protect(EVICTION_AGE);
    }

    pub(super) fn record_write(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::Relaxed);
        if bytes >= LARGE_WRITE_BYTES {
            self.protect(LARGE_WRITE_EVICTION_AGE);
        }
    }

    /// Returns the time from which the connection may be evicted, or `None` while it is busy.
    pub(super) fn evictable_at(&self) -> Option<Instant> {
        let idle = self.in_flight.load(Ordering::Relaxed) == 0 && !self.blocked.load(Ordering::Relaxed);
        (idle && !self.is_socket())
            .then(|| self.opened + Duration::from_micros(self.protected_us.load(Ordering::Relaxed)))
    }

    pub(super) fn is_evictable(&self) -> bool {
        self.evictable_at().is_some_and(|at| at <= Instant::now())
    }

    fn protect(&self, time: Duration) {
        let until = u64::try_from((self.opened.elapsed() + time).as_micros()).unwrap_or(u64::MAX);
        self.protected_us.fetch_max(until, Ordering::Relaxed);
    }
}
