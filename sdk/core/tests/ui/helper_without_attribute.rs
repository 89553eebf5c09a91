extern crate abide_sdk as abide;

use abide::prelude::*;

#[object]
struct Rollout {
    started: u32,
}

#[handlers]
impl Rollout {
    fn start(&mut self, cx: &mut Turn) {
        self.fill(cx, 1, 2);
        self.rename(cx, "first");
        self.announce(cx);
        Self::log(cx);
    }

    fn fill(&mut self, _cx: &mut Turn, from: u32, to: u32) {
        self.started += to - from;
    }

    fn rename(&mut self, _turn: &mut Turn, _name: &str) {}

    fn announce(&self, _cx: &mut Turn) {}

    fn log(_cx: &mut Turn) {}
}

fn main() {}
