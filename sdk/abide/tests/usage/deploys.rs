//! Deploys in a test world.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::catch_unwind;

use abide::prelude::*;
use abide::testing::{World, WorldBuilder, deploy_at_every_commit};
use abide::{Schedule, Server, ServerBuilder};

use crate::{SECOND, assert_fails};

mod first {
    use super::*;

    #[object(version = 1)]
    pub(crate) struct Parcel {
        pub(crate) shipped: u32,
    }

    #[handlers]
    impl Parcel {
        pub(crate) fn build(&self, _cx: &Read) -> u8 {
            1
        }

        pub(crate) async fn ship(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.run("pack", || async { Ok(()) }).await?;
            cx.sleep(SECOND).await?;
            self.shipped += 1;
            Ok(self.shipped)
        }
    }
}

/// Adds a handler and leaves the flow as it is.
mod harmless {
    use super::*;

    #[object(version = 1)]
    pub(crate) struct Parcel {
        pub(crate) shipped: u32,
    }

    #[handlers]
    impl Parcel {
        pub(crate) fn build(&self, _cx: &Read) -> u8 {
            2
        }

        pub(crate) fn count(&mut self, _cx: &mut Turn) -> u32 {
            self.shipped += 10;
            self.shipped
        }

        pub(crate) async fn ship(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.run("pack", || async { Ok(()) }).await?;
            cx.sleep(SECOND).await?;
            self.shipped += 1;
            Ok(self.shipped)
        }
    }
}

/// Replaces a step without a new version.
mod breaking {
    use super::*;

    #[object(version = 1)]
    pub(crate) struct Parcel {
        pub(crate) shipped: u32,
    }

    #[handlers]
    impl Parcel {
        pub(crate) async fn ship(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.run("weigh", || async { Ok(()) }).await?;
            self.shipped += 1;
            Ok(self.shipped)
        }
    }
}

/// Replaces a step in version 2 and keeps version 1.
mod versioned {
    use super::*;

    #[object(version = 2)]
    pub(crate) struct Parcel {
        pub(crate) shipped: u32,
    }

    #[handlers]
    impl Parcel {
        pub(crate) async fn ship(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.run("weigh", || async { Ok(()) }).await?;
            cx.sleep(SECOND).await?;
            self.shipped += 1;
            Ok(self.shipped)
        }
    }

    #[handlers(version = 1)]
    impl Parcel {
        #[handler(name = "ship")]
        async fn ship_packed(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.run("pack", || async { Ok(()) }).await?;
            cx.sleep(SECOND).await?;
            self.shipped += 1;
            Ok(self.shipped)
        }
    }
}

fn first() -> WorldBuilder {
    World::builder().bind::<first::Parcel>().partitions(1)
}

fn harmless() -> WorldBuilder {
    World::builder().bind::<harmless::Parcel>()
}

fn versioned() -> WorldBuilder {
    World::builder().bind::<versioned::Parcel>().keep::<versioned::ParcelV1>()
}

fn hourly_count() -> Schedule {
    Schedule::every("count", "1h").call("Parcel", "count").key("a")
}

fn server() -> ServerBuilder {
    Server::builder().bind::<harmless::Parcel>().schedule(hourly_count())
}

async fn ship_once(world: World) {
    assert_eq!(world.client().object::<first::Parcel>("a").ship().await.unwrap(), 1);
}

fn failure_of_deploy(new: fn() -> WorldBuilder) -> String {
    let panic = catch_unwind(|| deploy_at_every_commit(|| first().patience(200), new, ship_once)).unwrap_err();
    *panic.downcast::<String>().unwrap()
}

#[abide::test(world = first())]
async fn deploy_with_earlier_client_serves_new_code_on_old_state(world: World) {
    let parcel = world.client().object::<harmless::Parcel>("a");
    assert_eq!(parcel.ship().await.unwrap(), 1);
    assert_fails(parcel.count().await, "count");
    world.deploy(harmless()).await;
    assert_eq!(parcel.count().await.unwrap(), 11);
    world.crash().await;
    assert_eq!(parcel.build().await.unwrap(), 2);
    world.deploy(first()).await;
    assert_eq!(parcel.build().await.unwrap(), 1);
    assert_eq!(parcel.ship().await.unwrap(), 12);
}

#[abide::test(world = first(), crash_at_every_commit)]
async fn deploy_with_schedule_declares_it(world: World) {
    world.deploy(harmless().schedule(hourly_count())).await;
    assert!(world.schedule("count").is_some());
    world.advance(SECOND * 3_601).await;
    assert_eq!(world.state::<first::Parcel>("a").shipped, 10);
}

#[abide::test(world = server().into_world())]
async fn server_builder_as_world_keeps_bindings_and_schedules(world: World) {
    world.advance(SECOND * 3_601).await;
    assert_eq!(world.state::<harmless::Parcel>("a").shipped, 10);
    assert!(server().into_registry().handler("Parcel", "count").is_ok());
}

#[abide::test(world = first())]
#[should_panic(expected = "schedule `count`")]
async fn deploy_with_schedule_of_missing_handler_panics(world: World) {
    world.deploy(first().schedule(hourly_count())).await;
}

#[abide::test(world = first())]
async fn deploy_with_kept_version_finishes_waiting_flow(world: World) {
    let sent = world.client().object::<first::Parcel>("a").ship().send().await.unwrap();
    world.settle().await;
    world.deploy(versioned()).await;
    assert!(world.invocation(sent.id).is_some());
    assert_eq!(world.state::<first::Parcel>("a").shipped, 0);
    world.advance(SECOND * 2).await;
    assert_eq!(world.state::<first::Parcel>("a").shipped, 1);
}

#[abide::test(world = first(), deploy_at_every_commit = harmless())]
async fn deploy_at_every_commit_with_harmless_change_passes(world: World) {
    ship_once(world).await;
}

#[test]
fn deploy_at_every_commit_runs_both_builds_and_declares_schedules() {
    let seen = RefCell::new(BTreeSet::new());
    deploy_at_every_commit(
        first,
        || server().into_world(),
        async |world| {
            let parcel = world.client().object::<first::Parcel>("a");
            let mut builds = vec![parcel.build().await.unwrap()];
            for _ in 0..2 {
                parcel.ship().await.unwrap();
                builds.push(parcel.build().await.unwrap());
            }
            if builds == [1, 2, 2] {
                assert!(world.schedule("count").is_some());
            }
            seen.borrow_mut().insert(builds);
        },
    );
    for builds in [[1, 1, 1], [1, 2, 2], [1, 2, 1], [2, 1, 1]] {
        assert!(seen.borrow().contains(builds.as_slice()), "{builds:?} is not in {seen:?}");
    }
}

#[test]
fn deploy_at_every_commit_with_replaced_step_fails() {
    let message = failure_of_deploy(|| World::builder().bind::<breaking::Parcel>());
    assert!(message.contains("with a deploy after commit") && !message.contains("and a rollback"), "{message}");
    assert!(message.contains("`pack`"), "{message}");
}

#[test]
fn deploy_at_every_commit_with_new_version_fails_only_in_rollback() {
    let message = failure_of_deploy(versioned);
    assert!(message.contains("and a rollback after commit"), "{message}");
}
