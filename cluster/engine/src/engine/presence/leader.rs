//! Serves the reports and polls of all nodes from a partition's roster, for as long as this node leads it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use abide_host::Refusal;
use abide_macros::boxed;
use abide_model::id::PartitionId;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout_at};

use super::roster::{Roster, TICK};
use super::{POLL_TIME, Presence, unknown_member};
use crate::changes::Changes;
use crate::cluster::wire::{MemberUpdate, PresenceAction, PresenceReply, PresenceRequest, RoomKey, SessionId};

/// Maximum number of rooms of one partition that read or change their stored occupancy at a time.
const OCCUPANCY_UPDATES_MAX: usize = 64;
/// Delay before a new leader looks again for a member whose node may not have reported yet.
const UNKNOWN_MEMBER_PAUSE: Duration = Duration::from_millis(50);

/// One term of this node as a partition's leader.
pub(super) struct LedPartition {
    pub(super) partition: PartitionId,
    term: u64,
    /// `None` once the term has ended.
    state: Mutex<Option<TermState>>,
    pub(super) occupancy_updates: Semaphore,
}

/// Dropping this wakes all tasks and polls of the term.
pub(super) struct TermState {
    pub(super) roster: Roster,
    /// Wakes the task of each room whose stored occupancy is followed.
    pub(super) tracked: BTreeMap<RoomKey, Changes>,
    polls: Changes,
    /// Wakes the task that counts ticks. It rests while nothing can expire, so that a test world can skip the time.
    ticks: Changes,
}

impl LedPartition {
    /// Fails with [`Refusal::NotLeader`] once the term has ended.
    pub(super) fn with_state<T>(&self, change: impl FnOnce(&mut TermState) -> T) -> Result<T, Refusal> {
        self.state.lock().as_mut().map(change).ok_or(Refusal::NotLeader)
    }

    pub(super) fn end(&self) {
        *self.state.lock() = None;
    }
}

impl Presence {
    #[boxed]
    pub(in crate::engine) async fn serve(&self, request: PresenceRequest) -> Result<PresenceReply, Refusal> {
        let led = self.led(PartitionId(request.partition)).ok_or(Refusal::NotLeader)?;
        match request.action.ok_or(Refusal::NotFound)? {
            PresenceAction::Report(report) => {
                let surplus = self.change_roster(&led, |roster| roster.report(report))??;
                Ok(PresenceReply { surplus, ..PresenceReply::default() })
            }
            PresenceAction::Poll(session) => self.serve_poll(&led, session).await,
            PresenceAction::Set(update) => self.serve_set(&led, &update).await,
        }
    }

    /// Begins each term at once, because a room may be stored as occupied although no node reports a member.
    pub(super) async fn follow_leaderships(self) {
        let mut changes = self.0.router.cluster().changes();
        loop {
            for partition in (0..self.0.router.partitions()).map(PartitionId) {
                self.led(partition);
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the current term, if this node leads the partition.
    fn led(&self, partition: PartitionId) -> Option<Arc<LedPartition>> {
        let cluster = self.0.router.cluster();
        let mut all = self.0.led.lock();
        let term = cluster.led_term(partition).filter(|_| !self.is_stopped())?;
        if let Some(led) = all.get(&partition).filter(|led| led.term == term && led.state.lock().is_some()) {
            return Some(Arc::clone(led));
        }

        let roster = Roster::new(cluster.node().0);
        let state = TermState { roster, tracked: BTreeMap::new(), polls: Changes::new(), ticks: Changes::new() };
        let occupancy_updates = Semaphore::new(OCCUPANCY_UPDATES_MAX);
        let led = Arc::new(LedPartition { partition, term, state: Mutex::new(Some(state)), occupancy_updates });
        all.insert(partition, Arc::clone(&led));
        self.spawn(self.clone().keep_term(Arc::clone(&led)));
        Some(led)
    }

    async fn keep_term(self, led: Arc<LedPartition>) {
        let cluster = self.0.router.cluster();
        let mut changes = cluster.changes();
        let deposed =
            async { while cluster.led_term(led.partition) == Some(led.term) && changes.changed().await.is_ok() {} };
        tokio::select! {
            biased;
            () = deposed => {}
            _ = self.count_ticks(&led) => {}
        }
        led.end();
    }

    /// Returns only once the term has ended.
    async fn count_ticks(&self, led: &Arc<LedPartition>) -> Result<(), Refusal> {
        loop {
            let (is_needed, mut needs) = led.with_state(|state| (state.roster.needs_ticks(), state.ticks.watch()))?;
            if !is_needed {
                needs.changed().await.map_err(|_| Refusal::NotLeader)?;
                continue;
            }

            sleep(TICK).await;
            let has_just_settled = self.change_roster(led, |roster| {
                let was_settled = roster.is_settled();
                roster.tick();
                roster.is_settled() && !was_settled
            })?;
            if has_just_settled {
                self.spawn(self.clone().track_stored_rooms(Arc::clone(led)));
            }
        }
    }

    /// Applies `change`, and wakes the tasks that it concerns.
    fn change_roster<T>(&self, led: &Arc<LedPartition>, change: impl FnOnce(&mut Roster) -> T) -> Result<T, Refusal> {
        led.with_state(|state| {
            let needed_ticks = state.roster.needs_ticks();
            let result = change(&mut state.roster);
            if !needed_ticks && state.roster.needs_ticks() {
                state.ticks.notify();
            }
            if std::mem::take(&mut state.roster.has_news) {
                state.polls.notify();
            }
            for room in std::mem::take(&mut state.roster.flipped) {
                if state.tracked.contains_key(&room) || state.roster.turn(&room).is_some() {
                    self.track(led, state, room);
                }
            }
            result
        })
    }

    async fn serve_poll(&self, led: &LedPartition, session: SessionId) -> Result<PresenceReply, Refusal> {
        let is_local = session.node == self.0.router.cluster().node().0;
        let deadline = Instant::now() + POLL_TIME;
        let mut news = led.with_state(|state| state.roster.renew(session).map(|()| state.polls.watch()))??;
        loop {
            let rooms = led.with_state(|state| state.roster.take_changes(session))??;
            if !rooms.is_empty() {
                return Ok(PresenceReply { rooms, ..PresenceReply::default() });
            }
            // At the end of the term, the next round fails.
            if is_local {
                let _ = news.changed().await;
            } else if timeout_at(deadline, news.changed()).await.is_err() || Instant::now() >= deadline {
                return Ok(PresenceReply::default());
            }
        }
    }

    async fn serve_set(&self, led: &Arc<LedPartition>, update: &MemberUpdate) -> Result<PresenceReply, Refusal> {
        let deadline = Instant::now() + POLL_TIME;
        loop {
            let set = |roster: &mut Roster| (roster.set(&update.room, &update.member), roster.is_settled());
            let (is_member, is_settled) = self.change_roster(led, set)?;
            if is_member {
                return Ok(PresenceReply::default());
            }
            if is_settled || Instant::now() >= deadline {
                return Err(unknown_member());
            }
            sleep(UNKNOWN_MEMBER_PAUSE).await;
        }
    }
}
