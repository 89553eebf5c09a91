//! Proves that the checks work: each canary's scenario passes without the bug and fails with it.

use sim::Invariant::{self, *};
use sim::{Canary, aim};

/// The first seed usually finds the bug. The others allow for changes in timing.
const SEEDS: u64 = 8;

struct CanaryCase {
    name: &'static str,
    /// Empty if the canary breaks several invariants, so that the seed decides which comes first.
    expected: &'static [Invariant],
}

/// Defines two tests per group, because the first tier of CI runs only the first canary of each.
macro_rules! canaries {
    ($($(#[$attribute:meta])* $group:ident { $($name:literal $(=> $invariant:expr)?,)* })*) => {
        const TESTED: &[&str] = &[$($($name,)*)*];
        $(
            mod $group {
                use super::*;

                const CASES: &[CanaryCase] = &[$(CanaryCase { name: $name, expected: &[$($invariant)?] },)*];

                #[test]
                $(#[$attribute])*
                fn first_canary() {
                    assert_detected(&CASES[0]);
                }

                #[test]
                $(#[$attribute])*
                fn other_canaries() {
                    assert!(CASES.len() > 1, "a single canary belongs to another group");
                    CASES[1..].iter().for_each(assert_detected);
                }
            }
        )*
    };
}

canaries! {
    log_bugs_are_detected {
        "skip-fsync",
        "send-before-persist",
        "cut-log",
        "trim-undurable" => Stopped,
        "fire-twice" => I21Schedules,
        "amnesiac-vote" => I12Amnesia,
    }
    state_bugs_are_detected {
        "drop-taken",
        "drop-completions",
        "drop-promises",
        "drop-expiries",
        "drop-letters" => I19Letters,
        "swap-fifo",
        "partial-snapshot",
    }
    wire_bugs_are_detected {
        "ack-before-commit" => I1NoLostWork,
        "ack-before-quorum" => I1NoLostWork,
        "repeat-messages" => I16Exchange,
        "stale-read" => I2Linearizable,
    }
    stale_attempts_are_detected {
        "ignore-fence",
        "reuse-ids",
        "ignore-abort" => I22Stopped,
        "orders-have-terms" => I4EffectOnce,
    }
    hold_bugs_are_detected {
        "ignore-pause" => I45Paused,
        "blame-kills" => I46NoFalseHolds,
        "queue-held" => I4EffectOnce,
    }
    early_timers_and_steps_are_detected {
        "early-timers" => I13Timers,
        "clocks-agree" => I13Timers,
        "skip-save" => I44EagerSteps,
    }
    repeated_requests_are_detected {
        "skip-recent" => I4EffectOnce,
        "copies-join",
        "sends-run-once",
        "results-are-fresh",
    }
    wrong_answers_are_detected {
        "refusals-are-true" => I4EffectOnce,
        "waits-last" => L8Waits,
    }
    workflow_bugs_are_detected {
        "runs-answer",
        "runs-join",
        "runs-have-one-caller" => I6CompletedOnce,
    }
    watch_bugs_are_detected {
        "stale-watch" => I25Watches,
        "lose-changes" => L9Watches,
    }
    limit_and_collection_bugs_are_detected {
        "ignore-limit" => I26Permits,
        "lose-releases" => I26Permits,
        "swap-waiters",
        "drop-entries" => I27Collections,
    }
    index_bugs_are_detected {
        "expiry-skips-index" => I33Indexes,
        "stale-query" => I34Queries,
        "stale-live-query" => I35LiveQueries,
        "lose-index-changes" => L10Indexes,
    }
    projection_bugs_are_detected {
        "ignore-position" => I43Projections,
        "omit-pass-start" => L12Projections,
        "feeds-are-fresh" => L12Projections,
        "skip-sweep" => L12Projections,
        "lose-trims" => L12Projections,
    }
    transaction_bugs_are_detected {
        "kill-prepared" => I36Atomic,
        "split-sums" => I37Totals,
        "ignore-prepared" => I38WholeReads,
        "unsorted-parts" => I39KeyOrder,
        "keep-claims" => I40Unique,
        "cache-sums" => I41Serializable,
        "omit-prepared" => L11Settled,
    }
    deploy_bugs_are_detected {
        "drop-fields" => I28Fields,
        "compare-texts" => I29Replays,
        "misplace-reads" => I30Reads,
    }
    backup_bugs_are_detected {
        "pointer-first" => I23Bucket,
        "blind-upload" => I23Bucket,
        "blind-pointer" => I23Bucket,
        "expire-parts" => I23Bucket,
        "partial-save" => I23Bucket,
        "wrong-owner" => I24Restored,
        "silent-cuts" => I24Restored,
    }
    wrong_restores_of_moments_are_detected {
        "restore-early" => I24Restored,
        "restore-late" => I24Restored,
        "lose-erasures" => I24Restored,
    }
    #[ignore = "takes minutes in a debug build"]
    stalls_on_large_data_are_detected {
        "states-are-new",
        "loads-end",
        "logs-wait",
        "turns-fit",
        "appends-fit",
        "frames-fit",
    }
}

fn assert_detected(&CanaryCase { name, expected }: &CanaryCase) {
    let canary = name.parse().expect("the canary exists");
    let found = (0..SEEDS).find_map(|seed| Some((seed, aim(seed, canary, true).violation?)));
    let (seed, violation) = found.unwrap_or_else(|| panic!("{name} survived {SEEDS} seeds"));
    assert!(expected.is_empty() || expected.contains(&violation.invariant), "{name}, seed {seed}: {violation}");
    let control = aim(seed, canary, false).violation;
    assert!(control.is_none(), "seed {seed} fails without {name}: {control:?}");
}

#[test]
fn every_canary_is_tested_and_documented() {
    for (name, canary) in Canary::all() {
        assert!(TESTED.contains(&canary.name()), "{name} has no test");
        assert!(
            include_str!("../../../ops/develop/simulator.md").contains(&format!("`{name}`")),
            "{name} is not in the manual"
        );
    }
}
