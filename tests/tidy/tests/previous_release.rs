//! Checks the files in `tests/released/previous` against the changelog.

use crate::repository::read;

/// The test programs that `ops/ci/previous-release.sh` runs.
const PROGRAMS: [&str; 5] = ["agent", "devices", "samples", "tour", "usage"];

/// Returns the upgrade steps of `version` as one line, or an empty text if it has none.
fn upgrade_steps(changelog: &str, version: &str) -> String {
    let release = changelog.split("\n## ").find(|release| release.starts_with(&format!("{version} (")));
    let mut sections = release.unwrap_or_default().split("\n### ");
    let steps = sections.find_map(|section| section.strip_prefix("Upgrade steps\n")).unwrap_or_default();
    steps.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the lines of the list of differences that are malformed, or whose reason `steps` lacks.
fn unexplained<'a>(differences: &'a str, steps: &str) -> Vec<&'a str> {
    let is_explained = |line: &str| {
        let words: Vec<_> = line.split_whitespace().collect();
        let [program, _test, reason @ ..] = &words[..] else { return false };
        PROGRAMS.contains(program) && !reason.is_empty() && steps.contains(&reason.join(" "))
    };
    let entries = differences.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    entries.filter(|line| !is_explained(line)).collect()
}

#[test]
fn previous_release_is_the_newest_commit_in_the_changelog() {
    let changelog = read("CHANGELOG.md");
    let mut headings = changelog.lines().filter(|line| line.starts_with("## "));
    let newest = headings.find_map(|heading| heading.split('`').nth(1)).unwrap();
    assert_eq!(read("tests/released/previous/commit.txt").trim(), newest, "see \"Freeze\" in RELEASING.md");
}

#[test]
fn accepted_differences_are_in_the_upgrade_steps() {
    let version = env!("CARGO_PKG_VERSION");
    let steps = upgrade_steps(&read("CHANGELOG.md"), version);
    let differences = read("tests/released/previous/differences.txt");
    let lines = unexplained(&differences, &steps);
    assert!(
        lines.is_empty(),
        "each line needs one of {PROGRAMS:?}, a test, and a reason from \"Upgrade steps\" of {version} in CHANGELOG.md: {lines:#?}"
    );
}

#[test]
fn difference_without_a_reason_in_its_version_is_reported() {
    let changelog = "\n## 0.1.3 (unreleased)\n\n### Added\n\n- Locks.\n\
        \n## 0.1.2 (2027-01-02, `b`)\n\n### Upgrade steps\n\n- Timers fire\n  later.\n\n### Added\n\n- Queues.\n\
        \n## 0.1.1 (2027-01-01, `a`)\n\n### Upgrade steps\n\n- Keys are shorter.\n";
    let steps = upgrade_steps(changelog, "0.1.2");
    assert!(unexplained("# A comment.\n\nusage a::b Timers fire later.\n", &steps).is_empty());
    let without_reason = ["usage a::b Keys are shorter.", "usage a::b Queues.", "usage a::b", "usage"];
    for line in without_reason.into_iter().chain(["other a::b Timers fire later."]) {
        assert_eq!(unexplained(line, &steps), [line]);
    }
    assert_eq!(upgrade_steps(changelog, "0.1.3"), "");
    assert_eq!(upgrade_steps(changelog, "0.1.4"), "");
}
