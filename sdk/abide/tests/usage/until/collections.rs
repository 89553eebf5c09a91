//! Maps and logs that other handlers change during a wait.

use abide::prelude::*;
use abide::testing::World;
use abide::{Log, Map};

use crate::assert_fails;

#[object]
struct Inbox {
    mails: Map<u32, String>,
    read: Log<String>,
}

#[handlers]
impl Inbox {
    fn put(&mut self, _cx: &mut Turn, (number, text): (u32, String)) {
        self.mails.insert(number, text);
    }

    fn empty(&mut self, _cx: &mut Turn) {
        self.mails.clear();
    }

    /// Returns each mail with the sizes of both collections at that time.
    async fn read_in_order(&mut self, cx: &mut Flow, count: u32) -> Result<Vec<String>, Terminal> {
        let mut seen = Vec::new();
        for number in 0..count {
            cx.until(self, move |inbox| inbox.mails.contains_key(&number)).await?;
            let text = self.mails.remove(&number).unwrap();
            seen.push(format!("{text} {} {}", self.mails.len(), self.read.len()));
            self.read.push(text);
        }
        Ok(seen)
    }

    async fn await_five(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        cx.until(self, |inbox| inbox.mails.len() >= 5).await
    }

    /// Its step wins, after the wait has evaluated the conditions of other flows.
    async fn put_after_race(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        let step = cx.run("slow", || async {
            tokio::time::sleep(crate::SECOND).await;
            Ok(())
        });
        cx.race(cx.until(self, |_| false), step).await;
        self.mails.insert(2, String::new());
        cx.sleep(super::HOUR).await
    }

    async fn keep_aside(&mut self, cx: &mut Flow, drops: bool) -> Result<(), Terminal> {
        let aside = (!drops).then_some(std::mem::take(&mut self.mails));
        cx.until(self, |inbox| !inbox.mails.is_empty()).await?;
        drop(aside);
        Ok(())
    }
}

#[abide::test(bind(Inbox), crash_at_every_commit)]
async fn replay_sees_the_entries_of_each_resumption(world: World) {
    let inbox = world.client().object::<Inbox>("a");
    let put = async |number: u32, text: &str| inbox.put((number, text.to_owned())).await.unwrap();
    let reader = inbox.read_in_order(3).idempotency_key("once").send().await.unwrap();
    put(7, "other").await;
    put(0, "first").await;
    put(0, "again").await;
    put(2, "dropped").await;
    inbox.empty().await.unwrap();
    put(1, "second").await;
    put(2, "third").await;
    let seen: Vec<String> = world.client().invocation(reader.id).attach().await.unwrap();
    assert_eq!(seen, ["first 1 0", "second 0 1", "third 0 2"]);
}

#[abide::test(bind(Inbox))]
async fn false_condition_journals_no_read(world: World) {
    let inbox = world.client().object::<Inbox>("a");
    inbox.put((7, String::new())).await.unwrap();
    let reader = inbox.read_in_order(1).send().await.unwrap();
    world.settle().await;
    let entries = super::journal_size(&world, reader.id);
    for number in [8, 9] {
        world.crash().await;
        inbox.put((number, String::new())).await.unwrap();
        world.settle().await;
    }
    assert_eq!(super::journal_size(&world, reader.id), entries);
}

#[abide::test(bind(Inbox))]
async fn wait_with_a_map_outside_of_its_field_fails(world: World) {
    let inbox = world.client().object::<Inbox>("a");
    inbox.put((1, String::new())).await.unwrap();
    assert_fails(inbox.keep_aside(false).await, "outside of its field");

    inbox.put((1, String::new())).await.unwrap();
    let waiter = inbox.keep_aside(true).idempotency_key("once").send().await.unwrap();
    inbox.put((2, String::new())).await.unwrap();
    world.client().invocation(waiter.id).attach::<()>().await.unwrap();
}

#[abide::test(bind(Inbox))]
async fn condition_of_another_flow_hides_no_read_from_a_replay(world: World) {
    let inbox = world.client().object::<Inbox>("a");
    inbox.put((1, String::new())).await.unwrap();
    inbox.await_five().send().await.unwrap();
    let racer = inbox.put_after_race().idempotency_key("once").send().await.unwrap();
    world.advance(2 * super::HOUR).await;
    assert_eq!(world.invocation(racer.id).unwrap().status, abide::testing::Status::Completed);
}

/// Defines one release of a flow that may read an entry before it writes it.
macro_rules! release {
    ($name:ident, $reads:literal) => {
        mod $name {
            use super::*;

            #[object]
            pub(super) struct Draft {
                pages: Map<u32, u32>,
                is_approved: bool,
            }

            #[handlers]
            impl Draft {
                pub(super) fn add(&mut self, _cx: &mut Turn, page: u32) {
                    self.pages.insert(page, 0);
                }

                pub(super) fn approve(&mut self, _cx: &mut Turn) {
                    self.is_approved = true;
                }

                pub(super) async fn write(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
                    if $reads {
                        assert_eq!(self.pages.get(&1), Some(0));
                    }
                    self.pages.insert(1, 1);
                    cx.sleep(crate::until::HOUR).await?;
                    cx.until(self, |draft| draft.is_approved).await
                }
            }
        }
    };
}
release!(blind, false);
release!(reading, true);

#[abide::test(bind(blind::Draft))]
async fn read_that_a_deploy_has_added_survives_a_later_wait(world: World) {
    let draft = world.client().object::<blind::Draft>("a");
    draft.add(1).await.unwrap();
    let writer = draft.write().idempotency_key("once").send().await.unwrap();
    world.settle().await;
    world.deploy(World::builder().bind::<reading::Draft>()).await;
    world.advance(2 * super::HOUR).await;
    world.client().object::<reading::Draft>("a").approve().await.unwrap();
    world.settle().await;
    assert_eq!(world.invocation(writer.id).unwrap().status, abide::testing::Status::Completed);
}
