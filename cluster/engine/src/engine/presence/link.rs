//! Exchanges this node's members of one partition with its successive leaders.
//!
//! A session has one report and one poll in flight. After any failure, a new session reports all members again and
//! receives whole lists, so no message needs a number or a retry of its own.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use abide_host::Refusal;
use abide_model::id::PartitionId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

use super::rooms::LocalRooms;
use super::{GRACE, Presence};
use crate::cluster::Route;
use crate::cluster::wire::{MemberReport, PresenceAction, SessionId};
use crate::random;

/// Minimum time between two polls. Readers receive at most one value per member in this time.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(15);
/// Delay before a new session.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Link {
    partition: PartitionId,
    pub(super) rooms: Mutex<LocalRooms>,
}

struct Session<'a> {
    presence: &'a Presence,
    link: &'a Link,
    leader: Route,
    id: SessionId,
    /// Whether the leader has answered a poll.
    has_worked: AtomicBool,
}

impl Presence {
    pub(super) fn link(&self, partition: PartitionId) -> Arc<Link> {
        let new_link = || Arc::new(Link { partition, rooms: Mutex::new(LocalRooms::new()) });
        Arc::clone(self.0.links.lock().entry(partition).or_insert_with(new_link))
    }

    /// Runs until the node has no member in the partition, and has reported the last one's departure.
    pub(super) async fn keep_link(self, link: Arc<Link>) {
        let cluster = self.0.router.cluster();
        let mut failing_since = None;
        loop {
            let id = SessionId { node: cluster.node().0, random: random::u64() };
            let leader = cluster.route(link.partition);
            let session = Session { presence: &self, link: &link, leader, id, has_worked: AtomicBool::new(false) };
            let result = session.run().await;
            if session.has_worked.into_inner() || result.is_ok() {
                failing_since = None;
            }

            {
                let mut rooms = link.rooms.lock();
                if result.is_err() && failing_since.get_or_insert_with(Instant::now).elapsed() >= GRACE {
                    rooms.give_up_leader();
                }
                if rooms.is_idle() {
                    rooms.is_linked = false;
                    return;
                }
            }
            if result.is_err() {
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

impl Session<'_> {
    /// Returns `Ok` once there is nothing left to report.
    async fn run(&self) -> Result<(), Refusal> {
        self.link.rooms.lock().restart();
        self.report(true).await?;
        tokio::select! {
            biased;
            result = self.report_events() => result,
            result = self.poll_changes() => result,
        }
    }

    async fn report_events(&self) -> Result<(), Refusal> {
        let mut events = self.link.rooms.lock().events.watch();
        loop {
            while self.report(false).await? {}
            if self.link.rooms.lock().is_idle() {
                return Ok(());
            }
            // The link owns the sender.
            let _ = events.changed().await;
        }
    }

    /// Returns whether it has sent a report.
    async fn report(&self, is_first: bool) -> Result<bool, Refusal> {
        if self.leader == Route::NoLeader {
            return Err(Refusal::NotLeader);
        }
        let updates = self.link.rooms.lock().take_updates();
        if updates.is_empty() && !is_first {
            return Ok(false);
        }

        let report = PresenceAction::Report(MemberReport { session: self.id, is_first, updates });
        let reply = self.presence.ask(self.link.partition, self.leader, report).await?;
        let mut rooms = self.link.rooms.lock();
        reply.surplus.iter().for_each(|update| rooms.refuse(update));
        Ok(true)
    }

    /// Returns only with an error.
    async fn poll_changes(&self) -> Result<(), Refusal> {
        loop {
            let reply = self.presence.ask(self.link.partition, self.leader, PresenceAction::Poll(self.id)).await?;
            let next = Instant::now() + POLL_INTERVAL_MIN;
            self.has_worked.store(true, Ordering::Relaxed);
            for changes in &reply.rooms {
                self.link.rooms.lock().apply(changes);
            }
            sleep_until(next).await;
        }
    }
}
