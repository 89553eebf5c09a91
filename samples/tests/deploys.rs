//! The code of the guide on code versions and deploys.

use abide::Map;
use abide::prelude::*;
use abide::testing::World;

/// The previous release.
mod old {
    use abide::Map;
    use abide::prelude::*;

    #[service]
    pub(super) struct Orders;

    #[handlers]
    impl Orders {
        async fn place(&self, cx: &mut Flow, cents: u64) -> Result<String, Terminal> {
            cx.sleep(Duration::from_secs(3_600)).await?; // time to cancel
            cx.run("charge", || async { Ok(format!("charged {cents}")) }).await
        }
    }

    #[object(version = 1)]
    pub(super) struct Account {
        balance: i64,
    }

    #[handlers]
    impl Account {
        fn deposit(&mut self, _cx: &mut Turn, amount: i64) {
            self.balance += amount;
        }

        async fn pay_out(&mut self, cx: &mut Flow, amount: i64) -> Result<(), Terminal> {
            cx.sleep(Duration::from_secs(60)).await?;
            self.balance -= amount;
            Ok(())
        }
    }

    #[object]
    pub(super) struct Basket {
        items: Vec<String>,
    }

    #[handlers]
    impl Basket {
        fn add(&mut self, _cx: &mut Turn, item: String) -> usize {
            self.items.push(item);
            self.items.len()
        }
    }

    #[object]
    pub(super) struct Club {
        points: Map<u64, u64>,
    }

    #[handlers]
    impl Club {
        fn join(&mut self, _cx: &mut Turn, member: u64) {
            self.points.insert(member, 10);
        }
    }
}

#[object]
struct Club {
    points: Map<String, u64>,
}

#[handlers]
impl Club {
    // ANCHOR: entries
    fn upgrade(&mut self, cx: &mut Turn, from: Option<String>) {
        // `points` was a `Map<u64, u64>`, and is now a `Map<String, u64>`.
        let convert = |member: u64, points: u64| Some((member.to_string(), points));
        if let Some(next) = self.points.migrate(from, convert) {
            let key = cx.key().to_owned();
            cx.object::<Self>(key).upgrade(Some(next)).send();
        }
    }
    // ANCHOR_END: entries

    fn members(&self, _cx: &Read) -> Vec<(String, u64)> {
        self.points.iter().collect()
    }
}

#[abide::test(bind(old::Club))]
async fn map_after_migration_has_the_new_keys(world: World) {
    world.client().object::<old::Club>("chess").join(7).await.unwrap();
    world.deploy(World::builder().bind::<Club>().accept_loss("Club.points")).await;
    let club = world.client().object::<Club>("chess");
    club.upgrade(None).await.unwrap();
    assert_eq!(club.members().await.unwrap(), [("7".to_owned(), 10)]);
}

// ANCHOR: rename
#[object(was = "Basket")]
struct Cart {
    items: Vec<String>,
}

#[handlers]
impl Cart {
    #[handler(was = "add")]
    fn put(&mut self, _cx: &mut Turn, item: String) -> usize {
        self.items.push(item);
        self.items.len()
    }
}
// ANCHOR_END: rename

// ANCHOR: every_commit
#[abide::test(bind(old::Basket), deploy_at_every_commit = World::builder().bind::<Cart>())]
async fn basket_survives_any_deploy(world: World) {
    let basket = world.client().object::<old::Basket>("ada");
    basket.add("lamp".into()).await.unwrap();
    assert_eq!(basket.add("desk".into()).await.unwrap(), 2);
}
// ANCHOR_END: every_commit

// ANCHOR: gate
#[service]
struct Orders;

#[handlers]
impl Orders {
    async fn place(&self, cx: &mut Flow, cents: u64) -> Result<String, Terminal> {
        if cx.changed("fraud check") {
            let is_suspicious = cx.run("check", || async { Ok(cents > 100_000) }).await?;
            if is_suspicious {
                return Err(Terminal::new(403, "the order needs a review"));
            }
        }
        cx.sleep(Duration::from_secs(3_600)).await?; // time to cancel
        cx.run("charge", || async { Ok(format!("charged {cents}")) }).await
    }
}
// ANCHOR_END: gate

// ANCHOR: gate_test
#[abide::test(bind(old::Orders))]
async fn only_new_orders_are_checked(world: World) -> Result<(), Terminal> {
    let client = world.client();
    let waiting = client.service::<old::Orders>().place(200_000).send().await?;
    world.advance(Duration::from_secs(60)).await;

    assert!(world.check(World::builder().bind::<Orders>()).await.is_safe());
    world.deploy(World::builder().bind::<Orders>()).await;

    assert_eq!(client.invocation(waiting.id).attach::<String>().await?, "charged 200000");
    assert_eq!(client.service::<Orders>().place(200_000).await.unwrap_err().code(), 403);
    Ok(())
}
// ANCHOR_END: gate_test

// ANCHOR: versions
#[object(version = 2)]
struct Account {
    balance: i64,
}

#[handlers]
impl Account {
    async fn pay_out(&mut self, cx: &mut Flow, amount: i64) -> Result<(), Terminal> {
        let fee: i64 = cx.run("look up the fee", || async { Ok(1) }).await?;
        self.balance -= amount + fee;
        Ok(())
    }
}

#[handlers(version = 1)]
impl Account {
    #[handler(name = "pay_out")]
    async fn pay_out_without_fee(&mut self, cx: &mut Flow, amount: i64) -> Result<(), Terminal> {
        cx.sleep(Duration::from_secs(60)).await?;
        self.balance -= amount;
        Ok(())
    }
}
// ANCHOR_END: versions

// ANCHOR: server
fn server() -> abide::ServerBuilder {
    abide::Server::builder().bind::<Account>().keep::<AccountV1>()
}
// ANCHOR_END: server

#[abide::test(bind(old::Account))]
async fn payout_survives_the_release(world: World) {
    let account = world.client().object::<old::Account>("ada");
    account.deposit(100).await.unwrap();
    account.pay_out(30).send().await.unwrap();
    world.advance(Duration::from_secs(10)).await;
    world.deploy(server().into_world()).await;
    world.advance(Duration::from_secs(3_600)).await;
    assert_eq!(world.state::<Account>("ada").balance, 70);
}
