//! A checkout saga: reserve each item, charge, ship. A terminal failure or cancellation undoes the completed steps in
//! reverse order.

mod order;
mod payments;
mod stock;

pub use order::{Cart, CheckoutError, Confirmation, Line, Order, Status};
pub use payments::{Charge, PaymentError, Payments, Receipt};
pub use stock::{Delivery, Levels, Reservation, Stock, StockError};
