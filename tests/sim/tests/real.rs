//! Whole nodes under the simulator, a few seeds of them: `cargo run -p sim --release --features real -- --real --seeds 100` runs
//! more.

use sim::real::{Rule, WIRE_CANARIES, aim, aim_at_copies, run};

/// First seed and number of seeds.
const SEEDS: std::ops::Range<u64> = 0..6;
/// Within so many seeds a broken rule has to be noticed. The first one does it; another one may when the product has changed.
const NOTICED_WITHIN: u64 = 5;

#[test]
fn whole_nodes_keep_their_promises() {
    let mut requests = std::collections::BTreeMap::new();
    for seed in SEEDS {
        let report = run(seed);
        assert!(report.violation.is_none(), "seed {seed}: {}\n{}", report.violation.expect("checked"), report.config);
        for (kind, count) in report.requests {
            *requests.entry(kind).or_insert(0) += count;
        }
    }
    for kind in [
        "turn",
        "message",
        "flow",
        "passed on",
        "relayed",
        "nap",
        "attach",
        "workflow",
        "reused call",
        "reused send",
        "brief send",
        "reused run",
        "not accepted",
        "unknown",
    ] {
        assert!(
            requests.get(kind).is_some_and(|count| *count > 0),
            "no request of {SEEDS:?} ended as `{kind}`: {requests:?}"
        );
    }
}

/// Rules whose faults need much data, or last until nodes would have caught up: three minutes of a debug build.
const SLOW: [Rule; 6] =
    [Rule::StatesAreNew, Rule::LoadsEnd, Rule::LogsWait, Rule::TurnsFit, Rule::AppendsFit, Rule::FramesFit];

/// The proof that the checks work: what shows that a rule is broken shows nothing while it is kept.
#[test]
fn broken_rules_are_noticed() {
    Rule::ALL.into_iter().filter(|rule| !SLOW.contains(rule)).for_each(is_noticed);
}

#[test]
#[ignore = "it takes minutes"]
fn broken_rules_that_show_late_are_noticed() {
    SLOW.into_iter().for_each(is_noticed);
}

fn is_noticed(rule: Rule) {
    let kept = aim(0, rule, false).violation;
    assert!(kept.is_none(), "{} is kept: {}", rule.name(), kept.expect("checked"));
    let noticed = (0..NOTICED_WITHIN).any(|seed| aim(seed, rule, true).violation.is_some());
    assert!(noticed, "{} is broken, and no seed notices", rule.name());
}

#[test]
fn reused_keys_with_broken_connections_run_once() {
    for (name, canary) in WIRE_CANARIES {
        for seed in 0..2 {
            let violation = aim_at_copies(seed, canary, false).violation;
            assert!(violation.is_none(), "{name}, seed {seed}: {violation:?}");
        }
    }
}

#[test]
fn wire_canaries_when_active_are_noticed() {
    for (name, canary) in WIRE_CANARIES {
        let noticed = (0..NOTICED_WITHIN).any(|seed| aim_at_copies(seed, canary, true).violation.is_some());
        assert!(noticed, "no seed notices {name}");
    }
}

#[test]
fn a_seed_gives_one_run() {
    let (one, other) = (run(3), run(3));
    assert_eq!((one.requests, one.elapsed), (other.requests, other.elapsed));
}
