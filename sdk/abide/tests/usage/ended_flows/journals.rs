//! A retained journal behaves the same whether it is packed into its result or too large for that.

use abide::prelude::*;
use abide::testing::{OperatorOrder, World};

use super::{failure_of, restart_at};
use crate::{SECOND, assert_fails};

/// The lengths of a step's result that lead to each form.
const LENGTHS: [usize; 2] = [1, 5_000];

#[object]
struct Press {
    printed: u32,
}

#[handlers]
impl Press {
    #[handler(journal_retention = "1h")]
    fn stamp(&mut self, cx: &mut Turn, text: String) -> String {
        self.printed += u32::try_from(text.len()).unwrap();
        cx.id().to_string()
    }

    #[handler(retention = "1h", journal_retention = "1m")]
    async fn print(&mut self, cx: &mut Flow, length: usize) -> Result<usize, Terminal> {
        let text = cx.run("write", || async move { Ok("é\0".repeat(length)) }).await?;
        cx.run("bind", || async { Ok(()) }).await?;
        self.printed += 1;
        Ok(text.matches('é').count())
    }

    #[handler(retention = "1h", journal_retention = "1h")]
    async fn proofread(&self, cx: &mut Flow, length: usize) -> Result<(), Terminal> {
        cx.run("read", || async move { Ok("é".repeat(length)) }).await?;
        cx.sleep(600 * SECOND).await?;
        Err(Terminal::new(422, "a misprint"))
    }
}

async fn result_of(world: &World, id: InvocationId) -> usize {
    world.client().invocation(id).attach().await.unwrap()
}

async fn print(world: &World, length: usize) -> InvocationId {
    let id = world.client().object::<Press>("p").print(length).send().await.unwrap().id;
    assert_eq!(result_of(world, id).await, length);
    id
}

#[abide::test(bind(Press))]
async fn journal_survives_a_crash_and_a_check_and_restarts(world: World) {
    for length in LENGTHS {
        let id = print(&world, length).await;
        let journal = world.invocation(id).unwrap().journal;
        assert_eq!(journal.last().unwrap().kind, "Output");
        world.crash().await;
        assert!(world.check(World::builder().bind::<Press>()).await.is_safe());
        assert_eq!(world.invocation(id).unwrap().journal, journal);
        let again = restart_at(&world, id, "bind").await.unwrap();
        assert_eq!(result_of(&world, again).await, length);
    }
}

#[abide::test(bind(Press))]
async fn purged_or_expired_journal_leaves_the_result(world: World) {
    for length in LENGTHS {
        let expired = print(&world, length).await;
        world.advance(61 * SECOND).await;
        let purged = print(&world, length).await;
        world.control(purged, OperatorOrder::PurgeJournal).await.unwrap();
        for id in [expired, purged] {
            assert_eq!(world.invocation(id).unwrap().journal, []);
            assert_eq!(result_of(&world, id).await, length);
            assert_fails(super::restart(&world, id, 0).await, "not kept");
        }
    }
}

#[abide::test(bind(Press))]
async fn erasure_removes_the_journal(world: World) {
    for length in LENGTHS {
        let id = print(&world, length).await;
        world.erase::<Press>("p").await.unwrap();
        assert_eq!(world.invocation(id), None);
    }
}

#[abide::test(bind(Press))]
async fn failed_cancelled_or_killed_flow_keeps_its_journal_after_its_code_is_gone(world: World) {
    let mut journals = Vec::new();
    for length in LENGTHS {
        for (order, failure) in
            [(None, "misprint"), (Some(OperatorOrder::Cancel), "cancel"), (Some(OperatorOrder::Kill), "kill")]
        {
            let id = world.client().object::<Press>("p").proofread(length).send().await.unwrap().id;
            world.advance(60 * SECOND).await;
            let suspended = world.invocation(id).unwrap().journal;
            if let Some(order) = order {
                world.control(id, order).await.unwrap();
            }
            assert_fails(world.client().invocation(id).attach::<()>().await, failure);
            let journal = world.invocation(id).unwrap().journal;
            assert_eq!(journal[..3], suspended[..3], "the input, the step and its result");
            journals.push((id, journal));
        }
    }
    world.deploy(World::builder()).await;
    for (id, journal) in journals {
        assert!(failure_of(&world, id).is_some());
        assert_eq!(world.invocation(id).unwrap().journal, journal);
    }
}

#[abide::test(bind(Press))]
async fn called_turn_restarts_with_its_input(world: World) {
    for length in [1, 20_000] {
        let id = world.client().object::<Press>("p").stamp("x".repeat(length)).await.unwrap().parse().unwrap();
        world.crash().await;
        super::restart(&world, id, 0).await.unwrap();
        world.settle().await;
        assert_eq!(world.state::<Press>("p").printed as usize, 2 * length);
        world.erase::<Press>("p").await.unwrap();
        assert_eq!(world.invocation(id), None);
    }
}
