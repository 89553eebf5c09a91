//! Checks that every rule cited by number in a Rust comment has a row on the page of rules.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const RULES: &str = "ops/develop/rules.md";

fn is_number(word: &str) -> bool {
    !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns the rule numbers in `comment`. A bare number counts only in a list that follows the word "scenario".
fn citations(comment: &str) -> Vec<&str> {
    // Code spans hold identifiers, such as the partition constant `P0`.
    let prose = comment.split('`').step_by(2);
    let words = prose.flat_map(|text| text.split(|c: char| !c.is_alphanumeric() && c != '.'));
    let mut cited = Vec::new();
    let mut in_scenarios = false;
    for word in words.map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty()) {
        let is_rule = ["P", "B.", "I"].into_iter().any(|prefix| word.strip_prefix(prefix).is_some_and(is_number));
        if is_rule || (in_scenarios && is_number(word)) {
            cited.push(word);
        } else if word != "and" {
            in_scenarios = word.trim_end_matches('s').eq_ignore_ascii_case("scenario");
        }
    }
    cited
}

#[test]
fn citations_are_found_in_prose_only() {
    assert_eq!(citations("See rules P4, P5 (I9) and row B.10."), ["P4", "P5", "I9", "B.10"]);
    assert_eq!(citations("Scenarios 5 and 3: all 7 nodes restart."), ["5", "3"]);
    assert!(citations("I/O on `P0` with P-256 keys and S3").is_empty());
}

#[test]
fn every_cited_rule_has_a_row() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let rules = std::fs::read_to_string(root.join(RULES)).unwrap();
    let rows: BTreeSet<&str> = rules.lines().filter_map(|line| line.split('|').nth(1)).map(str::trim).collect();
    let output = Command::new("git").args(["ls-files", "*.rs"]).current_dir(&root).output().unwrap();
    let files = String::from_utf8(output.stdout).unwrap();
    let mut seen = 0;
    for file in files.lines() {
        // Git still lists a file whose deletion is not staged.
        let Ok(source) = std::fs::read_to_string(root.join(file)) else { continue };
        for comment in source.lines().filter_map(|line| line.trim_start().strip_prefix("//")) {
            for rule in citations(comment) {
                assert!(rows.contains(rule), "{file} cites {rule}, which has no row in {RULES}");
                seen += 1;
            }
        }
    }
    assert!(seen > 20, "only {seen} citations were found");
}
