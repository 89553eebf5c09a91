//! Transactions in the gap between the partitions that begin an erasure first and last.

use abide_model::command::{Body, Deliver, Invoke, OutboxAck, Target, Turn};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection, RECORD_RETENTION_MS, Removal};
use abide_model::id::{InvocationId, Millis, PartitionId, PartitionKey};
use abide_model::table::{ActiveErasures, Completions, ErasureSpreads, Erasures, Invocations, Objects, Outbox};
use abide_model::transaction::{PartAddress, PartLink};
use bytes::Bytes;

use crate::testing::{World, bytes, fire, invoked, keyed, object, ok, record, set, turn_on};

const PARTITIONS: u32 = 4;
const FIRST: u32 = 0;
const MIDDLE: u32 = 1;
/// The partition of the erased key, which is the last part.
const ERASED: u32 = 2;
/// A partition without a part.
const OTHER: u32 = 3;
const ROUTES: [&[u32]; 2] = [&[FIRST, ERASED], &[FIRST, MIDDLE, ERASED]];
/// Enough rounds for all chunks and parts.
const ROUNDS: usize = 12;
const SECRET: &str = "\"secret\"";
/// The unique half of the id of each part.
const PART: u128 = 1;

fn key_in(partition: u32) -> String {
    let mut keys = (0..).map(|number| format!("{partition}-{number}"));
    keys.find(|key| PartitionId::of(PartitionKey::of(key), PARTITIONS).0 == partition).unwrap()
}

fn id_in(partition: u32, unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey::of(&key_in(partition)), unique }
}

fn request(partition: u32, unique: u128) -> Invoke {
    Invoke { id: bytes(id_in(partition, unique)), ..keyed(unique, turn_on(&key_in(partition))) }
}

fn transaction(route: &[u32]) -> Invoke {
    let mut parts = Vec::new();
    let mut later = Vec::new();
    for (position, partition) in (1..).zip(&route[1..]) {
        let id = bytes(id_in(*partition, PART));
        let key = key_in(*partition);
        parts.push(Invoke { id: id.clone(), target: Some(turn_on(&key)), ..Invoke::default() });
        later.push(PartAddress { id, position, service: "S".into(), key, handler: "h".into() });
    }
    let part = Some(Box::new(PartLink { later, ..PartLink::default() }));
    Invoke { parts, target: Some(Target { part, ..turn_on(&key_in(FIRST)) }), ..request(FIRST, PART) }
}

#[derive(Clone, Copy, Debug)]
enum Starter {
    Operator,
    Handler,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Arrival {
    /// The transaction is queued when its first partition begins the erasure, and runs before the first chunk.
    BeforeErasure,
    AfterChunks,
}

struct SlowNetwork(Vec<World>);

impl SlowNetwork {
    fn with_secret() -> Self {
        let mut network = Self((0..PARTITIONS).map(|partition| World::of(partition, PARTITIONS)).collect());
        let write = record(id_in(ERASED, 2), Some(request(ERASED, 2)), Default::default(), vec![set("x", SECRET)]);
        network.of(ERASED).apply(Body::Turn(write));
        assert!(network.has_secret(ERASED));
        network
    }

    fn of(&mut self, partition: u32) -> &mut World {
        &mut self.0[partition as usize]
    }

    fn has_secret(&mut self, partition: u32) -> bool {
        self.of(partition).fields(&object(&key_in(partition))).contains_key("x")
    }

    fn erase(&mut self, origin: u32, starter: Starter, keys: KeySelection) {
        let body = match starter {
            Starter::Operator => {
                let id = ErasureId::new(Millis(1_000), 1).to_bytes();
                let start = Some(Erasure { id, keys, started_by: Bytes::new() });
                Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() }))
            }
            Starter::Handler => {
                let removal = Some(Box::new(Removal { erasures: vec![keys], ..Removal::default() }));
                let turn = record(id_in(origin, 3), Some(request(origin, 3)), Default::default(), Vec::new());
                Body::Turn(Turn { removal, ..turn })
            }
        };
        self.of(origin).apply(body);
    }

    fn deliver(&mut self, from: u32, to: u32) {
        let outbox = self.of(from).rows.all::<Outbox>();
        for ((_, first), message) in outbox.into_iter().filter(|((receiver, _), _)| receiver.0 == to) {
            self.of(to).apply(Body::Deliver(Deliver { from, first, messages: vec![message], cut: 0 }));
            self.of(from).apply(Body::OutboxAck(OutboxAck { by: to, up_to: first, cut: 0 }));
        }
    }

    /// Runs the part in `partition` if it has its key. It returns the stored value.
    fn run_part(&mut self, partition: u32) {
        let id = id_in(partition, PART);
        let value = if self.has_secret(partition) { SECRET } else { "null" };
        let world = self.of(partition);
        if world.rows.row::<Invocations>(&id).is_some_and(|row| row.mailbox_seq.is_some() && !row.is_prepared()) {
            let base = world.rows.row::<Objects>(&object(&key_in(partition))).unwrap_or_default().version();
            world.apply(Body::Turn(Turn { outcome: Some(ok(value)), ..record(id, None, base, Vec::new()) }));
        }
    }

    /// Lets all partitions work. Only the pairs that `is_linked` accepts exchange messages.
    fn work(&mut self, is_linked: impl Fn(u32, u32) -> bool) {
        for _ in 0..ROUNDS {
            for from in 0..PARTITIONS {
                self.run_part(from);
                self.of(from).apply(fire());
                (0..PARTITIONS).filter(|to| is_linked(from, *to)).for_each(|to| self.deliver(from, to));
            }
        }
    }
}

/// Erases `keys` while only the transaction's route has working links. Checks the result that a retry would get.
fn assert_result_is_clean(origin: u32, starter: Starter, keys: &KeySelection, arrival: Arrival) {
    for route in ROUTES {
        let mut network = SlowNetwork::with_secret();
        if arrival == Arrival::BeforeErasure {
            network.of(FIRST).apply(invoked(transaction(route)));
        }
        network.erase(origin, starter, keys.clone());
        network.deliver(origin, FIRST);
        if arrival == Arrival::AfterChunks {
            network.work(|_, _| false);
            network.of(FIRST).apply(invoked(transaction(route)));
        }
        network.work(|from, to| route.windows(2).any(|pair| pair == [from, to] || pair == [to, from]));
        network.work(|_, _| true);

        assert!(!network.has_secret(ERASED));
        for world in &network.0 {
            assert!(world.rows.all::<ActiveErasures>().is_empty() && world.rows.all::<ErasureSpreads>().is_empty());
            assert!(world.rows.all::<Invocations>().is_empty());
        }
        let result = network.of(FIRST).rows.row::<Completions>(&id_in(FIRST, PART)).and_then(|row| row.outcome);
        assert!(!format!("{result:?}").contains("secret"), "{route:?}: {result:?}");
        assert_eq!(result.is_some_and(|it| !it.is_failure()), arrival == Arrival::AfterChunks, "{route:?}");
    }
}

fn erased_key() -> KeySelection {
    KeySelection::key("S", key_in(ERASED))
}

fn erased_prefix() -> KeySelection {
    KeySelection::prefix("S", format!("{ERASED}-"))
}

#[test]
fn transaction_in_the_gap_of_an_operators_prefix_keeps_no_erased_data() {
    assert_result_is_clean(OTHER, Starter::Operator, &erased_prefix(), Arrival::AfterChunks);
}

/// The engine sends the command for one key to that key's partition.
#[test]
fn transaction_in_the_gap_of_an_operators_key_keeps_no_erased_data() {
    assert_result_is_clean(ERASED, Starter::Operator, &erased_key(), Arrival::AfterChunks);
}

#[test]
fn transaction_in_the_gap_of_a_handlers_prefix_keeps_no_erased_data() {
    assert_result_is_clean(OTHER, Starter::Handler, &erased_prefix(), Arrival::AfterChunks);
}

#[test]
fn transaction_in_the_gap_of_a_handlers_key_keeps_no_erased_data() {
    assert_result_is_clean(OTHER, Starter::Handler, &erased_key(), Arrival::AfterChunks);
}

#[test]
fn echo_after_the_expiry_of_the_record_erases_no_new_data() {
    let mut network = SlowNetwork::with_secret();
    network.erase(OTHER, Starter::Operator, erased_prefix());
    network.work(|from, to| (from, to) != (FIRST, ERASED));
    network.of(ERASED).at(2 * RECORD_RETENTION_MS).apply(fire());
    assert!(network.of(ERASED).rows.all::<Erasures>().is_empty());

    network.deliver(FIRST, ERASED);
    assert!(network.of(ERASED).rows.all::<ActiveErasures>().is_empty());
}

#[test]
fn queued_transaction_that_runs_before_the_first_chunk_is_erased() {
    for starter in [Starter::Handler, Starter::Operator] {
        assert_result_is_clean(OTHER, starter, &erased_prefix(), Arrival::BeforeErasure);
    }
}

#[test]
fn queued_transaction_in_the_gap_of_a_handlers_key_keeps_no_erased_data() {
    assert_result_is_clean(OTHER, Starter::Handler, &erased_key(), Arrival::BeforeErasure);
}
