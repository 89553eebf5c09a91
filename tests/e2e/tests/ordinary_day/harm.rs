//! Counts the harm of a day, from the clients' record, the ledger and the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::{Duration, Instant};

use abide_api::{ProblemKind, ProblemRow};
use e2e::ledger;

use super::clients::DayRecord;

/// The time by which a report may precede or outlast an outage. A node closes its connections before it exits, and
/// `/now` may be a second old.
const REPORT_MARGIN: Duration = Duration::from_secs(2);
/// The most lines that are printed for each count.
const LINES_MAX: usize = 40;
const ALARM_MARKS: [&str; 3] = [" WARN ", " ERROR ", "panicked"];

/// Each list has one line per case.
pub(super) struct Harm {
    requests: usize,
    effects: usize,
    failed_requests: Vec<String>,
    repeated_steps: Vec<String>,
    lost_effects: Vec<String>,
    warnings: Vec<String>,
    false_problems: Vec<String>,
    slowest: (Duration, String),
}

/// The time from the exit of a node until the cluster was healthy again.
pub(super) struct Outage {
    pub(super) node: String,
    pub(super) from: Instant,
    pub(super) until: Instant,
}

impl Harm {
    pub(super) fn count(
        record: &DayRecord,
        ledger: &Path,
        logs: &[(usize, String)],
        outages: &[Outage],
        remaining_problems: &[ProblemRow],
    ) -> Self {
        Self {
            requests: record.requests,
            effects: record.promised.len(),
            failed_requests: record.failures.clone(),
            repeated_steps: repeated_steps(record, ledger),
            lost_effects: lost_effects(record, ledger),
            warnings: warnings(logs),
            false_problems: false_problems(record, outages, remaining_problems),
            slowest: record.slowest.clone(),
        }
    }

    pub(super) fn is_zero(&self) -> bool {
        self.lists().iter().all(|(_, lines)| lines.is_empty())
    }

    fn lists(&self) -> [(&'static str, &[String]); 5] {
        [
            ("failed requests", self.failed_requests.as_slice()),
            ("repeated steps", self.repeated_steps.as_slice()),
            ("lost effects", self.lost_effects.as_slice()),
            ("warnings and errors in logs", self.warnings.as_slice()),
            ("false problems in `abide status`", self.false_problems.as_slice()),
        ]
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "  {} requests with {} effects", self.requests, self.effects)?;
        for (name, lines) in self.lists() {
            writeln!(f, "  {name}: {}", lines.len())?;
            for line in lines.iter().take(LINES_MAX) {
                writeln!(f, "    {line}")?;
            }
        }
        let (duration, request) = &self.slowest;
        write!(f, "  slowest short request: {} ms, {request}", duration.as_millis())
    }
}

fn repeated_steps(record: &DayRecord, ledger: &Path) -> Vec<String> {
    let begun = ledger::read(ledger, "begun");
    let mut executions: BTreeMap<&String, usize> = BTreeMap::new();
    for id in begun.iter().chain(&record.stored) {
        *executions.entry(id).or_default() += 1;
    }
    executions.retain(|_, times| *times > 1);
    executions.iter().map(|(id, times)| format!("{id} ran {times} times")).collect()
}

pub(super) fn lost_effects(record: &DayRecord, ledger: &Path) -> Vec<String> {
    let ended = ledger::read(ledger, "ended");
    let happened: BTreeSet<&String> = ended.iter().chain(&record.stored).collect();
    record.promised.iter().filter(|id| !happened.contains(id)).cloned().collect()
}

fn warnings(logs: &[(usize, String)]) -> Vec<String> {
    let mut warnings = Vec::new();
    for (place, log) in logs {
        let alarms = log.lines().filter(|line| ALARM_MARKS.iter().any(|mark| line.contains(mark)));
        warnings.extend(alarms.map(|line| format!("node {place}: {line}")));
    }
    warnings
}

/// Lists each problem once, however many samples have it.
fn false_problems(record: &DayRecord, outages: &[Outage], remaining: &[ProblemRow]) -> Vec<String> {
    let describe = |row: &ProblemRow| format!("{:?} {:?} of {}: {}", row.severity, row.kind, row.name, row.cause);
    let mut problems = BTreeSet::new();
    for (at, row) in &record.problems {
        if !outages.iter().any(|outage| outage.explains(row, *at)) {
            problems.insert(describe(row));
        }
    }
    problems.extend(remaining.iter().map(|row| format!("at the end: {}", describe(row))));
    problems.into_iter().collect()
}

impl Outage {
    /// Returns whether `row` only reports that this node is down, by its name or as a missing voter.
    fn explains(&self, row: &ProblemRow, at: Instant) -> bool {
        let is_current = self.from <= at + REPORT_MARGIN && at <= self.until + REPORT_MARGIN;
        let names_node =
            row.name == self.node && (row.cause.contains("unreachable") || row.cause.contains("cannot be reached"));
        let counts_voters = row.cause.contains("voters are reachable") && !row.cause.contains("no quorum");
        is_current && row.kind == ProblemKind::Cluster && (names_node || counts_voters)
    }
}
