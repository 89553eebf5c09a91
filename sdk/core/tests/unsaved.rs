//! `cx.save()` in code that borrows the object.

use std::cell::Cell;

use abide::prelude::*;
use abide_model::command::Next;
use abide_model::protocol::{Code, NotificationId, NotificationResult, Void};

use crate::machine::{Ended, World, json};

thread_local! {
    static EFFECTS: Cell<u32> = const { Cell::new(0) };
}

async fn notify_owner(cx: &Flow) -> Result<(), Terminal> {
    let notify = || async {
        EFFECTS.set(EFFECTS.get() + 1);
        Ok(())
    };
    cx.run("notify", notify).await
}

async fn save_and_notify(cx: &Flow) -> Result<(), Terminal> {
    cx.save().await?;
    notify_owner(cx).await
}

#[object]
struct Card {
    freezes: u32,
}

impl Card {
    async fn freeze(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.freezes += 1;
        save_and_notify(cx).await
    }

    async fn freeze_carelessly(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.freezes += 1;
        let _ = cx.save().await;
        notify_owner(cx).await
    }

    async fn freeze_after_helper(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.rest(cx).await?;
        self.freeze(cx).await
    }

    async fn freeze_last(&mut self, cx: &Flow) -> Result<(), Terminal> {
        notify_owner(cx).await?;
        self.freezes += 1;
        cx.save().await
    }

    async fn freeze_twice(&mut self, cx: &Flow) -> Result<(), Terminal> {
        for _ in 0..2 {
            self.freezes += 1;
            cx.save().await?;
            cx.signal::<()>("approved").await?;
        }
        Ok(())
    }

    fn count(&mut self) {
        self.freezes += 1;
    }

    #[abide::helper]
    async fn rest(&mut self, cx: &Flow) -> Result<(), Terminal> {
        cx.sleep(Duration::from_secs(1)).await
    }

    #[abide::helper]
    async fn freeze_in_helper(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.freezes += 1;
        save_and_notify(cx).await
    }

    #[abide::helper]
    #[abide::unchecked]
    async fn delegate(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.freeze(cx).await
    }

    #[abide::helper]
    async fn confirm(&self, cx: &Flow) -> Result<(), Terminal> {
        save_and_notify(cx).await
    }
}

#[handlers]
impl Card {
    #[abide::unchecked]
    async fn review(&mut self, cx: &mut Flow, place: String) -> Result<(), Terminal> {
        match place.as_str() {
            "method" => self.freeze(cx).await,
            "ignored result" => self.freeze_carelessly(cx).await,
            "after a helper" => self.freeze_after_helper(cx).await,
            "below a helper" => self.delegate(cx).await,
            "timeout" => cx.timeout(Duration::from_secs(9), self.freeze(cx)).await?,
            "block" => {
                async {
                    self.count();
                    save_and_notify(cx).await
                }
                .await
            }
            "twice" => self.freeze_twice(cx).await,
            "last" => self.freeze_last(cx).await,
            "helper" => self.freeze_in_helper(cx).await,
            "shared helper" => {
                self.count();
                self.confirm(cx).await
            }
            _ => {
                self.count();
                save_and_notify(cx).await
            }
        }
    }

    async fn repaired(&mut self, cx: &mut Flow, _place: String) -> Result<(), Terminal> {
        self.freeze_in_helper(cx).await
    }
}

#[track_caller]
fn assert_pauses(world: &mut World) {
    let Ended::Failed(failure, next) = world.run() else { panic!("the flow has continued") };
    assert!(failure.message.contains("saves nothing") && failure.message.contains("#[abide::helper]"), "{failure:?}");
    assert_eq!(next, Some(Next::Pause(true)));
}

#[test]
fn wait_after_a_save_in_a_borrow_pauses_every_attempt_before_its_effect() {
    EFFECTS.set(0);
    for place in ["method", "ignored result", "after a helper", "below a helper", "timeout", "block", "twice"] {
        let mut world = World::new::<Card>("review", json(place));
        assert_pauses(&mut world);
        assert_pauses(&mut world);
        assert_eq!(EFFECTS.get(), 0, "{place}");
    }
}

#[test]
fn paused_flow_finishes_once_its_method_is_a_helper() {
    EFFECTS.set(0);
    let mut world = World::new::<Card>("review", json("method"));
    assert_pauses(&mut world);
    world.deploy::<Card>("repaired");
    assert_eq!(world.run(), Ended::Done);
    assert_eq!((world.field("freezes"), EFFECTS.get()), (Some("1"), 1));
}

#[test]
fn save_that_loses_nothing_succeeds() {
    for place in ["last", "helper", "shared helper", "function"] {
        for suspend in [false, true] {
            let mut world = World::new::<Card>("review", json(place));
            world.suspend = suspend;
            assert_eq!((world.run(), world.field("freezes")), (Ended::Done, Some("1")), "{place}");
            assert!(world.outcome.unwrap().is_ok(), "{place}");
        }
    }
}

#[test]
fn flow_that_passed_such_a_save_in_an_earlier_release_finishes() {
    let mut world = World::new::<Card>("review", json("twice"));
    assert_pauses(&mut world);
    world.journal.retain(|row| row.message().code != Code::GATE);
    for _ in 0..2 {
        assert!(matches!(world.run(), Ended::Waiting(_)));
        let approved = NotificationId::SignalName("approved".to_owned());
        world.notify(Code::SIGNAL, approved, NotificationResult::Void(Void {}));
    }
    assert_eq!((world.run(), world.field("freezes")), (Ended::Done, Some("2")));
}
