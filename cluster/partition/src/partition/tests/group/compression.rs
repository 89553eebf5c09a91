//! Compressed entries in logs, messages and limits.

use super::*;

fn group_with_leader() -> (Group, u64) {
    let mut group = Group::of(&[1, 2, 3]).elected();
    let leader = group.leader().unwrap();
    group.handle(leader, Input::Features(codec::features()));
    (group, leader)
}

fn propose(group: &mut Group, leader: u64, turns: u64, value: &str) {
    (0..turns).for_each(|n| group.handle(leader, Input::Propose(turn(n.into(), version(n), value))));
}

#[test]
fn large_turn_is_small_in_all_logs_and_replays() {
    let (mut group, leader) = group_with_leader();
    let value = "order ".repeat(400);
    propose(&mut group, leader, 1, &value);
    group.tick(HEARTBEAT_TICKS);
    for replica in [1, 2, 3] {
        let stored = group.replicas[&replica].log.clone().recover(0).unwrap().entries;
        assert!(stored.iter().map(|entry| entry.data.len()).sum::<usize>() < 400);
        group.restart(replica);
    }
    group.tick(60);
    group.agree(&[1, 2, 3]);
    assert_eq!(group.value(leader), Some(value));
}

#[test]
fn leader_without_a_quorum_counts_plain_bytes() {
    let (mut group, leader) = group_with_leader();
    let first = group.stats(leader).applied + 1;
    propose(&mut group, leader, 70, &"x".repeat(1_000_000));
    let partition = &group.replicas[&leader].partition;
    assert_eq!(partition.proposals.pending(), 2);
    let context = raft::GetEntriesContext::empty(false);
    let append = raft::Storage::entries(partition.raft.store(), first, first + 10, 2 << 20, context).unwrap();
    assert_eq!(append.len(), 2);

    // The first commit makes room for another entry.
    group.mail.truncate(1);
    for _ in 0..2 {
        let message = group.mail.remove(0);
        group.handle(message.to, Input::Receive(Box::new(message)));
    }
    assert_eq!(group.replicas[&leader].partition.proposals.pending(), 1);
}
