//! An object whose read handlers clients watch.

use std::collections::BTreeMap;

use abide::prelude::*;

/// The open orders of one kitchen, by table.
#[object]
pub struct Kitchen {
    orders: BTreeMap<u32, String>,
}

#[handlers]
impl Kitchen {
    fn order(&mut self, _cx: &mut Turn, (table, dish): (u32, String)) {
        self.orders.insert(table, dish);
    }

    fn serve(&mut self, _cx: &mut Turn, table: u32) {
        self.orders.remove(&table);
    }

    /// Returns the number of open orders.
    fn open(&self, _cx: &Read) -> usize {
        self.orders.len()
    }

    /// Returns the dish that a table waits for.
    fn dish(&self, _cx: &Read, table: u32) -> Result<String, Terminal> {
        self.orders.get(&table).cloned().ok_or_else(|| Terminal::new(404, "no open order"))
    }
}
