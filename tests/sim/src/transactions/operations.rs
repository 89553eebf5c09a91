//! The transactions, turns and reads of wallets, as their clients observe them.

use std::collections::BTreeMap;

use crate::app::wallet::{WALLETS, WalletPosting, WalletView};
use crate::violation::{Check, Invariant, check};

#[derive(Debug, Default)]
pub(crate) struct WalletHistory {
    /// In the order of their starts. The index is the number of the operation.
    pub(super) operations: Vec<WalletOperation>,
    /// For each send that must keep its order, the first operation that started after its acceptance.
    ordered_sends: BTreeMap<usize, usize>,
}

#[derive(Clone, Debug)]
pub(super) struct WalletOperation {
    pub(super) accesses: Vec<WalletAccess>,
    pub(super) outcome: ObservedOutcome,
    /// The number of the first operation that started after this one had ended.
    pub(super) first_later: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum WalletAccess {
    Read(usize),
    Write(WalletPosting),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ObservedOutcome {
    /// It has the state of the wallet after each access.
    Committed(Vec<WalletView>),
    Failed,
    /// The operation may commit at any time after its start.
    Unknown,
}

impl WalletAccess {
    pub(super) fn wallet(self) -> usize {
        match self {
            Self::Read(wallet) => wallet,
            Self::Write(posting) => posting.wallet,
        }
    }

    pub(super) fn posting(self) -> Option<WalletPosting> {
        match self {
            Self::Read(_) => None,
            Self::Write(posting) => Some(posting),
        }
    }
}

impl WalletOperation {
    pub(super) fn postings(&self) -> impl Iterator<Item = WalletPosting> {
        self.accesses.iter().filter_map(|access| access.posting())
    }

    /// Returns each access with its result, if the client has received a success.
    pub(super) fn results(&self) -> impl Iterator<Item = (WalletAccess, WalletView)> {
        let views = match &self.outcome {
            ObservedOutcome::Committed(views) => &views[..],
            ObservedOutcome::Failed | ObservedOutcome::Unknown => &[],
        };
        self.accesses.iter().copied().zip(views.iter().copied())
    }

    /// Returns whether this single read includes the write of `writer`. Returns `None` if they share no wallet.
    fn includes(&self, writer: &Self) -> Option<bool> {
        let [WalletAccess::Read(wallet)] = self.accesses[..] else { return None };
        let (_, read) = self.results().next()?;
        let (_, written) =
            writer.results().find(|(access, _)| access.posting().is_some_and(|it| it.wallet == wallet))?;
        Some(read.version >= written.version)
    }
}

impl WalletHistory {
    /// Starts an operation, and writes its number into its postings.
    pub(super) fn begin(&mut self, accesses: &mut [WalletAccess]) -> usize {
        let number = self.operations.len();
        for access in accesses.iter_mut() {
            if let WalletAccess::Write(posting) = access {
                posting.operation = number;
            }
        }
        let accesses = accesses.to_vec();
        self.operations.push(WalletOperation { accesses, outcome: ObservedOutcome::Unknown, first_later: usize::MAX });
        number
    }

    pub(super) fn end(&mut self, number: usize, outcome: ObservedOutcome) {
        if outcome != ObservedOutcome::Unknown {
            self.operations[number].first_later = self.operations.len();
            self.operations[number].outcome = outcome;
        }
    }

    pub(super) fn accept_in_order(&mut self, number: usize) {
        self.ordered_sends.insert(number, self.operations.len());
    }

    /// Checks that no ordered send overtook one that was accepted before its start.
    pub(super) fn check_send_order(&self, postings: &[usize]) -> Check {
        let mut newest = 0;
        for (&number, &first_later) in postings.iter().filter_map(|number| self.ordered_sends.get_key_value(number)) {
            check(newest < first_later, Invariant::I41Serializable, || {
                format!("send {newest} overtook send {number}")
            })?;
            newest = newest.max(number);
        }
        Ok(())
    }

    /// Checks that every transaction over all wallets found the opening total.
    pub(super) fn check_sums(&self) -> Check {
        self.operations.iter().filter(|operation| operation.accesses.len() == WALLETS).try_for_each(|operation| {
            let change: i64 = operation.results().map(|(_, view)| view.change).sum();
            check(change == 0, Invariant::I37Totals, || format!("the total is off by {change} in {operation:?}"))
        })
    }

    /// Checks that no read misses a transaction that an earlier read has seen.
    pub(super) fn check_single_reads(&self) -> Check {
        for writer in &self.operations {
            let witnesses = self.operations.iter().filter(|read| read.includes(writer) == Some(true));
            let Some(first) = witnesses.min_by_key(|read| read.first_later) else { continue };
            let missed = self.operations[first.first_later..].iter().find(|read| read.includes(writer) == Some(false));
            check(missed.is_none(), Invariant::I38WholeReads, || {
                format!("{first:?} saw {writer:?}, but the later {missed:?} did not")
            })?;
        }
        Ok(())
    }
}
