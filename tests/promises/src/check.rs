//! Checks a history against the promises to clients. It knows no log, no table and no time limit of the product.

mod evidence;
mod labels;
mod privacy;
mod refusals;
mod rooms;
mod timers;
mod work;
mod writes;

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::time::Duration;

use crate::history::ClientOperation;
use evidence::ClientEvidence;
pub use rooms::check_rooms;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientPromise {
    /// An acknowledged write is readable, even if it changed nothing.
    Readable,
    /// Requests to one key keep their order, and all clients see the same one.
    Ordered,
    /// No operation runs twice.
    Once,
    /// Accepted work runs, unless a handler or an operator refuses it.
    Runs,
    /// No response holds erased data.
    Erased,
    /// No response holds data written after its caller lost access.
    Private,
    /// A timer or timeout fires unless it was cancelled.
    Fires,
    /// A timer fires neither early nor after its cancellation.
    Due,
    /// A refused operation has not run, and its refusal has a cause.
    TrueRefusal,
    /// No two keys have the same unique value.
    Unique,
    /// The `occupied` turns of an object alternate, and begin with `true`.
    Alternates,
    /// In the end, the last `occupied` turn and the list of each member show exactly the remaining members.
    Present,
}

impl ClientPromise {
    pub(crate) fn may_be_kept_later(self) -> bool {
        matches!(self, Self::Runs | Self::Fires | Self::Present)
    }
}

#[derive(Clone, Debug)]
pub struct Breach {
    pub promise: ClientPromise,
    summary: &'static str,
    /// The involved operations or rooms, one on each line.
    operations: String,
}

impl fmt::Display for Breach {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}{}", self.promise, self.summary, self.operations)
    }
}

struct BreachList<'a> {
    history: &'a [ClientOperation],
    summaries: BTreeSet<&'static str>,
    breaches: Vec<Breach>,
}

impl BreachList<'_> {
    fn add(&mut self, promise: ClientPromise, summary: &'static str, ids: &[usize]) {
        if self.summaries.insert(summary) {
            let mut operations = String::new();
            for id in ids {
                write!(operations, "\n  #{id}: {}", self.history[*id]).expect("a string takes any text");
            }
            self.breaches.push(Breach { promise, summary, operations });
        }
    }
}

/// Returns the first breach of each kind. The last operation of `history` is the *audit*: a transaction that reads all
/// keys once the accepted work has had time to run.
#[must_use]
pub fn check(history: &[ClientOperation], clock_skew: Duration) -> Vec<Breach> {
    let mut found = BreachList { history, summaries: BTreeSet::new(), breaches: Vec::new() };
    let evidence = ClientEvidence::collect(history, clock_skew);
    writes::check_origins(&evidence, &mut found);
    // The other checks look up the operation of each mark.
    if found.breaches.is_empty() {
        writes::check(&evidence, &mut found);
        labels::check(&evidence, &mut found);
        work::check(&evidence, &mut found);
        timers::check(&evidence, &mut found);
        privacy::check(&evidence, &mut found);
        refusals::check(&evidence, &mut found);
    }
    found.breaches
}
