//! Several replicas, with a network that a test can cut.

use std::collections::{BTreeMap, BTreeSet};

use abide_model::codec;
use abide_model::quota::Quotas;
use abide_storage::{Export, LogStore, LogWrite, drop_rows, load_rows};

use super::*;
use crate::{Dropped, Kind, Members, Message, SnapshotPoint, Stats};

mod compression;

struct Replica {
    log: MemLog,
    state: MemState,
    partition: Partition,
    effects: Vec<Effect>,
    reads: Vec<u64>,
    dropped: Vec<Dropped>,
    offered: Option<(SnapshotPoint, Export)>,
    removed: bool,
    /// The pending writes, if the disk is stalled.
    stuck: Option<Vec<LogWrite>>,
}

#[derive(Default)]
struct Group {
    founders: Vec<u64>,
    replicas: BTreeMap<u64, Replica>,
    mail: Vec<Message>,
    delivered: usize,
    /// Blocked links, as sender and receiver.
    cut: BTreeSet<(u64, u64)>,
    /// If set, holds snapshots until the test delivers them.
    slow: Option<Vec<Message>>,
    now: u64,
}

/// After so many ticks every follower has had a heartbeat.
const HEARTBEAT_TICKS: usize = 3;

fn settings(replica: u64, voters: &[u64]) -> PartitionSettings {
    PartitionSettings {
        replica,
        bootstrap_voters: voters.to_vec(),
        // All different, so that elections end.
        election_ticks: (5 + usize::try_from(replica % 7).unwrap() * 2, 5 + usize::try_from(replica % 7).unwrap() * 2),
        tail_entries: 2,
        tail_bytes_max: 4 << 10,
        entry_cache_bytes: 0,
        ..PartitionSettings::single(PartitionId(0), 1)
    }
}

impl Replica {
    fn open(replica: u64, voters: &[u64], mut log: MemLog, state: MemState) -> Self {
        let recovered = log.recover(0).unwrap();
        let overlay = Overlay::open(0, recovered.generation, Arc::new(state.clone()));
        let partition = Partition::open(settings(replica, voters), recovered, overlay).unwrap();
        let effects = Vec::new();
        let reads = Vec::new();
        let dropped = Vec::new();
        Self { log, state, partition, effects, reads, dropped, offered: None, removed: false, stuck: None }
    }
}

impl Group {
    fn of(voters: &[u64]) -> Self {
        let mut group = Self { now: 1_000, founders: voters.to_vec(), ..Self::default() };
        for replica in voters {
            let opened = Replica::open(*replica, voters, MemLog::new(), MemState::new());
            group.replicas.insert(*replica, opened);
        }
        group
    }

    fn join(&mut self, replica: u64) {
        let opened = Replica::open(replica, &self.founders, MemLog::new(), MemState::new());
        self.replicas.insert(replica, opened);
    }

    fn restart(&mut self, replica: u64) {
        let Replica { mut log, state, .. } = self.replicas.remove(&replica).unwrap();
        log.crash(0);
        state.crash(0);
        self.replicas.insert(replica, Replica::open(replica, &self.founders, log, state));
    }

    fn handle(&mut self, replica: u64, input: Input) {
        let now = Millis(self.now);
        self.replicas.get_mut(&replica).unwrap().partition.handle(input, now).unwrap();
        self.carry_out(replica);
    }

    fn carry_out(&mut self, id: u64) {
        let now = Millis(self.now);
        let mut snapshots = Vec::new();
        let Some(replica) = self.replicas.get_mut(&id) else { return };
        while let Some(output) = replica.partition.poll_output().unwrap() {
            match output {
                Output::Persist { write, sync } => {
                    if let Some(writes) = &mut replica.stuck {
                        writes.push(write);
                        continue;
                    }
                    replica.log.commit(&LogBatch { writes: vec![write], sync }).unwrap();
                    replica.partition.handle(Input::Persisted, now).unwrap();
                }
                Output::Effect(effect) | Output::Observed(effect) => replica.effects.push(effect),
                Output::Send(message) => self.mail.push(*message),
                Output::SnapshotWanted => {
                    let Exported { point, rows, .. } = replica.partition.export().unwrap().unwrap();
                    let checkpoint = replica.partition.begin_checkpoint();
                    if let Some((checkpoint, _)) = checkpoint {
                        abide_storage::StateStore::write(&replica.state, checkpoint.writes()).unwrap();
                        replica.partition.end_checkpoint();
                    }
                    replica.partition.handle(Input::Offer(point.clone()), now).unwrap();
                    replica.offered = Some((point, rows));
                }
                Output::SendSnapshot(message) => snapshots.push(message),
                Output::Fetch { low, high, max_bytes } => {
                    let entries = replica.log.entries(0, low, high, max_bytes).unwrap_or_default();
                    replica.partition.handle(Input::Fetched { low, entries }, now).unwrap();
                }
                Output::ReadReady { context } => replica.reads.push(context),
                Output::Removed => replica.removed = true,
                Output::Restored { discard: generation, .. } | Output::Discard { generation } => {
                    drop_rows(&replica.state, 0, generation).unwrap();
                }
                Output::Dropped(dropped) => replica.dropped.push(dropped),
                Output::ErasureBegan(_) | Output::Erased(_) => {}
                Output::Cut => drop(replica.partition.take_cut()),
                Output::Leading { .. }
                | Output::Following { .. }
                | Output::Applied { .. }
                | Output::MembersChanged(_) => {}
                Output::Deliver { .. } | Output::Acknowledge { .. } => panic!("one partition ships nothing"),
            }
        }
        if let Some(slow) = &mut self.slow {
            slow.extend(snapshots.drain(..).map(|message| *message));
        }
        for message in snapshots {
            self.send_snapshot(message);
        }
    }

    fn send_snapshot(&mut self, message: Box<Message>) {
        let from = message.from;
        let to = message.to;
        let is_there = !self.cut.contains(&(from, to)) && self.replicas.contains_key(&to);
        let arrived = is_there && self.load_snapshot(message);
        self.handle(from, Input::SnapshotSent { replica: to, arrived });
    }

    /// Delivers a snapshot and returns whether it was installed.
    fn load_snapshot(&mut self, message: Box<Message>) -> bool {
        let from = message.from;
        let to = message.to;
        let (point, export) = self.replicas[&from].offered.as_ref().unwrap();
        assert_eq!(Some(point), message.snapshot.as_ref());
        let rows = export.page(None, usize::MAX).unwrap();
        let receiver = self.replicas.get_mut(&to).unwrap();
        let generation = (receiver.partition.generation() + 1) % 64;
        load_rows(&receiver.state, 0, generation, rows).unwrap();
        abide_storage::StateStore::sync(&receiver.state).unwrap();
        self.handle(to, Input::Restore { message, generation });
        self.replicas[&to].partition.generation() == generation
    }

    /// Delivers messages until none remain.
    fn settle(&mut self) {
        for _ in 0..10_000 {
            let mail = std::mem::take(&mut self.mail);
            if mail.is_empty() {
                return;
            }
            for message in mail {
                let from = message.from;
                let to = message.to;
                if !self.cut.contains(&(from, to)) && self.replicas.contains_key(&to) {
                    self.delivered += 1;
                    self.handle(to, Input::Receive(Box::new(message)));
                }
            }
        }
        panic!("messages go on for ever");
    }

    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            self.now += 100;
            for replica in self.replicas.keys().copied().collect::<Vec<_>>() {
                self.handle(replica, Input::Tick);
            }
            self.settle();
        }
    }

    fn isolate(&mut self, replica: u64) {
        for other in self.replicas.keys().copied().filter(|other| *other != replica) {
            self.cut.extend([(replica, other), (other, replica)]);
        }
    }

    fn leader(&self) -> Option<u64> {
        let leads = |replica: &&u64| self.replicas[replica].partition.leading().is_some();
        let leaders: Vec<_> = self.replicas.keys().filter(leads).collect();
        leaders.into_iter().max_by_key(|replica| self.replicas[replica].partition.stats().term).copied()
    }

    fn elected(mut self) -> Self {
        self.tick(40);
        assert!(self.leader().is_some());
        self
    }

    fn propose(&mut self, command: Command) {
        let leader = self.leader().unwrap();
        self.handle(leader, Input::Propose(command));
        self.settle();
    }

    /// Turns that count up from `from`, each an entry of its own.
    fn count(&mut self, from: u64, to: u64) {
        for n in from..=to {
            self.propose(turn(u128::from(n), version(n - 1), &n.to_string()));
        }
    }

    fn value(&self, replica: u64) -> Option<String> {
        counter_of(self.replicas[&replica].partition.view())
    }

    fn stats(&self, replica: u64) -> Stats {
        self.replicas[&replica].partition.stats()
    }

    fn checkpoint(&mut self, id: u64) {
        let replica = self.replicas.get_mut(&id).unwrap();
        let Some((checkpoint, through)) = replica.partition.begin_checkpoint() else { return };
        abide_storage::StateStore::write(&replica.state, checkpoint.writes()).unwrap();
        abide_storage::StateStore::sync(&replica.state).unwrap();
        replica.partition.end_checkpoint();
        self.handle(id, Input::Trim { through });
    }

    /// Followers learn the commit index from the next heartbeat.
    fn agree(&mut self, replicas: &[u64]) {
        self.tick(HEARTBEAT_TICKS);
        let first = self.stats(replicas[0]);
        for replica in replicas {
            let stats = self.stats(*replica);
            assert_eq!((stats.applied, stats.state_hash), (first.applied, first.state_hash), "replica {replica}");
        }
    }
}

#[test]
fn replicas_agree_and_only_the_leader_acts() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    group.count(1, 5);
    group.tick(2);
    group.agree(&[1, 2, 3]);
    for replica in [1, 2, 3] {
        assert_eq!(group.value(replica).as_deref(), Some("5"));
        assert_eq!(group.replicas[&replica].effects.is_empty(), replica != leader);
        assert_eq!(group.stats(replica).leader, Some(leader));
    }
}

/// Broadcasting the commit index immediately, with a response from each follower, would cost eight.
#[test]
fn single_command_costs_four_messages() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 1);
    let before = group.delivered;
    group.count(2, 2);
    assert_eq!(group.delivered - before, 4, "the entry and its acknowledgement, for each follower");
    group.agree(&[1, 2, 3]);
}

/// Scenario 18: an isolated leader steps down, and its uncommitted proposal has no effect.
#[test]
fn isolated_leader_steps_down() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let old = group.leader().unwrap();
    group.count(1, 2);
    group.isolate(old);
    group.handle(old, Input::Propose(turn(3, version(2), "lost")));
    group.tick(60);
    assert_eq!(group.replicas[&old].partition.leading(), None);
    let new = group.leader().unwrap();
    assert_ne!(new, old);
    group.count(3, 4);
    group.cut.clear();
    group.tick(60);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.value(old).as_deref(), Some("4"));
}

/// The new leader must be able to answer retries after a failover.
#[test]
fn new_leader_knows_recent_results() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let old = group.leader().unwrap();
    let before = group.stats(old).applied;
    group.count(1, 1);
    group.tick(1);
    group.isolate(old);
    group.tick(60);
    let new = &group.replicas[&group.leader().unwrap()].partition;
    let id = |n| InvocationId { partition_key: PartitionKey(0), unique: n };
    let found = Effect::Completed {
        invocation: InvocationId { partition_key: PartitionKey::of("a"), unique: 1 },
        target: Target::default(),
        outcome: Outcome::default(),
        expires_at: None,
        origin: Default::default(),
    };
    let Effect::Completed { invocation, .. } = found else { unreachable!() };
    assert!(
        matches!(new.recent(invocation, 0, before), RecentRequest::Done(_))
            || matches!(new.recent(id(1), 0, before), RecentRequest::Done(_))
    );
    assert_eq!(new.recent(id(77), 0, before), RecentRequest::NotDone);
}

/// Scenario 5: acknowledged commands survive a restart of all replicas.
#[test]
fn replicas_restart_from_their_disks() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 5);
    for replica in [1, 2, 3] {
        group.restart(replica);
    }
    group.tick(60);
    group.count(6, 6);
    group.tick(2);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.value(2).as_deref(), Some("6"));
}

#[test]
fn follower_before_log_start_gets_snapshot() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    let late = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    group.isolate(late);
    group.count(1, 40);
    group.tick(10);
    group.checkpoint(leader);
    assert!(group.stats(leader).first > group.stats(late).last + 1, "the log does not reach back");
    group.cut.clear();
    group.tick(60);
    group.count(41, 45);
    group.tick(5);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.replicas[&late].partition.generation(), 1);
    // The installed snapshot survives a power loss.
    group.restart(late);
    group.tick(60);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.value(late).as_deref(), Some("45"));
}

#[test]
fn full_trim_after_a_restart_empties_every_log() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 5);
    group.agree(&[1, 2, 3]);
    for replica in [1, 2, 3] {
        let through = group.stats(replica).applied;
        group.checkpoint(replica);
        group.restart(replica);
        group.handle(replica, Input::TrimAll { through });
        assert_eq!(group.stats(replica).first, through + 1);
        group.restart(replica);
    }
    group.tick(60);
    group.count(6, 6);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.value(2).as_deref(), Some("6"));
}

/// Three replicas, one of which is being sent a snapshot, slowly: the leader, that replica, and the last value.
fn with_a_slow_snapshot() -> (Group, u64, u64, u64) {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    let late = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    group.isolate(late);
    group.count(1, 40);
    group.tick(10);
    group.checkpoint(leader);
    group.cut.clear();
    group.slow = Some(Vec::new());
    group.tick(30);
    assert_eq!(group.slow.as_ref().unwrap().len(), 1);
    (group, leader, late, 40)
}

#[test]
fn slow_snapshot_retains_following_log() {
    let (mut group, leader, late, last) = with_a_slow_snapshot();
    // No other replica needs the snapshot.
    group.handle(leader, Input::Withdraw);
    for n in 1..=20 {
        group.count(last + 10 * n - 9, last + 10 * n);
        group.handle(leader, Input::StateSent { bytes: n << 12 });
        group.checkpoint(leader);
    }
    let log = &group.replicas[&leader].partition.raft.store();
    assert!(log.start().index < log.tail_of(4 << 10), "more is kept than for others");
    for message in group.slow.take().unwrap() {
        group.send_snapshot(Box::new(message));
    }
    group.checkpoint(leader);
    group.tick(20);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.replicas[&late].partition.generation(), 1, "one snapshot was enough");
    group.count(last + 201, last + 202);
    group.checkpoint(leader);
    assert!(group.stats(leader).first > last + 190, "and the log is cut again");
}

#[test]
fn reelected_leader_offers_no_stale_export() {
    let (mut group, leader, late, _) = with_a_slow_snapshot();
    let offers = |group: &Group| group.replicas[&leader].partition.raft.store().offered().is_some();
    assert!(offers(&group));
    let other = *group.replicas.keys().find(|replica| ![leader, late].contains(replica)).unwrap();
    group.handle(leader, Input::Transfer { replica: other });
    group.tick(5);
    assert_eq!((group.leader(), offers(&group)), (Some(other), false));
}

/// The connection breaks after a snapshot is installed but before it is acknowledged. The replica must acknowledge the
/// duplicate, or the sender retries forever.
#[test]
fn duplicate_snapshot_is_acknowledged() {
    let (mut group, leader, late, last) = with_a_slow_snapshot();
    for message in group.slow.take().unwrap() {
        assert!(group.load_snapshot(Box::new(message)));
    }
    group.mail.clear();
    group.handle(leader, Input::SnapshotSent { replica: late, arrived: false });
    group.tick(20);
    group.count(last + 1, last + 5);
    group.tick(5);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.replicas[&late].partition.generation(), 1, "one snapshot was enough");
}

#[test]
fn stalled_snapshot_releases_log() {
    let (mut group, leader, late, last) = with_a_slow_snapshot();
    let point = group.slow.as_ref().unwrap()[0].snapshot.clone().unwrap();
    group.count(last + 1, last + 200);
    group.checkpoint(leader);
    assert!(group.stats(leader).first > point.index + 1);
    for message in group.slow.take().unwrap() {
        group.send_snapshot(Box::new(message));
    }
    group.tick(40);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.replicas[&late].partition.generation(), 2, "it was sent another one");
}

/// The leader caches no applied entries here.
#[test]
fn follower_within_log_is_served_from_disk() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    let late = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    group.isolate(late);
    group.count(1, 12);
    group.cut.clear();
    group.tick(60);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.replicas[&late].partition.generation(), 0, "no snapshot was needed");
}

#[test]
fn single_replica_grows_to_three() {
    let mut group = Group::of(&[1]).elected();
    group.count(1, 30);
    group.checkpoint(1);
    for replica in [2, 3] {
        group.join(replica);
    }
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![2, 3], planned_at: None });
    group.tick(5);
    group.count(31, 35);
    group.tick(30);
    assert_eq!(group.stats(1).members.learners, [2, 3]);
    group.agree(&[1, 2, 3]);
    group.handle(1, Input::ChangeMembers { voters: vec![1, 2, 3], learners: vec![], planned_at: None });
    group.tick(20);
    assert_eq!(group.stats(1).members, Members::of([1, 2, 3]));
    group.count(36, 36);
    group.isolate(1);
    group.tick(60);
    assert!(group.leader().is_some_and(|leader| leader != 1));
    group.count(37, 37);
    group.tick(HEARTBEAT_TICKS);
    assert_eq!(group.value(2).as_deref(), Some("37"));
}

/// A late replica replays configurations without itself, and must not treat them as its removal.
#[test]
fn replicas_join_one_after_the_other() {
    let mut group = Group::of(&[1]).elected();
    group.count(1, 3);
    for (replica, learners) in [(2, vec![2]), (3, vec![2, 3])] {
        group.join(replica);
        group.handle(1, Input::ChangeMembers { voters: vec![1], learners, planned_at: None });
        group.tick(10);
    }
    assert!(group.replicas.values().all(|replica| !replica.removed));
    group.agree(&[1, 2, 3]);
}

#[test]
fn follower_that_saw_a_replica_join_keeps_only_the_tail() {
    let mut group = Group::of(&[1]).elected();
    for (replica, learners) in [(2, vec![2]), (3, vec![2, 3])] {
        group.join(replica);
        group.handle(1, Input::ChangeMembers { voters: vec![1], learners, planned_at: None });
        group.tick(10);
    }
    group.count(1, 20);
    group.agree(&[1, 2, 3]);
    for replica in [1, 2, 3] {
        group.checkpoint(replica);
        let Stats { first, applied, .. } = group.stats(replica);
        assert_eq!(applied + 1 - first, settings(replica, &[1]).tail_entries, "replica {replica}");
    }
}

/// Row B.8.
#[test]
fn leader_transfers_before_removal() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let old = group.leader().unwrap();
    let rest: Vec<u64> = [1, 2, 3].into_iter().filter(|replica| *replica != old).collect();
    group.count(1, 3);
    for _ in 0..3 {
        let leader = group.leader().unwrap();
        group.handle(leader, Input::ChangeMembers { voters: rest.clone(), learners: vec![], planned_at: None });
        group.settle();
        group.tick(5);
    }
    assert_ne!(group.leader(), Some(old));
    assert_eq!(group.stats(group.leader().unwrap()).members, Members::of(rest.clone()));
    group.isolate(old);
    group.tick(30);
    group.count(4, 4);
    group.agree(&rest);
}

/// Row B.5: a change is skipped while another is pending, and the caller repeats it.
#[test]
fn membership_changes_are_serialized() {
    let mut group = Group::of(&[1]).elected();
    for replica in [2, 3] {
        group.join(replica);
    }
    group
        .replicas
        .get_mut(&1)
        .unwrap()
        .partition
        .handle(Input::ChangeMembers { voters: vec![1], learners: vec![2], planned_at: None }, Millis(group.now))
        .unwrap();
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![2, 3], planned_at: None });
    group.tick(5);
    assert_eq!(group.stats(1).members.learners, [2]);
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![2, 3], planned_at: None });
    group.tick(5);
    assert_eq!(group.stats(1).members.learners, [2, 3]);
}

/// Rule P13.
#[test]
fn late_request_with_removed_voters_is_ignored() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    group.handle(leader, Input::ChangeMembers { voters: vec![leader], learners: vec![], planned_at: None });
    group.tick(20);
    group.handle(leader, Input::ChangeMembers { voters: vec![1, 2, 3], learners: vec![], planned_at: None });
    group.tick(20);
    assert_eq!(group.stats(leader).members, Members::of([leader]));
}

/// Rule P13.
#[test]
fn request_planned_before_latest_change_is_ignored() {
    let mut group = Group::of(&[1]).elected();
    group.count(1, 3);
    group.join(2);
    let planned_at = Some(group.stats(1).applied);
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![2], planned_at });
    group.tick(10);
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![], planned_at });
    group.tick(10);
    assert_eq!(group.stats(1).members.learners, [2]);

    let planned_at = Some(group.stats(1).applied);
    group.count(4, 6);
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![], planned_at });
    group.tick(10);
    assert_eq!(group.stats(1).members, Members::of([1]), "ordinary entries do not outdate a request");
}

/// Rule P14.
#[test]
fn leader_crash_before_saving_a_removal_keeps_the_quorum() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    group.handle(leader, Input::ChangeMembers { voters: vec![leader], learners: vec![], planned_at: None });
    group.settle();
    // The tick logs the exit from the joint configuration. The write of its commit index never ends.
    group.handle(leader, Input::Tick);
    group.replicas.get_mut(&leader).unwrap().stuck = Some(Vec::new());
    group.settle();
    assert_eq!(group.stats(leader).members, Members::of([leader]));

    group.replicas.retain(|_, replica| !replica.removed);
    group.restart(leader);
    group.tick(100);
    assert_eq!(group.leader(), Some(leader));
}

/// Rule P15.
#[test]
fn leader_that_commits_its_own_removal_unheard_keeps_the_quorum() {
    let mut group = Group::of(&[1, 2]).elected();
    let staying = group.leader().unwrap();
    let leaving = 3 - staying;
    // Only the follower stores the removal, so only it can win the next election.
    group.replicas.get_mut(&staying).unwrap().stuck = Some(Vec::new());
    group.handle(staying, Input::ChangeMembers { voters: vec![staying], learners: vec![], planned_at: None });
    group.settle();
    group.restart(staying);
    group.handle(leaving, Input::Campaign);
    while group.stats(leaving).members.contains(leaving) {
        let message = group.mail.remove(0);
        group.handle(message.to, Input::Receive(Box::new(message)));
    }
    group.mail.clear();
    assert_eq!(group.stats(staying).members, Members::of([1, 2]));

    group.replicas.retain(|_, replica| !replica.removed);
    group.tick(100);
    assert_eq!(group.leader(), Some(staying));
    assert_eq!(group.stats(staying).members, Members::of([staying]));
}

/// Row B.9 and scenario 26.
#[test]
fn joint_change_survives_leader_loss() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let old = group.leader().unwrap();
    for replica in [4, 5] {
        group.join(replica);
    }
    group.handle(old, Input::ChangeMembers { voters: vec![1, 2, 3], learners: vec![4, 5], planned_at: None });
    group.tick(20);
    let mut voters = vec![4, 5];
    voters.push(old);
    group.handle(old, Input::ChangeMembers { voters: voters.clone(), learners: vec![], planned_at: None });
    // The first step is committed, and then the leader is gone.
    for _ in 0..4 {
        let mail = std::mem::take(&mut group.mail);
        for message in mail {
            let to = message.to;
            group.handle(to, Input::Receive(Box::new(message)));
        }
        if group.stats(4).members.is_joint() {
            break;
        }
    }
    group.mail.clear();
    group.isolate(old);
    group.tick(120);
    let leader = group.leader().unwrap();
    assert_ne!(leader, old);
    assert!(!group.stats(leader).members.is_joint(), "{}", group.stats(leader).members);
}

#[test]
fn leadership_is_transferred() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 3);
    let old = group.leader().unwrap();
    let next = *group.replicas.keys().find(|replica| **replica != old).unwrap();
    group.handle(old, Input::Transfer { replica: next });
    group.settle();
    assert_eq!(group.leader(), Some(next));
    group.count(4, 4);
    group.tick(2);
    group.agree(&[1, 2, 3]);
}

/// The entries in flight must survive the transfer.
#[test]
fn leader_with_stalled_disk_transfers() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 3);
    let old = group.leader().unwrap();
    let next = *group.replicas.keys().find(|replica| **replica != old).unwrap();
    group.replicas.get_mut(&old).unwrap().stuck = Some(Vec::new());
    group.count(4, 4);
    assert!(group.replicas[&old].partition.is_writing());
    assert_eq!(group.value(old).as_deref(), Some("3"), "it applies nothing that it does not have itself");
    group.handle(old, Input::Transfer { replica: next });
    group.settle();
    assert_eq!(group.leader(), Some(next));
    assert_eq!(group.value(next).as_deref(), Some("4"), "the others have it");
    group.count(5, 5);
    // The successor's messages wait until the write completes.
    assert!(group.replicas[&old].partition.leading().is_some());
    let writes = group.replicas.get_mut(&old).unwrap().stuck.take().unwrap();
    assert_eq!(writes.len(), 1, "one write at a time");
    let now = Millis(group.now);
    let replica = group.replicas.get_mut(&old).unwrap();
    replica.log.commit(&LogBatch { writes, sync: true }).unwrap();
    replica.partition.handle(Input::Persisted, now).unwrap();
    group.carry_out(old);
    group.settle();
    assert!(group.replicas[&old].partition.leading().is_none());
    group.tick(4);
    assert_eq!(group.leader(), Some(next));
    group.agree(&[1, 2, 3]);
}

/// raft-rs clears its own marks of activity at every check of the quorum.
#[test]
fn follower_counts_as_active_until_it_stops_responding() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    let active = |group: &Group| group.stats(leader).progress.iter().filter(|follower| follower.active).count();
    for tick in 0..40 {
        group.handle(leader, Input::Tick);
        assert_eq!(active(&group), 2, "at tick {tick}");
        group.settle();
    }
    group.isolate(leader % 3 + 1);
    group.tick(40);
    assert_eq!(active(&group), 1);
}

/// Only a leader can transfer leadership, and only to a voter.
#[test]
fn transfer_needs_leader_and_voter() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    let follower = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    group.replicas.get_mut(&leader).unwrap().stuck = Some(Vec::new());
    group.replicas.get_mut(&follower).unwrap().stuck = Some(Vec::new());
    group.count(1, 1);
    assert!(group.replicas[&follower].partition.is_writing());
    for (of, to) in [(leader, leader), (leader, 9), (follower, leader)] {
        group.handle(of, Input::Transfer { replica: to });
        assert!(group.mail.is_empty(), "{of} to {to}");
    }
}

/// A replica that yields campaigns only if no other replica has.
#[test]
fn yielding_replica_campaigns_last() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 3);
    let old = group.leader().unwrap();
    let others: Vec<u64> = group.replicas.keys().copied().filter(|replica| *replica != old).collect();
    group.handle(others[0], Input::Yield(true));
    group.isolate(old);
    for other in &others {
        group.handle(*other, Input::LeaderGone { replica: old });
    }
    group.tick(4);
    assert_eq!(group.leader(), Some(others[1]));
}

#[test]
fn probe_syncs_without_changing_state() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 3);
    let replica = 2;
    let before = group.stats(2);
    let commits = group.replicas[&replica].log.commits();
    group.handle(replica, Input::Probe);
    assert_eq!(group.replicas[&replica].log.commits(), commits + 1);
    assert_eq!(group.stats(replica), before);
    group.restart(replica);
    assert_eq!(group.stats(replica).term, before.term);
}

/// A majority must have lost its connection to the leader.
#[test]
fn dead_leader_is_replaced_before_timeout() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 3);
    let old = group.leader().unwrap();
    let others: Vec<u64> = group.replicas.keys().copied().filter(|replica| *replica != old).collect();
    // A replica in contact with the leader refuses its vote.
    group.handle(others[0], Input::LeaderGone { replica: old });
    group.settle();
    group.tick(3);
    assert_eq!(group.leader(), Some(old));
    group.isolate(old);
    for other in &others {
        group.handle(*other, Input::LeaderGone { replica: old });
    }
    group.tick(4);
    assert!(group.leader().is_some_and(|leader| leader != old), "within {} ticks", 4);
    group.count(4, 4);
}

/// Scenario 31: two replicas think they lead; only the one with a quorum answers reads.
#[test]
fn read_without_quorum_is_not_answered() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let old = group.leader().unwrap();
    group.handle(old, Input::Read { context: 7 });
    assert!(group.replicas[&old].reads.is_empty(), "not before the others agree");
    group.settle();
    assert_eq!(group.replicas[&old].reads, [7]);
    let follower = *group.replicas.keys().find(|replica| **replica != old).unwrap();
    group.handle(follower, Input::Read { context: 9 });
    group.settle();
    group.tick(1);
    assert_eq!(group.replicas[&follower].reads, [9], "a follower asks the leader");
    group.isolate(old);
    group.handle(old, Input::Read { context: 8 });
    group.tick(3);
    assert_eq!(group.replicas[&old].reads, [7]);
}

/// Scenario 43: an invalid message changes nothing and is reported.
#[test]
fn invalid_message_is_dropped() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 3);
    group.tick(1);
    let leader = group.leader().unwrap();
    let term = group.stats(1).term;
    let follower = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    let from = leader;
    for message in [
        Message { kind: Kind::Heartbeat as i32, to: follower, from, term, commit: 1_000, ..Message::default() },
        Message { kind: Kind::Snapshot as i32, to: follower, from, term, ..Message::default() },
        Message { kind: 0, to: follower, from, term, ..Message::default() },
        Message { kind: Kind::Append as i32, to: 9, from, term, ..Message::default() },
    ] {
        group.handle(follower, Input::Receive(Box::new(message)));
    }
    let expected = [Dropped::BeyondLog, Dropped::Kind, Dropped::Kind, Dropped::Address];
    assert_eq!(group.replicas[&follower].dropped, expected);
    group.count(4, 4);
    group.tick(1);
    group.agree(&[1, 2, 3]);
}

#[test]
fn stale_snapshot_is_discarded() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 5);
    group.tick(1);
    let leader = group.leader().unwrap();
    let term = group.stats(1).term;
    let follower = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    let snapshot = Some(SnapshotPoint { index: 3, term, members: Some(Members::of([1, 2, 3])) });
    let message =
        Message { kind: Kind::Snapshot as i32, to: follower, from: leader, term, snapshot, ..Message::default() };
    let before = group.stats(follower);
    group.handle(follower, Input::Restore { message: Box::new(message), generation: 1 });
    assert_eq!((group.stats(follower).applied, group.replicas[&follower].partition.generation()), (before.applied, 0));
}

/// A leader may probe with entries that the follower has trimmed. Without a response it would never advance.
#[test]
fn append_before_log_start_is_answered() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    group.count(1, 40);
    group.tick(2);
    let leader = group.leader().unwrap();
    let follower = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    group.checkpoint(follower);
    let stats = group.stats(follower);
    assert!(stats.first > 10);
    let entries = group.replicas[&leader].log.entries(0, 5, stats.last + 1, u64::MAX).unwrap();
    let entry = |entry: abide_storage::LogEntry| crate::WireEntry {
        term: entry.term,
        kind: u32::from(entry.kind.tag()),
        data: entry.data,
    };
    let message = Message {
        kind: Kind::Append as i32,
        to: follower,
        from: leader,
        term: stats.term,
        index: 4,
        log_term: entries[0].term,
        entries: entries.into_iter().map(entry).collect(),
        commit: stats.committed,
        ..Message::default()
    };
    group.handle(follower, Input::Receive(Box::new(message)));
    assert_eq!(group.replicas[&follower].dropped, []);
    let answers: Vec<_> = group.mail.iter().filter(|it| it.from == follower).collect();
    assert!(answers.iter().any(|it| it.kind() == Kind::AppendResponse && it.index == stats.committed), "{answers:?}");
}

/// No entry follows the change, and one of three replicas never returns.
#[test]
fn membership_change_survives_power_loss() {
    let mut group = Group::of(&[1]).elected();
    for replica in [2, 3] {
        group.join(replica);
    }
    group.handle(1, Input::ChangeMembers { voters: vec![1], learners: vec![2, 3], planned_at: None });
    group.tick(5);
    group.handle(1, Input::ChangeMembers { voters: vec![1, 2, 3], learners: vec![], planned_at: None });
    while (1..=3).any(|replica| group.stats(replica).members != Members::of([1, 2, 3])) {
        group.tick(1);
    }
    group.replicas.remove(&1);
    group.mail.clear();
    for replica in [2, 3] {
        group.restart(replica);
    }
    group.tick(60);
    assert!(group.leader().is_some());
}

#[test]
fn installed_snapshot_drops_remembered_flows() {
    use abide_model::command::{Control, Verb};

    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    let late = *group.replicas.keys().find(|replica| **replica != leader).unwrap();
    let id = InvocationId { partition_key: PartitionKey(1), unique: 999 };
    let target = Some(Target { service: "S".into(), form: Form::Flow as i32, ..Target::default() });
    let invoke = Invoke { id: id.to_bytes().to_vec().into(), target, ..Invoke::default() };
    group.propose(Command::new(Body::Invoke(Box::new(invoke))));
    group.propose(Command::new(Body::Control(Control::new(id, Verb::Kill))));
    group.tick(5);
    let remembers = |group: &Group| {
        group.replicas[&late].partition.inspection_view().get::<table::Completions>(&id).unwrap().is_some()
    };
    assert!(remembers(&group));
    group.isolate(late);
    group.count(1, 40);
    group.tick(10);
    group.checkpoint(leader);
    group.cut.clear();
    group.tick(60);
    assert!(!remembers(&group));
}

#[test]
fn followers_apply_the_quotas_of_the_leader() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    group.count(1, 9);
    group.replicas.get_mut(&leader).unwrap().partition.set_quotas(Quotas { state_bytes: 0, ..Quotas::IMPLIED });
    group.count(10, 10);
    group.tick(5);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.value(leader).as_deref(), Some("9"));
}

#[test]
fn entry_version_meta_reports_an_old_level_stays_at_the_floor() {
    let mut group = Group::of(&[1]).elected();
    group.handle(1, Input::Features(12));
    group.count(1, 2);
    assert_eq!(group.replicas[&1].partition.applied.entry_version, u32::from(codec::FLOOR));
}

#[test]
fn entry_version_meta_lags_follows_applied_entries() {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    group.handle(leader, Input::Features(codec::features()));
    group.count(1, 2);
    group.tick(5);
    for replica in [1, 2, 3] {
        group.handle(replica, Input::Features(codec::FLOOR.into()));
        assert_eq!(group.replicas[&replica].partition.proposals.entry_version(), codec::newest());
    }
}

#[test]
fn entry_version_after_restart_follows_the_log() {
    let mut group = Group::of(&[1]).elected();
    group.handle(1, Input::Features(codec::features()));
    group.count(1, 2);
    group.restart(1);
    assert_eq!(group.replicas[&1].partition.proposals.entry_version(), codec::newest());

    group.tick(60);
    group.checkpoint(1);
    assert_eq!(group.stats(1).first, group.stats(1).applied + 1, "the log is empty");
    group.restart(1);
    assert_eq!(group.replicas[&1].partition.proposals.entry_version(), codec::newest());
}
