//! The order saga.

use abide::Sent;
use abide::prelude::*;

use super::payments::{Charge, DECLINED, Payments, Receipt};
use super::stock::{Reservation, Stock, StockError};

/// How long the warehouse has for packing before the order is undone.
const PACKING_TIME: Duration = Duration::from_secs(3 * 24 * 60 * 60);

/// An order, keyed by its number.
#[object]
pub struct Order {
    status: Status,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    #[default]
    New,
    /// The order waits for `ship` or `withdraw`.
    Paid,
    /// Like `Paid`, for an order of the previous release. The warehouse resolves `ticket` with a tracking number, or rejects it.
    Packing {
        /// Id of an awakeable.
        ticket: String,
    },
    Shipped {
        /// Tracking number of the parcel.
        tracking: String,
    },
    /// Compensation is running or complete.
    Undone { reason: String },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Cart {
    /// Items, in the order in which they are reserved.
    pub lines: Vec<Line>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Line {
    pub item: String,
    pub quantity: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Confirmation {
    /// Cents charged.
    pub charged: u64,
    /// Tracking number of the parcel.
    pub tracking: String,
}

/// The reason that an order failed. Its steps have been undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, HandlerError)]
pub enum CheckoutError {
    #[error("the cart is empty")]
    #[code(400)]
    EmptyCart,
    /// The order number is already in use.
    #[error("this order was placed before")]
    #[code(409)]
    PlacedBefore,
    #[error(transparent)]
    #[code(transparent)]
    Stock(#[from] StockError),
    /// Packing timed out.
    #[error("the order could not be packed in time")]
    #[code(504)]
    NotPacked,
    /// The customer or the warehouse has withdrawn the order.
    #[error("{reason}")]
    #[code(409)]
    Withdrawn { reason: String },
    /// For example a cancellation or a declined payment (402).
    #[error(transparent)]
    Terminal(Terminal),
}

#[handlers]
impl Order {
    /// Reserves, charges and ships. After a failure or cancellation, it returns once all steps are undone.
    #[handler(journal_retention = "1d")]
    async fn place(&mut self, cx: &mut Flow, cart: Cart) -> Result<Confirmation, CheckoutError> {
        if self.status != Status::New {
            return Err(CheckoutError::PlacedBefore);
        }
        if cart.lines.is_empty() {
            return Err(CheckoutError::EmptyCart);
        }
        let mut done = Vec::new();
        let mut result = reserve(cx, &cart, &mut done).await;
        if let Ok(cost) = result {
            result = charge(cx, cost, &mut done).await;
        }
        let result = match result {
            Ok(charged) => {
                // An order that was already waiting during the upgrade must replay its earlier code.
                let tracking = if cx.changed("ship in a turn") {
                    self.await_shipment(cx).await
                } else {
                    self.await_ticket(cx).await
                };
                tracking.map(|tracking| Confirmation { charged, tracking })
            }
            Err(error) => Err(error),
        };
        match result {
            Ok(confirmation) => {
                self.status = Status::Shipped { tracking: confirmation.tracking.clone() };
                for line in &cart.lines {
                    cx.object::<Stock>(&line.item).ship(cx.key()).send();
                }
                Ok(confirmation)
            }
            Err(error) => {
                self.status = Status::Undone { reason: error.to_string() };
                for step in done.into_iter().rev() {
                    cx.shield(step.undo(cx)).await?;
                }
                Err(error)
            }
        }
    }

    /// Waits for `ship` or `withdraw`, and returns the tracking number.
    #[abide::helper]
    async fn await_shipment(&mut self, cx: &Flow) -> Result<String, CheckoutError> {
        self.status = Status::Paid;
        // Other handlers run during this wait, and `self` is current afterwards.
        let answer = cx.timeout(PACKING_TIME, cx.until(self, |order| order.status != Status::Paid)).await;
        answer.map_err(|_elapsed| CheckoutError::NotPacked)??;

        match &self.status {
            Status::Shipped { tracking } => Ok(tracking.clone()),
            Status::Undone { reason } => Err(CheckoutError::Withdrawn { reason: reason.clone() }),
            other => Err(Terminal::new(500, format!("an edit has made the order {other:?}")).into()),
        }
    }

    /// Waits as the previous release did. It keeps the key, so no turn of the order runs meanwhile.
    #[abide::helper]
    async fn await_ticket(&mut self, cx: &Flow) -> Result<String, CheckoutError> {
        let (ticket, packed) = cx.awakeable::<String>();
        self.status = Status::Packing { ticket: ticket.to_string() };
        let answer = cx.timeout(PACKING_TIME, packed).await;
        Ok(answer.map_err(|_elapsed| CheckoutError::NotPacked)??)
    }

    /// Reports the parcel of a paid order. The warehouse may send it only if this succeeds.
    fn ship(&mut self, _cx: &mut Turn, tracking: String) -> Result<(), Terminal> {
        self.decide(Status::Shipped { tracking })
    }

    /// Undoes a paid order, unless it has been shipped.
    fn withdraw(&mut self, _cx: &mut Turn, reason: String) -> Result<(), Terminal> {
        self.decide(Status::Undone { reason })
    }

    fn decide(&mut self, outcome: Status) -> Result<(), Terminal> {
        if self.status != Status::Paid {
            return Err(Terminal::new(409, "the order does not wait for the warehouse"));
        }
        self.status = outcome;
        Ok(())
    }

    /// Returns the order's progress.
    fn status(&self, _cx: &Read) -> Status {
        self.status.clone()
    }
}

/// Reserves all items and returns their total price.
async fn reserve(cx: &Flow, cart: &Cart, done: &mut Vec<Done>) -> Result<u64, CheckoutError> {
    let mut total = 0u64;
    for Line { item, quantity } in &cart.lines {
        // Record this first, because a call whose outcome stays unknown may have reserved the item.
        done.push(Done::Reserved { item: item.clone() });
        let wanted = Reservation { order: cx.key(), quantity: *quantity };
        let cost = cx.object::<Stock>(item).reserve(wanted).await?;
        total = total.checked_add(cost).ok_or(StockError::TooMuch)?;
    }
    Ok(total)
}

/// Charges the customer and returns the amount.
async fn charge(cx: &Flow, amount: u64, done: &mut Vec<Done>) -> Result<u64, CheckoutError> {
    let charge = Charge { order: cx.key(), amount };
    // Use a send: cancelling a call also cancels the callee, which would leave the charge in doubt.
    let payment = cx.service::<Payments>().charge(charge).idempotency_key(cx.key()).send();
    done.push(Done::Charged { payment: payment.clone() });
    let receipt: Receipt = cx.attach(cx.shield(payment.invocation_id()).await?).await?;
    let amount = receipt.amount;
    // The payment's stored result expires before the packing timeout.
    done.pop();
    done.push(Done::Paid { receipt });
    Ok(amount)
}

/// A started step that can be undone.
enum Done {
    Reserved { item: String },
    Charged { payment: Sent },
    Paid { receipt: Receipt },
}

impl Done {
    async fn undo(self, cx: &Flow) -> Result<(), Terminal> {
        match self {
            Self::Reserved { item } => cx.object::<Stock>(item).release(cx.key()).await.or_terminal(),
            Self::Charged { payment } => refund(cx, &payment).await,
            Self::Paid { receipt } => cx.service::<Payments>().refund(receipt).await.or_terminal(),
        }
    }
}

/// Waits for the payment's result and refunds any charge.
async fn refund(cx: &Flow, payment: &Sent) -> Result<(), Terminal> {
    let payment = payment.invocation_id().await?;
    match cx.attach::<Receipt>(payment).await {
        Ok(receipt) => cx.service::<Payments>().refund(receipt).await.or_terminal(),
        Err(declined) if declined.code == DECLINED => Ok(()),
        // The customer may have been charged, so report the error.
        Err(terminal) => Err(terminal),
    }
}
