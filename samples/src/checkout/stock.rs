//! Warehouse stock. Each item is an object, so two orders never reserve the same piece.

use std::collections::BTreeMap;

use abide::prelude::*;

/// The stock of one item, keyed by name.
#[object]
pub struct Stock {
    /// Price of a piece in cents.
    price: u64,
    available: u32,
    /// Pieces awaiting shipment, by order.
    reserved: BTreeMap<String, u32>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub quantity: u32,
    /// New price of a piece in cents.
    pub price: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Reservation {
    pub order: String,
    /// At least 1.
    pub quantity: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Levels {
    pub available: u32,
    pub reserved: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, HandlerError)]
pub enum StockError {
    #[error("the quantity must be at least 1")]
    #[code(400)]
    NoQuantity,
    #[error("only {available} of `{item}` are left, {wanted} are wanted")]
    #[code(409)]
    SoldOut { item: String, available: u32, wanted: u32 },
    /// A quantity or price would overflow.
    #[error("that is more than can be counted")]
    #[code(400)]
    TooMuch,
}

#[handlers]
impl Stock {
    /// Adds pieces and returns the number available.
    fn restock(&mut self, _cx: &mut Turn, delivery: Delivery) -> Result<u32, StockError> {
        self.available = self.available.checked_add(delivery.quantity).ok_or(StockError::TooMuch)?;
        self.price = delivery.price;
        Ok(self.available)
    }

    /// Reserves pieces for an order and returns their price in cents.
    fn reserve(&mut self, cx: &mut Turn, wanted: Reservation) -> Result<u64, StockError> {
        let Reservation { order, quantity } = wanted;
        if quantity == 0 {
            return Err(StockError::NoQuantity);
        }
        let left = self.available.checked_sub(quantity).ok_or_else(|| StockError::SoldOut {
            item: cx.key().to_owned(),
            available: self.available,
            wanted: quantity,
        })?;
        let cost = self.price.checked_mul(u64::from(quantity)).ok_or(StockError::TooMuch)?;
        self.available = left;
        *self.reserved.entry(order).or_default() += quantity;
        Ok(cost)
    }

    /// Releases an order's reservation. Repeating the call has no effect.
    fn release(&mut self, _cx: &mut Turn, order: String) {
        self.available += self.reserved.remove(&order).unwrap_or_default();
    }

    /// Removes an order's reserved pieces from stock.
    fn ship(&mut self, _cx: &mut Turn, order: String) {
        self.reserved.remove(&order);
    }

    /// Returns the available and reserved counts.
    fn levels(&self, _cx: &Read) -> Levels {
        Levels { available: self.available, reserved: self.reserved.values().sum() }
    }
}
