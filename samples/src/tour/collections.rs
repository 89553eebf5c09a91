//! An object with a map and a log.

use abide::prelude::*;
use abide::{Log, Map};

/// The loyalty scheme of one café.
#[object]
pub struct Loyalty {
    points: Map<String, u64>,
    visits: Log<String>,
}

#[handlers]
impl Loyalty {
    /// Records a visit and returns the guest's points.
    fn earn(&mut self, _cx: &mut Turn, (guest, points): (String, u64)) -> Result<u64, Terminal> {
        self.visits.push(guest.clone());
        let total = self.points.get(&guest).unwrap_or(0).saturating_add(points);
        if total > 1_000 {
            return Err(Terminal::new(409, "a card holds at most 1000 points"));
        }
        self.points.insert(guest, total);
        Ok(total)
    }

    /// Returns up to 100 guests in order, starting at `from`.
    fn guests(&self, _cx: &Read, from: String) -> Vec<(String, u64)> {
        self.points.range(from..).take(100).collect()
    }

    /// Returns the last ten visitors, newest first.
    fn latest(&self, _cx: &Read) -> Vec<String> {
        self.visits.iter().rev().take(10).collect()
    }

    /// Exchanges all points of a guest for a voucher.
    #[handler(journal_retention = "1d")]
    async fn redeem(&mut self, cx: &mut Flow, guest: String) -> Result<String, Terminal> {
        let points = self.points.get(&guest).ok_or_else(|| Terminal::new(404, "no such guest"))?;
        let code = cx.run("draw a code", || async { Ok(getrandom::u64()?) }).await?;
        self.points.remove(&guest);
        Ok(format!("voucher {code:x} for {points} points"))
    }
}
