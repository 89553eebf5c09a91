//! An account that changes in transactions. It keeps every posting, so its final state shows the order of all writes.

use std::time::Duration;

use abide::prelude::*;

use super::bank::OPENING_BALANCE;
use super::scripts::key_in_quarter;

/// Wallets are numbered in key order.
pub(crate) const WALLETS: usize = 4;

#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct WalletPosting {
    pub(crate) operation: usize,
    pub(crate) wallet: usize,
    pub(crate) amount: i64,
    /// The wallet that receives a message about the posting.
    pub(crate) witness: Option<usize>,
    pub(crate) panics: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WalletView {
    /// The number of postings.
    pub(crate) version: usize,
    /// The balance minus [`OPENING_BALANCE`].
    pub(crate) change: i64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct DelayedTransfer {
    pub(crate) delay_ms: u64,
    pub(crate) postings: Vec<WalletPosting>,
}

#[object]
pub(crate) struct Wallet {
    change: i64,
    /// The operations that have written, in order.
    postings: Vec<usize>,
    /// The operations whose messages have arrived.
    witnessed: Vec<usize>,
}

impl Wallet {
    fn current(&self) -> WalletView {
        WalletView { version: self.postings.len(), change: self.change }
    }
}

#[handlers]
impl Wallet {
    /// Fails only after its changes and its message, which must both be dropped.
    fn post(&mut self, cx: &mut Turn, posting: WalletPosting) -> Result<WalletView, Terminal> {
        self.change += posting.amount;
        self.postings.push(posting.operation);
        if let Some(witness) = posting.witness {
            cx.object::<Self>(key_in_quarter(witness)).witness(posting.operation).send();
        }
        if posting.panics {
            crate::steps::panic_silently();
        }
        if OPENING_BALANCE + self.change < 0 {
            return Err(Terminal::new(402, "insufficient funds"));
        }
        Ok(self.current())
    }

    fn witness(&mut self, _cx: &mut Turn, operation: usize) {
        self.witnessed.push(operation);
    }

    fn view(&self, _cx: &Read) -> WalletView {
        self.current()
    }

    async fn view_in_flow(&self, _cx: &mut Flow) -> Result<WalletView, Terminal> {
        Ok(self.current())
    }

    fn dispatch(&mut self, cx: &mut Turn, postings: Vec<WalletPosting>) {
        let parts: Vec<_> = postings.iter().map(|it| cx.object::<Self>(key_in_quarter(it.wallet)).post(*it)).collect();
        cx.transaction(parts).send();
    }

    /// Holds this wallet's key throughout. Returns `None` if a part failed.
    async fn arrange(&mut self, cx: &mut Flow, transfer: DelayedTransfer) -> Result<Option<Vec<WalletView>>, Terminal> {
        cx.sleep(Duration::from_millis(transfer.delay_ms)).await?;
        let postings = transfer.postings.iter();
        let parts: Vec<_> = postings.map(|it| cx.object::<Self>(key_in_quarter(it.wallet)).post(*it)).collect();
        match cx.transaction(parts).await {
            Ok(views) => Ok(Some(views)),
            Err(error) if error.part().is_some() => Ok(None),
            Err(error) => Err(error.into()),
        }
    }
}
