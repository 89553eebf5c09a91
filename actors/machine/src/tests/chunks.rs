//! A new leader and a kill spread a large backlog over several commands.

use std::collections::BTreeSet;

use abide_model::command::{Body, Command, Deliver, Invoke, OutboxAck, Turn, Verb};
use abide_model::effect::Effect;
use abide_model::id::{InvocationId, PartitionId, ScheduleId};
use abide_model::table::{Invocations, Outbox, ScheduleRow, Schedules};

use super::quotas::delivery;
use crate::testing::*;

const BACKLOG: u128 = 1_200;

/// Applies a command without checking the invariants, which reads all rows.
fn apply(world: &mut World, body: Body) -> Vec<Effect> {
    let command = Command::new(world.with_incarnation(body));
    let transition = world.machine.apply(&world.rows, command).unwrap();
    world.rows.write(transition.writes);
    transition.effects
}

/// Fires timers while `effects` ask for it. Returns the effects of each command.
fn continue_after(world: &mut World, effects: Vec<Effect>) -> Vec<Vec<Effect>> {
    let mut commands = vec![effects];
    while commands.last().unwrap().contains(&timer_set(world.machine.log_time().0)) {
        commands.push(apply(world, fire()));
    }
    commands
}

fn started(effects: &[Effect]) -> Vec<InvocationId> {
    let start = |effect: &Effect| if let Effect::Start { invocation } = effect { Some(*invocation) } else { None };
    effects.iter().filter_map(start).collect()
}

fn with_running_flows() -> World {
    let mut world = World::of(0, 2);
    apply(&mut world, delivery(1, (0..BACKLOG).map(|n| invoke(n, plain_flow()))));
    world
}

#[test]
fn new_leader_restarts_each_flow_once_in_chunks() {
    let mut world = with_running_flows();
    let first = apply(&mut world, lead(2));
    // These change before the scan reaches them.
    let resumed = id(BACKLOG - 1);
    let killed = id(BACKLOG - 2);
    let fresh = id(BACKLOG);
    apply(&mut world, order(resumed, Verb::Pause));
    apply(&mut world, order(resumed, Verb::Resume));
    apply(&mut world, order(killed, Verb::Kill));
    apply(&mut world, invoked(invoke(BACKLOG, plain_flow())));
    let commands = continue_after(&mut world, first);
    assert!(commands.iter().all(|effects| started(effects).len() < 300));
    assert_eq!(started(&commands.concat()), (0..BACKLOG - 2).map(id).collect::<Vec<_>>());
    assert_eq!([id(0), resumed, fresh].map(|id| world.row(id).attempt), [2, 2, 1]);
    world.ignores(fire());
}

#[test]
fn leader_after_an_unfinished_takeover_restarts_all_flows() {
    for level in [LEVEL_12, abide_model::codec::newest()] {
        let mut world = with_running_flows();
        apply(&mut world, lead(2));
        apply(&mut world, fire());
        world.machine.set_version(level);
        let first = apply(&mut world, lead(3));
        let commands = continue_after(&mut world, first);
        assert_eq!(started(&commands.concat()), (0..BACKLOG).map(id).collect::<Vec<_>>());
        assert_eq!(commands.len() == 1, level == LEVEL_12, "older builds apply the same entry in one step");
        world.ignores(fire());
    }
}

#[test]
fn new_leader_offers_each_mailbox_once_in_chunks() {
    let mut world = World::of(0, 2);
    let target = |n: u128| if n.is_multiple_of(2) { turn_on(&n.to_string()) } else { low(turn_on(&n.to_string())) };
    apply(&mut world, delivery(1, (0..2 * BACKLOG).map(|n| invoke(n, target(n % BACKLOG)))));
    let first = apply(&mut world, lead(2));
    let commands = continue_after(&mut world, first);
    assert!(commands.iter().all(|effects| effects.len() < 600));
    let offer = |effect| match effect {
        Effect::Enqueued { work, .. } | Effect::StillQueued { work, .. } => Some(work.id),
        _ => None,
    };
    let mut offered: Vec<_> = commands.concat().into_iter().filter_map(offer).collect();
    offered.sort();
    assert_eq!(offered, (0..BACKLOG).map(id).collect::<Vec<_>>());
}

#[test]
fn new_leader_offers_large_inputs_in_smaller_chunks() {
    let mut world = World::of(0, 2);
    let large = |n: u128| Invoke { input: vec![0; 3 << 20].into(), ..invoke(n, turn_on(&n.to_string())) };
    apply(&mut world, delivery(1, (0..4).map(large)));
    let first = apply(&mut world, lead(2));
    assert_eq!(enqueued(&first), [id(0), id(1), id(2)]);
    assert!(matches!(&apply(&mut world, fire())[..], [Effect::StillQueued { work, .. }] if work.id == id(3)));
}

#[test]
fn new_leader_reports_due_schedules_in_chunks() {
    let mut world = World::new();
    for n in 0..600 {
        let row = ScheduleRow { firing: true, ..ScheduleRow::default() };
        world.rows.put::<Schedules>(&ScheduleId::of(&n.to_string()), &row);
    }
    let first = apply(&mut world, lead(2));
    let due = |effects: &Vec<Effect>| effects.iter().filter(|it| matches!(it, Effect::ScheduleDue { .. })).count();
    assert_eq!(continue_after(&mut world, first).iter().map(due).collect::<Vec<_>>(), [256, 256, 88]);
}

#[test]
fn new_leader_reads_only_the_start_of_a_long_outbox() {
    let mut world = World::of(0, 2);
    for turn in 0..3 {
        let sends = (0..400).map(|n| Invoke { id: bytes(far(turn * 400 + n)), ..invoke(0, plain_turn()) }).collect();
        apply(&mut world, Body::Turn(Turn { sends, ..direct(turn, version(0, 0), vec![]) }));
    }
    let effects = apply(&mut world, lead(2));
    assert!(effects.len() < 300, "{} effects", effects.len());
    assert_eq!(effects.last(), Some(&Effect::ShipStored { to: PartitionId(1), first: 257, last: 1_200 }));
}

#[test]
fn kill_ends_a_large_call_tree_in_chunks() {
    const WIDTH: u32 = 80;
    let mut world = World::new();
    let mut callees = (1..).map(|n| invoke(n, plain_flow()));
    apply(&mut world, invoked(invoke(0, plain_flow())));
    for caller in 0..=WIDTH {
        let calls = (0..WIDTH).map(|n| call(callees.next().unwrap(), 2 * n + 1)).collect();
        apply(&mut world, appended(id(caller.into()), 1, 1, 1, calls));
    }
    let all: BTreeSet<_> = world.rows.all::<Invocations>().into_iter().map(|(id, _)| id).collect();
    assert_eq!(all.len(), 1 + 80 + 80 * 80);

    let mut older = world.clone();
    older.machine.set_version(LEVEL_12);
    apply(&mut older, order(id(0), Verb::Kill));
    assert!(older.rows.all::<Invocations>().is_empty(), "older builds apply the same entry in one step");

    let mut ended = BTreeSet::new();
    let mut next = Some(order(id(0), Verb::Kill));
    while let Some(body) = next {
        let before = ended.len();
        for effect in apply(&mut world, body) {
            match effect {
                Effect::Completed { invocation, .. } => assert!(ended.insert(invocation)),
                Effect::Acknowledge { up_to, .. } => {
                    apply(&mut world, Body::OutboxAck(OutboxAck { by: 0, up_to, cut: 0 }));
                }
                _ => {}
            }
        }
        assert!(ended.len() - before <= 4_096, "one command ended {} invocations", ended.len() - before);
        let outbox = world.rows.all::<Outbox>();
        next = outbox.first().map(|((to, first), _)| {
            assert_eq!(*to, PartitionId(0));
            let messages = outbox.iter().take(256).map(|(_, message)| message.clone()).collect();
            Body::Deliver(Deliver { from: 0, first: *first, messages, cut: 0 })
        });
    }
    assert_eq!(ended, all);
    world.ignores(fire());
}
