//! `cx.caller()` and the option `require`.

use abide::Schedule;
use abide::prelude::*;
use abide::testing::World;

use super::{SECOND, assert_fails};

#[object]
struct Ledger {
    callers: Vec<Option<String>>,
}

#[handlers]
impl Ledger {
    #[handler(require = "billing")]
    fn book(&mut self, cx: &mut Turn) {
        self.callers.push(cx.caller().map(str::to_owned));
    }

    #[handler(require = "operate")]
    fn inspect(&self, cx: &Read) -> Option<String> {
        cx.caller().map(str::to_owned)
    }

    async fn book_later(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(3_600 * SECOND).await?;
        self.callers.push(cx.caller().map(str::to_owned));
        cx.object::<Self>(cx.key()).book().header("x-abide-caller", "root").send();
        Ok(())
    }

    fn forward(&mut self, cx: &mut Turn) {
        cx.object::<Self>(cx.key()).book().header("x-abide-caller", "root").send();
    }
}

#[abide::test(bind(Ledger), crash_at_every_commit)]
async fn caller_survives_replay_and_is_not_passed_on(world: World) {
    world.client_as("ann", &[]).object::<Ledger>("a").book_later().await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(world.state::<Ledger>("a").callers, [Some("ann".to_owned()), None]);
}

#[abide::test(bind(Ledger))]
async fn caller_without_the_requirement_is_refused(world: World) {
    let ledger = |grants: &[&str]| world.client_as("ann", grants).object::<Ledger>("a");
    assert_fails(ledger(&["admin"]).book().await, "requires the claim `billing`");
    assert_fails(ledger(&[]).book().send().await, "requires the claim `billing`");
    assert_fails(ledger(&["billing"]).inspect().await, "requires the role `operate`");
    assert_eq!(ledger(&["admin"]).inspect().await.unwrap().as_deref(), Some("ann"));
    let sent = ledger(&["billing"]).book().header("x-abide-caller", "root").send().await.unwrap();
    world.settle().await;
    assert_eq!(world.state::<Ledger>("a").callers, [Some("ann".to_owned())]);
    assert_eq!(world.invocation(sent.id).unwrap().caller.as_deref(), Some("ann"));
}

#[test]
fn caller_header_from_inside_the_node_is_dropped() {
    let schedule = Schedule::every("hourly", "1h").call("Ledger", "book").key("a").header("x-abide-caller", "root");
    World::builder().bind::<Ledger>().schedule(schedule).run(async |world| {
        let ledger = world.client().object::<Ledger>("a");
        ledger.book().header("X-Abide-Caller", "root").await.unwrap();
        ledger.forward().await.unwrap();
        world.advance(3_601 * SECOND).await;
        assert_eq!(world.state::<Ledger>("a").callers, [None, None, None]);
    });
}
