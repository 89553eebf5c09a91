//! Deliberate bugs that prove that the checks work. `ops/develop/simulator.md` describes each one.

use std::str::FromStr;

use abide::testing::cluster::{Rule, WireCanary};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Canary {
    /// The nodes disable one of their rules.
    Rule(Rule),
    /// The network alters forwarded requests.
    Wire(WireCanary),

    // In `monitor::disks`.
    SkipFsync,
    SendBeforePersist,
    CutLog,
    FireTwice,
    TrimUndurable,
    DropTaken,
    DropCompletions,
    DropPromises,
    DropExpiries,
    DropLetters,
    SwapFifo,
    PartialSnapshot,
    LoseReleases,
    SwapWaiters,
    DropEntries,
    ExpirySkipsIndex,
    KeepClaims,

    // In `monitor::wire`.
    AckBeforeQuorum,
    RepeatMessages,
    SilentCuts,
    StaleWatch,
    StaleLiveQuery,

    // In `storm`, `membership`, `workload`, `steps`, `holders` and `queries`.
    EarlyTimers,
    IgnoreFence,
    ReuseIds,
    AmnesiacVote,
    StaleRead,
    IgnoreAbort,
    IgnoreLimit,
    StaleQuery,
    LoseIndexChanges,

    // In `eager`.
    SkipSave,

    // In `pauses` and `clients`.
    IgnorePause,
    BlameKills,
    QueueHeld,

    // In `projections`.
    IgnorePosition,
    OmitPassStart,
    SkipSweep,
    LoseTrims,

    // In `transactions`.
    KillPrepared,
    SplitSums,
    IgnorePrepared,
    UnsortedParts,
    CacheSums,

    // In `deploys`.
    DropFields,
    CompareTexts,
    MisplaceReads,

    // In `backup`.
    PointerFirst,
    BlindUpload,
    BlindPointer,
    ExpireParts,
    PartialSave,
    OmitPrepared,
    WrongOwner,

    // In `mixed`.
    RestoreEarly,
    RestoreLate,
    LoseErasures,
}

const NAMES: &[(&str, Canary)] = &[
    ("results-are-fresh", Canary::Wire(WireCanary::StaleResults)),
    ("runs-join", Canary::Wire(WireCanary::ForeignRuns)),
    ("sends-run-once", Canary::Wire(WireCanary::UncheckedSends)),
    ("skip-recent", Canary::Wire(WireCanary::UncheckedCalls)),
    ("unbound-recent", Canary::Wire(WireCanary::UncheckedCalls)),
    ("ack-before-commit", Canary::Wire(WireCanary::EarlyAcks)),
    ("propose-active", Canary::Rule(Rule::CopiesJoin)),
    ("ignore-term", Canary::Rule(Rule::OrdersHaveTerms)),
    ("skip-fsync", Canary::SkipFsync),
    ("send-before-persist", Canary::SendBeforePersist),
    ("cut-log", Canary::CutLog),
    ("fire-twice", Canary::FireTwice),
    ("trim-undurable", Canary::TrimUndurable),
    ("drop-taken", Canary::DropTaken),
    ("drop-completions", Canary::DropCompletions),
    ("drop-promises", Canary::DropPromises),
    ("drop-expiries", Canary::DropExpiries),
    ("drop-letters", Canary::DropLetters),
    ("swap-fifo", Canary::SwapFifo),
    ("partial-snapshot", Canary::PartialSnapshot),
    ("ack-before-quorum", Canary::AckBeforeQuorum),
    ("repeat-messages", Canary::RepeatMessages),
    ("silent-cuts", Canary::SilentCuts),
    ("early-timers", Canary::EarlyTimers),
    ("ignore-fence", Canary::IgnoreFence),
    ("reuse-ids", Canary::ReuseIds),
    ("amnesiac-vote", Canary::AmnesiacVote),
    ("stale-read", Canary::StaleRead),
    ("ignore-abort", Canary::IgnoreAbort),
    ("skip-save", Canary::SkipSave),
    ("ignore-pause", Canary::IgnorePause),
    ("blame-kills", Canary::BlameKills),
    ("queue-held", Canary::QueueHeld),
    ("stale-watch", Canary::StaleWatch),
    ("lose-changes", Canary::Wire(WireCanary::LostChanges)),
    ("ignore-limit", Canary::IgnoreLimit),
    ("lose-releases", Canary::LoseReleases),
    ("swap-waiters", Canary::SwapWaiters),
    ("drop-entries", Canary::DropEntries),
    ("expiry-skips-index", Canary::ExpirySkipsIndex),
    ("stale-query", Canary::StaleQuery),
    ("stale-live-query", Canary::StaleLiveQuery),
    ("lose-index-changes", Canary::LoseIndexChanges),
    ("ignore-position", Canary::IgnorePosition),
    ("omit-pass-start", Canary::OmitPassStart),
    ("skip-sweep", Canary::SkipSweep),
    ("lose-trims", Canary::LoseTrims),
    ("kill-prepared", Canary::KillPrepared),
    ("split-sums", Canary::SplitSums),
    ("ignore-prepared", Canary::IgnorePrepared),
    ("unsorted-parts", Canary::UnsortedParts),
    ("keep-claims", Canary::KeepClaims),
    ("cache-sums", Canary::CacheSums),
    ("omit-prepared", Canary::OmitPrepared),
    ("drop-fields", Canary::DropFields),
    ("compare-texts", Canary::CompareTexts),
    ("misplace-reads", Canary::MisplaceReads),
    ("pointer-first", Canary::PointerFirst),
    ("blind-upload", Canary::BlindUpload),
    ("blind-pointer", Canary::BlindPointer),
    ("expire-parts", Canary::ExpireParts),
    ("wrong-owner", Canary::WrongOwner),
    ("partial-save", Canary::PartialSave),
    ("restore-early", Canary::RestoreEarly),
    ("restore-late", Canary::RestoreLate),
    ("lose-erasures", Canary::LoseErasures),
];

impl Canary {
    /// Returns all names on the command line with their canaries. Some canaries have two names.
    pub fn all() -> impl Iterator<Item = (&'static str, Self)> {
        Rule::ALL.into_iter().map(|rule| (rule.name(), Self::Rule(rule))).chain(NAMES.iter().copied())
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        Self::all().find(|(_, canary)| *canary == self).expect("every canary has a name").0
    }
}

impl FromStr for Canary {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::all().find_map(|(name, canary)| (name == text).then_some(canary)).ok_or_else(|| {
            let names: Vec<_> = Self::all().map(|(name, _)| name).collect();
            format!("unknown canary; use one of {}", names.join(", "))
        })
    }
}
