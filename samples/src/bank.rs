//! A bank: every account is an object, and money moves in exactly-once messages or in transactions.

pub mod check;

use abide::prelude::*;

const SETTLING_TIME: Duration = Duration::from_millis(100);

/// An account in the smallest unit of its currency. Its balance never goes below zero.
#[object]
pub struct Account {
    #[index(public)]
    balance: i64,
}

/// A refused request. The account is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error, HandlerError)]
pub enum BankError {
    #[error("the amount must be positive, not {0}")]
    #[code(400)]
    NotPositive(i64),
    #[error("the balance is {balance}, less than {amount}")]
    #[code(409)]
    InsufficientFunds { balance: i64, amount: i64 },
    /// The balance would overflow.
    #[error("the balance would be too large")]
    #[code(400)]
    TooMuch,
    #[error(transparent)]
    Terminal(Terminal),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transfer {
    /// Key of the receiving account.
    pub to: String,
    pub amount: i64,
}

/// A receipt from the external payment provider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub amount: i64,
    /// The provider's payment number.
    pub reference: String,
}

#[handlers]
impl Account {
    /// Deposits money and returns the new balance.
    fn deposit(&mut self, _cx: &mut Turn, amount: i64) -> Result<i64, BankError> {
        check_positive(amount)?;
        self.balance = self.balance.checked_add(amount).ok_or(BankError::TooMuch)?;
        Ok(self.balance)
    }

    /// Withdraws money and returns the new balance.
    fn withdraw(&mut self, _cx: &mut Turn, amount: i64) -> Result<i64, BankError> {
        self.debit(amount)?;
        Ok(self.balance)
    }

    /// Returns the balance.
    fn balance(&self, _cx: &Read) -> i64 {
        self.balance
    }

    /// Moves money to another account and returns this account's new balance. The deposit message commits atomically
    /// with the withdrawal.
    fn transfer(&mut self, cx: &mut Turn, transfer: Transfer) -> Result<i64, BankError> {
        self.debit(transfer.amount)?;
        cx.object::<Account>(&transfer.to).deposit(transfer.amount).send();
        Ok(self.balance)
    }

    /// Like `transfer`, as a transaction: both balances change at once, and a refused deposit withdraws nothing.
    #[handler(journal_retention = "1d")]
    async fn wire(&self, cx: &mut Flow, transfer: Transfer) -> Result<i64, BankError> {
        // This flow takes `&self`, because the withdrawal needs the account's key.
        let withdrawal = cx.object::<Account>(cx.key()).withdraw(transfer.amount);
        let deposit = cx.object::<Account>(&transfer.to).deposit(transfer.amount);
        match cx.transaction((withdrawal, deposit)).await {
            Ok((balance, _)) => Ok(balance),
            Err(error) => Err(error.domain().unwrap_or_else(|| BankError::Terminal(error.into()))),
        }
    }

    /// Withdraws money, orders an external payment, waits for it to settle and confirms it. Completed steps are not
    /// repeated after a crash. A cancellation before the payment is ordered returns the money.
    #[handler(journal_retention = "1d")]
    async fn pay_out(&mut self, cx: &mut Flow, amount: i64) -> Result<Receipt, BankError> {
        self.debit(amount)?;
        // The withdrawal is journaled with the step, which reserves the money.
        let number = cx.id();
        let reference = match cx.run("order payment", || async { Ok(format!("payment {number}")) }).await {
            Ok(reference) => reference,
            Err(refused) => {
                self.balance += amount;
                cx.shield(cx.run("take back the order", || async { Ok(()) })).await?;
                return Err(refused.into());
            }
        };
        // The payment settles even if the flow is cancelled.
        cx.shield(async {
            cx.sleep(SETTLING_TIME).await?;
            cx.run("confirm payment", || async { Ok(()) }).await
        })
        .await?;
        Ok(Receipt { amount, reference })
    }
}

impl Account {
    fn debit(&mut self, amount: i64) -> Result<(), BankError> {
        check_positive(amount)?;
        if amount > self.balance {
            return Err(BankError::InsufficientFunds { balance: self.balance, amount });
        }
        self.balance -= amount;
        Ok(())
    }
}

fn check_positive(amount: i64) -> Result<(), BankError> {
    if amount > 0 { Ok(()) } else { Err(BankError::NotPositive(amount)) }
}
