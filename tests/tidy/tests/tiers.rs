//! Checks the tiers of CI. A test runs in the first tier, unless `ops/ci/second-tier.txt` names it or it is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use crate::repository::{read, texts};
use crate::targets::{source_files, targets};

/// The measurements, sweeps and child programs that run in no tier, and the short day, which the second tier runs alone.
const IGNORED: [&str; 20] = [
    "bugs_in_all_cells_are_contained",
    "child_opens_volume",
    "child_uploads",
    "cluster_with_held_level_goes_back_and_forward",
    "commits_until_killed",
    "commits_until_the_disk_is_full",
    "cost",
    "day_with_long_steps_does_no_harm",
    "day_with_short_steps_does_no_harm",
    "each_fault_delays_requests_by_at_most_5_s",
    "measure_cost_of_waiting_requests",
    "measure_fault_impact",
    "older_release_is_refused_until_all_nodes_stop",
    "previous_release_partly_upgraded_allows_rollback",
    "previous_release_with_tokens_and_plain_peers_upgrades_one_node_at_a_time",
    "single_node_with_held_level_goes_back_and_forward",
    "stalls_on_large_data_are_detected",
    "throughput",
    "values_of_32_mib_on_three_nodes_pass",
    "writes_until_killed",
];

/// Only these programs have tests in the second tier.
const DIVIDED_PROGRAMS: [&str; 4] = ["e2e", "simulator", "snapshot", "ui"];

/// These modules guard the main promises, so every change runs all their tests.
const FIRST_TIER_MODULES: [&str; 10] = [
    "cluster",
    "cluster_upgrade",
    "credentials",
    "erasure",
    "history",
    "kill9_bank",
    "released_folders",
    "security",
    "seeds",
    "tokens",
];

#[test]
fn every_test_has_a_tier() {
    let mut ignored = BTreeSet::new();
    for (_, source) in texts(".", ".rs") {
        let mut lines = source.lines().map(str::trim_start);
        while lines.any(|line| line.starts_with("#[ignore")) {
            let item = lines.find(|line| !line.starts_with("#[")).unwrap();
            let head = item.split(['(', '{']).next().unwrap();
            ignored.insert(head.split_whitespace().last().unwrap().to_owned());
        }
    }
    let expected = BTreeSet::from(IGNORED.map(str::to_owned));
    assert_eq!(ignored, expected, "an ignored test never runs: list a slow one in ops/ci/second-tier.txt instead");
}

#[test]
fn second_tier_names_only_existing_slow_variants() {
    let targets = targets();
    let sources = BTreeMap::from(DIVIDED_PROGRAMS.map(|program| {
        let files = targets.iter().filter(|target| target["name"] == program).flat_map(source_files);
        (program, files.map(|file| fs::read_to_string(file).unwrap()).collect::<String>())
    }));
    let list = read("ops/ci/second-tier.txt");
    for line in list.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (program, pattern) = line.split_once(' ').unwrap();
        let source = sources.get(program).unwrap_or_else(|| panic!("{line}: this program stays in the first tier"));
        let module = pattern.split("::").next().unwrap();
        assert!(!module.contains('*'), "{line}: name the module");
        assert!(!FIRST_TIER_MODULES.contains(&module), "{line}: this module stays in the first tier");
        for segment in pattern.split("::") {
            let exists = if segment.contains('*') {
                segment.split('*').all(|part| source.contains(part))
            } else {
                source.contains(&format!("mod {segment};")) || source.contains(&format!("fn {segment}("))
            };
            assert!(exists, "{line}: no module or test matches `{segment}`");
        }
    }
}
