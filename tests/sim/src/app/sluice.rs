//! An object whose flows free their key until its level has risen.

use abide::prelude::*;

#[object]
pub(crate) struct Sluice {
    level: u64,
    passages: u64,
}

#[handlers]
impl Sluice {
    fn raise(&mut self, _cx: &mut Turn) {
        self.level += 1;
    }

    /// Waits up to `wait_ms` for each of the `rises`. Its own writes may end the waits of other flows.
    async fn pass(&mut self, cx: &mut Flow, plan: (Vec<u64>, u64)) {
        let (rises, wait_ms) = plan;
        let patience = Duration::from_millis(wait_ms);
        for rise in rises {
            let wanted = self.level + rise;
            let waited = cx.timeout(patience, cx.until(self, move |sluice| sluice.level >= wanted)).await;
            if waited.is_err() {
                self.level += 1;
                return;
            }
            self.passages += 1;
        }
    }
}
