//! Attempts of a flow that has freed its key.

use abide::prelude::*;
use abide_model::codec;
use abide_model::id::Millis;
use abide_model::level::FeatureLevel;
use abide_model::protocol::{Code, NotificationId, NotificationResult, RawMessage, Void};
use abide_model::table::JournalRow;
use abide_sdk::host::{CallerCheck, Execution as _};
use abide_sdk::service::Registry;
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

#[object(authorize = Self::allows)]
struct Tower {
    is_sealed: bool,
    floor: u32,
}

#[handlers]
impl Tower {
    fn allows(&self, request: &AccessRequest) -> bool {
        !self.is_sealed || request.has_claim("keeper")
    }

    /// Returns the error code and the floor after each wait.
    async fn climb(&mut self, cx: &mut Flow) -> Vec<(Option<u16>, u32)> {
        let mut seen = Vec::new();
        for wanted in 1..=3 {
            let waited = cx.until(self, move |tower| tower.floor >= wanted).await;
            seen.push((waited.err().map(|error| error.code), self.floor));
        }
        seen
    }
}

#[test]
fn refusal_replays_at_its_own_wait_without_the_function() {
    let mut world = World::new::<Tower>("climb", Bytes::new());
    world.level = FeatureLevel(codec::LEVEL_17.into());
    let registry = Registry::builder().bind::<Tower>().build();
    for (floor, is_sealed) in [(0, false), (1, false), (2, true)] {
        world.state.insert("floor".to_owned(), json(floor));
        world.state.insert("is_sealed".to_owned(), json(is_sealed));
        let (code, handler) = registry.handler("Tower", "climb").unwrap();
        let mut attempt = world.start();
        attempt.set_caller_check(CallerCheck {
            code,
            handler: Some(handler),
            handler_name: "climb".to_owned(),
            key: "k".to_owned(),
            headers: Vec::new(),
        });
        assert!(matches!(world.drive(&mut attempt, u32::MAX), Ended::Waiting(_)));
        world.apply(attempt.free_key().unwrap().messages);
    }

    world.state.insert("floor".to_owned(), json(3));
    assert_eq!(world.run(), Ended::Done);
    assert_eq!(world.outcome, Some(Ok("[[null,1],[403,2],[null,3]]".to_owned())));
}

#[test]
fn wait_below_the_level_keeps_the_key_and_retries() {
    let mut world = World::new::<Door>("enter", Bytes::new());
    let Ended::Failed(failure, next) = world.run() else { panic!("the attempt has not failed") };
    assert!(failure.message.contains("feature level"), "{failure:?}");
    assert!(matches!(next, Some(abide_model::command::Next::RetryAfter(_))), "{next:?}");
}
