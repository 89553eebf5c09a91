//! Reports of code that cannot commit its changes.

use std::future::ready;

use abide::Log;
use abide::prelude::*;
use abide::testing::World;

use crate::SECOND;

#[object]
struct Ferry {
    trips: u32,
    fares: u32,
    #[serde(rename = "harbour")]
    port: u32,
    stops: Log<u32>,
}

impl Ferry {
    async fn board(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.trips += 1;
        cx.save().await?;
        cx.signal("never").await
    }

    async fn announce(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.stops.push(1);
        cx.signal("never").await
    }

    async fn sail(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.trips += 1;
        cx.sleep(60 * SECOND).await
    }

    async fn sell(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.stops.push(1);
        self.fares = cx.timeout(SECOND, self.price(cx)).await??;
        Ok(())
    }

    async fn open_till(&mut self, cx: &Flow) -> Result<&Self, Terminal> {
        cx.sleep(SECOND).await?;
        cx.save().await?;
        Ok(self)
    }

    async fn price(&self, cx: &Flow) -> Result<u32, Terminal> {
        cx.run("price", || ready(Ok(self.trips + 1))).await
    }

    async fn confirm(&self, cx: &Flow) -> Result<u32, Terminal> {
        cx.save().await?;
        self.price(cx).await
    }

    async fn moor(&mut self, cx: &Flow) -> Result<(), Terminal> {
        cx.sleep(SECOND).await?;
        self.collect(cx).await
    }

    #[abide::helper]
    async fn collect(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.fares += 1;
        self.price(cx).await.map(drop)
    }

    fn count_trip(&mut self) {
        self.trips += 1;
    }
}

#[handlers]
impl Ferry {
    #[abide::unchecked]
    async fn hide(&mut self, cx: &mut Flow, place: String) -> Result<(), Terminal> {
        match place.as_str() {
            "save" => self.board(cx).await?,
            "log" => self.announce(cx).await?,
            "field" => self.sail(cx).await?,
            "timeout" => cx.timeout(SECOND, self.sail(cx)).await??,
            "function" => Self::sail(self, cx).await?,
            _ => {
                async {
                    self.count_trip();
                    cx.sleep(SECOND).await
                }
                .await?;
            }
        }
        self.fares += 1;
        Ok(())
    }

    /// Each call is followed by fewer uses of `self` than the one before it.
    #[abide::unchecked]
    async fn cross(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.price(cx).await?;
        self.count_trip();
        self.port = self.price(cx).await?;
        self.fares = self.open_till(cx).await?.trips;
        self.moor(cx).await?;
        self.collect(cx).await?;
        self.trips += 1;
        Ok(())
    }

    #[abide::unchecked]
    async fn serve(&mut self, cx: &mut Flow) -> Result<(), Terminal> {
        self.sell(cx).await
    }

    #[handler(eager_steps = true)]
    async fn hurry(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        self.confirm(cx).await
    }
}

#[test]
fn change_that_cannot_commit_is_reported_with_the_remedy() {
    for (place, expected) in [
        ("save", "saves nothing in `board`"),
        ("log", "`announce` changes `stops`"),
        ("field", "`sail` changes `trips`"),
        ("timeout", "`sail` changes `trips`"),
        ("function", "`Self::sail` changes `trips`"),
        ("block", "an `async` block changes `trips`"),
    ] {
        World::builder().partitions(1).bind::<Ferry>().run(async |world| {
            world.client().object::<Ferry>("a").hide(place.to_owned()).send().await.unwrap();
            world.advance(90 * SECOND).await;
            let trace = world.trace();
            assert!(trace.lines().any(|line| line.contains(expected) && line.contains("#[abide::helper]")), "{place}");
        });
    }
}

#[abide::test(bind(Ferry), crash_at_every_commit)]
async fn method_without_changes_or_long_waits_is_not_reported(world: World) {
    world.client().object::<Ferry>("a").serve().await.unwrap();
    world.client().object::<Ferry>("a").cross().await.unwrap();
    world.client().object::<Ferry>("a").hurry().await.unwrap();
    assert!(!world.trace().contains(" mistake "));
}
