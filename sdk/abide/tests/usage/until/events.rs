//! Waits that meet transactions, operators, deploys and other callers.

use abide::prelude::*;
use abide::testing::{OperatorOrder, OrderAnswer, OrderDeployment, World};

use super::{HOUR, Shelf, send_take};
use crate::assert_fails;

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn transaction_wakes_the_waiter_and_does_not_wait_for_it(world: World) {
    let client = world.client();
    send_take(&client, "ada", 5).await;
    for count in [2, 3] {
        let parts = (client.object::<Shelf>("a").add(count), client.object::<Shelf>("b").add(count));
        client.transaction(parts).await.unwrap();
    }
    world.settle().await;
    assert_eq!(world.state::<Shelf>("a").log, ["ada"]);
}

#[abide::test(bind(Shelf), crash_at_every_commit)]
async fn deletion_is_a_change_and_keeps_the_other_waiters(world: World) {
    let shelf = world.client().object::<Shelf>("a");
    shelf.set(4).await.unwrap();
    let followed = shelf.follow(1).idempotency_key("once").send().await.unwrap();
    send_take(&world.client(), "ada", 5).await;
    shelf.remove().await.unwrap();
    assert_eq!(world.client().invocation(followed.id).attach::<Vec<u32>>().await.unwrap(), [4, 0]);
    shelf.add(5).await.unwrap();
    world.settle().await;
    assert_eq!(world.state::<Shelf>("a").log, ["saw 0", "ada"]);
}

#[abide::test(bind(Shelf))]
async fn killed_and_erased_waiters_never_continue(world: World) {
    let killed = send_take(&world.client(), "ada", 1).await;
    send_take(&world.client(), "bob", 1).await;
    world.settle().await;
    world.control(killed, OperatorOrder::Kill).await.unwrap();
    world.erase::<Shelf>("a").await.unwrap();
    world.client().object::<Shelf>("a").add(2).await.unwrap();
    world.settle().await;
    assert_eq!(world.state::<Shelf>("a").stock, 2);
    assert!(world.unfinished().is_empty());
}

mod first {
    use super::*;

    #[object(journal_retention = "1d", state_ttl = "1h")]
    pub(super) struct Gate {
        pub(super) level: u32,
    }

    #[handlers]
    impl Gate {
        pub(super) fn set(&mut self, _cx: &mut Turn, level: u32) {
            self.level = level;
        }

        pub(super) async fn pass(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.until(self, |gate| gate.level >= 1).await?;
            cx.until(self, |gate| gate.level >= 2).await?;
            Ok(self.level)
        }
    }
}

/// Renames the field, and keeps the first flow as an earlier version.
mod kept {
    use super::*;

    #[object(version = 2)]
    pub(super) struct Gate {
        #[serde(alias = "level")]
        pub(super) height: u32,
    }

    #[handlers]
    impl Gate {
        pub(super) fn set(&mut self, _cx: &mut Turn, height: u32) {
            self.height = height;
        }

        pub(super) async fn pass(&mut self, _cx: &mut Flow) -> u32 {
            0
        }
    }

    #[handlers(version = 1)]
    impl Gate {
        #[handler(name = "pass")]
        async fn pass_v1(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
            cx.until(self, |gate| gate.height >= 1).await?;
            cx.until(self, |gate| gate.height >= 2).await?;
            Ok(self.height)
        }
    }
}

mod without_waits {
    use super::*;

    #[object]
    pub(super) struct Gate {
        level: u32,
    }

    #[handlers]
    impl Gate {
        fn set(&mut self, _cx: &mut Turn, level: u32) {
            self.level = level;
        }

        async fn pass(&mut self, _cx: &mut Flow) -> u32 {
            self.level
        }
    }
}

async fn pass_first_wait(world: &World) -> InvocationId {
    let gate = world.client().object::<first::Gate>("a");
    let waiter = gate.pass().idempotency_key("once").send().await.unwrap();
    gate.set(1).await.unwrap();
    world.settle().await;
    waiter.id
}

#[abide::test(bind(first::Gate))]
async fn waiter_continues_on_a_kept_version_with_a_renamed_field(world: World) {
    let waiter = pass_first_wait(&world).await;
    let next = || World::builder().bind::<kept::Gate>().keep::<kept::GateV1>();
    let report = world.check(next()).await;
    assert!(report.is_safe(), "{report:?}");
    world.deploy(next()).await;
    for height in [0, 1, 7] {
        world.client().object::<kept::Gate>("a").set(height).await.unwrap();
    }
    assert_eq!(world.client().invocation(waiter).attach::<u32>().await.unwrap(), 7);
}

#[abide::test(bind(first::Gate))]
async fn check_names_the_place_of_a_removed_wait(world: World) {
    pass_first_wait(&world).await;
    let report = world.check(World::builder().bind::<without_waits::Gate>()).await;
    let findings = format!("{:?}", report.findings);
    assert!(findings.contains("the condition at sdk/abide/tests/usage/until/events.rs:"), "{findings}");
}

#[abide::test(bind(first::Gate))]
async fn state_with_a_waiter_does_not_expire(world: World) {
    pass_first_wait(&world).await;
    world.advance(5 * HOUR).await;
    assert_eq!(world.state::<first::Gate>("a").level, 1);
}

#[abide::test(bind(first::Gate))]
async fn restart_cannot_keep_a_wait(world: World) {
    let waiter = pass_first_wait(&world).await;
    world.client().object::<first::Gate>("a").set(2).await.unwrap();
    world.settle().await;
    let answer = world.control(waiter, OperatorOrder::Restart { from: 1, deployment: OrderDeployment::Latest }).await;
    assert!(matches!(&answer, Ok(OrderAnswer::Refused(it)) if it.message.contains("freed the key")), "{answer:?}");
}

#[object(authorize = Self::allows)]
struct Locker {
    owner: Option<String>,
    secret: String,
}

#[handlers]
impl Locker {
    fn allows(&self, request: &AccessRequest) -> bool {
        self.owner.is_none() || self.owner.as_deref() == request.caller()
    }

    fn fill(&mut self, _cx: &mut Turn, (owner, secret): (Option<String>, String)) {
        *self = Self { owner, secret };
    }

    fn remove(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    async fn await_secret(&mut self, cx: &mut Flow) -> Result<String, Terminal> {
        cx.until(self, |locker| !locker.secret.is_empty()).await?;
        Ok(self.secret.clone())
    }
}

#[abide::test(bind(Locker))]
async fn result_after_a_wait_is_withheld_from_a_former_owner(world: World) {
    let await_secret = async |key: &str, next_owner: Option<&str>, deletes: bool| {
        let locker = world.client().object::<Locker>(key);
        locker.fill((Some("ada".to_owned()), String::new())).await.unwrap();
        let fill = async {
            world.advance(HOUR / 3600).await;
            if deletes {
                locker.remove().await.unwrap();
            }
            locker.fill((next_owner.map(str::to_owned), "gold".to_owned())).await.unwrap();
        };
        tokio::join!(world.client_as("ada", &[]).object::<Locker>(key).await_secret().into_future(), fill).0
    };
    assert_eq!(await_secret("kept", Some("ada"), false).await.unwrap(), "gold");
    assert_fails(await_secret("handed over", Some("bob"), false).await, "its result is withheld");
    assert_fails(await_secret("created again", None, true).await, "its result is withheld");
}
