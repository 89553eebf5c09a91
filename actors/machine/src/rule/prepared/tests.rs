mod transaction_order;

use abide_model::command::{
    Attach, Body, Deliver, Holder, Invoke, Next, OutboxAck, OutboxMessage, Priority, StateEdit,
};
use abide_model::effect::Effect;
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection, Removal};
use abide_model::id::{Millis, PartitionId, PartitionKey};
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, ValueKind};
use abide_model::limits::{PART_BYTES_MAX, PART_FLOW_WAIT_MS, PART_WAIT_MS};
use abide_model::protocol::caller;
use abide_model::quota::Quotas;
use abide_model::table::{ActiveErasures, AwaitingErasure, Claims, Duplicates, Invocations, Letters, Outbox, Table};
use abide_model::transaction::{PartAddress, PartLink};

use super::*;
use crate::testing::{World, bytes, edit, edit_on, fire, invoked, keyed, object, ok, order, set, turn_on};
use crate::testing::{flow_on, record as turn_record, refusal as refused_with};

/// Two partitions, whose messages arrive only when the test delivers them.
struct PartitionPair([World; 2]);

fn partition_of(key: &str) -> usize {
    PartitionId::of(PartitionKey::of(key), 2).0 as usize
}

/// Returns a key of each partition.
fn keys() -> [&'static str; 2] {
    [0, 1]
        .map(|side| ["a", "b", "c", "d", "e", "f", "g", "h"].into_iter().find(|key| partition_of(key) == side).unwrap())
}

fn id_on(key: &str, unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey::of(key), unique }
}

fn request(unique: u128, target: Target) -> Invoke {
    Invoke { id: bytes(id_on(target.key.as_ref().unwrap(), unique)), ..keyed(unique, target) }
}

/// The caller has named the parts against their key order.
fn sent_transaction([a, b]: [&str; 2]) -> Invoke {
    let second = Invoke { id: bytes(id_on(b, 1)), target: Some(turn_on(b)), ..Invoke::default() };
    let address =
        PartAddress { id: second.id.clone(), position: 0, service: "S".into(), key: b.into(), handler: "h".into() };
    let part = Some(Box::new(PartLink { position: 1, later: vec![address], ..PartLink::default() }));
    Invoke { parts: vec![second], one_way: true, ..request(1, Target { part, ..turn_on(a) }) }
}

fn unique_x() -> IndexDefinition {
    let fields = vec![IndexField::new("x", ValueKind::Any)];
    IndexDefinition { service: "S".into(), name: "by_x".into(), fields, is_unique: true, ..IndexDefinition::default() }
}

impl PartitionPair {
    fn new() -> Self {
        Self([World::of(0, 2), World::of(1, 2)])
    }

    fn with_unique_index() -> Self {
        let mut pair = Self::new();
        for world in &mut pair.0 {
            world.apply(Body::Index(Box::new(IndexCommand { definition: unique_x(), ..IndexCommand::default() })));
            world.apply(Body::Index(Box::new(IndexCommand::confirming(unique_x()))));
        }
        pair
    }

    fn prepared() -> Self {
        Self::prepared_on(keys())
    }

    fn prepared_on(keys: [&str; 2]) -> Self {
        Self::prepared_by(sent_transaction(keys))
    }

    fn prepared_by(first: Invoke) -> Self {
        let key = first.target.clone().unwrap().key.unwrap();
        let mut pair = Self::new();
        pair.run(&key, 1, "1", |turn| turn.accept = Some(Box::new(first)));
        pair
    }

    fn obstructed() -> Self {
        Self::obstructed_after(sent_transaction(keys()))
    }

    /// Lets the second part give up behind a flow. Its response is still in flight.
    fn obstructed_after(first: Invoke) -> Self {
        let [_, b] = keys();
        let mut pair = Self::prepared_by(first);
        pair.of(b).apply(invoked(request(2, flow_on(b))));
        pair.deliver();
        pair.pass(PART_WAIT_MS);
        pair
    }

    fn of(&mut self, key: &str) -> &mut World {
        &mut self.0[partition_of(key)]
    }

    /// Applies a turn that stores `value` in `x` and returns it.
    fn run(&mut self, key: &str, unique: u128, value: &str, adjust: impl FnOnce(&mut Turn)) {
        let base = self.of(key).rows.row::<Objects>(&object(key)).unwrap_or_default().version();
        let mut turn =
            Turn { outcome: Some(ok(value)), ..turn_record(id_on(key, unique), None, base, vec![set("x", value)]) };
        adjust(&mut turn);
        self.of(key).apply(Body::Turn(turn));
    }

    fn write(&mut self, key: &str, unique: u128, value: &str, declared: &[IndexDefinition]) {
        self.run(key, unique, value, |turn| {
            turn.accept = Some(Box::new(request(unique, turn_on(key))));
            turn.unique = declared.to_vec();
        });
    }

    fn deliver(&mut self) {
        while let Some(from) = (0..2).find(|side| !self.0[*side].rows.all::<Outbox>().is_empty()) {
            let ((to, first), message) = self.0[from].rows.all::<Outbox>().remove(0);
            self.0[1 - from].apply(Body::Deliver(Deliver { from: 1 - to.0, first, messages: vec![message], cut: 0 }));
            self.0[from].apply(Body::OutboxAck(OutboxAck { by: to.0, up_to: first, cut: 0 }));
        }
    }

    fn pass(&mut self, ms: u64) {
        for world in &mut self.0 {
            let now = world.machine.log_time().0;
            world.at(now + ms).apply(fire());
        }
    }

    fn order(&mut self, verb: Verb) -> Vec<Effect> {
        self.0[0].apply_request(1, order(id_on(keys()[0], 1), verb))
    }

    fn erase(&mut self, key: &str) {
        self.erase_from(partition_of(key), key);
    }

    fn erase_from(&mut self, partition: usize, key: &str) {
        let id = ErasureId::new(Millis(1000), 1).to_bytes();
        let start = Some(Erasure { id, keys: KeySelection::key("S", key), started_by: Bytes::new() });
        self.0[partition].apply(Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() })));
    }

    fn stored(&mut self) -> [bool; 2] {
        keys().map(|key| self.of(key).fields(&object(key)).contains_key("x"))
    }

    fn result(&mut self, key: &str, unique: u128) -> Result<Bytes, Failure> {
        match self.of(key).completion(id_on(key, unique)).outcome.unwrap().kind.unwrap() {
            OutcomeKind::Success(value) => Ok(value),
            OutcomeKind::Failure(failure) => Err(failure),
        }
    }

    fn count<T: Table>(&self) -> usize {
        self.0.iter().map(|world| world.rows.all::<T>().len()).sum()
    }
}

#[test]
fn orders_and_time_after_the_decision_cannot_split_a_transaction() {
    let [a, b] = keys();
    let mut pair = PartitionPair::prepared();
    pair.deliver();
    pair.run(b, 1, "2", |_| {});
    assert_eq!(pair.stored(), [false, true]);
    for verb in [Verb::Pause, Verb::Resume, Verb::Restart, Verb::Purge] {
        assert_eq!(refused_with(&pair.order(verb)), Some(409), "{verb:?}");
    }
    pair.order(Verb::Kill);
    pair.order(Verb::Cancel);
    pair.pass(10 * PART_WAIT_MS);
    pair.deliver();
    assert_eq!((pair.stored(), pair.result(a, 1)), ([true, true], Ok("[2,1]".into())));
    assert_eq!(refused_with(&pair.order(Verb::Restart)), Some(409));
}

#[test]
fn cancel_or_kill_before_the_decision_aborts_without_a_letter() {
    for verb in [Verb::Cancel, Verb::Kill] {
        let mut pair = PartitionPair::prepared();
        pair.order(verb);
        pair.deliver();
        pair.run(keys()[1], 1, "2", |_| {});
        assert_eq!((pair.stored(), pair.count::<Invocations>(), pair.count::<Letters>()), ([false, false], 0, 0));
    }
}

#[test]
fn failed_or_oversized_part_leaves_one_letter_with_all_parts() {
    let [a, b] = keys();
    for is_oversized in [false, true] {
        let mut pair = PartitionPair::prepared();
        pair.deliver();
        if is_oversized {
            pair.run(b, 1, &"1".repeat(PART_BYTES_MAX + 1), |_| {});
        } else {
            pair.of(b).fail(id_on(b, 1), Next::RetryAfter(1));
        }
        pair.deliver();
        assert_eq!((pair.stored(), pair.result(a, 1).unwrap_err().part()), ([false, false], Some(0)));
        assert_eq!((pair.count::<Letters>(), pair.of(a).rows.all::<Letters>()[0].1.parts.len()), (1, 1));
    }
}

#[test]
fn sent_part_behind_a_flow_frees_its_keys_and_leaves_one_hole_in_the_mailbox() {
    let [a, b] = keys();
    let mut pair = PartitionPair::prepared();
    pair.of(b).apply(invoked(request(2, flow_on(b))));
    pair.deliver();
    pair.pass(PART_FLOW_WAIT_MS - 1);
    assert_eq!(pair.count::<Invocations>(), 3);
    pair.pass(1);
    pair.deliver();
    for attempt in 1..=3 {
        let row = pair.of(a).rows.row::<Invocations>(&id_on(a, 1)).unwrap();
        assert_eq!(row.attempt, attempt);
        assert!(row.last_failure.unwrap().message.contains(&id_on(b, 2).to_string()));
        assert_eq!((row.mailbox_seq, pair.count::<Prepared>(), pair.count::<Letters>()), (None, 0, 0));
        pair.order(Verb::Pause);
        pair.order(Verb::Resume);
        pair.run(a, 1, "1", |_| {});
        pair.deliver();
    }
    assert_eq!(pair.of(b).rows.row::<Objects>(&object(b)).unwrap().queued(), 2);
}

#[test]
fn erasure_of_a_prepared_object_waits_for_the_decision_and_keeps_no_state() {
    let [a, b] = keys();
    let mut pair = PartitionPair::prepared();
    pair.deliver();
    pair.run(b, 1, "2", |_| {});
    pair.erase(a);
    (0..10).for_each(|_| pair.pass(100));
    assert_eq!((pair.count::<Prepared>(), pair.count::<ActiveErasures>()), (1, 1));
    pair.deliver();
    assert_eq!(pair.stored(), [false, true]);
    (0..10).for_each(|_| pair.pass(100));
    assert_eq!((pair.of(a).status(id_on(a, 1)), pair.count::<ActiveErasures>()), ("unknown", 0));
}

#[test]
fn cancellation_that_crosses_an_obstacle_is_the_outcome() {
    let mut pair = PartitionPair::obstructed();
    pair.order(Verb::Cancel);
    pair.deliver();
    assert_eq!(pair.result(keys()[0], 1).unwrap_err().message, "canceled");
}

#[test]
fn wait_behind_changing_holders_is_bounded_and_stays_short_in_a_cycle() {
    let [a, b] = keys();
    for (is_cycle, longest_ms) in [(true, PART_WAIT_MS), (false, 160_000)] {
        let mut pair = PartitionPair::obstructed();
        pair.deliver();
        for flow in 3..12 {
            pair.of(b).apply(order(id_on(b, flow - 1), Verb::Kill));
            pair.of(b).apply(invoked(request(flow, flow_on(b))));
            pair.order(Verb::Resume);
            pair.run(a, 1, "1", |_| {});
            pair.deliver();
            let holder = Holder { service: "S".into(), key: b.into(), invocation: bytes(id_on(b, flow)) };
            let chain = if is_cycle { vec![holder] } else { Vec::new() };
            pair.of(a).apply(invoked(Invoke { chain, ..request(flow, turn_on(a)) }));
            assert_eq!(pair.count::<Prepared>(), 1);
            pair.pass(longest_ms);
            pair.deliver();
            assert_eq!(pair.count::<Prepared>(), 0, "behind flow {flow}");
            pair.run(a, flow, "0", |_| {});
        }
    }
}

#[test]
fn part_of_a_higher_priority_overtakes_an_old_backlog() {
    let [_, b] = keys();
    let mut pair = PartitionPair::prepared();
    for turn in 2..4 {
        pair.of(b).apply(invoked(request(turn, Target { priority: Priority::Low.into(), ..turn_on(b) })));
    }
    pair.pass(PART_WAIT_MS);
    pair.deliver();
    pair.run(b, 2, "0", |_| {});
    pair.run(b, 1, "2", |_| {});
    pair.deliver();
    assert_eq!(pair.stored(), [true, true]);
}

#[test]
fn erasure_of_a_later_key_ends_a_postponed_transaction() {
    let mut pair = PartitionPair::obstructed();
    pair.deliver();
    pair.erase(keys()[1]);
    pair.deliver();
    (0..10).for_each(|_| pair.pass(100));
    assert_eq!((pair.count::<Invocations>(), pair.count::<Letters>(), pair.count::<ActiveErasures>()), (0, 0, 0));
}

#[test]
fn retry_before_the_first_chunk_cannot_rewrite_an_erased_later_key() {
    let [a, b] = keys();
    let mut pair = PartitionPair::obstructed();
    pair.deliver();
    pair.erase(b);
    (0..10).for_each(|_| pair.pass(1));
    pair.deliver();
    pair.order(Verb::Resume);
    pair.run(a, 1, "1", |_| {});
    pair.deliver();
    pair.run(b, 1, "2", |_| {});
    pair.deliver();
    assert_eq!((pair.stored(), pair.count::<Invocations>()), ([false, false], 0));
}

#[test]
fn obstacle_that_crosses_the_erasure_of_a_later_key_ends_the_transaction() {
    let retained = sent_transaction(keys());
    for first in [Invoke { retention_ms: 0, idempotency_key: None, ..retained.clone() }, retained] {
        let mut pair = PartitionPair::obstructed_after(first);
        pair.erase_from(0, keys()[1]);
        (0..10).for_each(|_| pair.pass(1));
        assert_eq!(pair.count::<ActiveErasures>(), 0);
        pair.deliver();
        assert_eq!((pair.0[0].status(id_on(keys()[0], 1)), pair.count::<Letters>()), ("unknown", 0));
    }
}

#[test]
fn standby_send_runs_after_a_later_part_refuses_the_first_caller() {
    let [a, b] = keys();
    let mut stranger = sent_transaction(keys());
    caller::add(&mut stranger.headers, "eve", None);
    let owner = ResultOwner::of(&stranger.headers).map(Box::new);
    let mut pair = PartitionPair::prepared_by(stranger);
    pair.of(a).apply(invoked(sent_transaction(keys())));
    pair.deliver();
    pair.run(b, 1, "2", |turn| {
        turn.changes.clear();
        turn.outcome = Some(Outcome { owner, ..Outcome::failure(Failure::not_authorized("no")) });
    });
    pair.deliver();
    for key in keys() {
        pair.run(key, 1, "1", |_| {});
        pair.deliver();
    }
    assert_eq!(pair.stored(), [true, true]);
}

#[test]
fn send_that_joins_a_called_transaction_outlasts_a_busy_key() {
    let [a, b] = keys();
    let mut pair = PartitionPair::obstructed_after(Invoke { one_way: false, ..sent_transaction(keys()) });
    pair.of(a).apply(invoked(sent_transaction(keys())));
    pair.deliver();
    pair.of(b).apply(order(id_on(b, 2), Verb::Kill));
    pair.pass(PART_WAIT_MS);
    for key in keys() {
        pair.run(key, 1, "1", |_| {});
        pair.deliver();
    }
    assert_eq!(pair.stored(), [true, true]);
}

#[test]
fn send_that_joins_the_call_of_an_exclusive_flow_outlasts_a_busy_first_key() {
    let [a, _] = keys();
    let chain = vec![Holder { service: "S".into(), key: "z".into(), invocation: bytes(id_on("z", 3)) }];
    let mut pair = PartitionPair::new();
    pair.of(a).apply(invoked(request(2, flow_on(a))));
    let sink = Some(Sink::new(id_on(keys()[1], 3), 1, 1, Code::CALL_DONE));
    pair.of(a).apply(invoked(Invoke { one_way: false, chain, sink, ..sent_transaction(keys()) }));
    pair.of(a).apply(invoked(sent_transaction(keys())));
    pair.pass(PART_WAIT_MS);
    assert_eq!(pair.count::<Invocations>(), 2);
    assert_eq!(pair.count::<Outbox>(), 1, "the flow gets its failure, so that a cycle ends");
}

#[test]
fn transaction_on_the_key_of_an_earlier_caller_fails_only_while_that_caller_runs() {
    use abide_model::protocol::NotificationResult;

    use crate::testing::{call, end, output};

    let [a, b] = keys();
    for (held, position) in [(a, 1), (b, 0)] {
        for has_ended in [false, true] {
            let mut pair = PartitionPair::new();
            let holder = id_on(held, 2);
            let caller = id_on("z", 3);
            pair.of(held).apply(invoked(request(2, flow_on(held))));
            pair.of(held).append(holder, vec![call(request(3, flow_on("z")), 1)]);
            if has_ended {
                pair.of(held).append(holder, vec![output("timed out"), end()]);
            }
            pair.deliver();
            pair.of("z").append(caller, vec![call(sent_transaction(keys()), 1)]);
            pair.deliver();
            for key in keys() {
                if pair.of(key).rows.row::<Invocations>(&id_on(key, 1)).is_some() {
                    pair.run(key, 1, "1", |_| {});
                    pair.deliver();
                }
            }
            assert_eq!(pair.stored(), [has_ended; 2], "{held}");
            match pair.of("z").last_notification(caller).result.unwrap() {
                NotificationResult::Failure(failure) => {
                    assert_eq!((failure.code, failure.part()), (508, Some(position)));
                    assert!(failure.message.ends_with(&format!("S/{held} → S/z → S/{held}")), "{failure:?}");
                }
                result => assert!(has_ended, "{result:?}"),
            }
        }
    }
}

#[test]
fn failed_call_that_a_send_has_joined_leaves_no_letter() {
    let [a, b] = keys();
    let mut pair = PartitionPair::prepared_by(Invoke { one_way: false, ..sent_transaction(keys()) });
    pair.of(a).apply(invoked(sent_transaction(keys())));
    pair.deliver();
    pair.of(b).fail(id_on(b, 1), Next::RetryAfter(1));
    pair.deliver();
    assert_eq!((pair.count::<Invocations>(), pair.count::<Letters>()), (0, 0));
}

#[test]
fn guarded_send_outlasts_an_obstructed_call_only_of_its_own_caller() {
    let request_of = |name, one_way| {
        let mut request = Invoke { one_way, needs_authorize: true, ..sent_transaction(keys()) };
        caller::add(&mut request.headers, name, None);
        request
    };
    for (sender, waiting) in [("ada", 1), ("eve", 0)] {
        let mut pair = PartitionPair::obstructed_after(request_of("ada", false));
        pair.0[0].apply(invoked(request_of(sender, true)));
        pair.deliver();
        assert_eq!(pair.0[0].rows.all::<Invocations>().len(), waiting, "{sender}");
    }
}

#[test]
fn send_waits_for_a_value_only_if_a_prepared_part_releases_it() {
    let [a, b] = keys();
    for (written, letters) in [("null", 0), ("1", 1)] {
        let mut pair = PartitionPair::with_unique_index();
        pair.write(a, 2, "1", &[unique_x()]);
        pair.deliver();
        pair.run(a, 1, written, |turn| turn.accept = Some(Box::new(sent_transaction(keys()))));
        pair.run("next", 1, "1", |turn| {
            turn.accept = Some(Box::new(Invoke { one_way: true, ..request(1, turn_on("next")) }));
            turn.unique = vec![unique_x()];
        });
        pair.deliver();
        assert_eq!(pair.count::<Letters>(), letters);
        if letters == 0 {
            pair.run(b, 1, "null", |_| ());
            pair.deliver();
            pair.pass(100);
            pair.run("next", 1, "1", |turn| turn.unique = vec![unique_x()]);
            pair.deliver();
            assert_eq!(pair.result("next", 1), Ok("1".into()));
        }
    }
}

#[test]
fn value_whose_release_is_in_flight_goes_to_the_next_turn() {
    let [a, b] = keys();
    // In one of the rounds, the value's claim is in the partition of `next`.
    for (holder, next) in [(a, b), (b, a)] {
        let mut pair = PartitionPair::with_unique_index();
        pair.write(holder, 1, "1", &[unique_x()]);
        pair.deliver();
        pair.write(holder, 2, "null", &[unique_x()]);
        pair.write(next, 1, "1", &[unique_x()]);
        pair.deliver();
        pair.pass(100);
        pair.run(next, 1, "1", |turn| turn.unique = vec![unique_x()]);
        pair.deliver();
        assert_eq!((pair.result(next, 1), pair.count::<Claims>()), (Ok("1".into()), 1));
    }
}

#[test]
fn holder_that_attaches_to_the_transaction_is_reported_as_the_cause() {
    let [a, b] = keys();
    let mut pair = PartitionPair::obstructed();
    let attach = Attach { target: bytes(id_on(a, 1)), sink: Some(Sink::new(id_on(b, 2), 1, 1, Code::CALL_DONE)) };
    let (_, obstacle) = pair.of(b).rows.all::<Outbox>().remove(0);
    let messages = vec![OutboxMessage::new(OutboxBody::Attach(attach)), obstacle];
    pair.of(a).apply(Body::Deliver(Deliver { from: 1, first: 1, messages, cut: 0 }));
    let failure = pair.of(a).rows.row::<Invocations>(&id_on(a, 1)).unwrap().last_failure.unwrap();
    // The machine finds the holder in this stored text, and compares it between tries, so the words must never change.
    let stored = format!(
        "the key was not free within {} ms, because invocation {} holds it; nothing was changed; \
         the holder waits for this transaction, so cancel one of them",
        abide_model::limits::PART_WAIT_MS,
        id_on(b, 2)
    );
    assert!(failure.message.ends_with(&stored), "{failure:?}");
}

#[test]
fn operator_replaces_a_lost_response() {
    let mut pair = PartitionPair::prepared();
    pair.order(Verb::Commit);
    assert_eq!((pair.stored(), pair.result(keys()[0], 1)), ([true, false], Ok("[null,1]".into())));
    let mut pair = PartitionPair::prepared();
    pair.order(Verb::Abort);
    assert_eq!((pair.stored(), pair.count::<Prepared>()), ([false, false], 0));
}

#[test]
fn equal_values_have_one_holder_however_they_are_spelled() {
    let [a, b] = keys();
    let long = |end: &str| format!("\"{}{end}\"", "x".repeat(300));
    let cases =
        [("1", "1.0", 1), (r#""ä""#, r#""\u00e4""#, 1), (&long("a"), &long("a"), 1), (&long("a"), &long("b"), 2)];
    for (first, second, holders) in cases {
        let mut pair = PartitionPair::with_unique_index();
        pair.write(a, 1, first, &[unique_x()]);
        pair.write(b, 1, second, &[unique_x()]);
        pair.deliver();
        assert_eq!(pair.stored().into_iter().filter(|is_stored| *is_stored).count(), holders, "{second}");
        assert_eq!((pair.count::<Claims>(), pair.count::<Prepared>()), (holders, 0));
    }
}

#[test]
fn reservation_that_no_state_keeps_is_released() {
    let mut prepared = 0;
    for key in keys() {
        let clear = StateEdit { replace: true, ..StateEdit::default() };
        let events = [
            order(id_on(key, 1), Verb::Kill),
            invoked(Invoke { id: bytes(id_on(key, 2)), ..edit(2, edit_on(key), &clear) }),
            Body::Index(Box::new(IndexCommand::dropping(unique_x()))),
        ];
        for event in events {
            let mut pair = PartitionPair::with_unique_index();
            pair.write(key, 1, "1", &[unique_x()]);
            // The value's own partition grants it at once.
            if pair.count::<Prepared>() == 1 {
                prepared += 1;
                pair.of(key).apply(event);
                pair.deliver();
                assert_eq!((pair.count::<Claims>(), pair.count::<Invocations>()), (0, 0));
            }
        }
    }
    assert_eq!(prepared, 3);
}

#[test]
fn value_from_old_code_is_a_duplicate_until_one_holder_changes() {
    let [a, b] = keys();
    let mut pair = PartitionPair::new();
    pair.write(a, 1, "1", &[]);
    pair.write(b, 1, "1", &[]);
    for world in &mut pair.0 {
        world.apply(Body::Index(Box::new(IndexCommand { definition: unique_x(), ..IndexCommand::default() })));
    }
    pair.deliver();
    assert_eq!((pair.count::<Claims>(), pair.count::<Duplicates>()), (2, 1));
    pair.write(a, 2, "null", &[]);
    pair.deliver();
    assert_eq!((pair.count::<Claims>(), pair.count::<Duplicates>()), (1, 0));
    pair.erase(b);
    pair.deliver();
    assert_eq!(pair.count::<Claims>(), 0);
}

#[test]
fn erasure_of_a_later_part_with_its_response_in_flight_leaves_no_result() {
    let [a, b] = keys();
    let mut pair = PartitionPair::prepared();
    pair.deliver();
    pair.run(b, 1, "2", |_| {});
    pair.erase_from(0, b);
    pair.pass(1);
    pair.deliver();
    assert_eq!(pair.stored(), [true, false]);
    assert_eq!(pair.of(a).status(id_on(a, 1)), "unknown");
}

#[test]
fn flow_that_attaches_after_the_erasure_of_a_later_part_gets_no_result() {
    let [a, b] = keys();
    let mut pair = PartitionPair::prepared();
    pair.deliver();
    pair.run(b, 1, "2", |_| {});
    pair.erase_from(0, b);
    let attach = Attach { target: bytes(id_on(a, 1)), sink: Some(Sink::new(id_on(b, 2), 1, 1, Code::CALL_DONE)) };
    let (_, decision) = pair.of(b).rows.all::<Outbox>().remove(0);
    let messages = vec![OutboxMessage::new(OutboxBody::Attach(attach)), decision];
    pair.of(a).apply(Body::Deliver(Deliver { from: 1, first: 1, messages, cut: 0 }));
    let (_, last) = pair.of(a).rows.all::<Outbox>().pop().unwrap();
    let Some(OutboxBody::Response(response)) = last.body else { panic!("{last:?}") };
    assert_eq!(response.outcome, Some(Outcome::failure(erased())));
}

#[test]
fn transaction_that_erases_its_first_key_ends_after_a_restore_that_lost_the_marker() {
    let [a, _] = keys();
    let b = (0..100).map(|number| format!("z{number}")).find(|key| partition_of(key) == 0).unwrap();
    let mut pair = PartitionPair::prepared_on([a, &b]);
    let removal = Removal { erasures: vec![KeySelection::key("S", a)], ..Removal::default() };
    pair.run(&b, 1, "2", |turn| turn.removal = Some(Box::new(removal)));
    // A message without effect takes the marker's number.
    let messages = vec![OutboxMessage::new(OutboxBody::Attach(Attach::default()))];
    pair.0[1].apply(Body::Deliver(Deliver { from: 0, first: 1, messages, cut: 0 }));
    for _ in 0..10 {
        pair.pass(PART_WAIT_MS);
        pair.deliver();
    }
    assert_eq!((pair.count::<Prepared>(), pair.count::<ActiveErasures>()), (0, 0));
}

#[test]
fn erasure_of_a_later_key_removes_waiting_and_dead_transactions() {
    let [_, b] = keys();
    let mut dead = PartitionPair::prepared();
    dead.deliver();
    dead.run(b, 1, "2", |turn| {
        turn.changes.clear();
        turn.outcome = Some(Outcome::failure(Failure::new(400, "no")));
    });
    dead.deliver();
    let [queued, delayed] = [0, 900_000].map(|execute_at| {
        let mut pair = PartitionPair::new();
        pair.0[0].apply(invoked(Invoke { execute_at, ..sent_transaction(keys()) }));
        pair
    });
    for mut pair in [dead, queued, delayed] {
        assert_eq!(pair.count::<Invocations>() + pair.count::<Letters>(), 1);
        pair.erase(b);
        pair.deliver();
        (0..10).for_each(|_| pair.pass(1));
        assert_eq!((pair.count::<Invocations>(), pair.count::<Letters>(), pair.count::<ActiveErasures>()), (0, 0, 0));
    }
}

/// Erases the later key, and keeps the erasure unfinished in the partition of the first key.
fn erasing_later_key() -> PartitionPair {
    let [_, b] = keys();
    let mut pair = PartitionPair::new();
    pair.erase(b);
    pair.deliver();
    pair.of(b).apply(fire());
    assert_eq!(pair.0.each_ref().map(|world| world.rows.all::<ActiveErasures>().len()), [1, 0]);
    pair
}

#[test]
fn transaction_during_the_erasure_of_a_later_key_keeps_its_result_or_letter() {
    let [a, b] = keys();
    for outcome in [ok("2"), Outcome::failure(Failure::new(400, "no"))] {
        let fails = outcome.is_failure();
        let mut pair = erasing_later_key();
        let run_second = |pair: &mut PartitionPair| {
            pair.deliver();
            pair.run(b, 1, "2", |turn| {
                turn.changes.retain(|_| !fails);
                turn.outcome = Some(outcome.clone());
            });
            pair.deliver();
        };
        pair.run(a, 1, "1", |turn| turn.accept = Some(Box::new(sent_transaction(keys()))));
        run_second(&mut pair);
        (0..10).for_each(|_| pair.pass(1));
        assert_eq!(pair.count::<ActiveErasures>(), 0);
        assert_ne!(pair.of(a).status(id_on(a, 1)), "unknown");

        pair.run(a, 1, "1", |_| {});
        run_second(&mut pair);
        assert_eq!(pair.stored(), [!fails, !fails]);
        assert_eq!(pair.result(a, 1).is_err(), fails);
        assert_eq!(pair.count::<Letters>(), usize::from(fails));
    }
}

#[test]
fn transactions_beyond_the_mailbox_quota_are_refused_during_the_erasure_of_a_later_key() {
    let [a, _] = keys();
    let mut pair = erasing_later_key();
    pair.of(a).machine.set_quotas(Quotas { mailbox: 1, state_bytes: 10_000, journal_bytes: 10_000 });
    for unique in [1, 2] {
        pair.of(a).apply(invoked(Invoke { id: bytes(id_on(a, unique)), ..sent_transaction(keys()) }));
    }
    assert_eq!((pair.count::<AwaitingErasure>(), pair.count::<Invocations>()), (1, 1));
}
