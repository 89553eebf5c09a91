extern crate abide_sdk as abide;

use abide::prelude::*;

#[derive(Serialize)]
struct Wave;

#[object]
struct Rollout {
    started: u32,
}

#[handlers]
impl Rollout {
    fn start(&mut self, cx: &mut Turn) {
        self.fill(cx, Wave);
    }

    fn fill(&mut self, _cx: &mut Turn, _wave: Wave) {}
}

fn main() {}
