//! Shared flows that read collections.

use abide::prelude::*;
use abide::testing::World;
use abide::{Log, Map, Registry};

use crate::rolling::Trio;
use crate::{SECOND, assert_fails};

/// Rounds after which a polling flow gives up.
const ROUNDS_MAX: u64 = 20;

#[object(version = 1)]
struct Jobs {
    states: Map<u64, u64>,
    events: Log<u64>,
}

#[handlers]
impl Jobs {
    fn set(&mut self, _cx: &mut Turn, (job, state): (u64, u64)) {
        self.states.insert(job, state);
    }

    fn fill(&mut self, _cx: &mut Turn, count: u64) {
        self.states.extend((0..count).map(|job| (job, 0)));
        self.events.extend(0..count);
    }

    fn clear(&mut self, _cx: &mut Turn) {
        self.states.clear();
    }

    fn remove(&mut self, _cx: &mut Turn, job: u64) {
        self.states.remove(&job);
    }

    fn trim(&mut self, _cx: &mut Turn, before: u64) {
        self.events.trim(before);
    }

    /// Returns whether the job reached state 1.
    async fn poll(&self, cx: &mut Flow, job: u64) -> Result<bool, Terminal> {
        for _ in 0..ROUNDS_MAX {
            if self.states.get(&job) == Some(1) {
                return Ok(true);
            }
            cx.sleep(SECOND).await?;
        }
        Ok(false)
    }

    async fn poll_in_steps(&self, cx: &mut Flow, job: u64) -> Result<bool, Terminal> {
        for _ in 0..ROUNDS_MAX {
            let look = || async {
                tokio::time::sleep(SECOND).await;
                Ok(self.states.get(&job))
            };
            if cx.run("look", look).await? == Some(1) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn poll_beside_a_step(&self, cx: &mut Flow) -> Result<u64, Terminal> {
        // The first entry pins the flow to its version.
        cx.sleep(SECOND).await?;
        cx.signal::<()>("go").await?;
        let work = cx.run("work", || async {
            tokio::time::sleep(4 * SECOND).await;
            Ok(())
        });
        let poll = async { while self.states.get(&0) < Some(ROUNDS_MAX) && cx.sleep(SECOND).await.is_ok() {} };
        let _ = cx.race(work, poll).await;
        Ok(self.states.get(&0).unwrap())
    }

    /// Returns the length and the number of entries after each of its own changes.
    async fn change_and_count(&self, cx: &mut Flow) -> Result<Vec<(u64, usize)>, Terminal> {
        let count = || (self.states.len(), self.states.iter().count());
        let own = cx.object::<Self>(cx.key());
        let mut counts = vec![count()];
        own.fill(12).await?;
        counts.push(count());
        own.clear().await?;
        counts.push(count());
        own.set((1, 1)).await?;
        counts.push(count());
        Ok(counts)
    }

    async fn export(&self, cx: &mut Flow) -> Result<Vec<u64>, Terminal> {
        let mut jobs = Vec::new();
        for (job, _) in self.states.iter() {
            jobs.push(job);
            if jobs.len() == 1 {
                cx.sleep(10 * SECOND).await?;
            }
        }
        Ok(jobs)
    }

    async fn export_events(&self, cx: &mut Flow) -> Result<usize, Terminal> {
        let mut events = self.events.iter();
        events.next();
        cx.sleep(10 * SECOND).await?;
        Ok(1 + events.count())
    }
}

mod next {
    use super::*;

    #[object(version = 2)]
    pub(super) struct Jobs {
        states: Map<u64, u64>,
    }

    #[handlers]
    impl Jobs {
        fn set(&mut self, _cx: &mut Turn, (job, state): (u64, u64)) {
            self.states.insert(job, state);
        }

        async fn poll(&self, _cx: &mut Flow, _job: u64) -> Result<bool, Terminal> {
            Err(Terminal::new(500, "the flow left its version"))
        }
    }
}

#[abide::test(bind(Jobs))]
async fn polling_flow_sees_a_later_change(world: World) {
    for (key, stored) in [("empty", 0), ("filled", 3)] {
        let jobs = world.client().object::<Jobs>(key);
        jobs.fill(stored).await.unwrap();
        let (in_flow, in_steps, ()) = tokio::join!(jobs.poll(1), jobs.poll_in_steps(1), async {
            world.advance(3 * SECOND).await;
            jobs.set((1, 1)).await.unwrap();
        });
        assert!(in_flow.unwrap() && in_steps.unwrap(), "{key}");
    }
}

#[abide::test(bind(Jobs), crash_at_every_commit)]
async fn shared_flow_sees_the_changes_of_its_calls_after_any_crash(world: World) {
    let counts = world.client().object::<Jobs>("a").change_and_count().await.unwrap();
    assert_eq!(counts, [(0, 0), (12, 12), (0, 0), (1, 1)]);
}

#[abide::test(bind(Jobs))]
async fn iteration_across_a_wait_continues_with_current_entries(world: World) {
    let jobs = world.client().object::<Jobs>("a");
    jobs.fill(50).await.unwrap();
    let (exported, ()) = tokio::join!(jobs.export(), async {
        world.advance(SECOND).await;
        jobs.remove(49).await.unwrap();
        jobs.set((70, 0)).await.unwrap();
    });
    assert_eq!(exported.unwrap(), Vec::from_iter((0..49).chain([70])));
}

#[abide::test(bind(Jobs))]
async fn iteration_across_a_clear_or_a_trim_fails_with_the_cause(world: World) {
    for has_crash in [false, true] {
        let jobs = world.client().object::<Jobs>(has_crash.to_string());
        jobs.fill(50).await.unwrap();
        let (states, events, ()) = tokio::join!(jobs.export(), jobs.export_events(), async {
            world.advance(SECOND).await;
            jobs.clear().await.unwrap();
            jobs.trim(30).await.unwrap();
            if has_crash {
                world.crash().await;
            }
        });
        assert_fails(states, "`states` was cleared, replaced or trimmed");
        assert_fails(events, "`events` was cleared, replaced or trimmed");
    }
}

#[test]
fn polling_flow_on_a_node_with_its_version_sees_a_later_change() {
    Trio::run(Registry::builder().bind::<Jobs>().build(), async |trio| {
        trio.lead(0).await;
        let jobs = trio.client(2).await.object::<Jobs>("a");
        let (seen, ()) = tokio::join!(jobs.poll(1), async {
            trio.advance(SECOND).await;
            trio.deploy(1, Registry::builder().bind::<next::Jobs>().build()).await;
            trio.lead(1).await;
            trio.advance(2 * SECOND).await;
            jobs.set((1, 1)).await.unwrap();
        });
        assert!(seen.unwrap());
    });
}

#[test]
fn lent_flow_finishes_a_long_step_while_its_object_keeps_changing() {
    Trio::run(Registry::builder().bind::<Jobs>().build(), async |trio| {
        let client = trio.client(2).await;
        let jobs = client.object::<Jobs>("a");
        jobs.fill(1).await.unwrap();
        let flow = client.invocation(jobs.poll_beside_a_step().send().await.unwrap().id);
        trio.advance(SECOND).await;
        trio.deploy(1, Registry::builder().bind::<next::Jobs>().build()).await;
        trio.lead(1).await;
        trio.advance(2 * SECOND).await;
        flow.signal("go", &()).await.unwrap();
        for state in 1..ROUNDS_MAX {
            jobs.set((0, state)).await.unwrap();
            trio.advance(SECOND / 2).await;
        }
        let seen = flow.output::<u64>().await.unwrap();
        assert!(matches!(seen, Some(7..=9)), "{seen:?}");
    });
}
