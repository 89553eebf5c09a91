//! Flows that undo their work after an error or a cancellation.

use std::cell::RefCell;
use std::panic::catch_unwind;

use abide::prelude::*;
use abide::testing::{World, cancel_at_every_await};

use crate::SECOND;

#[object]
struct Stock {
    reserved: u8,
    stage: u8,
}

impl Stock {
    #[abide::helper]
    async fn deliver(&mut self, cx: &Flow) -> Result<(), Terminal> {
        cx.run("pack", || async { Ok(()) }).await?;
        self.stage = 1;
        cx.sleep(SECOND).await?;
        self.stage = 2;
        cx.object::<Self>("other").reserved().await?;
        self.stage = 3;
        cx.run("drive", || async {
            tokio::time::sleep(SECOND).await;
            Ok(())
        })
        .await?;
        self.stage = 4;
        Ok(())
    }
}

#[handlers]
impl Stock {
    fn reserved(&self, _cx: &Read) -> u8 {
        self.reserved
    }

    async fn ship(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.deliver(cx).await
    }

    async fn sell(&mut self, cx: &mut Flow, (pays, undoes): (bool, bool)) -> Result<(), Terminal> {
        self.reserved += 1;
        let paid =
            cx.run("pay", || async { if pays { Ok(()) } else { Err(StepError::terminal(402, "declined")) } }).await;
        if paid.is_err() && undoes {
            self.reserved -= 1;
        }
        paid
    }

    async fn watch(&self, cx: &mut Flow) -> Result<(u8, u8), Terminal> {
        cx.object::<Self>(cx.key()).sell((true, true)).await?;
        Ok((self.reserved, cx.object::<Self>(cx.key()).reserved().await?))
    }
}

#[abide::test(bind(Stock), crash_at_every_commit, cancel_at_every_await)]
async fn undo_survives_the_error(world: World) {
    world.client().object::<Stock>("a").sell((false, true)).await.unwrap_err();
    assert_eq!(world.state::<Stock>("a").reserved, 0);
}

#[test]
fn cancel_at_every_await_reaches_each_await() {
    let stages = RefCell::new(Vec::new());
    cancel_at_every_await(
        || World::builder().bind::<Stock>(),
        async |world| {
            let shipped = world.client().object::<Stock>("a").ship().await.or_terminal();
            let stage = world.state::<Stock>("a").stage;
            assert_eq!(shipped.is_err_and(|error| error.is_cancelled()), stage < 4);
            stages.borrow_mut().push(stage);
        },
    );
    // The callee may commit before or after its cancellation.
    let stages = stages.into_inner();
    assert!(matches!(stages[..], [4, 0, 1, 2 | 3, 3, 4, 3]), "{stages:?}");
}

#[test]
fn cancel_at_every_await_finds_a_missing_undo() {
    let test = async |world: World| {
        let sold = world.client().object::<Stock>("a").sell((true, false)).await;
        assert_eq!(world.state::<Stock>("a").reserved, u8::from(sold.is_ok()));
    };
    let panic = catch_unwind(|| cancel_at_every_await(|| World::builder().bind::<Stock>(), test)).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().contains("with a cancellation at await 1 of 1"));
}

#[object]
struct Seat {
    is_taken: bool,
}

#[handlers]
impl Seat {
    /// The sleep lets an early cancellation stop the flow before it takes the seat.
    async fn take(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(SECOND).await?;
        self.is_taken = true;
        Ok(())
    }

    fn free(&mut self, _cx: &mut Turn) {
        self.is_taken = false;
    }

    async fn book_pair(&self, cx: &mut Flow) -> Result<(), Terminal> {
        let [left, right] = ["left", "right"].map(|key| cx.object::<Self>(key));
        left.take().await?;
        let taken = right.take().await.or_terminal();
        if taken.is_err() {
            left.free().send();
        }
        taken
    }
}

#[abide::test(bind(Seat), cancel_at_every_await)]
async fn call_that_returns_a_cancellation_has_had_no_effect(world: World) {
    let booked = world.client().object::<Seat>("desk").book_pair().await;
    world.advance(60 * SECOND).await;
    let taken = ["left", "right"].map(|key| world.state::<Seat>(key).is_taken);
    assert_eq!(taken, [booked.is_ok(); 2]);
}

#[abide::test(bind(Stock), crash_at_every_commit)]
async fn shared_flow_gets_fresh_state_from_a_read_handler(world: World) {
    assert_eq!(world.client().object::<Stock>("a").watch().await.unwrap(), (0, 1));
}
