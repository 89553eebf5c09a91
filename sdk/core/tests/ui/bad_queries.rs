extern crate abide_sdk as abide;

use abide::prelude::*;

#[object]
struct Order {
    #[index]
    total: u64,
    #[index]
    tags: Vec<String>,
}

fn main() {
    let _ = Order::by_total().eq("ada");
    let _ = Order::by_total().eq(5).eq(6);
    let _ = Order::by_total().range(5..).eq(6);
}
