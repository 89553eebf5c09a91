//! Remembers when each problem began, and exports the list as a gauge.
//!
//! Many problems know their onset from the tables. The others begin when this node first sees them. Every node keeps
//! its own list, and the alerts take the highest age, so the loss of one node changes no onset.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use abide_api::{Now, ProblemKind, ProblemRow, Severity, Time};
use abide_engine::metrics::PROBLEM_AGE;
use abide_model::id::NodeId;
use metrics_exporter_prometheus::formatting::sanitize_label_value;
use serde::Serialize;
use tokio::time::Instant;

/// The longest gap between two lists across which a problem counts as the same. Prometheus needs scrapes as often.
const CONTINUITY_MAX: Duration = Duration::from_mins(5);
/// A step that hangs again on a new leader is listed as a note within this time.
const SILENCE_NOTICED: Duration = Duration::from_mins(2);
/// A new leader needs at most this many times `handlers.problem_after` to judge a silent step or a backlog.
const SETTLING_FACTOR: u32 = 2;

/// The labels of a problem. They contain no keys and no messages, so an erasure need not reach them.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ProblemId {
    kind: ProblemKind,
    detail: Option<String>,
    service: Option<String>,
    handler: Option<String>,
    subject: Option<String>,
}

impl ProblemId {
    /// Returns one id for each handler of `row`.
    fn all_of(row: &ProblemRow) -> Vec<Self> {
        let ProblemRow { kind, detail, service, handler, subject, .. } = row.clone();
        let id = Self { kind, detail, service, handler, subject };
        if row.handlers.is_empty() {
            return vec![id];
        }
        row.handlers.iter().map(|handler| Self { handler: Some(handler.clone()), ..id.clone() }).collect()
    }

    /// Returns whether `other` may be this problem. The handlers of dead letters are unknown until they are counted.
    fn may_be(&self, other: &Self) -> bool {
        self == other || (other.handler.is_none() && *other == Self { handler: None, ..self.clone() })
    }

    fn unconfirmed_row(&self, OpenProblem { severity, onset }: OpenProblem) -> ProblemRow {
        let Self { kind, detail, service, handler, subject } = self.clone();
        let names: Vec<_> = service.iter().chain(&handler).map(String::as_str).collect();
        ProblemRow {
            kind,
            severity,
            name: names.join("/"),
            cause: "may still have this problem, which cannot be checked until all partitions have a settled leader"
                .to_owned(),
            since: Some(onset),
            filter: service.as_ref().map(|service| format!("service={service}")),
            detail,
            service,
            handler,
            subject,
            ..ProblemRow::default()
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct OpenProblem {
    severity: Severity,
    onset: Time,
}

/// The problems above a note in the latest list.
#[derive(Default)]
pub(crate) struct Onsets {
    open: BTreeMap<ProblemId, OpenProblem>,
    updated: Option<Instant>,
    leaders: Vec<Option<NodeId>>,
    /// The time of the latest change of `leaders`, until the new ones have settled.
    moved: Option<Instant>,
}

impl Onsets {
    /// Takes the current leaders. Only a leader's memory has the age of a silent step and the growth of a backlog.
    pub(crate) fn follow_leaders(&mut self, leaders: Vec<Option<NodeId>>, patience: Duration) {
        if !self.leaders.is_empty() && self.leaders != leaders {
            self.moved = Some(Instant::now());
        }
        self.leaders = leaders;
        self.moved = self.moved.filter(|moved| moved.elapsed() < patience.saturating_mul(SETTLING_FACTOR));
    }

    /// Takes the next list. Gives its rows their earliest known onset, and adds those that it may only lack because its
    /// data is partial.
    pub(crate) fn update(&mut self, now: &mut Now) {
        let is_continuous = self.updated.replace(Instant::now()).is_some_and(|last| last.elapsed() < CONTINUITY_MAX);
        let mut before = std::mem::take(&mut self.open);
        before.retain(|_, _| is_continuous);

        let needs_memory = |kind| matches!(kind, ProblemKind::Silent | ProblemKind::Backlog);
        for row in now.problems.iter_mut().filter(|row| self.moved.is_some() && needs_memory(row.kind)) {
            if let Some(known) = ProblemId::all_of(row).iter().find_map(|id| before.get(id)) {
                row.severity = row.severity.min(known.severity);
            }
        }

        for row in now.problems.iter_mut().filter(|row| row.severity < Severity::Note) {
            let own_onset = row.since.unwrap_or(now.at);
            let mut kept = Vec::new();
            for id in ProblemId::all_of(row) {
                let earlier = before.get(&id).map(|known| known.onset);
                let onset = earlier.map_or(own_onset, |earlier| earlier.min(own_onset));
                let open = self.open.entry(id).or_insert(OpenProblem { severity: row.severity, onset });
                *open = OpenProblem { severity: open.severity.min(row.severity), onset: open.onset.min(onset) };
                kept.extend(earlier.map(|_| onset));
            }
            // Rows of other kinds describe one invocation or hold, and so keep its time.
            if row.since.is_none() || matches!(row.kind, ProblemKind::FailureRate | ProblemKind::Failing) {
                row.since = kept.into_iter().min().or(row.since);
            }
        }

        // These kinds need no partition.
        before.retain(|id, _| !matches!(id.kind, ProblemKind::Cluster | ProblemKind::Hold | ProblemKind::SlowCall));
        let has_just_moved = self.moved.is_some_and(|moved| moved.elapsed() < SILENCE_NOTICED);
        before.retain(|id, _| now.is_partial || (has_just_moved && id.kind == ProblemKind::Silent));
        for (id, problem) in before {
            if !self.open.keys().any(|open| id.may_be(open)) {
                now.problems.push(id.unconfirmed_row(problem));
            }
            self.open.entry(id).or_insert(problem);
        }
    }

    /// Renders the gauge in the Prometheus text format.
    pub(crate) fn render(&self, now: Time) -> String {
        let name = PROBLEM_AGE.name;
        let mut out = format!("# HELP {name} {}\n# TYPE {name} gauge\n", PROBLEM_AGE.help);
        for (ProblemId { kind, detail, service, handler, subject }, problem) in &self.open {
            let text = |label: &Option<String>| label.clone().unwrap_or_default();
            let values =
                [word(kind), text(detail), word(&problem.severity), text(service), text(handler), text(subject)];
            let pairs = PROBLEM_AGE.labels.iter().zip(&values);
            let labels: Vec<_> =
                pairs.map(|(label, value)| format!("{label}=\"{}\"", sanitize_label_value(value))).collect();
            let age = Duration::from_millis(now.0.0.saturating_sub(problem.onset.0.0));
            let _ = writeln!(out, "{name}{{{}}} {}", labels.join(","), age.as_secs_f64());
        }
        out
    }
}

/// Returns the name that the API gives to a variant.
fn word(variant: &impl Serialize) -> String {
    let name = serde_json::to_value(variant).unwrap_or_default();
    name.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use abide_api::Millis;

    use super::*;

    fn row(kind: ProblemKind, severity: Severity) -> ProblemRow {
        let (service, handler) = (Some("Shop".to_owned()), Some("pay".to_owned()));
        ProblemRow { kind, severity, service, handler, name: "Shop/alice/pay".into(), ..ProblemRow::default() }
    }

    fn list(second: u64, problems: Vec<ProblemRow>) -> Now {
        Now { at: Time(Millis(second * 1_000)), problems, ..Now::default() }
    }

    /// Returns the samples after the list `now`.
    fn samples(onsets: &mut Onsets, now: &mut Now) -> Vec<String> {
        onsets.update(now);
        onsets.render(now.at).lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn problem_keeps_its_onset_until_it_is_solved() {
        let mut onsets = Onsets::default();
        let failing = |severity| vec![row(ProblemKind::FailureRate, severity)];
        assert!(samples(&mut onsets, &mut list(1, failing(Severity::Note))).is_empty());
        samples(&mut onsets, &mut list(10, failing(Severity::Warning)));

        let mut later = list(70, failing(Severity::Bad));
        let labels = r#"kind="failure-rate",detail="",severity="bad",service="Shop",handler="pay",subject="""#;
        assert_eq!(samples(&mut onsets, &mut later), [format!("abide_problem_age_seconds{{{labels}}} 60")]);
        assert_eq!(later.problems[0].since, Some(Time(Millis(10_000))));

        assert!(samples(&mut onsets, &mut list(80, Vec::new())).is_empty());
        assert!(samples(&mut onsets, &mut list(90, failing(Severity::Bad)))[0].ends_with(" 0"));
    }

    #[test]
    fn partial_list_solves_no_problem_of_the_work_and_keeps_no_key() {
        let mut onsets = Onsets::default();
        let both = [ProblemKind::Paused, ProblemKind::Hold].map(|kind| row(kind, Severity::Bad));
        samples(&mut onsets, &mut list(10, both.into()));

        let mut partial = Now { is_partial: true, ..list(40, Vec::new()) };
        let exported = samples(&mut onsets, &mut partial);
        assert!(exported.len() == 1 && exported[0].contains("paused") && exported[0].ends_with(" 30"), "{exported:?}");
        assert_eq!(partial.problems[0].name, "Shop/pay");
    }

    #[tokio::test(start_paused = true)]
    async fn new_leader_solves_no_silent_step_before_it_could_judge_it() {
        let mut onsets = Onsets::default();
        let mut is_listed = |leader, severity: Option<Severity>| {
            onsets.follow_leaders(vec![Some(NodeId(leader))], Duration::from_mins(2));
            let rows = severity.map(|severity| row(ProblemKind::Silent, severity));
            !samples(&mut onsets, &mut list(1, Vec::from_iter(rows))).is_empty()
        };
        assert!(is_listed(1, Some(Severity::Warning)) && is_listed(2, None));
        tokio::time::advance(Duration::from_mins(3)).await;
        assert!(is_listed(2, Some(Severity::Note)));
        tokio::time::advance(Duration::from_mins(1)).await;
        assert!(!is_listed(2, Some(Severity::Note)));
    }

    #[test]
    fn row_of_several_handlers_has_a_series_for_each() {
        let handlers = vec!["mail".to_owned(), "te\"xt".to_owned()];
        let letters = ProblemRow { handler: None, handlers, ..row(ProblemKind::DeadLetters, Severity::Warning) };
        let exported = samples(&mut Onsets::default(), &mut list(10, vec![letters]));
        assert!(
            exported[0].contains(r#"handler="mail""#) && exported[1].contains(r#"handler="te\"xt""#),
            "{exported:?}"
        );
    }
}
