//! A projected object whose state reveals its age.

use abide::prelude::*;
use abide::{Log, Map};

#[object]
pub(crate) struct Meter {
    ticks: u64,
    recent: Log<u64>,
    slots: Map<u64, u64>,
}

#[handlers]
impl Meter {
    fn fill(&mut self, _cx: &mut Turn, slots: u64) {
        for slot in 0..slots {
            self.slots.insert(slot, 0);
        }
    }

    fn vacate(&mut self, _cx: &mut Turn, slot: u64) {
        self.slots.remove(&slot);
    }

    fn tick(&mut self, _cx: &mut Turn) {
        self.ticks += 1;
        let index = self.recent.push(self.ticks);
        self.recent.trim(index.saturating_sub(2));
        if self.ticks.is_multiple_of(13) {
            self.slots.clear();
        }
        self.slots.insert(self.ticks % 5, self.ticks);
        self.slots.remove(&(self.ticks % 3));
    }
}
