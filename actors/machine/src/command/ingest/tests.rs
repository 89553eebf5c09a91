use abide_model::command::{Body, Invoke, LetterCommand, Target};
use abide_model::protocol::Failure;
use abide_model::subscription::{RejectedRecord, SourceId, SourcePosition, SourceRow};
use abide_model::table::Letters;
use abide_model::view::View as _;

use super::*;
use crate::testing::*;

/// Returns a source whose home is `home` of two partitions.
fn source_in(home: u32) -> SourceId {
    let mut sources = (0..).map(|partition| SourceId { subscription: "sub".into(), topic: "t".into(), partition });
    sources.find(|source| PartitionId::of(source.partition_key(), 2).0 == home).unwrap()
}

/// Returns a batch with a turn for each offset up to `next`.
fn batch(previous: Option<u64>, next: u64) -> Ingest {
    let position = |offset| SourcePosition { epoch: 0, offset };
    let send = |offset| Invoke { one_way: true, ..invoke(u128::from(offset) + 1, turn_on("k")) };
    Ingest {
        source: source_in(0),
        previous: previous.map(position),
        row: SourceRow { position: position(next), ..SourceRow::default() },
        sends: (previous.unwrap_or(0)..next).map(send).collect(),
        rejected: Vec::new(),
    }
}

fn body(ingest: Ingest) -> Body {
    Body::Ingest(Box::new(ingest))
}

#[test]
fn batch_at_the_stored_position_queues_its_records_in_order() {
    let mut world = World::of(0, 2);
    let first = world.apply_request(1, body(batch(None, 2)));
    let second = world.apply_request(2, body(batch(Some(2), 3)));
    assert!(second.contains(&answered(2, Answer::Done)));
    assert_eq!([enqueued(&first), enqueued(&second)].concat(), [id(1), id(2), id(3)]);
    assert_eq!(world.rows.get::<Sources>(&source_in(0)).unwrap().unwrap().position.offset, 3);
}

#[test]
fn repeated_early_or_malformed_batch_changes_nothing() {
    let mut world = World::of(0, 2);
    world.apply(body(batch(None, 2)));
    for (ingest, code) in [
        (batch(None, 2), 409),
        (batch(Some(1), 3), 409),
        (batch(Some(3), 4), 409),
        (batch(Some(2), 1), 400),
        (Ingest { sends: batch(None, 1).sends, ..batch(Some(2), 2) }, 400),
        (Ingest { source: source_in(1), ..batch(None, 1) }, 400),
    ] {
        assert_eq!(refusal(&world.changes_nothing(1, body(ingest))), Some(code));
    }
}

#[test]
fn seek_backwards_fences_the_earlier_reader() {
    let mut world = World::of(0, 2);
    world.apply(body(batch(None, 2)));
    let mut seek = batch(Some(2), 2);
    seek.row.position.epoch = 1;
    assert_eq!(world.apply_request(1, body(seek)), [answered(1, Answer::Done)]);
    assert_eq!(refusal(&world.changes_nothing(1, body(batch(Some(2), 3)))), Some(409));
}

#[test]
fn record_for_another_partition_enters_the_outbox() {
    let mut world = World::of(0, 2);
    let sends = vec![Invoke { id: bytes(far(1)), ..invoke(1, turn_on("k")) }];
    let effects = world.apply(body(Ingest { sends, ..batch(None, 1) }));
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Ship { to: PartitionId(1), seq: 1, .. })));
}

#[test]
fn rejected_record_becomes_a_letter_that_cannot_be_redriven() {
    let mut world = World::of(0, 2);
    let target = Target { key: None, ..turn_on("k") };
    let service = target.service.clone();
    let invoke = Invoke { one_way: true, ..invoke(9, target) };
    let rejected = vec![RejectedRecord { invoke, failure: Failure::new(400, "no key") }];
    assert_eq!(enqueued(&world.apply(body(Ingest { rejected, ..batch(None, 1) }))), [id(1)]);
    assert!(world.rows.get::<Letters>(&(service.clone(), 0)).unwrap().is_some());
    let redrive = LetterCommand { service, redrive_as: bytes(id(10)), ..LetterCommand::default() };
    assert_eq!(refusal(&world.changes_nothing(1, Body::Letter(redrive))), Some(422));
}
