//! The cases of [`super`] and of [`crate::rule::removal`].

use std::ops::ControlFlow;

use abide_model::collection::{CollectionChange, CollectionId, EntryChange};
use abide_model::command::{
    Body, Command, Control, Deliver, FieldChange, FlowMessage, Invoke, LetterCommand, Next, ScheduleAction,
    ScheduleCommand, ScheduleDefinition, Sink, Turn, Verb,
};
use abide_model::effect::Effect;
use abide_model::erasure::{ErasurePhase, RECORD_RETENTION_MS, Removal};
use abide_model::id::{Millis, PartitionKey, ScheduleId};
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, IndexOrigin, ValueKind};
use abide_model::permit::{LimitRow, LimitSpec, PermitRequest};
use abide_model::protocol::{Code, NotificationResult};
use abide_model::quota::Quotas;
use abide_model::table::{
    AppliedRow, Entries, ErasedRequests, IndexDefinitions, IndexRows, Letters, Limits, Outbox, ResultKeys, Schedules,
    Table as _,
};
use abide_model::testing::CountingView;
use abide_model::view::RawView;
use abide_model::view::View as _;

use super::*;
use crate::Machine;
use crate::testing::*;

/// A key that is also the data of its object, so that one search finds both.
const ADA: &str = "ada@example.org";
const COLLECTION: CollectionId = CollectionId { created_at: 1, nonce: 1 };

fn id_of(key: &str, unique: u128) -> InvocationId {
    InvocationId { partition_key: PartitionKey::of(key), unique }
}

/// Returns an idempotent request whose input is its key.
fn request(unique: u128, target: Target) -> Invoke {
    let key = target.key.clone().unwrap();
    Invoke { id: bytes(id_of(&key, unique)), input: key.into(), ..keyed(unique, target) }
}

fn turn(world: &World, key: &str, unique: u128, changes: Vec<FieldChange>) -> Turn {
    let base = world.rows.row::<Objects>(&object(key)).unwrap_or_default().version();
    record(id_of(key, unique), Some(request(unique, turn_on(key))), base, changes)
}

fn write(world: &mut World, key: &str, unique: u128) -> Vec<Effect> {
    world.apply_request(1, Body::Turn(turn(world, key, unique, vec![set("name", key)])))
}

fn deletion() -> Removal {
    Removal { deletes_object: true, ..Removal::default() }
}

fn ending(removal: &Removal) -> Vec<FlowMessage> {
    vec![output("null"), message(Code::END, removal)]
}

fn erasure_id(number: u128) -> ErasureId {
    ErasureId::new(Millis(1_000), number)
}

fn erase(number: u128, keys: KeySelection) -> Body {
    let erasure = Some(Erasure { id: erasure_id(number).to_bytes(), keys, started_by: Bytes::new() });
    Body::Erasure(Box::new(ErasureCommand { start: erasure, ..ErasureCommand::default() }))
}

fn erase_ada() -> Body {
    erase(1, KeySelection::key("S", ADA))
}

/// Replaces the machine with one that knows only the tables.
fn restart(machine: &mut Machine) {
    let applied = AppliedRow {
        log_time: machine.log_time().0,
        leader_term: machine.leader_term(),
        last_incarnation: machine.last_incarnation(),
        forgotten_version: machine.forgotten_version(),
        listed: machine.listed(),
        ..AppliedRow::default()
    };
    *machine = Machine::new(machine.partition, machine.partitions, &applied);
}

/// Runs the erasures to their end, with a restart before each chunk.
fn finish(world: &mut World) -> Vec<Effect> {
    let mut effects = Vec::new();
    for _ in 0..100 {
        if world.rows.all::<ActiveErasures>().is_empty() {
            return effects;
        }
        restart(&mut world.machine);
        effects.extend(world.apply(fire()));
    }
    panic!("the erasure does not end");
}

/// Returns the tags of the tables in which `text` occurs.
fn tables_with(rows: &MemoryView, text: &str) -> Vec<u8> {
    let has_text = |bytes: &[u8]| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    let mut tags = Vec::new();
    let mut visit = |key: &[u8], value: &Bytes| {
        if has_text(key) || has_text(value) {
            tags.push(key[0]);
        }
        ControlFlow::Continue(())
    };
    rows.scan_raw(&[0], &[0xFF], &mut visit).unwrap();
    tags.dedup();
    tags
}

fn with_collection(world: &World, key: &str, unique: u128) -> Turn {
    let entries = vec![EntryChange { key: "e".into(), value: Some(key.to_owned().into()) }];
    let collections = vec![CollectionChange { id: COLLECTION, entries, ..CollectionChange::default() }];
    let field = FieldChange { field: "map".into(), value: Some(COLLECTION.reference()) };
    Turn { collections, ..turn(world, key, unique, vec![field]) }
}

fn schedule_for(key: &str) -> Body {
    let definition = ScheduleDefinition {
        name: key.into(),
        spec: "every 1000 from 0".into(),
        service: "S".into(),
        handler: "h".into(),
        key: Some(key.into()),
        first_due: 900_000,
        ..ScheduleDefinition::default()
    };
    let id = Bytes::copy_from_slice(&ScheduleId::of(key).to_bytes());
    let command = ScheduleCommand {
        zone_offset: None,
        id,
        action: Some(ScheduleAction::Put(definition)),
        edit: None,
        receipt: None,
    };
    Body::Schedule(Box::new(command))
}

/// Gives a key large state, a collection, results, a dead letter, a schedule and invocations in many statuses.
fn fill(world: &mut World, key: &str) {
    let mut large = turn(world, key, 1, vec![set("name", &key.repeat(abide_model::table::FIELDS_HERE_BYTES_MAX))]);
    large.accept.as_mut().unwrap().state_ttl_ms = 900_000;
    world.apply(Body::Turn(large));
    world.apply(Body::Turn(with_collection(world, key, 2)));
    let mut refused = Turn { outcome: Some(failure(400, key)), ..turn(world, key, 3, Vec::new()) };
    refused.accept.as_mut().unwrap().one_way = true;
    world.apply(Body::Turn(refused));
    world.apply(invoked(request(4, flow_on(key))));
    world.append(id_of(key, 4), vec![output(key), end()]);
    world.apply(invoked(request(5, flow_on(key))));
    let limit = LimitSpec { name: "model".into(), tenant: key.into(), max: 1, per_ms: 0 };
    let acquire = message(Code::ACQUIRE, &PermitRequest { completion: 1, limit, ..PermitRequest::default() });
    world.append(id_of(key, 5), vec![acquire, sleep(900_000, 2)]);
    world.fail(id_of(key, 5), Next::RetryAfter(900_000));
    world.apply(invoked(request(6, flow_on(key))));
    world.apply(invoked(request(7, low(turn_on(key)))));
    world.apply(invoked(Invoke { execute_at: 900_000, ..request(8, turn_on(key)) }));
    world.apply(schedule_for(key));
}

#[test]
fn erasure_leaves_the_key_in_no_table_and_keeps_other_keys() {
    for keys in [KeySelection::key("S", ADA), KeySelection::prefix("S", "ada@")] {
        let mut world = World::new();
        fill(&mut world, ADA);
        fill(&mut world, "adam");
        let mut kept = tables_with(&world.rows, "adam");
        kept.extend(keys.is_prefix.then_some(ResultKeys::TAG));
        kept.sort_unstable();
        assert!(tables_with(&world.rows, ADA).len() >= 12, "{:?}", tables_with(&world.rows, ADA));
        let began = world.apply(erase(1, keys.clone()));
        assert!(began.iter().any(|effect| matches!(effect, Effect::ErasureBegan { erasure } if erasure.keys == keys)));
        let effects = finish(&mut world);
        assert_eq!(tables_with(&world.rows, ADA), [0_u8; 0]);
        assert_eq!(tables_with(&world.rows, "adam"), kept);
        assert_eq!(world.rows.all::<Limits>().len(), 1, "the permit is returned");
        assert!(effects.iter().any(|effect| matches!(effect, Effect::Erased { erasure } if erasure.keys == keys)));
        assert!(!effects.contains(&start_effect(ADA, 6)), "the queued flow must not run");
        let removed = world.rows.row::<Erasures>(&erasure_id(1)).unwrap().removed;
        assert_eq!(removed, ErasedCounts { objects: 1, invocations: 4, results: 4, letters: 1, schedules: 1 });
    }
}

#[test]
fn requests_beyond_the_mailbox_quota_are_refused_during_an_erasure() {
    let mut world = World::new();
    world.machine.set_quotas(Quotas { mailbox: 2, state_bytes: 10_000, journal_bytes: 10_000 });
    write(&mut world, ADA, 1);
    world.apply(erase_ada());
    for unique in [2, 3] {
        assert_eq!(refusal(&world.apply_request(1, invoked(request(unique, flow_on(ADA))))), None);
    }
    assert_eq!(refusal(&world.changes_nothing(1, invoked(request(4, flow_on(ADA))))), Some(430));
    assert_eq!(refusal(&world.apply_request(1, invoked(request(5, flow_on("adam"))))), None);
    finish(&mut world);
    assert_eq!((world.status(id_of(ADA, 2)), world.status(id_of(ADA, 3))), ("running", "pending"));
}

fn start_effect(key: &str, unique: u128) -> Effect {
    Effect::Start { invocation: id_of(key, unique) }
}

#[test]
fn erasure_selects_only_its_service_and_its_unusual_key() {
    let keys = ["", "a", "a\0", "a\0b", "ä", "äb"];
    for (selection, left) in [
        (KeySelection::key("S", ""), &keys[1..]),
        (KeySelection::key("T", "a"), &keys[..]),
        (KeySelection::key("S", "a"), &["", "a\0", "a\0b", "ä", "äb"][..]),
        (KeySelection::prefix("S", "a\0"), &["", "a", "ä", "äb"][..]),
        (KeySelection::prefix("S", "ä"), &keys[..4]),
    ] {
        let mut world = World::new();
        for key in keys {
            write(&mut world, key, 1);
        }
        world.apply(erase(1, selection));
        finish(&mut world);
        let stored: Vec<_> = world.rows.all::<Objects>().into_iter().map(|(object, _)| object.key).collect();
        assert_eq!(stored, left);
        assert_eq!(world.rows.all::<Completions>().len(), left.len());
    }
}

#[test]
fn erased_workflow_refuses_clients_and_accepts_handlers() {
    let mut world = World::new();
    world.apply(invoked(run_call(ADA)));
    world.append(run_id(ADA), vec![set_state("name", ADA), complete_promise("p", ADA, 1), output(ADA), end()]);
    world.apply(erase(1, KeySelection::key("W", ADA)));
    let mut during = world.clone();
    finish(&mut world);
    assert_eq!(tables_with(&world.rows, ADA), [0_u8; 0]);
    assert_eq!(refusal(&world.changes_nothing(1, invoked(run_call(ADA)))), Some(410));

    let mut purged = world.clone();
    purged.apply(order(run_id(ADA), Verb::Purge));
    purged.apply(invoked(run_call(ADA)));
    let sent = || invoked(Invoke { invoked_by: bytes(id(1)), one_way: true, ..run_call(ADA) });
    world.apply(sent());
    during.apply(sent());
    finish(&mut during);
    for world in [purged, world, during] {
        assert_eq!((world.status(run_id(ADA)), world.states()), ("running", Vec::new()));
    }
}

#[test]
fn repeated_request_does_not_run_until_its_result_would_have_expired() {
    let mut world = World::new();
    write(&mut world, ADA, 1);
    world.apply(invoked(request(2, flow_on(ADA))));
    world.apply(erase_ada());
    assert_eq!(refusal(&write(&mut world.clone(), ADA, 1)), Some(410), "also during the erasure");
    finish(&mut world);
    restart(&mut world.machine);
    let repeated = Body::Turn(turn(&world, ADA, 1, vec![set("name", ADA)]));
    assert_eq!(refusal(&world.changes_nothing(1, repeated)), Some(410));
    world.changes_nothing(0, invoked(Invoke { one_way: true, ..request(2, flow_on(ADA)) }));

    world.at(6_000).apply(fire());
    assert!(world.rows.all::<ErasedRequests>().is_empty());
    assert_eq!(refusal(&write(&mut world, ADA, 1)), None);
    world.at(1_000 + RECORD_RETENTION_MS).apply(fire());
    assert!(world.rows.all::<Erasures>().is_empty());
}

#[test]
fn requests_during_an_erasure_wait_and_keep_their_order() {
    let mut world = World::new();
    write(&mut world, ADA, 1);
    world.apply(erase(1, KeySelection::prefix("S", "ada")));
    assert!(enqueued(&write(&mut world, ADA, 9)).is_empty());
    world.apply(invoked(request(8, turn_on(ADA))));
    world.apply(invoked(request(7, turn_on(ADA))));
    world.apply(order(id_of(ADA, 8), Verb::Cancel));
    assert_eq!(world.status(id_of(ADA, 9)), world.status(id_of(ADA, 7)));
    assert_eq!(enqueued(&finish(&mut world)), [id_of(ADA, 9), id_of(ADA, 7)]);
    assert_eq!(world.states(), []);
}

#[test]
fn later_erasure_covers_the_requests_that_an_earlier_one_holds() {
    let selections = [KeySelection::prefix("S", "ada"), KeySelection::key("S", ADA)];
    for first in [0, 1] {
        let mut world = World::new();
        write(&mut world, ADA, 1);
        world.apply(erase(1, selections[first].clone()));
        world.apply(invoked(request(2, turn_on(ADA))));
        world.apply(erase(2, selections[1 - first].clone()));
        world.apply(invoked(request(4, turn_on(ADA))));
        world.apply(invoked(request(3, turn_on(ADA))));
        assert_eq!(enqueued(&finish(&mut world)), [id_of(ADA, 4), id_of(ADA, 3)]);
        assert_eq!(world.status(id_of(ADA, 2)), "unknown");
    }
}

#[test]
fn earlier_flow_sends_nothing_more_and_its_caller_gets_410() {
    let mut world = World::new();
    let caller = world.start_flow(1, plain_flow());
    let sink = Some(Sink::new(caller, 0, 1, Code::CALL_DONE));
    world.apply(invoked(Invoke { sink, ..request(1, flow_on(ADA)) }));
    world.apply(erase_ada());
    world.append(id_of(ADA, 1), vec![one_way(invoke(2, plain_flow()), 1)]);
    assert_eq!([id_of(ADA, 1), id(2)].map(|id| world.status(id)), ["unknown"; 2]);
    assert_eq!(world.last_notification(caller).result, Some(NotificationResult::Failure(erased())));
}

#[test]
fn restart_and_redrive_during_an_erasure_are_refused() {
    let mut world = World::new();
    fill(&mut world, ADA);
    world.apply(erase_ada());
    let new_id = bytes(id_of(ADA, 99));
    let again = Control { new_id: new_id.clone(), ..Control::new(id_of(ADA, 4), Verb::Restart) };
    let redrive = LetterCommand { service: "S".into(), seq: 0, redrive_as: new_id, ..LetterCommand::default() };
    for body in [Body::Control(again), Body::Letter(redrive)] {
        assert_eq!(refusal(&world.changes_nothing(1, body)), Some(409));
    }
    finish(&mut world);
    assert!(world.rows.all::<Letters>().is_empty() && world.rows.all::<Schedules>().is_empty());
}

#[test]
fn invalid_or_repeated_order_changes_nothing() {
    let mut world = World::new();
    world.apply(erase_ada());
    finish(&mut world);
    write(&mut world, ADA, 1);
    assert_eq!(world.changes_nothing(1, erase_ada()), [answered(1, Answer::Done)]);
    assert_eq!(refusal(&world.changes_nothing(1, erase(2, KeySelection::prefix("S", "")))), Some(400));
}

#[test]
fn erasure_reaches_other_partitions_through_the_outbox() {
    let mut first = World::of(0, 2);
    let mut second = World::of(1, 2);
    let key = ["ada1", "ada2", "ada3", "ada4", "ada5", "ada6", "ada7", "ada8"];
    let key = key.into_iter().find(|key| PartitionId::of(PartitionKey::of(key), 2) == PartitionId(1)).unwrap();
    write(&mut second, key, 1);
    first.apply(erase(1, KeySelection::key("S", key)));
    let messages = first.rows.all::<Outbox>().into_iter().map(|(_, message)| message).collect();
    second.apply(Body::Deliver(Deliver { from: 0, first: 1, messages, cut: 0 }));
    finish(&mut second);
    assert_eq!(tables_with(&second.rows, key), [Outbox::TAG], "only the unacknowledged echo names the key");
    assert_eq!([&first, &second].map(|world| world.rows.all::<UnauditedErasures>().len()), [1, 0]);
}

#[test]
fn large_erasure_works_in_bounded_chunks() {
    let mut rows = CountingView::default();
    let mut machine = World::new().machine;
    let mut apply = |body: Body| {
        let transition = machine.apply(&rows, Command::new(body)).unwrap();
        let writes = transition.writes.len();
        rows.write(transition.writes);
        assert!(writes < 5_000 && rows.take_visited() < 50_000, "{writes} writes");
        transition.effects
    };
    for unique in 0..3_000 {
        apply(invoked(request(unique, turn_on(&format!("ada{}", unique % 1_000)))));
    }
    apply(erase(1, KeySelection::prefix("S", "ada")));
    for unique in 3_000..4_500 {
        apply(invoked(request(unique, turn_on(ADA))));
    }
    let effects: Vec<_> = (0..40).flat_map(|_| apply(fire())).collect();
    assert_eq!(effects.iter().filter(|effect| matches!(effect, Effect::Completed { .. })).count(), 3_000);
    let released = enqueued(&effects).into_iter().map(|id| id.unique).filter(|unique| *unique >= 3_000);
    assert!(released.eq(3_000..4_500));
}

#[test]
fn handler_that_erases_its_key_is_answered_and_loses_its_state_at_once() {
    let mut world = World::new();
    write(&mut world, ADA, 1);
    world.apply(invoked(request(2, flow_on(ADA))));
    let effects = world.append(id_of(ADA, 2), ending(&Removal { erases_own_key: true, ..Removal::default() }));
    assert!(effects.contains(&completed(id_of(ADA, 2), ok("null"))));
    assert!(world.rows.all::<Objects>().is_empty());
    finish(&mut world);
    assert_eq!(tables_with(&world.rows, ADA), [0_u8; 0]);
    let repeated = world.changes_nothing(1, invoked(request(2, flow_on(ADA))));
    assert!(repeated.contains(&kept(id_of(ADA, 2), ok("null"), 6_000)));
}

#[test]
fn deletion_removes_the_key_and_its_collections_and_keeps_results() {
    let mut world = World::new();
    world.apply(Body::Turn(with_collection(&world, ADA, 1)));
    for (key, unique) in [(ADA, 2), ("never used", 1)] {
        world.apply(Body::Turn(Turn { removal: Some(Box::new(deletion())), ..turn(&world, key, unique, Vec::new()) }));
        assert!(world.rows.all::<Objects>().is_empty());
    }
    world.apply(fire());
    assert_eq!((world.rows.all::<Entries>().len(), world.rows.all::<Completions>().len()), (0, 3));
}

#[test]
fn deleted_key_goes_with_its_mailbox_unless_it_changes_again() {
    for (changes, rows) in [(Vec::new(), 0), (vec![set("name", "new")], 1)] {
        let mut world = World::new();
        write(&mut world, ADA, 1);
        world.apply(invoked(request(2, flow_on(ADA))));
        world.apply(invoked(request(3, turn_on(ADA))));
        world.append(id_of(ADA, 2), [vec![set_state("other", "1")], ending(&deletion())].concat());
        assert_eq!(world.states(), []);
        world.apply(Body::Turn(Turn { accept: None, ..turn(&world, ADA, 3, changes) }));
        assert_eq!((world.rows.all::<Objects>().len(), world.states().len()), (rows, rows));
    }
}

#[test]
fn failed_or_shared_flow_deletes_nothing() {
    let mut world = World::new();
    write(&mut world, "k", 1);
    let failing = world.start_flow(2, flow_on("k"));
    world.append(failing, vec![message(Code::END, &deletion())]);
    world.apply(invoked(keyed(3, watcher())));
    world.append(id(3), ending(&deletion()));
    assert!(world.completion(id(3)).outcome.unwrap().is_failure());
    assert_eq!(world.states().len(), 1);
}

#[test]
fn turn_that_fails_during_an_erasure_is_offered_again() {
    let mut world = World::new();
    world.apply(erase_ada());
    let effects = world.apply(failed_call(request(1, turn_on(ADA)), Next::RetryAfter(50)));
    assert!(effects.contains(&abort(id_of(ADA, 1), Some(ADA))), "the host must not wait for a retry");
    assert_eq!(enqueued(&finish(&mut world)), [id_of(ADA, 1)]);
}

#[test]
fn read_from_before_an_erasure_runs_again_and_stores_no_data() {
    let mut world = World::new();
    write(&mut world, ADA, 1);
    let accept = request(2, Target { key: Some(ADA.into()), ..reader() });
    let read = Turn { accept: Some(Box::new(accept)), outcome: Some(ok("secret")), ..turn(&world, ADA, 2, Vec::new()) };
    let mut unchanged = world.clone();
    unchanged.apply(Body::Turn(read.clone()));
    assert_eq!(unchanged.status(id_of(ADA, 2)), "completed");

    world.apply(erase_ada());
    finish(&mut world);
    assert!(world.apply(Body::Turn(read)).contains(&start_effect(ADA, 2)));
    assert_eq!(tables_with(&world.rows, "secret"), [0_u8; 0]);
}

#[test]
fn flow_behind_a_handler_that_erases_their_key_never_starts() {
    let mut world = World::new();
    world.apply(invoked(request(1, flow_on(ADA))));
    world.apply(invoked(request(2, flow_on(ADA))));
    let mut effects = world.append(id_of(ADA, 1), ending(&Removal { erases_own_key: true, ..Removal::default() }));
    effects.extend(finish(&mut world));
    assert!(!effects.contains(&start_effect(ADA, 2)));
    assert_eq!(world.status(id_of(ADA, 2)), "unknown");
}

#[test]
fn second_erasure_of_a_prefix_reads_only_its_own_results() {
    let mut rows = CountingView::default();
    let mut machine = World::new().machine;
    let mut apply = |body: Body| {
        restart(&mut machine);
        let transition = machine.apply(&rows, Command::new(body)).unwrap();
        rows.write(transition.writes);
        rows.take_visited()
    };
    let empty = World::new();
    for unique in 0..1_000 {
        apply(Body::Turn(turn(&empty, "bob", unique, Vec::new())));
    }
    apply(Body::Turn(turn(&empty, ADA, 1, Vec::new())));
    apply(erase(1, KeySelection::prefix("S", "eve")));
    for _ in 0..5 {
        apply(fire());
    }
    apply(Body::Turn(turn(&empty, ADA, 2, Vec::new())));
    apply(erase(2, KeySelection::prefix("S", "ada")));
    let visited = apply(fire()) + apply(fire());
    assert!(visited < 100, "{visited} rows");
    assert_eq!(rows.get::<Erasures>(&erasure_id(2)).unwrap().unwrap().removed.results, 2);
}

#[test]
fn erasure_of_a_prefix_finds_both_forms_of_results_in_several_chunks() {
    let mut rows = MemoryView::default();
    let mut machine = World::new().machine;
    let mut apply = |version: u8, body: Body| {
        machine.set_version(version);
        let transition = machine.apply(&rows, Command::new(body)).unwrap();
        rows.write(transition.writes);
    };
    let empty = World::new();
    for unique in 0..1_000 {
        for version in [history::ORDERED_RESULTS, history::ORDERED_RESULTS - 1] {
            let key = format!("ada-{version}-{unique}");
            apply(version, Body::Turn(turn(&empty, &key, unique, Vec::new())));
        }
    }
    apply(history::ORDERED_RESULTS, erase(1, KeySelection::prefix("S", "ada")));
    for _ in 0..20 {
        apply(history::ORDERED_RESULTS, fire());
    }
    assert_eq!(rows.row::<Erasures>(&erasure_id(1)).unwrap().removed.results, 2_000);
    assert!(rows.all::<Completions>().is_empty() && rows.all::<abide_model::table::Results>().is_empty());
}

#[test]
fn tracked_result_that_expires_leaves_no_key() {
    let mut world = World::new();
    world.apply(erase(1, KeySelection::prefix("S", "eve")));
    write(&mut world, ADA, 1);
    assert_eq!(world.rows.all::<ResultKeys>().len(), 1);
    world.at(6_000).apply(fire());
    assert!(world.rows.all::<ResultKeys>().is_empty());
}

#[test]
fn queued_turn_that_writes_nothing_leaves_no_object() {
    for (version, rows) in [(LEVEL_13, 1), (history::NO_EMPTY_OBJECTS, 0)] {
        let mut world = World::new();
        world.machine.set_version(version);
        world.apply(invoked(request(1, turn_on(ADA))));
        world.apply(Body::Turn(Turn { accept: None, ..turn(&world, ADA, 1, Vec::new()) }));
        assert_eq!(world.rows.all::<Objects>().len(), rows);
    }
}

#[test]
fn erasure_ends_after_a_restore_that_lost_its_markers() {
    let mut origin = World::of(0, 2);
    let removal = Removal { erasures: vec![KeySelection::prefix("S", "ada")], ..Removal::default() };
    let flow = origin.start_flow(1, plain_flow());
    origin.append(flow, ending(&removal));
    origin.apply(fire());
    restart(&mut origin.machine);
    origin.apply(fire());
    assert!(origin.machine.erasures().awaits_markers(flow));

    let mut divided = origin.clone();
    divided.machine.partitions = 4;
    finish(divided.at(10_000));

    let deliver_last = |from: &World, to: &mut World| {
        let (_, message) = from.rows.all::<Outbox>().pop().unwrap();
        to.apply(Body::Deliver(Deliver { from: from.machine.partition.0, first: 1, messages: vec![message], cut: 0 }));
    };
    origin.at(10_000).apply(fire());
    assert_eq!(origin.rows.all::<Outbox>().len(), 2, "a reminder follows the marker");
    let mut other = World::of(1, 2);
    deliver_last(&origin, &mut other);
    deliver_last(&other, &mut origin);
    finish(&mut origin);
    finish(&mut other);
}

/// Earlier releases count the work of this search, which decides where a chunk ends.
#[test]
fn erasure_restored_into_another_partition_still_searches_letters() {
    let mut world = World::new();
    world.machine.set_version(LEVEL_13);
    fill(&mut world, ADA);
    world.apply(erase_ada());
    while world.rows.all::<ActiveErasures>()[0].1.phase() != ErasurePhase::Results {
        world.apply(fire());
    }
    world.machine.partitions = 2;
    world.machine.partition = PartitionId(1 - PartitionId::of(PartitionKey::of(ADA), 2).0);
    // A real restore would move this letter. Here it shows the search.
    assert_eq!(world.rows.all::<Letters>().len(), 1);
    for _ in 0..2 {
        apply_unchecked(&mut world, fire());
    }
    assert!(world.rows.all::<Letters>().is_empty());
}

/// Applies a command without the check of all tables, which is slow for many rows.
fn apply_unchecked(world: &mut World, body: Body) {
    let transition = world.machine.apply(&world.rows, Command::new(body)).unwrap();
    world.rows.write(transition.writes);
}

#[test]
fn erasure_leaves_no_key_in_an_index_that_is_built_or_dropped() {
    for (is_unique, drops, later) in [(false, false, 1), (false, false, 0), (true, false, 1), (false, true, 1)] {
        let mut world = World::new();
        // The first chunk ends just before the erased key.
        let others = (0..256).map(|number| number.to_string()).chain((0..later).map(|_| "bob".to_owned()));
        for key in others.chain([ADA.to_owned()]) {
            let turn = turn(&world, &key, 1, vec![set("name", &format!("{key:?}"))]);
            apply_unchecked(&mut world, Body::Turn(turn));
        }
        let fields = vec![IndexField::new("name", ValueKind::Any)];
        let index = IndexDefinition { service: "S".into(), name: "x".into(), fields, is_counted: true, is_unique };
        let run_chunks = |world: &mut World| {
            for _ in 0..3 {
                let now = world.machine.log_time().0;
                world.at(now + 50).apply(fire());
            }
        };
        world.apply(Body::Index(Box::new(IndexCommand::adding(index.clone(), IndexOrigin::Code))));
        if drops {
            run_chunks(&mut world);
            world.apply(Body::Index(Box::new(IndexCommand::dropping(index))));
        }
        assert!(tables_with(&world.rows, ADA).contains(&IndexDefinitions::TAG));
        world.apply(erase_ada());
        finish(&mut world);
        assert_eq!(tables_with(&world.rows, ADA), [0; 0]);
        run_chunks(&mut world);
        assert_eq!(world.rows.all::<IndexRows>().len(), if drops { 0 } else { 256 + later });
    }
}

#[test]
fn erased_tenant_of_a_rate_leaves_no_key_and_keeps_its_used_permit() {
    let acquire = |world: &mut World, key: &str, unique, name: &str| {
        world.apply(invoked(request(unique, flow_on(key))));
        let tenant = match name {
            "sms" => format!("{key}/eu"),
            "fax" => format!("eu/{key}"),
            "post" => format!("{}{key}:1", "a-".repeat(100)),
            _ => key.into(),
        };
        let limit = LimitSpec { name: name.into(), tenant, max: 1, per_ms: 60_000 };
        let permit = message(Code::ACQUIRE, &PermitRequest { completion: 1, limit, ..PermitRequest::default() });
        world.append(id_of(key, unique), vec![permit]);
        let is_granted = world.codes(id_of(key, unique)).contains(&Code::ACQUIRED);
        if is_granted {
            world.append(id_of(key, unique), vec![output("null"), end()]);
        }
        is_granted
    };
    let pass_period = |world: &mut World| {
        let now = world.machine.log_time().0;
        world.at(now + 60_000).apply(fire());
    };
    for keys in [KeySelection::key("S", ADA), KeySelection::prefix("S", "ada@")] {
        let mut world = World::new();
        for key in ["ab", ADA, "adam"] {
            assert!(acquire(&mut world, key, 1, "mail") && acquire(&mut world, key, 2, "sms"));
            assert!(acquire(&mut world, key, 5, "fax") && acquire(&mut world, key, 6, "post"));
        }
        assert!(!acquire(&mut world, ADA, 3, "sms"));
        world.apply(erase(1, keys));
        finish(&mut world);
        assert_eq!(tables_with(&world.rows, ADA), [0; 0]);
        assert_eq!(world.rows.all::<Limits>().iter().filter(|(id, _)| !id.is_alias()).count(), 8);

        assert!(!acquire(&mut world, ADA, 4, "mail"));
        pass_period(&mut world);
        assert!(world.codes(id_of(ADA, 4)).contains(&Code::ACQUIRED));
        pass_period(&mut world);
        assert!(world.rows.all::<Limits>().is_empty());
        assert!(world.rows.all::<abide_model::table::TenantWords>().is_empty());
    }
}

#[test]
fn rate_requested_after_its_partition_has_erased_leaves_no_key() {
    let is_in = |partition, key| PartitionId::of(key, 2) == PartitionId(partition);
    let numbered = |start: &'static str| (0..100).map(move |number| format!("{start}{number}"));
    let key = &numbered(ADA).find(|key| is_in(1, PartitionKey::of(key))).unwrap();
    let starter = &numbered("bob").find(|key| is_in(0, PartitionKey::of(key))).unwrap();
    let mut limits = numbered("mail").map(|name| LimitSpec { name, tenant: key.clone(), max: 1, per_ms: 60_000 });
    let limit = limits.find(|limit| is_in(0, limit.partition_key())).unwrap();
    let deliver = |from: &World, to: &mut World| {
        let messages = from.rows.all::<Outbox>().into_iter().map(|(_, message)| message).collect();
        to.apply(Body::Deliver(Deliver { from: from.machine.partition.0, first: 1, messages, cut: 0 }));
        to.apply(fire());
    };
    for keys in [KeySelection::key("S", key), KeySelection::prefix("S", ADA)] {
        for is_handler in [false, true] {
            let mut first = World::of(0, 2);
            let mut second = World::of(1, 2);
            if is_handler {
                first.apply(invoked(request(1, flow_on(starter))));
                first
                    .append(id_of(starter, 1), ending(&Removal { erasures: vec![keys.clone()], ..Removal::default() }));
            } else {
                first.apply(erase(1, keys.clone()));
            }
            first.apply(fire());
            second.apply(invoked(request(1, flow_on(key))));
            let permit = PermitRequest { completion: 1, limit: limit.clone(), ..PermitRequest::default() };
            second.append(id_of(key, 1), vec![message(Code::ACQUIRE, &permit)]);
            deliver(&first, &mut second);
            deliver(&second, &mut first);
            let limits = first.rows.all::<Limits>();
            assert!(matches!(&limits[..], [(id, row)] if id.is_alias() && row.cooling == 1), "{keys:?}: {limits:?}");
        }
    }
}

#[test]
fn echo_with_many_tenants_continues_in_a_later_command() {
    let keys = KeySelection::prefix("S", ADA);
    let mut world = World::of(0, 2);
    world.apply(erase(1, keys.clone()));
    finish(&mut world);
    for number in 0..=tenants::LATE_ROWS_MAX {
        let limit = LimitSpec { name: "mail".into(), tenant: format!("{ADA}{number}"), max: 1, per_ms: 60_000 };
        world.rows.put::<Limits>(&limit.id(), &LimitRow { cooling: 1, has_words: true, ..LimitRow::default() });
        for word in limit.id().words() {
            world.rows.put::<abide_model::table::TenantWords>(&(word.to_owned(), limit.id()), &Default::default());
        }
    }
    let erasure = Erasure { id: erasure_id(1).to_bytes(), keys, started_by: Bytes::new() };
    let echo =
        OutboxBody::Erase(Box::new(ErasureMessage { to: 0, erasure, is_echo: true, ..ErasureMessage::default() }));
    let messages = vec![abide_model::command::OutboxMessage::new(echo)];
    apply_unchecked(&mut world, Body::Deliver(Deliver { from: 1, first: 1, messages, cut: 0 }));
    assert_eq!(visible_limits(&world), 1);

    let own = world.rows.all::<Outbox>().into_iter().filter(|((to, _), _)| *to == PartitionId(0));
    let messages = own.map(|(_, message)| message).collect();
    apply_unchecked(&mut world, Body::Deliver(Deliver { from: 0, first: 1, messages, cut: 0 }));
    assert_eq!(visible_limits(&world), 0);
}

fn visible_limits(world: &World) -> usize {
    world.rows.all::<Limits>().iter().filter(|(id, _)| !id.is_alias()).count()
}

/// Lets a flow of another key use a permit of a rate with `tenant`.
fn use_rate(world: &mut World, unique: u128, tenant: &str) {
    world.apply(invoked(request(unique, flow_on("bob"))));
    let limit = LimitSpec { name: "mail".into(), tenant: tenant.into(), max: 9, per_ms: 60_000 };
    let permit = message(Code::ACQUIRE, &PermitRequest { completion: 1, limit, ..PermitRequest::default() });
    world.append(id_of("bob", unique), vec![permit]);
    world.append(id_of("bob", unique), vec![output("null"), end()]);
}

#[test]
fn rate_from_before_level_14_is_hidden_by_an_erasure() {
    let mut world = World::new();
    world.machine.set_version(LEVEL_13);
    use_rate(&mut world, 1, ADA);
    world.machine.set_version(LEVEL_14);
    assert_eq!(visible_limits(&world), 1);
    world.apply(erase(1, KeySelection::key("S", ADA)));
    finish(&mut world);
    assert_eq!(visible_limits(&world), 0);
}

#[test]
fn rate_that_is_used_after_an_erasure_is_visible_again() {
    let mut world = World::new();
    let tenant = format!("{ADA}/bob");
    use_rate(&mut world, 1, &tenant);
    world.apply(erase(1, KeySelection::key("S", ADA)));
    finish(&mut world);
    assert_eq!(visible_limits(&world), 0);
    use_rate(&mut world, 2, &tenant);
    assert!(world.rows.all::<Limits>().iter().any(|(id, row)| id.tenant == tenant && row.cooling == 2));
}
