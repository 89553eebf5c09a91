//! No log content stops a partition or makes its replicas diverge.

use abide_model::codec;
use abide_model::command::{Body, Command};
use abide_model::effect::Effect;
use abide_model::id::PartitionId;
use abide_model::table::AppliedRow;
use proptest::prelude::*;

use super::arbitrary::{aim, commands};
use crate::Machine;
use crate::testing::World;

/// Counts the answers to a request.
fn answers(effects: &[Effect], number: u64) -> usize {
    let to = |effect: &&Effect| match effect {
        Effect::Accepted { request, .. } | Effect::Answered { request, .. } => *request == number,
        _ => false,
    };
    effects.iter().filter(to).count()
}

/// Returns whether the command expects an answer.
fn is_request(body: &Body) -> bool {
    match body {
        Body::Invoke(_)
        | Body::Signal(_)
        | Body::Control(_)
        | Body::Letter(_)
        | Body::Schedule(_)
        | Body::Meta(_)
        | Body::Erasure(_)
        | Body::Import(_)
        | Body::Feed(_)
        | Body::Ingest(_)
        | Body::Relay(_)
        | Body::Occupy(_)
        | Body::Index(_) => true,
        Body::Turn(turn) => turn.accept.is_some(),
        Body::AttemptFailed(failed) => failed.accept.is_some(),
        Body::LeaderStart(_)
        | Body::Append(_)
        | Body::FireTimers(_)
        | Body::Deliver(_)
        | Body::OutboxAck(_)
        | Body::Handover(_)
        | Body::Yield(_)
        | Body::TimerRun(_)
        | Body::NameBuild(_)
        | Body::Activate(_) => false,
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, ..ProptestConfig::default() })]

    /// No command panics or fails, the tables stay consistent, and every request gets exactly one answer.
    ///
    /// A replica that restarts before each command and decodes it produces the same writes and effects (invariant I9).
    #[test]
    fn every_command_is_taken_and_replicas_agree(commands in commands(40)) {
        let mut world = World::of(0, 2);
        let mut now = 1000;
        for (n, (wait, body)) in (1..).zip(commands) {
            now += wait;
            world.at(now);
            let body = aim(&world, body);
            let request = if is_request(&body) { n } else { 0 };
            let command = Command { request, body: Some(body.clone()) };
            let applied = AppliedRow {
                log_time: now,
                leader_term: world.machine.leader_term(),
                last_incarnation: world.machine.last_incarnation(),
                listed: world.machine.listed(),
                forgotten_version: world.machine.forgotten_version(),
                ..AppliedRow::default()
            };
            let mut replica = Machine::new(PartitionId(0), 2, &applied);
            let read = codec::decode("a command", &codec::encode(&command)).unwrap();
            let before = world.rows.clone();
            let twin = replica.apply(&before, read).unwrap();
            let transition = world.machine.clone().apply(&before, command).unwrap();
            prop_assert_eq!(&twin.writes, &transition.writes);
            prop_assert_eq!(&twin.effects, &transition.effects);
            if request > 0 {
                prop_assert_eq!(answers(&transition.effects, request), 1);
            }
            world.apply_request(request, body);
        }
    }
}
