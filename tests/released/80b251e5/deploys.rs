//! Changes of code, and the check before a deploy.

use abide::KeptHandlers;
use abide::prelude::*;
use abide::testing::{World, WorldBuilder};

use crate::SECOND;

#[object]
struct Basket {
    count: u32,
    coupon: String,
}

#[handlers]
impl Basket {
    async fn put(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        cx.sleep(SECOND).await?;
        self.count += 1;
        Ok(self.count)
    }
}

#[object(was = ["Basket", "Trolley"], removed = ["coupon"], eager_steps = true)]
struct Cart {
    #[serde(alias = "count")]
    items: u32,
}

#[handlers]
impl Cart {
    #[handler(was = "put", eager_steps = false)]
    async fn add(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        cx.sleep(SECOND).await?;
        self.items += 1;
        Ok(self.items)
    }
}

#[object(was = "Purse", version = "new")]
pub(crate) struct Wallet {
    cents: u32,
}

#[handlers]
impl Wallet {
    async fn pay(&mut self, _cx: &mut Flow) {}
}

#[handlers(version = 2, unversioned)]
impl Wallet {
    #[handler(name = "pay")]
    async fn pay_without_fee(&mut self, _cx: &mut Flow) {}
}

const _: () = assert!(WalletV2::TAKES_UNVERSIONED);

fn renamed() -> WorldBuilder {
    World::builder().bind::<Cart>()
}

#[abide::test(bind(Basket))]
async fn renamed_type_after_a_deploy_keeps_its_state(world: World) {
    assert_eq!(world.client().object::<Basket>("a").put().await, Ok(1));
    assert!(!world.check(World::builder()).await.is_safe());
    let report = world.check(renamed()).await;
    assert!(report.is_safe(), "{report}");
    world.deploy(renamed()).await;
    assert_eq!(world.client().object::<Cart>("a").add().await, Ok(2));
}

#[abide::test(bind(Basket), partitions = 1, deploy_at_every_commit = renamed())]
async fn flow_with_a_deploy_at_any_commit_finishes(world: World) {
    assert_eq!(world.client().object::<Basket>("a").put().await, Ok(1));
}
