//! Backlogs that are larger than the portion of one command.

use abide::prelude::*;
use abide::testing::{OperatorOrder, Side, World};

use crate::SECOND;

#[object]
struct Cell {
    hits: u32,
}

#[handlers]
impl Cell {
    fn hit(&mut self, _cx: &mut Turn) {
        self.hits += 1;
    }

    async fn hit_after_step(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.run("wait", || async {
            tokio::time::sleep(SECOND).await;
            Ok(())
        })
        .await?;
        self.hits += 1;
        Ok(())
    }

    fn spread(&mut self, cx: &mut Turn, count: u32) {
        for number in 0..count {
            cx.object::<Self>(format!("turn{number}")).hit().send();
            cx.object::<Self>(format!("flow{number}")).hit_after_step().send();
        }
    }

    async fn schedule_hits(&mut self, cx: &mut Flow, count: u32) -> Result<(), Terminal> {
        for _ in 0..count {
            cx.object::<Self>("callee").hit().send_after(5 * SECOND);
        }
        cx.signal::<()>("never").await
    }
}

#[test]
fn backlog_after_a_crash_runs_exactly_once() {
    const COUNT: u32 = 400;
    // With one partition the backlog is in mailboxes. With two, half of it is in the outbox.
    for partitions in [1, 2] {
        World::builder().bind::<Cell>().partitions(partitions).run(async |world| {
            world.client().object::<Cell>("source").hit().await.unwrap();
            world.settle().await;
            world.faults().crash_at_commit(1, Side::After);
            let _ = world.client().object::<Cell>("source").spread(COUNT).await;
            world.advance(10 * SECOND).await;
            assert!(world.unfinished().is_empty());
            assert!(partitions > 1 || world.trace().contains("recovered"), "the backlog fits into one portion");
            for key in (0..COUNT).flat_map(|number| [format!("turn{number}"), format!("flow{number}")]) {
                assert_eq!(world.state::<Cell>(&key).hits, 1, "{key}");
            }
        });
    }
}

#[test]
fn kill_of_thousands_of_callees_ends_all_despite_a_crash() {
    World::builder().bind::<Cell>().partitions(1).run(async |world| {
        let parent = world.client().object::<Cell>("parent").schedule_hits(2_100).send().await.unwrap().id;
        world.settle().await;
        assert_eq!(world.unfinished().len(), 2_101);
        world.faults().crash_at_commit(2, Side::After);
        world.control(parent, OperatorOrder::Kill).await.unwrap();
        world.advance(10 * SECOND).await;
        assert!(world.unfinished().is_empty());
        assert_eq!(world.state::<Cell>("callee").hits, 0);
    });
}
