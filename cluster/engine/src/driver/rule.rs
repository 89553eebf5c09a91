//! Rules of the driver and the engine that the simulator can break on purpose, to show that it notices.

use abide_storage::{LogStore, StateStore};

use super::Driver;

/// A rule that was missing once: without it something is executed twice, comes too early or never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "testing"), expect(unreachable_pub, reason = "only simulations name rules from outside"))]
pub enum Rule {
    /// A retried call joins the active one instead of being proposed again.
    CopiesJoin,
    /// A handler's output is valid only in the term in which the handler started.
    OrdersHaveTerms,
    /// A follower that has no use for the state that is offered gets a newer one.
    StatesAreNew,
    /// A snapshot that is cut off while it is loaded makes room for the next one.
    LoadsEnd,
    /// While others are sent the state, as much more of the log is kept for them.
    LogsWait,
    /// A node whose clock most others contradict goes by theirs.
    ClocksAgree,
    /// The output of a turn fits in one frame.
    #[cfg(feature = "testing")]
    TurnsFit,
    /// Entries go to a follower in messages that it takes.
    #[cfg(feature = "testing")]
    AppendsFit,
    /// A batch for another node, or a batch resent to another partition, fits in one frame.
    #[cfg(feature = "testing")]
    FramesFit,
    /// A request that may have run is answered with an unknown outcome, never with a refusal.
    RefusalsAreTrue,
    /// While a caller awaits a result, the leader timeout counts from the loss of the leader, not from the start of the wait.
    WaitsLast,
    /// The call of a workflow's run that is repeated gets the result of that run.
    RunsAnswer,
    /// No other call of it does.
    RunsHaveOneCaller,
}

#[cfg(feature = "testing")]
impl Rule {
    /// All of them.
    pub const ALL: [Self; 13] = [
        Self::CopiesJoin,
        Self::OrdersHaveTerms,
        Self::StatesAreNew,
        Self::LoadsEnd,
        Self::LogsWait,
        Self::ClocksAgree,
        Self::TurnsFit,
        Self::AppendsFit,
        Self::FramesFit,
        Self::RefusalsAreTrue,
        Self::WaitsLast,
        Self::RunsAnswer,
        Self::RunsHaveOneCaller,
    ];

    /// The name on a command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CopiesJoin => "copies-join",
            Self::OrdersHaveTerms => "orders-have-terms",
            Self::StatesAreNew => "states-are-new",
            Self::LoadsEnd => "loads-end",
            Self::LogsWait => "logs-wait",
            Self::ClocksAgree => "clocks-agree",
            Self::TurnsFit => "turns-fit",
            Self::AppendsFit => "appends-fit",
            Self::FramesFit => "frames-fit",
            Self::RefusalsAreTrue => "refusals-are-true",
            Self::WaitsLast => "waits-last",
            Self::RunsAnswer => "runs-answer",
            Self::RunsHaveOneCaller => "runs-have-one-caller",
        }
    }
}

impl<L: LogStore, S: StateStore> Driver<L, S> {
    /// Whether a rule holds: always, but in a simulation that breaks it.
    #[cfg(feature = "testing")]
    pub(super) fn keeps(&self, rule: Rule) -> bool {
        self.probe.as_ref().is_none_or(|probe| probe.keeps(rule))
    }

    /// Whether a rule holds: always.
    #[cfg(not(feature = "testing"))]
    #[expect(clippy::unused_self, reason = "as in a simulation")]
    pub(super) fn keeps(&self, _: Rule) -> bool {
        true
    }
}
