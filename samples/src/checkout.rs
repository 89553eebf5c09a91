//! A checkout saga: reserve each item, charge, ship. A terminal failure or cancellation undoes the completed steps in
//! reverse order.

mod order;
mod payments;
mod stock;

use std::path::PathBuf;

use abide::{Server, ServerBuilder};

pub use order::{Cart, CheckoutError, Confirmation, Line, Order, Status};
use payments::Provider;
pub use payments::{Charge, PaymentError, Payments, Receipt};
pub use stock::{Delivery, Levels, Reservation, Stock, StockError};

/// Returns the sample's bindings. The provider records its payments in `book`, and declines charges above `limit`
/// cents.
#[must_use]
pub fn server(book: PathBuf, limit: u64) -> ServerBuilder {
    Server::builder().bind::<Stock>().bind::<Order>().bind::<Payments>().provide(Provider { book, limit })
}
