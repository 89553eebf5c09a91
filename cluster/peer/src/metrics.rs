//! Transport metrics. The inventory in `abide-engine` describes them.

use metrics::{Counter, Gauge, counter, gauge};

use crate::{
    error::{NotSent, RequestError},
    identity::NodeId,
    refusal::Refusal,
};

const FRAMES_SENT: &str = "abide_peer_frames_sent_total";
const BYTES_SENT: &str = "abide_peer_bytes_sent_total";
const BATCHES_SENT: &str = "abide_peer_batches_sent_total";
const FRAMES_RECEIVED: &str = "abide_peer_frames_received_total";
const BYTES_RECEIVED: &str = "abide_peer_bytes_received_total";
const DROPPED: &str = "abide_peer_frames_dropped_total";
const QUEUE_BYTES: &str = "abide_peer_queue_bytes";
const CONNECTED: &str = "abide_peer_connected";
const INBOUND: &str = "abide_peer_inbound_connections";
const CONNECTS: &str = "abide_peer_connects_total";
const ASKS: &str = "abide_peer_asks_total";
const WAITING: &str = "abide_peer_requests_waiting";
const REFUSALS: &str = "abide_peer_handshakes_refused_total";
const RELOAD_FAILURES: &str = "abide_peer_certificate_reload_failures_total";

/// Metrics for frames, requests and connections to one node.
pub(crate) struct OutboundMetrics {
    pub(crate) frames: Counter,
    pub(crate) bytes: Counter,
    pub(crate) batches: Counter,
    pub(crate) queue_bytes: Gauge,
    pub(crate) connected: Gauge,
    pub(crate) connects_ok: Counter,
    pub(crate) connects_failed: Counter,
    pub(crate) dropped_full: Counter,
    pub(crate) dropped_not_connected: Counter,
    pub(crate) dropped_too_large: Counter,
    pub(crate) dropped_disconnected: Counter,
    asks_ok: Counter,
    asks_declined: Counter,
    asks_not_sent: Counter,
    asks_unknown: Counter,
    asks_full: Counter,
    waiting: Gauge,
}

/// Counts a pending request until it is dropped.
pub(crate) struct PendingGuard<'a>(&'a Gauge);

impl Drop for PendingGuard<'_> {
    fn drop(&mut self) {
        self.0.decrement(1.0);
    }
}

impl OutboundMetrics {
    pub(crate) fn new(node: NodeId) -> Self {
        let peer = node.to_string();
        let dropped = |reason| counter!(DROPPED, "peer" => peer.clone(), "reason" => reason);
        let asks = |result| counter!(ASKS, "peer" => peer.clone(), "result" => result);
        Self {
            frames: counter!(FRAMES_SENT, "peer" => peer.clone()),
            bytes: counter!(BYTES_SENT, "peer" => peer.clone()),
            batches: counter!(BATCHES_SENT, "peer" => peer.clone()),
            queue_bytes: gauge!(QUEUE_BYTES, "peer" => peer.clone()),
            connected: gauge!(CONNECTED, "peer" => peer.clone()),
            connects_ok: counter!(CONNECTS, "peer" => peer.clone(), "result" => "ok"),
            connects_failed: counter!(CONNECTS, "peer" => peer.clone(), "result" => "failed"),
            dropped_full: dropped("full"),
            dropped_not_connected: dropped("not_connected"),
            dropped_too_large: dropped("too_large"),
            dropped_disconnected: dropped("disconnected"),
            asks_ok: asks("ok"),
            asks_declined: asks("declined"),
            asks_not_sent: asks("not_sent"),
            asks_unknown: asks("unknown"),
            asks_full: asks("full"),
            waiting: gauge!(WAITING, "peer" => peer.clone()),
        }
    }

    pub(crate) fn waits(&self) -> PendingGuard<'_> {
        self.waiting.increment(1.0);
        PendingGuard(&self.waiting)
    }

    pub(crate) fn record_request<T>(&self, result: &Result<T, RequestError>) {
        match result {
            Ok(_) => &self.asks_ok,
            Err(RequestError::Declined(_)) => &self.asks_declined,
            Err(RequestError::NotSent(NotSent::Full)) => &self.asks_full,
            Err(RequestError::NotSent(_)) => &self.asks_not_sent,
            Err(RequestError::Unknown(_)) => &self.asks_unknown,
        }
        .increment(1);
    }
}

/// Metrics for frames from one node.
#[derive(Debug)]
pub(crate) struct Incoming {
    pub(crate) frames: Counter,
    pub(crate) bytes: Counter,
    pub(crate) dropped_old_boot: Counter,
    pub(crate) dropped_superseded: Counter,
    pub(crate) dropped_banned: Counter,
}

impl Incoming {
    pub(crate) fn new(node: NodeId) -> Self {
        let peer = node.to_string();
        let dropped = |reason| counter!(DROPPED, "peer" => peer.clone(), "reason" => reason);
        Self {
            frames: counter!(FRAMES_RECEIVED, "peer" => peer.clone()),
            bytes: counter!(BYTES_RECEIVED, "peer" => peer.clone()),
            dropped_old_boot: dropped("old_boot"),
            dropped_superseded: dropped("superseded"),
            dropped_banned: dropped("banned"),
        }
    }
}

/// Counts the open connections that others opened.
pub(crate) fn inbound() -> Gauge {
    gauge!(INBOUND)
}

/// Initializes the counters without a `peer` label, so that alerts see their first increase.
pub(crate) fn register() {
    for label in Refusal::labels() {
        let _ = counter!(REFUSALS, "reason" => label);
    }
    let _ = counter!(RELOAD_FAILURES);
}

pub(crate) fn refused(refusal: Refusal) {
    counter!(REFUSALS, "reason" => refusal.label()).increment(1);
}

pub(crate) fn tls_reload_failed() {
    counter!(RELOAD_FAILURES).increment(1);
}
