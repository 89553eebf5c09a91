//! Restarting a flow from any journal entry either succeeds or is refused.

use abide_model::command::{Body, Control, Invoke, Next, Verb};
use abide_model::effect::{Answer, Effect};
use abide_model::id::{InvocationId, Millis};
use abide_model::protocol::{Input, RawMessage};
use abide_model::table::{Completions, Invocations, JournalRow, Status};
use proptest::prelude::*;

use super::arbitrary::messages;
use crate::testing::*;

fn journal(world: &World, id: InvocationId, len: u32) -> Vec<RawMessage> {
    world.stored_journal(id)[..len as usize].iter().map(JournalRow::message).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, ..ProptestConfig::default() })]

    #[test]
    fn completed_flow_is_repeated_or_refused(
        steps in prop::collection::vec((prop::collection::vec(messages(), 0..4), prop_oneof![Just(0), 0..400u64]), 0..6),
        keep in 0..20u32,
        later in prop_oneof![Just(0), 0..1000u64],
    ) {
        let mut world = World::of(0, 2);
        let mut now = 1000;
        world.apply(invoked(keyed(1, flow_on("k"))));
        for (messages, wait) in steps {
            if world.status(id(1)) == "running" {
                world.append(id(1), messages);
            }
            now += wait;
            world.at(now).apply(fire());
            if matches!(world.status(id(1)), "paused" | "suspended") {
                world.apply(order(id(1), Verb::Resume));
            }
        }
        if world.status(id(1)) == "running" {
            world.fail(id(1), Next::Fail(true));
        }
        now += later;
        world.at(now);
        let Some(old) = world.rows.row::<Completions>(&id(1)) else { return Ok(()) };
        let before = journal(&world, id(1), old.journal_len);
        let control = Control { new_id: bytes(id(50)), keep, ..Control::new(id(1), Verb::Restart) };
        let effects = world.apply_request(5, Body::Control(control));
        prop_assert_eq!(journal(&world, id(1), old.journal_len), before.clone());
        let Some(new) = world.rows.row::<Invocations>(&id(50)) else {
            prop_assert!(matches!(refusal(&effects), Some(400 | 409)));
            prop_assert!(keep > 1);
            return Ok(());
        };
        let answer = effects.last().cloned();
        prop_assert_eq!(answer, Some(Effect::Answered { request: 5, answer: Answer::Created(id(50)) }));
        let kept = keep.max(1) as usize;
        let after = journal(&world, id(50), new.journal_len);
        prop_assert_eq!(after[0].decode::<Input>(), before[0].decode::<Input>());
        prop_assert_eq!(&after[1..kept], &before[1..kept]);
        prop_assert!(after[kept..].iter().all(|message| message.code.is_notification()));
        // The restart queues after the flow's messages to its own key.
        prop_assert!(matches!(new.status, Some(Status::Running(_) | Status::Queued(_))));
        // The invariant check finds any leftover rows.
        world.at(now + 300).apply(fire());
        world.apply(order(id(50), Verb::Kill));
        prop_assert!(world.timers().iter().all(|timer| timer.invocation != id(50)));
    }
}

#[test]
fn delayed_send_repeated_in_any_status_returns_the_first_time() {
    let send =
        |execute_at| invoked(Invoke { execute_at, retention_ms: 60_000, one_way: true, ..invoke(1, plain_flow()) });
    let execute_at = Some(Millis(2000));
    let repeated = Effect::Accepted { request: 5, invocation: id(1), known: true, execute_at };
    let mut world = World::new();
    let mut older = world.clone();
    world.apply(send(2000));
    assert_eq!(world.apply_request(5, send(2500))[0], repeated, "scheduled");
    world.at(2000).apply(fire());
    assert_eq!(world.apply_request(5, send(3000))[0], repeated, "running");
    world.append(id(1), vec![output("ok"), end()]);
    assert_eq!(world.apply_request(5, send(3000))[0], repeated, "completed");

    older.machine.set_version(LEVEL_8);
    older.apply(send(2000));
    assert_eq!(older.row(id(1)).execute_at, 0, "released builds do not store it");
    assert_eq!(older.apply_request(5, send(2500))[0], repeated);
}
