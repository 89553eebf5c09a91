//! Rules of the driver and the engine that the simulator can break to test its own checks.

/// A rule without which a request runs twice, runs too early, misses a change or never ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A retried call joins the active one instead of being proposed again.
    CopiesJoin,
    /// A handler's output is valid only in the term in which the handler started.
    OrdersHaveTerms,
    /// A follower that cannot use the offered snapshot gets a newer one.
    StatesAreNew,
    /// An interrupted snapshot load makes room for the next one.
    LoadsEnd,
    /// While a snapshot is sent, the retained log may grow by the snapshot's size.
    LogsWait,
    /// A node whose clock differs from the majority follows the majority.
    ClocksAgree,
    /// The output of a turn fits in one frame.
    TurnsFit,
    /// Each message with entries stays within the follower's size limit.
    AppendsFit,
    /// A batch for another node, or a batch resent to another partition, fits in one frame.
    FramesFit,
    /// A request that may have run is answered with an unknown outcome, never with a refusal.
    RefusalsAreTrue,
    /// While a caller awaits a result, the leader timeout counts from the loss of the leader, not from the start of the
    /// wait.
    WaitsLast,
    /// A retried call of a workflow's run gets the result of that run.
    RunsAnswer,
    /// Other calls of a workflow's run are refused.
    RunsHaveOneCaller,
    /// Only a replica that has all committed changes answers the scans of a feed.
    FeedsAreFresh,
}

impl Rule {
    /// Every rule.
    pub const ALL: [Self; 14] = [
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
        Self::FeedsAreFresh,
    ];

    /// Returns the rule's name on the simulator's command line.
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
            Self::FeedsAreFresh => "feeds-are-fresh",
        }
    }
}
