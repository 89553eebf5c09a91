//! Elections, and the start and end of this replica's leadership.

use abide_model::command::{Body, Command, FireTimers};
use abide_model::id::Millis;
use raft::StateRole;

use super::Partition;
use crate::wire::{Kind, Message};
use crate::{Output, PartitionError};

/// Delay between early campaigns after a leader is gone. It exceeds the duration of an election.
const CAMPAIGN_STAGGER_TICKS: u32 = 3;

/// State that only a leader has.
#[derive(Debug)]
pub(super) struct Leadership {
    pub(super) term: u64,
    pub(super) phase: LeaderPhase,
    /// Earliest timer that is not being fired yet.
    pub(super) next_timer: Option<Millis>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderPhase {
    Elected,
    /// See [`Partition::is_fenced`].
    Fenced,
    /// Its first command is applied: the tables hold everything that any earlier leader committed.
    Started,
}

impl Leadership {
    pub(super) fn is_started(&self) -> bool {
        self.phase == LeaderPhase::Started
    }
}

/// The facts about elections that raft-rs does not keep.
#[derive(Default)]
pub(super) struct Election {
    /// The leader as last reported.
    leader: Option<u64>,
    /// Whether all other voters campaign before this replica does.
    yields: bool,
    /// Ticks until this replica campaigns, because the leader is gone.
    campaign_in: Option<u32>,
    /// The followers that responded in the period before the last check of the quorum.
    responded: Vec<u64>,
}

impl Election {
    pub(super) fn leader(&self) -> Option<u64> {
        self.leader
    }

    pub(super) fn set_yields(&mut self, yields: bool) {
        self.yields = yields;
    }

    pub(super) fn has_responded(&self, replica: u64) -> bool {
        self.responded.contains(&replica)
    }

    /// Returns the number of voters that campaign before replica `own`, after the leader `gone` has disconnected.
    fn rank(&self, voters: &[u64], own: u64, gone: u64) -> usize {
        if self.yields { voters.len() } else { voters.iter().filter(|voter| **voter < own && **voter != gone).count() }
    }

    /// Counts one tick towards the early campaign, and returns whether it is due. An election that has begun cancels
    /// it.
    fn count_down(&mut self, is_leaderless_follower: bool) -> bool {
        let Some(left) = self.campaign_in.take().filter(|_| is_leaderless_follower) else { return false };
        self.campaign_in = left.checked_sub(1);
        left == 0
    }
}

impl Partition {
    /// Advances raft-rs by one tick. Its check of the quorum marks every follower as inactive until the next response,
    /// so this keeps the marks for one more period. Healthy followers would otherwise seem unable to lead at random
    /// moments.
    pub(super) fn tick_raft(&mut self) {
        let raft = &self.raft.raft;
        if raft.state != StateRole::Leader {
            self.election.responded.clear();
        } else if raft.election_elapsed + 1 >= raft.election_timeout() {
            let active = raft.prs().iter().filter(|(_, progress)| progress.recent_active);
            self.election.responded = active.map(|(replica, _)| *replica).collect();
        }
        self.raft.tick();
    }

    /// Makes another voter campaign immediately, bypassing raft-rs while a write is in flight. This is safe: a voter
    /// may campaign at any time, and the message reveals no unsynced state.
    pub(super) fn send_timeout_now(&mut self, replica: u64) {
        let own = self.settings.replica;
        if let Some(leadership) = self.leadership.as_ref().filter(|leadership| leadership.is_started())
            && replica != own
            && self.applied.voters.contains(&replica)
        {
            let kind = Kind::TimeoutNow as i32;
            let message = Message { kind, to: replica, from: own, term: leadership.term, ..Message::default() };
            self.outputs.push_back(Output::Send(Box::new(message)));
        }
    }

    /// Sends heartbeats without raft-rs, which takes no ticks during a write. They have no commit index and confirm no
    /// read, so they reveal only the term. That is durable, because the leader has applied an entry of it.
    pub(super) fn send_heartbeats(&mut self) {
        let Some(leadership) = self.leadership.as_ref().filter(|leadership| leadership.is_started()) else { return };
        let own = self.settings.replica;
        for &to in self.applied.voters.iter().filter(|voter| **voter != own) {
            let kind = Kind::Heartbeat as i32;
            let message = Message { kind, to, from: own, term: leadership.term, ..Message::default() };
            self.outputs.push_back(Output::Send(Box::new(message)));
        }
    }

    /// Forgets a disconnected leader, so that this replica can vote immediately. Followers campaign in id order to
    /// avoid split votes.
    pub(super) fn leader_gone(&mut self, replica: u64) -> Result<(), PartitionError> {
        let raft = &mut self.raft.raft;
        let follows_it = raft.state == StateRole::Follower && raft.leader_id == replica;
        if !follows_it || !self.applied.voters.contains(&replica) {
            return Ok(());
        }
        let term = raft.term;
        raft.become_follower(term, raft::INVALID_ID);
        let rank = self.election.rank(&self.applied.voters, self.settings.replica, replica);
        self.election.campaign_in =
            self.is_voter().then(|| u32::try_from(rank).unwrap_or(u32::MAX) * CAMPAIGN_STAGGER_TICKS);
        if rank == 0 { self.campaign_early() } else { Ok(()) }
    }

    /// Counts down to the early campaign, unless a leader appears.
    pub(super) fn campaign_early(&mut self) -> Result<(), PartitionError> {
        let raft = &self.raft.raft;
        let is_leaderless_follower = raft.leader_id == raft::INVALID_ID && raft.state == StateRole::Follower;
        if self.election.count_down(is_leaderless_follower) {
            self.raft.campaign().map_err(|error| self.consensus(&error))?;
        }
        Ok(())
    }

    pub(super) fn change_role(&mut self, role: StateRole, leader: u64) {
        let term = self.raft.raft.term;
        let led = self.leadership.is_some();
        self.election.leader = (leader != raft::INVALID_ID).then_some(leader);
        if role != StateRole::Leader {
            if led {
                self.drop_leadership();
            }
            self.outputs.push_back(Output::Following { term, leader: self.election.leader });
            return;
        }
        if self.leadership.as_ref().is_some_and(|leadership| leadership.term == term) {
            return;
        }
        self.drop_leadership();
        if led {
            // Another replica may have led in between, so the shell must drop its state too.
            self.outputs.push_back(Output::Following { term, leader: None });
        }
        self.leadership = Some(Leadership { term, phase: LeaderPhase::Elected, next_timer: None });
        self.proposals.begin_term(self.leader_start(term));
    }

    /// Drops all leader state.
    pub(super) fn drop_leadership(&mut self) {
        self.leadership = None;
        self.proposals.clear();
        self.shipping.reset();
        self.cuts.end_leadership();
        self.reads.clear();
        self.retention.end_leadership();
        // The shell drops its exports, so the next leadership needs a new one.
        self.raft.mut_store().offer(None);
    }

    /// Queues a `FireTimers` command if a timer is due.
    pub(super) fn fire_timers(&mut self) {
        let Some(leadership) = &mut self.leadership else { return };
        if leadership.next_timer.is_some_and(|due| due <= self.now) {
            leadership.next_timer = None;
            self.take_command(Command::new(Body::FireTimers(FireTimers {})));
        }
    }
}
