//! The invariants, which `ops/develop/simulator.md` describes, and their violations.

use std::any::Any;
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    I1NoLostWork,
    I2Linearizable,
    I3Idempotent,
    I4EffectOnce,
    I5JournalAppendOnly,
    I6CompletedOnce,
    I7Fifo,
    I9Determinism,
    I10LogAgreement,
    I12Amnesia,
    I13Timers,
    I14Snapshots,
    I16Exchange,
    I17Conservation,
    I18Promises,
    I19Letters,
    I20Expiry,
    I21Schedules,
    I22Stopped,
    I23Bucket,
    I24Restored,
    I25Watches,
    I26Permits,
    I27Collections,
    I28Fields,
    I29Replays,
    I30Reads,
    I31Streams,
    I32MessagesFit,
    I33Indexes,
    I34Queries,
    I35LiveQueries,
    I36Atomic,
    I37Totals,
    I38WholeReads,
    I39KeyOrder,
    I40Unique,
    I41Serializable,
    I43Projections,
    I44EagerSteps,
    I45Paused,
    I46NoFalseHolds,
    I47Migrations,
    I48Reruns,
    I49OneBuild,
    L1Leaders,
    L4Converges,
    L5NotJoint,
    L6Progress,
    L7Saved,
    L8Waits,
    L9Watches,
    L10Indexes,
    L11Settled,
    L12Projections,
    L13ProgressInFaults,
    /// The requests and responses of the mixed workload break a promise.
    ClientPromises,
    /// A node panicked, or exited without an injected disk fault.
    Stopped,
}

impl Invariant {
    pub(crate) fn violation(self, text: impl fmt::Display) -> Violation {
        Violation { invariant: self, text: text.to_string() }
    }
}

#[derive(Clone, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.text)
    }
}

pub(crate) fn check(holds: bool, invariant: Invariant, text: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(Violation { invariant, text: text() }) }
}

pub(crate) fn stopped(error: impl fmt::Display) -> Violation {
    Invariant::Stopped.violation(error)
}

pub(crate) fn panicked(panic: &(dyn Any + Send)) -> Violation {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    stopped(format!("panicked: {}", text.unwrap_or_default()))
}

pub(crate) type Check<T = ()> = Result<T, Violation>;
