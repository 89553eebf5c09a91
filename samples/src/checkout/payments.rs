//! The payment provider. This sample appends each charge and refund to a file outside the node, which shows the real
//! side effects.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::PathBuf;

use abide::prelude::*;

/// The error code that guarantees that nothing was charged.
pub(super) const DECLINED: u16 = 402;

/// Charges and refunds. Its handlers are private: only orders call them.
#[service]
pub struct Payments {
    provider: abide::Provided<Provider>,
}

pub(super) struct Provider {
    pub(super) book: PathBuf,
    /// The largest accepted charge, in cents.
    pub(super) limit: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Charge {
    pub order: String,
    /// Cents.
    pub amount: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub order: String,
    /// Cents.
    pub amount: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, HandlerError)]
pub enum PaymentError {
    #[error("declined: {amount} cents are more than the limit of {limit}")]
    #[code(DECLINED)]
    Declined {
        /// Requested amount in cents.
        amount: u64,
        /// Maximum amount in cents.
        limit: u64,
    },
    #[error(transparent)]
    Terminal(Terminal),
}

impl Provider {
    /// Appends a line unless it exists. The line acts as the idempotency key that a real provider would use to
    /// deduplicate retries.
    fn enter(&self, line: &str) -> io::Result<()> {
        let known = match fs::read_to_string(&self.book) {
            Ok(book) => book.lines().any(|known| known == line),
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        if known {
            return Ok(());
        }
        let mut book = OpenOptions::new().create(true).append(true).open(&self.book)?;
        book.write_all(format!("{line}\n").as_bytes())?;
        book.sync_data()
    }
}

#[handlers]
impl Payments {
    /// Charges the customer. The result is retained long enough for a compensation to find it after downtime.
    #[handler(private, retention = "30d", journal_retention = "1d")]
    async fn charge(&self, cx: &mut Flow, charge: Charge) -> Result<Receipt, PaymentError> {
        let Charge { order, amount } = charge;
        if amount > self.provider.limit {
            return Err(PaymentError::Declined { amount, limit: self.provider.limit });
        }
        // An I/O error is retried; the receipt is kept.
        let entered = cx.run("charge", || async { Ok(self.provider.enter(&format!("charge {order} {amount}"))?) });
        entered.await?;
        Ok(Receipt { order, amount })
    }

    /// Refunds a charge.
    #[handler(private, journal_retention = "1d")]
    async fn refund(&self, cx: &mut Flow, receipt: Receipt) -> Result<(), Terminal> {
        let Receipt { order, amount } = receipt;
        cx.run("refund", || async { Ok(self.provider.enter(&format!("refund {order} {amount}"))?) }).await
    }
}
