use abide_model::command::{OutboxBody, Outcome};
use abide_model::protocol::Failure;
use abide_model::table::{Status, TransactionLines};
use abide_model::transaction::Obstacle;

use super::*;
use crate::testing::{LEVEL_14, LEVEL_15, LEVEL_16};

/// Transaction 1 is postponed at `level`. Transactions 3 to 5 follow it, and run their first parts if they can.
fn postponed_at(level: u8) -> PartitionPair {
    let [a, b] = keys();
    let mut pair = PartitionPair::obstructed();
    pair.of(a).machine.set_version(level);
    pair.deliver();
    pair.of(b).apply(order(id_on(b, 2), Verb::Kill));
    for unique in 3..=5 {
        pair.of(a).apply(invoked(Invoke { id: bytes(id_on(a, unique)), ..sent_transaction(keys()) }));
        pair.run(a, unique, "1", |_| {});
    }
    pair
}

/// Runs all transactions to their end, and returns the order of their commits.
fn commits(pair: &mut PartitionPair) -> Vec<u128> {
    let [a, b] = keys();
    pair.pass(PART_WAIT_MS);
    let mut committed = Vec::new();
    while let Some((_, slot)) = pair.of(a).rows.all::<abide_model::table::Mailboxes>().first() {
        let unique = InvocationId::from_bytes(&slot.invocation).unwrap().unique;
        pair.run(a, unique, "1", |_| {});
        pair.deliver();
        pair.run(b, 1, "2", |_| {});
        pair.deliver();
        pair.result(a, unique).unwrap();
        committed.push(unique);
    }
    assert_eq!(pair.count::<Invocations>() + pair.count::<TransactionLines>(), 0);
    committed
}

#[test]
fn postponed_send_is_overtaken_only_before_level_15() {
    for (level, expected) in [(LEVEL_14, [3, 4, 5, 1]), (LEVEL_15, [1, 3, 4, 5])] {
        let mut pair = postponed_at(level);
        pair.0[0].machine.set_version(LEVEL_15);
        assert_eq!(commits(&mut pair), expected);
    }
}

#[test]
fn line_continues_after_the_cancellation_of_any_member() {
    for (cancelled, expected) in [(1, [3, 4, 5]), (4, [1, 3, 5]), (5, [1, 3, 4])] {
        let mut pair = postponed_at(LEVEL_15);
        pair.0[0].apply(order(id_on(keys()[0], cancelled), Verb::Cancel));
        assert_eq!(commits(&mut pair), expected);
    }
}

#[test]
fn erasure_of_either_key_removes_the_whole_line() {
    for key in keys() {
        let mut pair = postponed_at(LEVEL_15);
        pair.erase(key);
        pair.deliver();
        (0..10).for_each(|_| pair.pass(100));
        assert_eq!(pair.count::<Invocations>() + pair.count::<TransactionLines>() + pair.count::<ActiveErasures>(), 0);
    }
}

#[test]
fn full_line_refuses_only_transactions_on_its_objects() {
    let [a, b] = keys();
    for (limit, later, refusal) in [(3, b, Some(430)), (4, b, None), (3, "other", None)] {
        let mut pair = postponed_at(LEVEL_15);
        pair.of(a).machine.set_quotas(Quotas { mailbox: limit, ..Quotas::IMPLIED });
        let further = Invoke { id: bytes(id_on(a, 6)), ..sent_transaction([a, later]) };
        assert_eq!(refused_with(&pair.of(a).apply_request(1, invoked(further))), refusal);
    }
}

/// Returns the pause in ms after the first try of a sent transaction has met `obstacle`.
fn first_pause(level: u8, obstacle: Obstacle) -> u64 {
    let [a, b] = keys();
    let mut pair = PartitionPair::obstructed();
    let (key, mut message) = pair.of(b).rows.all::<Outbox>().remove(0);
    let Some(OutboxBody::Response(response)) = &mut message.body else { panic!("{message:?}") };
    response.outcome = Some(Outcome::failure(obstacle.mark(Failure::new(409, "not now"))));
    pair.of(b).rows.put::<Outbox>(&key, &message);

    pair.of(a).machine.set_version(level);
    pair.deliver();
    let status = pair.of(a).rows.row::<Invocations>(&id_on(a, 1)).unwrap().status;
    let Some(Status::BackingOff(due)) = status else { panic!("{status:?}") };
    due - pair.of(a).machine.log_time().0
}

#[test]
fn first_pause_after_a_brief_obstacle_is_short_from_level_16_on() {
    let brief = [Obstacle::HeldKey, Obstacle::Reservation, Obstacle::Release];
    let lasting = [Obstacle::BusyKey, Obstacle::MissingCode, Obstacle::IndexBuild, Obstacle::HeldCode];
    // The transaction's id takes 1 ms of jitter off each pause.
    assert_eq!(brief.map(|obstacle| first_pause(LEVEL_15, obstacle)), [3_999; 3]);
    assert_eq!(brief.map(|obstacle| first_pause(LEVEL_16, obstacle)), [49; 3]);
    assert_eq!(lasting.map(|obstacle| first_pause(LEVEL_16, obstacle)), [3_999; 4]);
}
