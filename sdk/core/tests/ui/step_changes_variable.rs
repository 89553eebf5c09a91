extern crate abide_sdk as abide;

use abide::prelude::*;

struct Basket(u64);

impl Basket {
    fn add(&mut self, cents: u64) {
        self.0 += cents;
    }
}

#[object]
struct Shop;

#[handlers]
impl Shop {
    async fn assigns(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
        let mut cents = 0;
        cx.run("charge", || async { Ok(cents += 450) }).await?;
        Ok(cents)
    }

    #[allow(unused_mut)]
    async fn calls_own_method(&mut self, cx: &mut Flow) -> Result<u64, Terminal> {
        let mut basket = Basket(0);
        cx.run("charge", || async { Ok(basket.add(450)) }).await?;
        Ok(basket.0)
    }
}

fn main() {}
