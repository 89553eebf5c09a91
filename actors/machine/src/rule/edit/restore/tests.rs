use abide_model::collection::{EntryChange, index_key};
use abide_model::command::{Body, Deliver, FieldChange, Invoke, OutboxAck, OutcomeKind, StateVersion, Verb};
use abide_model::erasure::{Erasure, ErasureCommand, KeySelection};
use abide_model::id::{PartitionId, PartitionKey};
use abide_model::image::StateImage;
use abide_model::index::claim::UniqueValue;
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, ValueKind};
use abide_model::table::{Claims, Outbox};

use super::*;
use crate::testing::*;

const STAGED: CollectionId = CollectionId { created_at: 1, nonce: 2 };
const NOW: u64 = 1000;

fn id_of_k(unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey::of("k"), unique }
}

fn step(number: u128, expected: Option<StateVersion>, changes: Vec<FieldChange>, step: RestoreStep) -> Body {
    let edit = StateEdit { expected, replace: true, changes };
    let step = Some(RestoreStep { absent_at: NOW, ..step });
    let input = [edit.encode_to_vec(), RestoreMark { step }.encode_to_vec()].concat().into();
    invoked(Invoke { id: bytes(id_of_k(number)), input, retention_ms: u64::MAX >> 1, ..invoke(number, edit_on("k")) })
}

fn fields(number: u128, expected: Option<StateVersion>, changes: Vec<FieldChange>) -> Body {
    step(number, expected, changes, RestoreStep::default())
}

fn load(indexes: std::ops::Range<u64>) -> CollectionLoad {
    let entry = |index| EntryChange { key: Bytes::copy_from_slice(&index_key(index)), value: Some("1".into()) };
    let is_staged = indexes.start > 0;
    CollectionLoad { id: STAGED, is_staged, entries: indexes.map(entry).collect(), ..CollectionLoad::default() }
}

fn chunk(number: u128, indexes: std::ops::Range<u64>) -> Body {
    step(
        number,
        None,
        Vec::new(),
        RestoreStep { is_chunk: true, collections: vec![load(indexes)], ..RestoreStep::default() },
    )
}

/// Completes a log of six entries with its last two.
fn last(number: u128) -> Body {
    let head = CollectionHead { is_log: true, len: 6, ..CollectionHead::default() };
    let collections = vec![CollectionLoad { head, rows: 6, ..load(4..6) }];
    let changes = vec![FieldChange { field: "log".into(), value: Some(STAGED.reference()) }];
    step(number, None, changes, RestoreStep { collections, ..RestoreStep::default() })
}

/// Returns the code of the failure, or 200.
fn status(world: &World, number: u128) -> u32 {
    match world.completion(id_of_k(number)).outcome.unwrap().kind.unwrap() {
        OutcomeKind::Success(_) => 200,
        OutcomeKind::Failure(failure) => failure.code,
    }
}

fn fire_all(world: &mut World, at: u64) {
    for later in 0..10 {
        world.at(at + later).apply(fire());
    }
}

fn has_no_trace(world: &World) -> bool {
    let has_range = world.rows.all::<Expiries>().iter().any(|(key, _)| matches!(key.what, Expiry::Entries(_)));
    world.rows.all::<Objects>().is_empty() && world.rows.all::<Entries>().is_empty() && !has_range
}

#[test]
fn chunks_count_once_and_switch_only_when_complete() {
    let mut world = World::new();
    world.apply(chunk(1, 0..2));
    world.apply(last(2));
    assert_eq!(status(&world, 2), 409);
    world.apply(chunk(3, 2..4));
    world.apply(chunk(4, 2..4));
    assert!(!StateImage::read(&world.rows, &object("k")).unwrap().exists());
    world.apply(last(5));
    assert_eq!(status(&world, 5), 200);
    fire_all(&mut world, NOW + STAGED_ENTRIES_RETENTION_MS);
    let log = world.object().collections.remove(0);
    assert_eq!((log.field.as_deref(), log.bytes, log.restores[0].end), (Some("log"), 60, 6));
    assert_eq!(world.rows.all::<Entries>().len(), 6);

    world.apply(fields(6, Some(world.object().version()), Vec::new()));
    fire_all(&mut world, 0);
    assert!(has_no_trace(&world));
}

#[test]
fn abandoned_chunks_expire() {
    let mut world = World::new();
    world.apply(chunk(1, 0..4));
    assert!(!has_no_trace(&world));
    fire_all(&mut world, NOW + STAGED_ENTRIES_RETENTION_MS);
    assert!(has_no_trace(&world));
    world.apply(last(2));
    assert_eq!(status(&world, 2), 409);
}

#[test]
fn erasure_removes_chunks_and_refuses_earlier_plans() {
    let mut world = World::new();
    world.apply(chunk(1, 0..4));
    let id = ErasureId::new(Millis(NOW + 1), 1).to_bytes();
    let start = Some(Erasure { id, keys: KeySelection::key("S", "k"), started_by: Bytes::new() });
    world.at(NOW + 1).apply(Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() })));
    world.apply(fields(2, None, vec![set("a", "1")]));
    fire_all(&mut world, NOW + 2);
    world.apply(fields(3, None, vec![set("a", "1")]));
    assert_eq!([status(&world, 2), status(&world, 3)], [409, 409]);
    assert!(has_no_trace(&world));
}

#[test]
fn changed_or_created_state_is_not_overwritten() {
    let mut world = World::new();
    world.apply(Body::Turn(direct(50, version(0, 0), vec![set("a", "1")])));
    let seen = world.object().version();
    world.apply(Body::Turn(direct(51, seen, vec![set("a", "2")])));
    world.apply(fields(1, None, vec![set("a", "0")]));
    world.apply(fields(2, Some(seen), vec![set("a", "0")]));
    assert_eq!((status(&world, 1), status(&world, 2), world.field("a")), (409, 409, Some("2".into())));
}

#[test]
fn waiting_turn_is_overtaken_and_runs_on_the_restored_state() {
    let mut world = World::new();
    world.apply(Body::Turn(direct(50, version(0, 0), vec![set("a", "500")])));
    let damaged = world.object().version();
    world.apply(invoked(invoke(51, turn_on("k"))));
    world.apply(fields(1, Some(damaged), vec![set("a", "1000")]));
    world.apply(Body::Turn(from_mailbox(51, damaged, vec![set("a", "495")])));
    assert_eq!((status(&world, 1), world.field("a")), (200, Some("1000".into())));
    world.apply(Body::Turn(from_mailbox(51, world.object().version(), vec![set("a", "995")])));
    assert_eq!(world.field("a"), Some("995".into()));
}

#[test]
fn started_flow_is_not_overtaken() {
    let mut world = World::new();
    world.start_flow(50, flow_on("k"));
    world.apply(fields(1, None, vec![set("a", "1")]));
    assert_eq!((status(&world, 1), world.field("a")), (409, None));
}

#[test]
fn restored_state_keeps_only_a_life_that_still_lasts() {
    let mut world = World::new();
    let of_life = |life| RestoreStep { life, ..RestoreStep::default() };
    world.apply(step(1, None, vec![set("a", "1")], of_life(7)));
    assert_eq!(world.object().life, 0);
    let numbered = ObjectRow { life: 7, ..world.object() };
    world.rows.put::<Objects>(&object("k"), &numbered);
    world.apply(step(2, Some(world.object().version()), vec![set("a", "2")], of_life(7)));
    assert_eq!(StateImage::read(&world.rows, &object("k")).unwrap().life, 7);
    world.apply(step(3, Some(world.object().version()), vec![set("a", "3")], of_life(9)));
    assert_eq!((world.object().life, world.field("a")), (0, Some("3".into())));
}

#[test]
fn step_below_its_level_is_refused() {
    let mut world = World::new();
    world.machine.set_version(history::STATE_RESTORES - 1);
    world.apply(fields(1, None, vec![set("a", "0")]));
    assert_eq!((status(&world, 1), world.field("a")), (409, None));
}

#[test]
fn unique_value_keeps_the_key_until_its_grant_or_a_cancellation() {
    let fields_of_index = vec![IndexField::new("x", ValueKind::Any)];
    let definition = IndexDefinition {
        service: "S".into(),
        name: "by_x".into(),
        fields: fields_of_index,
        is_unique: true,
        ..IndexDefinition::default()
    };
    let home = PartitionId::of(PartitionKey::of("k"), 2).0;
    let is_far = |value: &String| {
        let claim = UniqueValue::of(definition.id(), &definition, "k", Some(value.as_bytes())).unwrap();
        PartitionId::of(claim.partition_key(), 2).0 != home
    };
    let value = (0..).map(|number: u32| number.to_string()).find(is_far).unwrap();
    for is_cancelled in [false, true] {
        let mut worlds = [World::of(home, 2), World::of(1 - home, 2)];
        for world in &mut worlds {
            world.apply(Body::Index(Box::new(IndexCommand {
                definition: definition.clone(),
                ..IndexCommand::default()
            })));
            world.apply(Body::Index(Box::new(IndexCommand::confirming(definition.clone()))));
        }
        // The step takes the key from a turn of a paused handler.
        worlds[0].apply(invoked(Invoke { id: bytes(id_of_k(9)), ..invoke(9, turn_on("k")) }));
        worlds[0].apply(fields(1, None, vec![set("x", &value)]));
        assert!(worlds[0].row(id_of_k(1)).is_prepared() && worlds[0].field("x").is_none());
        if is_cancelled {
            worlds[0].apply(order(id_of_k(1), Verb::Cancel));
        }
        while let Some(from) = (0..2).find(|side| !worlds[*side].rows.all::<Outbox>().is_empty()) {
            let ((to, first), message) = worlds[from].rows.all::<Outbox>().remove(0);
            worlds[1 - from].apply(Body::Deliver(Deliver { from: 1 - to.0, first, messages: vec![message], cut: 0 }));
            worlds[from].apply(Body::OutboxAck(OutboxAck { by: to.0, up_to: first, cut: 0 }));
        }
        assert_eq!(worlds[0].field("x").is_none(), is_cancelled);
        assert_eq!(worlds[1].rows.all::<Claims>().is_empty(), is_cancelled);
        assert!(mailbox::holds(&worlds[0].object(), &worlds[0].row(id_of_k(9))));
    }
}
