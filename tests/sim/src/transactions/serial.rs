//! Checks that the clients' history is strictly serializable. It uses neither the log nor the model.
//!
//! The final ledgers give the order of each wallet's writes, and decide the operations with an unknown outcome. A
//! serial order that respects real time exists if, and only if, the graph of all [`Precedence`]s has no cycle.

use std::collections::BTreeMap;

use super::operations::{ObservedOutcome, WalletAccess, WalletOperation};
use crate::violation::{Check, Invariant, check};

/// The final state of a wallet.
#[derive(Debug, Default)]
pub(super) struct WalletLedger {
    pub(super) change: i64,
    pub(super) postings: Vec<usize>,
    pub(super) witnessed: Vec<usize>,
}

/// The reason why an operation precedes another.
#[derive(Clone, Copy, Debug)]
enum Precedence {
    /// The other one wrote the next version.
    WriteWrite,
    /// The other one read this one's version.
    WriteRead,
    /// The other one replaced the version that this one read.
    ReadWrite,
    /// The other one started after this one's end.
    RealTime,
}

/// The predecessors of each operation.
struct PrecedenceGraph(Vec<BTreeMap<usize, Precedence>>);

pub(super) fn check_atomicity(operations: &[WalletOperation], ledgers: &[WalletLedger]) -> Check {
    operations.iter().enumerate().try_for_each(|(number, operation)| check_effects(number, operation, ledgers))
}

/// The history must have passed [`check_atomicity`].
pub(super) fn check_order(operations: &[WalletOperation], ledgers: &[WalletLedger]) -> Check {
    for number in 0..operations.len() {
        check_results(number, operations, ledgers)?;
    }
    let graph = PrecedenceGraph::new(operations, ledgers);
    let Some(cycle) = graph.find_cycle() else { return Ok(()) };
    let describe = |pair: &[usize]| {
        format!("{} follows {} by {:?}: {:?}", pair[0], pair[1], graph.0[pair[0]][&pair[1]], operations[pair[0]])
    };
    let steps: Vec<_> = cycle.windows(2).map(describe).collect();
    Err(Invariant::I41Serializable.violation(format!("operations form a cycle:\n{}", steps.join("\n"))))
}

/// Checks that all postings and messages of an operation took effect once or none did, as its outcome requires.
fn check_effects(number: usize, operation: &WalletOperation, ledgers: &[WalletLedger]) -> Check {
    let is_committed = match operation.outcome {
        ObservedOutcome::Committed(_) => true,
        ObservedOutcome::Failed => false,
        ObservedOutcome::Unknown => ledgers.iter().any(|ledger| ledger.postings.contains(&number)),
    };
    let committed = || operation.postings().filter(|_| is_committed);
    let occurrences = |list: &[usize]| list.iter().filter(|entry| **entry == number).count();
    for (wallet, ledger) in ledgers.iter().enumerate() {
        let postings = occurrences(&ledger.postings);
        let messages = occurrences(&ledger.witnessed);
        let is_exact = postings == committed().filter(|posting| posting.wallet == wallet).count()
            && messages == committed().filter(|posting| posting.witness == Some(wallet)).count();
        check(is_exact, Invariant::I36Atomic, || {
            format!("wallet {wallet} has {postings} postings and {messages} messages of {operation:?}")
        })?;
    }
    Ok(())
}

/// Checks that each result is a committed state, and that a write returned its own.
fn check_results(number: usize, operations: &[WalletOperation], ledgers: &[WalletLedger]) -> Check {
    for (access, view) in operations[number].results() {
        let wallet = access.wallet();
        let is_committed = ledgers[wallet].postings.get(..view.version).is_some_and(|writers| {
            let postings = writers.iter().flat_map(|writer| operations[*writer].postings());
            let change: i64 = postings.filter(|posting| posting.wallet == wallet).map(|posting| posting.amount).sum();
            change == view.change && (access.posting().is_none() || writers.last() == Some(&number))
        });
        check(is_committed, Invariant::I41Serializable, || {
            format!("{access:?} of operation {number} returned {view:?}, which does not fit {:?}", ledgers[wallet])
        })?;
    }
    Ok(())
}

impl PrecedenceGraph {
    fn new(operations: &[WalletOperation], ledgers: &[WalletLedger]) -> Self {
        let mut predecessors = vec![BTreeMap::new(); operations.len()];
        for pair in ledgers.iter().flat_map(|ledger| ledger.postings.windows(2)) {
            predecessors[pair[1]].insert(pair[0], Precedence::WriteWrite);
        }
        for (number, operation) in operations.iter().enumerate() {
            for (access, view) in operation.results() {
                let WalletAccess::Read(wallet) = access else { continue };
                let (seen, unseen) = ledgers[wallet].postings.split_at(view.version);
                if let Some(writer) = seen.last() {
                    predecessors[number].insert(*writer, Precedence::WriteRead);
                }
                if let Some(writer) = unseen.first() {
                    predecessors[*writer].insert(number, Precedence::ReadWrite);
                }
            }
            for later in predecessors.iter_mut().skip(operation.first_later) {
                later.insert(number, Precedence::RealTime);
            }
        }
        Self(predecessors)
    }

    /// Returns operations of which each follows the next. The last one equals the first.
    fn find_cycle(&self) -> Option<Vec<usize>> {
        let mut is_ordered = vec![false; self.0.len()];
        for start in 0..self.0.len() {
            let mut path = vec![start];
            while let Some(&current) = path.last() {
                let Some(&earlier) = self.0[current].keys().find(|earlier| !is_ordered[**earlier]) else {
                    is_ordered[current] = true;
                    path.pop();
                    continue;
                };
                let repeated = path.iter().position(|number| *number == earlier);
                path.push(earlier);
                if let Some(first) = repeated {
                    return Some(path.split_off(first));
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::super::WalletHistory;
    use super::*;
    use crate::app::wallet::{WalletPosting, WalletView};

    /// Checks events such as `r0 w1`, which starts an operation, and `2 = 0 1`, which ends operation 2 with these
    /// versions. An end without versions is a failure.
    fn verdict(events: &str, writers: [&[usize]; 2]) -> Option<Invariant> {
        let mut history = WalletHistory::default();
        for event in events.split(", ") {
            if let Some((number, versions)) = event.split_once(" =") {
                let view = |version: &str| WalletView { version: version.parse().unwrap(), change: 0 };
                let views: Vec<_> = versions.split_whitespace().map(view).collect();
                let outcome =
                    if views.is_empty() { ObservedOutcome::Failed } else { ObservedOutcome::Committed(views) };
                history.end(number.parse().unwrap(), outcome);
            } else {
                let access = |word: &str| match word[1..].parse().unwrap() {
                    wallet if word.starts_with('r') => WalletAccess::Read(wallet),
                    wallet => WalletAccess::Write(WalletPosting { wallet, ..WalletPosting::default() }),
                };
                history.begin(&mut event.split(' ').map(access).collect::<Vec<_>>());
            }
        }
        let ledgers = writers.map(|postings| WalletLedger { postings: postings.to_vec(), ..WalletLedger::default() });
        let operations = &history.operations;
        let checked = check_atomicity(operations, &ledgers).and_then(|()| check_order(operations, &ledgers));
        checked.err().map(|violation| violation.invariant)
    }

    #[test]
    fn concurrent_and_unknown_operations_take_any_order() {
        assert_eq!(verdict("w0 w1, w0 w1, 0 = 2 2, 1 = 1 1", [&[1, 0], &[1, 0]]), None);
        assert_eq!(verdict("w0 w1, r0, 1 = 0, r1, 2 = 1", [&[0], &[0]]), None);
        assert_eq!(verdict("w0 w1, r0, 1 = 0", [&[], &[]]), None);
    }

    #[test]
    fn anomalies_of_isolation_are_rejected() {
        let anomalies: [(&str, &str, [&[usize]; 2]); 8] = [
            ("write cycle", "w0 w1, w0 w1", [&[0, 1], &[1, 0]]),
            ("aborted read", "w0 w1, r0, 1 = 1", [&[], &[]]),
            ("lost update", "w0, w0, 0 = 1, 1 = 1", [&[0, 1], &[]]),
            ("read skew", "w0 w1, r0 r1, 1 = 0 1", [&[0], &[0]]),
            ("write skew", "r1 w0, r0 w1, 0 = 0 1, 1 = 0 1", [&[0], &[1]]),
            ("stale read", "w0, 0 = 1, r0, 1 = 0", [&[0], &[]]),
            ("half of an unknown transaction", "w0 w1, r1, 1 = 1, r0, 2 = 0", [&[0], &[0]]),
            ("reversed writes", "r0 r1, w0, 1 = 1, w1, 2 = 1, 0 = 0 1", [&[1], &[2]]),
        ];
        for (name, events, writers) in anomalies {
            assert_eq!(verdict(events, writers), Some(Invariant::I41Serializable), "{name}");
        }
    }

    #[test]
    fn partial_repeated_lost_and_denied_writes_are_rejected() {
        assert_eq!(verdict("w0 w1", [&[0], &[]]), Some(Invariant::I36Atomic));
        assert_eq!(verdict("w0 w1", [&[0, 0], &[0, 0]]), Some(Invariant::I36Atomic));
        assert_eq!(verdict("w0 w1, 0 = 1 1", [&[], &[]]), Some(Invariant::I36Atomic));
        assert_eq!(verdict("w0 w1, 0 =", [&[0], &[0]]), Some(Invariant::I36Atomic));
    }
}
