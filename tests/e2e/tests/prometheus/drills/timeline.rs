//! Scrapes real nodes, and gives the scrapes to the shipped rules as if they were 15 s apart.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;

use super::site::{Sample, Site};
use crate::prometheus::ops;

/// The least real time between two scrapes. A busy machine takes longer, which only slows the drill down.
const PACE: Duration = Duration::from_millis(500);
const INTERVAL_SECONDS: usize = 15;
pub(super) const SCRAPES_PER_MINUTE: usize = 60 / INTERVAL_SECONDS;
/// The nodes' default of five minutes, at that pace.
pub(super) const PROBLEM_AFTER: &str = "10s";
const PROBLEM_AGE: &str = "abide_problem_age_seconds";
/// A test machine may have a slow disk or a lagging replica, which is no fault of the program.
const IGNORED_DETAILS: [&str; 2] = ["slow-disk", "replica-lag"];

pub(super) struct Timeline {
    rules: String,
    /// The real time of each scrape.
    times: Vec<Instant>,
    /// The values of each series by the number of their scrape.
    series: BTreeMap<String, BTreeMap<usize, f64>>,
}

impl Timeline {
    pub(super) fn new() -> Self {
        let rules = fs::read_to_string(ops("prometheus/rules.yaml")).unwrap();
        Self { rules, times: Vec::new(), series: BTreeMap::new() }
    }

    pub(super) fn scrapes(&self) -> usize {
        self.times.len()
    }

    /// Scrapes the running nodes, which lets 15 s pass for the rules.
    pub(super) async fn scrape(&mut self, site: &Site) {
        if let Some(last) = self.times.last() {
            tokio::time::sleep_until(*last + PACE).await;
        }
        let number = self.times.len();
        self.times.push(Instant::now());

        for place in site.cluster.running() {
            for Sample { name, labels, value } in site.metrics(place).await {
                let is_ignored = labels.get("detail").is_some_and(|detail| IGNORED_DETAILS.contains(&detail.as_str()));
                if is_ignored || !self.rules.contains(&name) {
                    continue;
                }
                let value = if name == PROBLEM_AGE { self.compress_age(value) } else { value };
                // Like Prometheus, it drops empty labels.
                let labels = labels.iter().filter(|(_, text)| !text.is_empty());
                let labels: String = labels.map(|(label, text)| format!(",{label}={text:?}")).collect();
                let series = format!("{name}{{job=\"abide\",instance=\"node-{place}\"{labels}}}");
                self.series.entry(series).or_default().insert(number, value);
            }
        }
    }

    /// Converts a real age at the latest scrape into the rules' seconds. Time before the first scrape stays as it is.
    fn compress_age(&self, real_seconds: f64) -> f64 {
        let mut left = real_seconds;
        let mut compressed = 0.0;
        for pair in self.times.windows(2).rev() {
            let gap = (pair[1] - pair[0]).as_secs_f64();
            let covered = left.min(gap);
            compressed += covered / gap * INTERVAL_SECONDS as f64;
            left -= covered;
        }
        compressed + left
    }

    /// Returns every alert that has fired, with the minute at which it first did. An alert reads
    /// `NAME label=value …`, without the labels that all alerts have.
    pub(super) fn alerts(&self) -> BTreeMap<String, f64> {
        let inputs: Vec<_> = self
            .series
            .iter()
            .map(|(series, values)| json!({ "series": series, "values": self.notation(values) }))
            .collect();
        // The expectation is empty, so promtool prints all results as its complaint.
        let query = json!({
            "expr": r#"min_over_time(timestamp(ALERTS{alertstate="firing"})[1h:15s]) / 60"#,
            "eval_time": format!("{}s", (self.times.len() - 1) * INTERVAL_SECONDS),
            "exp_samples": [],
        });
        let test = json!({
            "rule_files": [ops("prometheus/rules.yaml")],
            "evaluation_interval": "15s",
            "tests": [{ "interval": "15s", "input_series": inputs, "promql_expr_test": [query] }],
        });
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, test.to_string()).unwrap();

        let ran = Command::new("promtool").args(["test", "rules"]).arg(file.path()).output().unwrap();
        if ran.status.success() {
            return BTreeMap::new();
        }
        let output = String::from_utf8([ran.stdout, ran.stderr].concat()).unwrap();
        let (_, results) = output.split_once("got: {").unwrap_or_else(|| panic!("{output}"));
        results.lines().next().unwrap().split(", {").map(parse_alert).collect()
    }

    /// Writes the values of a series for promtool. Like Prometheus, it marks a series as stale once a scrape lacks it.
    fn notation(&self, values: &BTreeMap<usize, f64>) -> String {
        let word = |number: usize| match values.get(&number) {
            Some(value) => value.to_string(),
            None if number > 0 && values.contains_key(&(number - 1)) => "stale".to_owned(),
            None => "_".to_owned(),
        };
        (0..self.times.len()).map(word).collect::<Vec<_>>().join(" ")
    }
}

/// Parses `alertname="A", handler="h"} 4.5E+00`.
fn parse_alert(result: &str) -> (String, f64) {
    let (labels, minute) = result.split_once("} ").unwrap();
    let mut words = Vec::new();
    for pair in labels.split(", ") {
        let (label, value) = pair.split_once('=').unwrap();
        let value = value.trim_matches('"');
        match label {
            "alertname" => words.insert(0, value.to_owned()),
            "alertstate" | "job" | "severity" => {}
            _ => words.push(format!("{label}={value}")),
        }
    }
    (words.join(" "), minute.trim().parse().unwrap())
}
