//! A restart from a journal entry works, or is refused with the cause before it changes anything.

use abide::Map;
use abide::prelude::*;
use abide::testing::World;

use super::{failure_of, restart, restart_at};
use crate::{SECOND, assert_fails};

#[object]
struct Till {
    cash: i64,
    is_locked: bool,
    today: Map<String, i64>,
    yesterday: Map<String, i64>,
    is_repaired: bool,
}

impl Till {
    /// Fails until the till is repaired.
    async fn report(&self, cx: &Flow) -> Result<(), Terminal> {
        let is_repaired = self.is_repaired;
        cx.run("report", || async move { if is_repaired { Ok(()) } else { Err(StepError::terminal(400, "a bug")) } })
            .await
    }
}

#[handlers]
impl Till {
    fn sell(&mut self, _cx: &mut Turn, (receipt, amount): (String, i64)) {
        self.cash += amount;
        self.today.insert(receipt, amount);
    }

    fn repair(&mut self, _cx: &mut Turn) {
        self.is_repaired = true;
    }

    fn set_locked(&mut self, _cx: &mut Turn, is_locked: bool) {
        self.is_locked = is_locked;
    }

    async fn rest(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.sleep(10 * SECOND).await
    }

    #[handler(journal_retention = "1d")]
    async fn close_day(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.cash -= 10;
        self.yesterday = std::mem::take(&mut self.today);
        cx.run("print", || async { Ok(()) }).await?;
        self.report(cx).await?;
        self.cash -= 1;
        self.today.insert("fee".into(), -1);
        Ok(())
    }

    /// Holds the receipts in a variable while it waits.
    #[handler(journal_retention = "1d")]
    async fn archive(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let receipts = std::mem::take(&mut self.today);
        cx.run("print", || async { Ok(()) }).await?;
        self.report(cx).await?;
        self.yesterday = receipts;
        Ok(())
    }

    #[handler(journal_retention = "1d")]
    async fn lock(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.is_locked = true;
        cx.run("print", || async { Ok(()) }).await?;
        self.report(cx).await
    }

    /// Returns the number that its step has used, and the number in its variable.
    #[handler(journal_retention = "1d")]
    async fn draw(&mut self, cx: &mut Flow) -> Result<(u64, u64), Terminal> {
        let number = cx.random();
        let printed = cx.run("print", || async move { Ok(number) }).await?;
        self.report(cx).await?;
        Ok((printed, number))
    }

    /// Hands out the id of an awakeable in a step or in a message.
    #[handler(journal_retention = "1d")]
    async fn await_bank(&mut self, cx: &mut Flow, in_step: bool) -> Result<(), Terminal> {
        cx.run("prepare", || async { Ok(()) }).await?;
        cx.run("check", || async { Ok(()) }).await?;
        let (id, confirmed) = cx.awakeable::<()>();
        if in_step {
            cx.run("notify", || async { Ok(()) }).await?;
        } else {
            cx.object::<Self>("bank").sell((id.to_string(), 0)).send();
        }
        self.report(cx).await?;
        confirmed.await
    }

    #[handler(journal_retention = "1d")]
    async fn give_up_on_bank(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let (_id, confirmed) = cx.awakeable::<()>();
        cx.run("notify", || async { Ok(()) }).await?;
        let _ = cx.timeout(SECOND, confirmed).await;
        self.report(cx).await
    }
}

/// Returns the cash, and the numbers of today's and yesterday's receipts.
fn books(world: &World) -> (i64, u64, u64) {
    let till = world.state::<Till>("t");
    (till.cash, till.today.len(), till.yesterday.len())
}

/// Waits until the flow `id` has failed at its report, and repairs the till.
async fn fail_and_repair(world: &World, id: InvocationId) {
    world.advance(2 * SECOND).await;
    assert!(failure_of(world, id).unwrap().contains("a bug"));
    world.client().object::<Till>("t").repair().await.unwrap();
}

async fn failed_closing(world: &World) -> InvocationId {
    let till = world.client().object::<Till>("t");
    till.sell(("r1".into(), 100)).await.unwrap();
    let id = till.close_day().send().await.unwrap().id;
    fail_and_repair(world, id).await;
    id
}

#[abide::test(bind(Till))]
async fn restart_after_changes_of_other_fields_continues(world: World) {
    let id = failed_closing(&world).await;
    let new = restart_at(&world, id, "report").await.unwrap();
    world.crash().await;
    world.advance(60 * SECOND).await;
    assert_eq!(failure_of(&world, new), None);
    assert_eq!(books(&world), (89, 1, 1));
}

#[abide::test(bind(Till))]
async fn restart_after_a_change_of_a_stored_default_continues(world: World) {
    let till = world.client().object::<Till>("t");
    let id = till.lock().send().await.unwrap().id;
    fail_and_repair(&world, id).await;
    till.sell(("r1".into(), 100)).await.unwrap();
    let journal = world.invocation(id).unwrap().journal;
    let locked = journal.iter().find(|entry| entry.name.as_deref() == Some("print")).unwrap().index - 1;
    // The entry before the write of `is_locked` has its old value.
    for from in (0..=locked).filter(|from| *from != locked - 1) {
        let new = restart(&world, id, from).await.unwrap();
        world.advance(2 * SECOND).await;
        assert_eq!(failure_of(&world, new), None, "from {from}");
    }
    assert_eq!(books(&world), (100, 1, 0));
}

#[abide::test(bind(Till))]
async fn restart_after_a_change_of_a_kept_field_is_refused(world: World) {
    let id = failed_closing(&world).await;
    world.client().object::<Till>("t").sell(("r2".into(), 1_000)).await.unwrap();
    assert_fails(restart_at(&world, id, "report").await, "field `cash` has changed");
    assert_eq!(books(&world), (1_090, 1, 1));

    let new = restart(&world, id, 0).await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(failure_of(&world, new), None);
    assert_eq!(books(&world), (1_079, 1, 1));
}

#[abide::test(bind(Till))]
async fn queued_restart_after_a_change_of_a_kept_field_fails_and_frees_the_key(world: World) {
    let id = failed_closing(&world).await;
    let till = world.client().object::<Till>("t");
    till.rest().send().await.unwrap();
    till.sell(("r2".into(), 1_000)).send().await.unwrap();
    let new = restart_at(&world, id, "report").await.unwrap();
    till.sell(("r3".into(), 5)).await.unwrap();
    assert_eq!(books(&world), (1_095, 2, 1));
    assert!(failure_of(&world, new).unwrap().contains("field `cash` has changed"));
}

#[abide::test(bind(Till))]
async fn restart_that_would_store_a_deleted_map_is_refused(world: World) {
    let till = world.client().object::<Till>("t");
    till.sell(("r1".into(), 100)).await.unwrap();
    let id = till.archive().send().await.unwrap().id;
    fail_and_repair(&world, id).await;
    till.sell(("r2".into(), 100)).await.unwrap();
    till.archive().await.unwrap();
    assert_fails(restart_at(&world, id, "report").await, "took the collection out of field `today`");
    assert_eq!(books(&world), (200, 0, 1));
}

#[abide::test(bind(Till))]
async fn restart_whose_kept_assignment_now_changes_a_field_fails_and_frees_the_key(world: World) {
    let till = world.client().object::<Till>("t");
    till.set_locked(true).await.unwrap();
    let id = till.lock().send().await.unwrap().id;
    fail_and_repair(&world, id).await;
    till.set_locked(false).await.unwrap();
    let new = restart_at(&world, id, "report").await.unwrap();
    world.advance(SECOND).await;
    let failure = failure_of(&world, new).unwrap();
    assert!(failure.contains("changed nothing") && failure.contains("is_locked"), "{failure}");
    assert!(!world.state::<Till>("t").is_locked);
}

#[abide::test(bind(Till))]
async fn restart_after_an_awakeable_was_handed_out_fails_instead_of_waiting(world: World) {
    let till = world.client().object::<Till>("t");
    let in_step = till.await_bank(true).send().await.unwrap().id;
    let in_message = till.await_bank(false).send().await.unwrap().id;
    fail_and_repair(&world, in_message).await;
    for (id, cause) in [(in_step, "awakeable"), (in_message, "send to Till/bank/sell")] {
        let new = restart_at(&world, id, "report").await.unwrap();
        world.advance(SECOND).await;
        let failure = failure_of(&world, new).unwrap();
        assert!(failure.contains("changed nothing") && failure.contains(cause), "{failure}");
    }

    let before_the_id_is_sent = restart_at(&world, in_step, "notify").await.unwrap();
    world.advance(3_600 * SECOND).await;
    assert_eq!(world.invocation(before_the_id_is_sent).unwrap().status, abide::testing::Status::Suspended);
}

#[abide::test(bind(Till))]
async fn restart_after_an_awakeable_timed_out_continues(world: World) {
    let id = world.client().object::<Till>("t").give_up_on_bank().send().await.unwrap().id;
    fail_and_repair(&world, id).await;
    let new = restart_at(&world, id, "report").await.unwrap();
    world.advance(SECOND).await;
    assert_eq!(failure_of(&world, new), None);
}

#[abide::test(bind(Till))]
async fn restarts_from_an_entry_keep_the_random_numbers(world: World) {
    let first = world.client().object::<Till>("t").draw().send().await.unwrap().id;
    world.advance(SECOND).await;
    let second = restart_at(&world, first, "report").await.unwrap();
    fail_and_repair(&world, second).await;
    let result = async |id| world.client().invocation(id).attach::<(u64, u64)>().await.unwrap();
    let (printed, number) = result(restart_at(&world, second, "report").await.unwrap()).await;
    assert_eq!(printed, number);
    assert_ne!(result(restart(&world, second, 0).await.unwrap()).await.0, printed);
}
