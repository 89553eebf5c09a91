//! Compares the model with the machine on written logs, for cases that few seeds reach.

use abide_model::codec;
use abide_model::command::{
    Access, Body, Command, FieldChange, FireTimers, Form, Invoke, LeaderStart, Outcome, Target, Turn,
};
use abide_model::id::{InvocationId, PartitionKey};
use abide_model::limits::EXPIRIES_PER_COMMAND_MAX;
use bytes::Bytes;

use super::*;
use crate::model;

const PARTITION: PartitionId = PartitionId(0);

/// Commits an entry at the log time `at`, and compares the tables afterwards.
fn commit(history: &mut CommitHistory, at: u64, bodies: impl IntoIterator<Item = Body>) {
    let commands = bodies.into_iter().map(Command::new).collect();
    let data = codec::encode(&Entry { proposed_at: at, commands, ..Entry::default() });
    let index = history.last_index(PARTITION) + 1;
    history.applied(PARTITION, &LogEntry { index, term: 1, kind: EntryKind::Normal, data }).unwrap();

    let replica = history.replay(PARTITION, index).unwrap();
    model::compare(replica.view(), &history.model.parts[0]).unwrap();
}

fn request(key: &str, unique: u128) -> Invoke {
    let id = InvocationId { partition_key: PartitionKey::of(key), unique };
    let target = Target {
        service: "Cart".into(),
        handler: "add".into(),
        key: Some(key.into()),
        access: Access::Exclusive.into(),
        form: Form::Turn.into(),
        ..Target::default()
    };
    Invoke { id: Bytes::copy_from_slice(&id.to_bytes()), target: Some(target), ..Invoke::default() }
}

/// Returns the first turn of the object `key`, whose state expires after `state_ttl_ms`.
fn first_turn(key: &str, state_ttl_ms: u64) -> Body {
    let accept = Invoke { state_ttl_ms, ..request(key, 1) };
    Body::Turn(Turn {
        id: accept.id.clone(),
        accept: Some(Box::new(accept)),
        activation: 1,
        base: Some(Default::default()),
        changes: vec![FieldChange { field: "value".into(), value: Some(Bytes::from_static(b"1")) }],
        outcome: Some(Outcome::success(Bytes::new())),
        ..Turn::default()
    })
}

#[test]
fn busy_object_beyond_a_full_sweep_is_renewed_by_the_next_command() {
    let mut history = CommitHistory::new(1);
    commit(&mut history, 1_000, [Body::LeaderStart(LeaderStart { term: 1, ..LeaderStart::default() })]);
    let earlier = (0..EXPIRIES_PER_COMMAND_MAX).map(|number| first_turn(&number.to_string(), 1_000));
    commit(&mut history, 1_000, earlier);
    commit(&mut history, 1_000, [first_turn("busy", 2_000), Body::Invoke(Box::new(request("busy", 2)))]);

    // A leader with a clock that is ahead makes all states due at once.
    for at in [100_000, 100_005] {
        commit(&mut history, at, [Body::FireTimers(FireTimers {})]);
    }
    assert_eq!(history.model.parts[0].objects.len(), 1);
}
