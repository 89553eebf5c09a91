extern crate abide_sdk as abide;

use std::time::SystemTime as WallClock;

use abide::prelude::*;
use tokio::time::timeout;

#[object]
struct Shop;

#[handlers]
impl Shop {
    async fn order(&mut self, cx: &mut Flow) -> String {
        let is_approved = timeout(Duration::from_secs(5), cx.signal::<()>("approved")).await.is_ok();
        format!("{is_approved} at {:?}", WallClock::now())
    }
}

impl Shop {
    #[abide::helper]
    async fn notify(&self, _cx: &Flow) {
        tokio::spawn(async {});
    }
}

fn main() {}
