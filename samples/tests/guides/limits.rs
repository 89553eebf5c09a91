//! The section on fairness in the guide on shared limits.

use abide::Limit;
use abide::prelude::*;
use abide::testing::World;

const PAGE_TIME: Duration = Duration::from_secs(10);
const BACKLOG: u32 = 40;

async fn print_page() -> Result<(), StepError> {
    tokio::time::sleep(PAGE_TIME).await;
    Ok(())
}

// ANCHOR: fair
const PRINTERS: Limit = Limit::concurrency("printers", 4);
const TENANT_SHARE: Limit = Limit::concurrency("printer-share", 4);

#[service]
struct PrintShop;

#[handlers]
impl PrintShop {
    async fn print(&self, cx: &mut Flow, tenant: String) -> Result<(), Terminal> {
        cx.run("print", print_page).limit(TENANT_SHARE.tenant(tenant)).limit(PRINTERS).await
    }
}
// ANCHOR_END: fair

#[service]
struct UnfairShop;

#[handlers]
impl UnfairShop {
    async fn print(&self, cx: &mut Flow, tenant: String) -> Result<(), Terminal> {
        cx.run("print", print_page).limit(PRINTERS).limit(TENANT_SHARE.tenant(tenant)).await
    }
}

/// Queues the backlog of a large tenant, and returns the time that the page of a small one then takes.
async fn time_behind_backlog(world: &World, shop: &str) -> Duration {
    let client = world.client();
    for _ in 0..BACKLOG {
        client.call_raw(shop, None, "print", &"large").send().await.unwrap();
    }
    world.advance(Duration::from_secs(1)).await;

    let begun = world.elapsed();
    client.call_raw(shop, None, "print", &"small").await.unwrap();
    world.elapsed() - begun
}

#[abide::test(bind(PrintShop))]
async fn tenant_limit_before_the_shared_one_lets_a_small_tenant_pass_a_backlog(world: World) {
    let time = time_behind_backlog(&world, "PrintShop").await;
    assert!(time <= 2 * PAGE_TIME, "{time:?}");

    // No printer stands idle, so the 41 pages need 11 rounds.
    world.advance(23 * PAGE_TIME / 2 - world.elapsed()).await;
    assert!(world.unfinished().is_empty());
}

#[abide::test(bind(UnfairShop))]
async fn shared_limit_before_the_tenant_limit_makes_a_small_tenant_wait_for_the_backlog(world: World) {
    let time = time_behind_backlog(&world, "UnfairShop").await;
    assert!(time >= 10 * PAGE_TIME, "{time:?}");
}
