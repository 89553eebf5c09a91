extern crate abide_sdk as abide;

use abide::prelude::*;

#[object]
struct Account;

#[handlers]
impl Account {
    fn close(&mut self, _turn: &Turn) {}
}

fn main() {}
