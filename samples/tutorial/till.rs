use abide::prelude::*;

/// The takings of today and of each earlier day.
#[object]
pub struct Till {
    today: u64,
    days: Vec<u64>,
}

#[handlers]
impl Till {
    /// Only the program itself may call it.
    #[handler(private)]
    fn take(&mut self, _cx: &mut Turn, cents: u64) {
        self.today += cents;
    }

    /// Closes the current day.
    fn close_day(&mut self, _cx: &mut Turn) {
        self.days.push(std::mem::take(&mut self.today));
    }

    /// Returns the takings of each day.
    fn days(&self, _cx: &Read) -> Vec<u64> {
        self.days.clone()
    }
}
