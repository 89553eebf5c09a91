use abide_model::command::{Body, Verb};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection};
use abide_model::import::{ImportAliasRow, ImportItem, ImportedKey};
use abide_model::protocol::SignalId;

use super::*;
use crate::testing::*;

fn import(world: &mut World, action: ImportAction) -> Option<u32> {
    let command = ImportCommand { items: vec![ImportItem { action: Some(action) }] };
    refusal(&world.apply_request(1, Body::Import(command)))
}

fn key() -> ImportedKey {
    ImportedKey { service: "S".into(), key: "k".into() }
}

fn fields(value: &str) -> ImportAction {
    ImportAction::Fields(ImportedFields { object: key(), changes: vec![set("f", value)] })
}

fn moved(n: u128) -> Box<ImportedCall> {
    Box::new(ImportedCall { invoke: keyed(n, flow_on("k")), source_id: "source".into(), source_created_at: 1 })
}

fn result(n: u128) -> ImportAction {
    let outcome = failure(422, "no");
    let target = Some(flow_on("k"));
    let result = ImportedResult { id: bytes(id(n)), target, outcome, retention_ms: 5, ..ImportedResult::default() };
    ImportAction::Result(Box::new(result))
}

#[test]
fn away_key_refuses_clients_and_runs_held_messages_after_the_imported_queue() {
    let mut world = World::new();
    assert_eq!(import(&mut world, ImportAction::Started(moved(1))), None);
    for request in [
        invoked(invoke(2, flow_on("k"))),
        invoked(invoke(2, reader())),
        Body::Turn(direct(2, version(0, 0), vec![set("f", "lost")])),
        signal(id(1), SignalId::Index(17)),
        order(id(1), Verb::Cancel),
        order(id(1), Verb::Kill),
    ] {
        assert_eq!(refusal(&world.apply_request(9, request)), Some(503));
    }
    assert!(world.apply_request(9, invoked(keyed(1, flow_on("k")))).contains(&known(9, id(1))));
    let sender = world.start_flow(5, plain_flow());
    world.append(sender, vec![one_way(invoke(3, flow_on("k")), 1)]);
    assert_eq!(world.row(id(3)).absence(), Absence::Held);

    for action in [fields("1"), result(1), ImportAction::Call(moved(4)), fields("late"), ImportAction::Open(key())] {
        assert_eq!(import(&mut world, action), None);
    }
    assert_eq!(world.field("f"), Some("1".into()));
    assert_eq!(world.completion(id(1)).outcome, Some(failure(422, "no")));
    assert_eq!([4, 3].map(|n| world.row(id(n)).mailbox_seq), [Some(0), Some(1)]);
    assert_eq!(refusal(&world.apply_request(9, invoked(invoke(2, flow_on("k"))))), None);
}

#[test]
fn repeated_call_after_its_cancellation_does_not_run() {
    let mut world = World::new();
    let mut call = moved(1);
    call.invoke.execute_at = u64::MAX / 2;
    import(&mut world, ImportAction::Call(call.clone()));
    assert_eq!(world.status(id(1)), "scheduled");
    world.apply(order(id(1), Verb::Cancel));
    import(&mut world, ImportAction::Call(call));
    assert_eq!(world.rows.row::<Invocations>(&id(1)), None);
}

#[test]
fn state_of_a_handler_is_never_overwritten() {
    let mut world = World::new();
    let flow = world.start_flow(1, flow_on("k"));
    world.append(flow, vec![set_state("f", "own")]);
    for action in [fields("1"), ImportAction::Started(moved(2)), result(1)] {
        assert_eq!(import(&mut world, action), Some(409));
    }
    assert_eq!(world.field("f"), Some("own".into()));
}

#[test]
fn placeholder_after_an_interrupted_copy_removes_the_copied_fields() {
    let mut world = World::new();
    import(&mut world, fields("1"));
    assert_eq!(import(&mut world, ImportAction::Started(moved(1))), None);
    assert_eq!(world.field("f"), None);
}

#[test]
fn erased_key_gets_neither_the_result_nor_the_waiting_calls_of_the_source() {
    let mut world = World::new();
    import(&mut world, ImportAction::Started(moved(1)));
    import(&mut world, ImportAction::Waiting(moved(2)));
    let erasure = Erasure {
        id: ErasureId::new(Millis(1), 1).to_bytes(),
        keys: KeySelection::prefix("S", "k"),
        ..Erasure::default()
    };
    world.apply(Body::Erasure(Box::new(ErasureCommand { start: Some(erasure), ..ErasureCommand::default() })));
    for _ in 0..10 {
        world.apply(fire());
    }
    assert_eq!(world.rows.all::<AwayKeys>(), []);
    for action in [result(1), ImportAction::Started(moved(2)), ImportAction::Call(moved(2))] {
        assert_eq!(import(&mut world, action), None);
    }
    assert_eq!(world.rows.all::<Invocations>(), []);
    assert_eq!(world.rows.all::<Completions>(), []);
}

#[test]
fn repeated_cancellation_reaches_a_copy_once() {
    let mut world = World::new();
    import(&mut world, ImportAction::Call(moved(1)));
    for _ in 0..2 {
        import(&mut world, ImportAction::Cancel(bytes(id(1))));
        assert_eq!(world.row(id(1)).journal_len, 2);
    }
}

fn journal_entry(target: u128, entry_index: u32, signal_id: SignalId) -> ImportedSignal {
    let Body::Signal(signal) = signal(id(target), signal_id) else { panic!("a signal") };
    ImportedSignal { signal, source_id: "source".into(), entry_index, appended_at: 1, is_delivered: false }
}

fn alias(source: u128, stored: u128) -> ImportAction {
    let row = ImportAliasRow { invocation: bytes(id(stored)) };
    ImportAction::Alias(ImportedAlias { source: bytes(id(source)), row })
}

#[test]
fn repeated_entries_of_a_source_journal_signal_once_each() {
    let mut world = World::new();
    world.start_flow(1, plain_flow());
    let entry = |index| journal_entry(1, index, SignalId::Name("go".into()));
    let by_source = ImportedSignal { is_delivered: true, ..entry(9) };
    for imported in [entry(7), entry(7), entry(8), by_source, entry(9), entry(7)] {
        import(&mut world, ImportAction::Signal(Box::new(imported)));
    }
    assert_eq!(world.row(id(1)).journal_len, 3);
}

#[test]
fn cancellation_by_an_alias_ends_the_delayed_call() {
    let mut world = World::new();
    let mut call = moved(1);
    call.invoke.execute_at = u64::MAX / 2;
    for action in [alias(2, 1), ImportAction::Call(call), ImportAction::Settle(bytes(id(1)))] {
        assert_eq!(import(&mut world, action), None);
    }
    import(&mut world, ImportAction::Signal(Box::new(journal_entry(2, 1, SignalId::Index(SIGNAL_CANCEL)))));
    assert_eq!(world.rows.row::<Invocations>(&id(1)), None);
}

#[test]
fn alias_that_closes_a_cycle_is_refused() {
    let mut world = World::new();
    assert_eq!(import(&mut world, alias(2, 1)), None);
    assert_eq!(import(&mut world, alias(1, 2)), Some(400));
    assert_eq!(import(&mut world, alias(3, 3)), Some(400));
}

#[test]
fn placeholder_of_a_held_call_remembers_the_signals_from_the_source() {
    let mut world = World::new();
    let signal = journal_entry(1, 7, SignalId::Name("go".into()));
    for action in
        [ImportAction::Waiting(moved(1)), ImportAction::Signal(Box::new(signal)), ImportAction::Started(moved(1))]
    {
        assert_eq!(import(&mut world, action), None);
    }
    assert_eq!(world.rows.row::<ImportLinks>(&id(1)).unwrap().imported_entries, [1]);
}
