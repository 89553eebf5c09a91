//! The object that visitors join. It records the arguments of its `occupied` turn.

use abide::prelude::*;

#[object]
pub struct Lobby {
    /// Gives the key its first state, without which no `occupied` turn runs.
    is_prepared: bool,
    reports: Vec<bool>,
}

#[handlers]
impl Lobby {
    /// Creates the state unless it exists, and returns the reports.
    fn prepare(&mut self, _cx: &mut Turn) -> Vec<bool> {
        self.is_prepared = true;
        self.reports.clone()
    }

    fn remove(&mut self, cx: &mut Turn) {
        cx.delete();
    }

    #[handler(presence = u32, occupied = report)]
    fn visitors(&self, _cx: &Read, visitor: usize) -> usize {
        visitor
    }

    #[handler(private)]
    fn report(&mut self, _cx: &mut Turn, is_occupied: bool) {
        self.reports.push(is_occupied);
    }
}
