//! Deletions, erasures, indexes and feeds among arbitrary commands.

use abide_model::command::{Body, Command, Target};
use abide_model::erasure::{Erasure, ErasureCommand, ErasureId, KeySelection, Removal};
use abide_model::feed::FeedCommand;
use abide_model::id::PartitionId;
use abide_model::index::{IndexCommand, IndexDefinition, IndexField, IndexOrigin, ValueKind};
use abide_model::protocol::Code;
use abide_model::table::{
    ActiveErasures, AppliedRow, AwaitingErasure, Completions, Invocations, Letters, Objects, Promises,
};
use bytes::Bytes;
use proptest::prelude::*;

use super::arbitrary::{aim, commands};
use crate::Machine;
use crate::testing::{World, fire, message};

const COMMANDS_MAX: usize = 60;

/// Returns selections that cover all keys of the commands. They are prefixes, because the ids of arbitrary invocations
/// do not derive from their keys.
fn selections() -> [KeySelection; 3] {
    [KeySelection::prefix("S", "k"), KeySelection::prefix("S", "q"), KeySelection::prefix("W", "w")]
}

fn erase(number: usize, keys: KeySelection) -> Body {
    let start = Some(Erasure { id: ErasureId(number as u128).to_bytes(), keys, started_by: Bytes::new() });
    Body::Erasure(Box::new(ErasureCommand { start, ..ErasureCommand::default() }))
}

/// Adds an index, whose rows [`World::apply`] then compares with the objects.
fn index(service: &str) -> Body {
    let fields = ["a", "b"].map(|name| IndexField { default: "0".into(), ..IndexField::new(name, ValueKind::Any) });
    let definition = IndexDefinition {
        service: service.into(),
        name: "x".into(),
        fields: fields.into(),
        is_counted: true,
        is_unique: false,
    };
    Body::Index(Box::new(IndexCommand::adding(definition, IndexOrigin::Code)))
}

/// Makes a turn or the end of a flow delete its object.
fn make_deleting(body: &mut Body) {
    let removal = Removal { deletes_object: true, ..Removal::default() };
    match body {
        Body::Turn(turn) => turn.removal = Some(Box::new(removal)),
        Body::Append(append) => {
            for end in append.messages.iter_mut().filter(|it| it.code() == Code::END) {
                *end = message(Code::END, &removal);
            }
        }
        _ => {}
    }
}

/// Applies a command, and checks that a replica without the machine's memory agrees.
fn apply(world: &mut World, body: Body) {
    let body = world.with_incarnation(body);
    let applied = AppliedRow {
        log_time: world.machine.log_time().0,
        leader_term: world.machine.leader_term(),
        last_incarnation: world.machine.last_incarnation(),
        listed: world.machine.listed(),
        forgotten_version: world.machine.forgotten_version(),
        ..AppliedRow::default()
    };
    let command = Command::new(body.clone());
    let restarted = Machine::new(PartitionId(0), 2, &applied).apply(&world.rows, command.clone()).unwrap();
    let running = world.machine.clone().apply(&world.rows, command).unwrap();
    assert_eq!(restarted.writes, running.writes);
    world.apply(body);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 80, ..ProptestConfig::default() })]

    #[test]
    fn erasures_keep_the_tables_consistent_and_leave_nothing(
        commands in commands(COMMANDS_MAX),
        choices in prop::collection::vec(0..24_usize, COMMANDS_MAX),
    ) {
        let mut world = World::of(0, 2);
        let mut now = 1_000;
        for (number, ((wait, body), choice)) in commands.into_iter().zip(choices).enumerate() {
            now += wait;
            world.at(now);
            if let Some(keys) = selections().into_iter().nth(choice) {
                apply(&mut world, erase(number, keys));
            }
            match choice {
                3..6 => apply(&mut world, index("S")),
                6..9 => apply(&mut world, index("W")),
                9..12 => apply(&mut world, Body::Feed(FeedCommand { service: "S".into(), drops: false, ..FeedCommand::default() })),
                12..15 => apply(&mut world, Body::Feed(FeedCommand { service: "W".into(), drops: choice == 14, ..FeedCommand::default() })),
                _ => {}
            }
            let mut body = aim(&world, body);
            if choice >= 18 {
                make_deleting(&mut body);
            }
            apply(&mut world, body);
        }
        for (number, keys) in (COMMANDS_MAX..).zip(selections()) {
            apply(&mut world, erase(number, keys));
        }
        for _ in 0..12 {
            apply(&mut world, fire());
        }
        let is_erased = |target: &Option<Target>| selections().iter().any(|keys| keys.contains_target(target.as_ref()));
        prop_assert!(world.rows.all::<ActiveErasures>().is_empty() && world.rows.all::<AwaitingErasure>().is_empty());
        prop_assert!(world.rows.all::<Objects>().is_empty() && world.rows.all::<Promises>().is_empty());
        prop_assert!(!world.rows.all::<Invocations>().iter().any(|(_, row)| is_erased(&row.target)));
        prop_assert!(!world.rows.all::<Completions>().iter().any(|(_, row)| is_erased(&row.target)));
        prop_assert!(!world.rows.all::<Letters>().iter().any(|(_, row)| is_erased(&row.target)));
    }
}
