//! Closes the ingress of a running node before its removal.
//!
//! The other nodes refuse a removed node, so its requests in flight must end first. The admin API and the replica of
//! meta keep running, because the removal may need them.

use std::time::Duration;

use abide_engine::cluster::Cluster;
use abide_engine::health::Health;
use abide_engine::shutdown::Stop;
use abide_ingress::ingress::Ingress;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Time after which a node that is still a member warns about its closed ingress.
const REMOVAL_TIME: Duration = Duration::from_secs(30);

pub(super) struct Leave {
    pub(super) cluster: Cluster,
    pub(super) health: Health,
    pub(super) ingress: Ingress,
    /// Closes the listener of the ingress.
    pub(super) close: Stop,
    /// Requested when that listener has no connections left.
    pub(super) closed: Stop,
    pub(super) shutdown_delay: Duration,
    /// The time that requests in flight have once the listener closes.
    pub(super) drain_time: Duration,
}

impl Leave {
    /// Closes the ingress when the node must leave its cluster, or when `stop` is requested.
    pub(super) async fn run(self, stop: Stop) {
        tokio::select! {
            () = self.prepare_removal() => stop.requested().await,
            () = stop.requested() => {}
        }
        self.close.request();
        self.closed.requested().await;
        // A removal that arrives during a stop waits for the same requests.
        self.health.note_drained();
    }

    async fn prepare_removal(&self) {
        self.health.leaving().await;
        self.cluster.set_leaving();
        tracing::info!("finishing the requests in flight before this node's removal");
        sleep(self.shutdown_delay).await;
        self.close.request();

        let finish_requests = async {
            self.closed.requested().await;
            // A program may also serve the ingress on a port of its own.
            while !self.ingress.is_idle() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let _ = timeout(self.drain_time, finish_requests).await;
        self.health.note_drained();

        if timeout(REMOVAL_TIME, self.health.removed()).await.is_err() {
            tracing::warn!(
                "this node has closed its ingress, but its removal has failed; repeat `abide cluster nodes remove`, or \
                 restart and activate the node to keep it"
            );
        }
    }
}
