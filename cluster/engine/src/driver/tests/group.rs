//! Several drivers that a test steps by hand, connected by a queue of frames.

use std::sync::Mutex;

use abide_model::command::FireTimers;
use abide_partition::Partition;
use bytes::Bytes;

use super::*;
use crate::cluster::wire::GroupChange;
use crate::request::Freshness;

const P0: PartitionId = PartitionId(0);

#[derive(Default)]
struct Frames(Mutex<Vec<(NodeId, Bytes)>>);

impl FrameSender for Frames {
    fn send(&self, to: NodeId, frame: Bytes) {
        self.0.lock().unwrap().push((to, frame));
    }
}

/// The replicas of one partition. The first one leads.
struct Group {
    drivers: Vec<Driver>,
    clusters: Vec<Cluster>,
    sent: Vec<Arc<Frames>>,
    _hosts: Vec<Host>,
}

fn replica(node: u32) -> u64 {
    ReplicaId::first(NodeId(node)).to_u64()
}

impl Group {
    fn new(voters: u32, learners: u32) -> Self {
        let nodes = || (1..=voters + learners).map(NodeId);
        let mut drivers = Vec::new();
        let mut clusters = Vec::new();
        let mut sent = Vec::new();
        let mut hosts = Vec::new();
        for node in nodes() {
            let cluster = Cluster::new(node);
            let frames = Arc::new(Frames::default());
            cluster.set_contacts(nodes().filter(|other| *other != node).collect());
            let settings = DriverSettings {
                node,
                meta: true,
                writers: Writers::InPlace,
                checkpoint_interval: Duration::from_secs(3600),
                ..settings(1, 1 << 20)
            };
            let sender = Arc::clone(&frames) as Arc<dyn FrameSender>;
            let (driver, host, _) = open_driver(MemState::new(), settings, cluster.clone(), Some(sender));
            clusters.push(cluster);
            drivers.push(driver);
            sent.push(frames);
            hosts.push(host);
        }
        let mut group = Self { drivers, clusters, sent, _hosts: hosts };
        // Every replica joins as a learner (rule P13).
        for voting in [1, voters] {
            let learners = (voting + 1..=voters + learners).map(replica).collect();
            let change =
                GroupChange { voters: (1..=voting).map(replica).collect(), learners, ..GroupChange::default() };
            group.drivers[0].replicas.change_members(change).unwrap();
            group.tick(10);
        }
        assert!(group.drivers[0].replicas.leads(P0) && !group.partition(0).members().is_joint());
        group
    }

    fn partition(&self, index: usize) -> &Partition {
        self.drivers[index].replicas.partition(P0)
    }

    /// Steps every driver once and delivers its frames.
    fn step(&mut self) {
        for index in 0..self.drivers.len() {
            self.drivers[index].step().unwrap();
            let from = self.clusters[index].node();
            for (to, frame) in std::mem::take(&mut *self.sent[index].0.lock().unwrap()) {
                for input in decode_frame(from, &frame) {
                    self.drivers[to.0 as usize - 1].on_peer_input(input).unwrap();
                }
            }
        }
    }

    /// Advances raft's time, which passes only here.
    fn tick(&mut self, ticks: usize) {
        for _ in 0..ticks {
            for driver in &mut self.drivers {
                driver.due.tick_once();
                driver.peers.make_status_due();
                driver.replicas.make_review_due();
            }
            (0..8).for_each(|_| self.step());
        }
    }

    fn append(&mut self, entries: usize) {
        for _ in 0..entries {
            self.drivers[0].replicas.propose(P0, Command::new(Body::FireTimers(FireTimers {}))).unwrap();
            self.step();
        }
        self.tick(1);
    }

    /// Starts a linearizable read. It has no target, so the driver answers it without a handler.
    fn read(&mut self, index: usize) -> crate::request::ResultReceiver {
        let (responder, answer) = oneshot::channel();
        let invoke = Box::default();
        let read = Query::Read { partition: P0, invoke, freshness: Freshness::Linear, responder };
        self.drivers[index].on_event(Event::Query(Box::new(read))).unwrap();
        answer
    }

    fn retire(&mut self, index: usize) -> oneshot::Receiver<()> {
        let (done, retired) = oneshot::channel();
        self.drivers[index].on_event(Event::Retire(done)).unwrap();
        retired
    }
}

#[test]
fn read_during_a_round_starts_the_next_round_without_a_tick() {
    let mut group = Group::new(3, 0);
    let mut first = group.read(0);
    group.step();
    let mut second = group.read(0);
    group.step();
    assert!(first.try_recv().is_ok() && second.try_recv().is_err());
    assert_eq!(group.drivers[0].time_to_work(), Some(Duration::ZERO));
}

#[test]
fn leader_in_a_long_pass_sends_heartbeats_without_a_tick() {
    let mut group = Group::new(3, 0);
    let frames_of_a_pass = |group: &mut Group| {
        group.sent[0].0.lock().unwrap().clear();
        group.drivers[0].replicas.mark_dirty(P0);
        group.drivers[0].collect_writes().unwrap();
        group.sent[0].0.lock().unwrap().len()
    };
    assert_eq!(frames_of_a_pass(&mut group), 0);
    group.drivers[0].due.delay_tick();
    assert_eq!(frames_of_a_pass(&mut group), 2);
}

#[test]
fn nodes_stopping_together_do_not_pass_leadership_around() {
    let mut group = Group::new(3, 0);
    let term = group.partition(0).stats().term;
    let retired = [0, 1, 2].map(|index| group.retire(index));
    group.step();
    group.tick(20);
    assert_eq!(group.partition(0).stats().term, term);
    assert!(retired.into_iter().all(|mut retired| retired.try_recv().is_ok()));
}

#[test]
fn stopping_leader_skips_a_node_that_has_retired() {
    for (stopping, staying) in [(1, 2), (2, 1)] {
        let mut group = Group::new(3, 0);
        let term = group.partition(0).stats().term;
        let mut retired = group.retire(stopping);
        group.tick(2);
        assert!(retired.try_recv().is_ok());
        let _retired = group.retire(0);
        group.tick(5);
        assert!(group.drivers[staying].replicas.leads(P0));
        assert_eq!(group.partition(0).stats().term, term + 1);
    }
}

#[test]
fn follower_with_a_hanging_checkpoint_stops_appending_and_catches_up_later() {
    let mut group = Group::new(3, 0);
    let follower = &mut group.drivers[2];
    follower.replicas.set_overlay_bytes(1);
    let (hanging, _) = follower.replicas.partition_mut(P0).begin_checkpoint().unwrap();
    let before = group.partition(2).stats();
    group.append(20);
    group.tick(30);
    let after = group.partition(2).stats();
    assert_eq!((after.last, after.term), (before.last, before.term));
    assert!(group.partition(0).applied_index() >= before.last + 20);

    let follower = &mut group.drivers[2];
    follower.replicas.view(P0).base().write(hanging.writes()).unwrap();
    follower.replicas.partition_mut(P0).end_checkpoint();
    group.tick(10);
    assert_eq!(group.partition(2).applied_index(), group.partition(0).applied_index());
}

#[test]
fn full_trim_spares_a_lagging_follower_until_told_otherwise() {
    let mut group = Group::new(3, 0);
    // A follower without room stops appending.
    group.drivers[2].replicas.set_overlay_bytes(1);
    let _hanging = group.drivers[2].replicas.partition_mut(P0).begin_checkpoint().unwrap();
    group.append(20);
    group.tick(5);
    let through = group.partition(0).applied_index();
    let mut trim = |index: usize, spares_followers| {
        let request = TrimRequest { partition: P0, through, spares_followers };
        let delay = group.drivers[index].replicas.trim_all(request).unwrap();
        (0..3).for_each(|_| group.step());
        delay
    };
    assert_eq!(
        [trim(1, true), trim(1, true), trim(1, true)],
        [Some(TrimDelay::Checkpoint), Some(TrimDelay::Log), None]
    );
    assert_eq!([trim(2, false), trim(2, false)], [Some(TrimDelay::Checkpoint); 2]);
    assert_eq!([trim(0, true), trim(0, true)], [Some(TrimDelay::Checkpoint), Some(TrimDelay::Follower)]);
    assert_eq!([trim(0, false), trim(0, false)], [Some(TrimDelay::Log), None]);
    assert_eq!(group.drivers[0].disk.store().unwrap().recover(P0.0).unwrap().start.index, through);
}

#[test]
fn only_voter_keeps_its_replica_when_the_learner_diverges() {
    let mut group = Group::new(1, 1);
    group.append(64);
    group.tick(1);
    let voter = &mut group.drivers[0];
    let mut status = (*group.clusters[0].statuses()[&NodeId(2)].status).clone();
    status.replicas[0].hashes[0].hash ^= 1;
    group.clusters[0].record_status(NodeId(2), status);
    voter.replicas.make_review_due();
    voter.review_replicas().unwrap();
    assert!(voter.replicas.leads(P0));
}

#[test]
fn reads_without_a_quorum_are_bounded_and_dropped_with_their_callers() {
    let mut group = Group::new(3, 0);
    let mut reads: Vec<_> = (0..20_000).map(|_| group.read(1)).collect();
    assert_eq!(reads.last_mut().unwrap().try_recv(), Ok(Err(abide_host::Refusal::Overloaded)));
    reads.truncate(3);
    let follower = &mut group.drivers[1];
    follower.due.tick_once();
    follower.step().unwrap();
    assert_eq!(follower.requests.drain_held(P0), 3);
}

#[test]
fn reads_after_the_quorum_returns_run_in_several_passes() {
    let mut group = Group::new(3, 0);
    let mut reads: Vec<_> = (0..1_000).map(|_| group.read(0)).collect();
    group.step();
    group.step();
    reads.retain_mut(|read| read.try_recv().is_err());
    assert!((500..1_000).contains(&reads.len()), "{} reads are left", reads.len());
    while group.drivers[0].time_to_work() == Some(Duration::ZERO) {
        group.drivers[0].step().unwrap();
    }
    assert!(reads.iter_mut().all(|read| read.try_recv().is_ok()));
}

#[test]
fn copy_becomes_a_witness_after_applying_entries() {
    let mut group = Group::new(3, 0);
    let reported = |group: &Group| group.clusters[0].statuses()[&NodeId(3)].status.replicas[0].copy_of;
    group.drivers[2].replicas.note_copy(P0);
    group.tick(2);
    assert_eq!(reported(&group), Some(replica(1)));
    group.append(64);
    group.tick(3);
    assert_eq!(reported(&group), None);
}

#[test]
fn full_disk_refuses_invocations_only_when_the_quorum_needs_it() {
    let full = crate::cluster::DiskSpace { free: 1, reserve: 100, total: 400 };
    let refusing = |group: &Group| group.clusters.iter().filter(|cluster| cluster.check_space(P0).is_err()).count();
    let mut group = Group::new(3, 0);
    group.clusters[2].set_space(full);
    let before = group.partition(2).applied_index();
    group.append(5);
    assert_eq!((refusing(&group), group.partition(2).applied_index()), (0, before));

    group.clusters[0].set_space(full);
    group.tick(10);
    assert!(group.drivers[1].replicas.leads(P0), "the node with room takes over, and still commits");
    assert_eq!(refusing(&group), 3);

    group.clusters[0].set_space(crate::cluster::DiskSpace { free: 100, ..full });
    group.tick(1);
    assert_eq!(refusing(&group), 0);
}

#[test]
fn full_disk_slows_senders_only_when_the_quorum_needs_it() {
    let full = crate::cluster::DiskSpace { free: 1, reserve: 100, total: 400 };
    let mut group = Group::new(3, 0);
    let slowed = |group: &mut Group| {
        group.tick(10);
        group.drivers.iter().filter(|driver| driver.host.handle().sends().is_limited()).count()
    };
    group.clusters[2].set_space(full);
    assert_eq!(slowed(&mut group), 0);
    group.clusters[0].set_space(full);
    assert_eq!(slowed(&mut group), 3);
    group.clusters[0].set_space(crate::cluster::DiskSpace { free: 100, ..full });
    assert_eq!(slowed(&mut group), 0);
}
