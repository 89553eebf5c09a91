//! Attempts of a flow that has freed its key.

use abide::prelude::*;
use abide_model::codec;
use abide_model::id::Millis;
use abide_model::level::FeatureLevel;
use abide_model::protocol::{Code, NotificationId, NotificationResult, RawMessage, Void};
use abide_model::table::JournalRow;
use abide_sdk::host::Execution as _;
use bytes::Bytes;

use crate::machine::{Ended, World, json};

#[object]
struct Door {
    is_open: bool,
}

#[handlers]
impl Door {
    async fn enter(&mut self, cx: &mut Flow) -> bool {
        let winner = cx.race(cx.signal::<()>("leave"), cx.until(self, |door| door.is_open)).await;
        matches!(winner, abide::Either::Right(_))
    }
}

#[test]
fn signal_that_arrives_before_the_replay_follows_the_condition() {
    let mut world = World::new::<Door>("enter", Bytes::new());
    world.level = FeatureLevel(codec::LEVEL_17.into());
    let mut attempt = world.start();
    assert!(matches!(world.drive(&mut attempt, u32::MAX), Ended::Waiting(_)));
    let release: Vec<RawMessage> = attempt.free_key().unwrap().messages;
    assert_eq!(release.iter().map(|message| message.code).collect::<Vec<_>>(), [Code::KEY_RELEASE]);
    world.journal.extend(release.into_iter().map(|message| JournalRow::new(message, Millis(0))));

    world.state.insert("is_open".to_owned(), json(true));
    let mut attempt = world.start();
    let leave = NotificationId::SignalName("leave".to_owned());
    let (index, signal) = world.notify(Code::SIGNAL, leave, NotificationResult::Void(Void {}));
    attempt.notify(index, signal);
    assert_eq!(world.drive(&mut attempt, u32::MAX), Ended::Done);
    assert_eq!(world.outcome, Some(Ok("true".to_owned())));
}

#[test]
fn wait_below_the_level_keeps_the_key_and_retries() {
    let mut world = World::new::<Door>("enter", Bytes::new());
    let Ended::Failed(failure, next) = world.run() else { panic!("the attempt has not failed") };
    assert!(failure.message.contains("feature level"), "{failure:?}");
    assert!(matches!(next, Some(abide_model::command::Next::RetryAfter(_))), "{next:?}");
}
