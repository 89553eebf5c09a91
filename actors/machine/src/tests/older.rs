//! This build applies log entries of older versions exactly as older builds do.

use abide_model::codec;
use abide_model::command::{Body, Invoke, OutboxBody, ScheduleAction};
use proptest::prelude::*;

use super::arbitrary::{aim, commands};
use crate::testing::World;

/// Returns the command as a build without awakeable tokens reads it.
fn without_tokens(mut body: Body) -> Body {
    let forget = |invoke: &mut Invoke| invoke.awakeable_token.clear();
    match &mut body {
        Body::Invoke(invoke) => forget(invoke),
        Body::Turn(turn) => turn.accept.as_deref_mut().into_iter().chain(&mut turn.sends).for_each(forget),
        Body::Append(append) => append.messages.iter_mut().filter_map(|it| it.callee.as_deref_mut()).for_each(forget),
        Body::AttemptFailed(failed) => failed.accept.as_deref_mut().into_iter().for_each(forget),
        Body::Signal(signal) => signal.awakeable_token = None,
        Body::Deliver(deliver) => {
            for message in &mut deliver.messages {
                match &mut message.body {
                    Some(OutboxBody::Invoke(invoke)) => forget(invoke),
                    Some(OutboxBody::Signal(signal)) => signal.awakeable_token = None,
                    _ => {}
                }
            }
        }
        Body::Letter(order) => order.awakeable_token.clear(),
        Body::Schedule(order) => match &mut order.action {
            Some(ScheduleAction::Trigger(run)) => forget(run),
            Some(ScheduleAction::Fire(fire)) => fire.runs.iter_mut().for_each(forget),
            _ => {}
        },
        Body::LeaderStart(_)
        | Body::Control(_)
        | Body::FireTimers(_)
        | Body::OutboxAck(_)
        | Body::Meta(_)
        | Body::Erasure(_)
        | Body::Import(_)
        | Body::Feed(_)
        | Body::Ingest(_)
        | Body::Handover(_)
        | Body::Relay(_)
        | Body::Yield(_)
        | Body::Activate(_)
        | Body::NameBuild(_)
        | Body::TimerRun(_)
        | Body::Occupy(_)
        | Body::Index(_) => {}
    }
    body
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 250, ..ProptestConfig::default() })]

    #[test]
    fn level_1_ignores_tokens(commands in commands(40)) {
        let mut newer = World::of(0, 2);
        newer.machine.set_version(codec::VERSION);
        let mut older = newer.clone();
        let mut now = 1000;
        for (wait, body) in commands {
            now += wait;
            let body = aim(&newer, body);
            let effects = newer.at(now).apply_request(1, body.clone());
            prop_assert_eq!(older.at(now).apply_request(1, without_tokens(body)), effects);
            prop_assert_eq!(&older.rows, &newer.rows);
        }
    }
}
