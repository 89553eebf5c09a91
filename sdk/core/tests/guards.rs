//! Flows that resemble refused code. They must compile, and return the same result after a replay.

use std::future::ready;
use std::time::{Instant, SystemTime};

use abide::prelude::*;
use bytes::Bytes;
use futures_util::FutureExt as _;

use crate::machine::{Ended, World};

#[derive(Default)]
struct Basket {
    items: Vec<u32>,
    requests: u32,
}

impl Basket {
    fn first(&self) -> &u32 {
        &self.items[0]
    }

    fn request(&mut self) -> u32 {
        self.requests += 1;
        self.items[0]
    }

    fn check(&self) {
        assert!(!self.items.is_empty());
    }

    fn into_total(self) -> u32 {
        self.items.iter().sum()
    }
}

fn inspect(basket: &Basket) {
    basket.check();
}

async fn sleep(cx: &Flow) -> Result<(), Terminal> {
    cx.sleep(Duration::from_secs(1)).await
}

async fn step<T>(cx: &Flow, work: impl Future<Output = T>) -> Result<T, Terminal>
where
    T: Serialize + serde::de::DeserializeOwned + 'static,
{
    cx.run("wrapped", || work.map(Ok)).await
}

trait Pauses {
    async fn pause(&mut self, cx: &Flow) -> Result<(), Terminal>;
}

#[object]
struct Shop {
    pauses: u32,
}

impl Pauses for Shop {
    #[abide::helper]
    async fn pause(&mut self, cx: &Flow) -> Result<(), Terminal> {
        self.pauses += 1;
        sleep(cx).await
    }
}

impl Shop {
    fn check(&self) {
        assert_eq!(self.pauses, 0);
    }

    #[abide::helper]
    async fn request(&mut self, cx: &Flow, client: &mut Basket) -> Result<u32, Terminal> {
        let checking = || async {
            self.check();
            client.check();
            Ok(())
        };
        cx.run("check", checking).await?;
        cx.run("request", move || ready(Ok(client.request()))).await
    }

    #[abide::unchecked]
    #[abide::helper]
    async fn marked_above(&mut self, cx: &Flow) -> Result<bool, Terminal> {
        sleep(cx).await.map(|()| SystemTime::now() > SystemTime::UNIX_EPOCH)
    }

    #[abide::helper]
    #[abide::unchecked]
    async fn marked_below(&mut self, cx: &Flow) -> Result<bool, Terminal> {
        sleep(cx).await.map(|()| SystemTime::now() > SystemTime::UNIX_EPOCH)
    }
}

#[handlers]
impl Shop {
    async fn reads_in_steps(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let mut basket = Basket::default();
        basket.items.push(5);
        let borrowing = || async {
            let first = basket.first();
            Ok(*first + basket.items.iter().sum::<u32>())
        };
        let doubled = cx.run("borrow", borrowing).await?;
        let parsed: u32 = cx.run("infer", || ready(Ok(basket.first().to_string().parse().unwrap()))).await?;
        self.pause(cx).await?;
        if doubled == 0 {
            return cx.run("consume", || async { Ok(basket.into_total()) }).await;
        }
        Ok(doubled + parsed + basket.into_total())
    }

    async fn lends_a_client(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let mut client = Basket { items: vec![10], requests: 0 };
        let first = cx.run("first", || async { Ok(client.request()) }).await?;
        sleep(cx).await?;
        Ok(first + cx.run("second", || async { Ok(client.request()) }).await?)
    }

    async fn reads_through_references(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let mut baskets = [Basket { items: vec![5], requests: 0 }];
        for basket in &mut baskets {
            let reading = || async {
                inspect(basket);
                basket.check();
                #[cfg(any())]
                basket.absent.check();
                Ok(*basket.first())
            };
            let first = cx.run("read", reading).await?;
            basket.items.push(first);
        }
        let indexing = || async {
            baskets[0].check();
            Ok(())
        };
        cx.run("index", indexing).await?;
        let mut client = Basket { items: vec![10], requests: 0 };
        let requested = self.request(cx, &mut client).await?;
        sleep(cx).await?;
        Ok(requested + baskets[0].items.iter().sum::<u32>())
    }

    async fn times_a_step(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        let start = Instant::now();
        let is_late = step(cx, async { SystemTime::now() > SystemTime::UNIX_EPOCH }).await?;
        sleep(cx).await?;
        tracing::debug!(took = ?start.elapsed(), "slept");
        Ok(20 * u32::from(is_late))
    }

    async fn allows_clocks(&mut self, cx: &mut Flow) -> Result<u32, Terminal> {
        #[abide::unchecked]
        let is_late = SystemTime::now() > SystemTime::UNIX_EPOCH;
        let helpers = [self.marked_above(cx).await?, self.marked_below(cx).await?, self.marked_inside(cx).await?];
        Ok(20 * u32::from(is_late && helpers == [true; 3]))
    }

    #[abide::unchecked]
    #[abide::helper]
    async fn marked_inside(&mut self, cx: &Flow) -> Result<bool, Terminal> {
        sleep(cx).await.map(|()| SystemTime::now() > SystemTime::UNIX_EPOCH)
    }
}

#[test]
fn flow_that_resembles_a_mistake_survives_replays() {
    for handler in ["reads_in_steps", "lends_a_client", "reads_through_references", "times_a_step", "allows_clocks"] {
        let mut world = World::new::<Shop>(handler, Bytes::new());
        world.suspend = true;
        assert_eq!(world.run(), Ended::Done, "{handler}");
        assert_eq!(world.outcome, Some(Ok("20".to_owned())), "{handler}");
        assert!(world.attempts > 1, "{handler}");
    }
}
