//! The section on the first of two events.

use abide::prelude::*;
use abide::testing::World;

#[service]
struct Dispatch;

#[handlers]
impl Dispatch {
    // ANCHOR: race
    async fn find_courier(&self, cx: &mut Flow) -> Result<String, Terminal> {
        let accepted = cx.signal::<String>("accepted");
        let withdrawn = cx.signal::<()>("withdrawn");
        match cx.race(accepted, withdrawn).await {
            Either::Left(courier) => courier,
            Either::Right(withdrawal) => {
                withdrawal?;
                Err(Terminal::new(410, "the order was withdrawn"))
            }
        }
    }
    // ANCHOR_END: race
}

#[abide::test(bind(Dispatch))]
async fn race_of_two_signals_returns_the_one_that_arrives(world: World) {
    let client = world.client();
    let taken = client.service::<Dispatch>().find_courier().send().await.unwrap();
    let withdrawn = client.service::<Dispatch>().find_courier().send().await.unwrap();
    world.settle().await;
    world.crash().await;

    let taken = client.invocation(taken.id);
    taken.signal("accepted", &"ada").await.unwrap();
    assert_eq!(taken.attach::<String>().await.unwrap(), "ada");

    let withdrawn = client.invocation(withdrawn.id);
    withdrawn.signal("withdrawn", &()).await.unwrap();
    assert_eq!(withdrawn.attach::<String>().await.unwrap_err().code(), 410);
}
