//! `abide status`: health, version, invocation counts, the signals of handlers, and problems that need an operator.

mod handlers;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use abide_api::{Now, ProblemKind, ProblemRow, Rollout, Severity, Status, Version, span};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use ureq::http::Method;

use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::invocations::tone;
use crate::table;
use crate::text::{Style, Tone, clean, count};

/// The maximum number of problems printed. The web UI and the lists show all.
const PROBLEMS_MAX: usize = 10;

/// The list of services, of which only the length matters.
#[derive(Deserialize)]
struct ServiceList {
    services: Vec<IgnoredAny>,
}

/// The status of a node. An unhealthy node reports only some fields.
#[derive(Serialize)]
struct StatusReport {
    address: String,
    healthy: bool,
    version: String,
    ingress: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    services: Option<usize>,
    /// The number of unfinished invocations by status.
    #[serde(skip_serializing_if = "Option::is_none")]
    invocations: Option<BTreeMap<Status, u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    now: Option<ParsedResponse<Now>>,
}

/// Prints the status.
///
/// # Errors
/// Returns the server's error. Also fails for an unhealthy node, after printing its status.
pub(crate) fn run(context: &CliContext) -> Result<(), CliError> {
    let version = context.admin.get::<Version>(&Path::of(["version"]))?.read();
    let health = context.admin.send(&Method::GET, &Path::of(["health"]))?.success();
    let mut report = StatusReport {
        address: context.admin.base().to_owned(),
        healthy: health.is_ok(),
        version: version.version,
        ingress: version.ingress_endpoint,
        services: None,
        invocations: None,
        now: None,
    };
    if health.is_ok() {
        report.services = match context.admin.get::<ServiceList>(&Path::of(["services"])) {
            // A node without a quorum accepts tokens only for health reports.
            Err(CliError::Answered { status: 503, .. }) => None,
            services => Some(services?.services.len()),
        };
        let now = context.admin.get::<Now>(&Path::of(["now"]))?;
        report.invocations = Some(now.counts());
        report.now = Some(now);
    }
    let not_ready = report.now.as_ref().and_then(|now| now.not_ready.clone());
    report.healthy &= not_ready.is_none();
    if context.output.is_json() && health.is_err() {
        return health.map(drop);
    }
    context.output.result(&report, |style| render(&report, style))?;
    match not_ready {
        Some(reason) => {
            Err(CliError::Shown { message: format!("requests fail: {}", clean(&reason)), exit: Exit::Failed })
        }
        None => health.map(drop),
    }
}

fn render(report: &StatusReport, style: &Style) -> String {
    let now = report.now.as_deref();
    let has_failures = now.is_some_and(|now| now.problems.iter().any(|row| row.severity < Severity::Note));
    let is_complete = now.is_none_or(|now| now.silent.is_empty());
    let (word, tone) = match (report.healthy, has_failures) {
        (false, _) => ("not ready", Tone::Bad),
        (true, true) => ("ready, but has problems", Tone::Warning),
        (true, false) => ("healthy", Tone::Good),
    };
    let mut out = format!("{} is {}\n", clean(&report.address), style.paint(tone, word));
    let (rollout_label, rollout) = now.and_then(|now| now.rollout.as_ref()).map(rollout).unzip();
    let facts = [
        ("version", Some(clean(&report.version))),
        ("ingress", Some(clean(&report.ingress))),
        ("services", report.services.map(|services| services.to_string())),
        ("invocations", report.invocations.as_ref().map(|counts| unfinished(counts, is_complete, style))),
        (rollout_label.unwrap_or_default(), rollout.as_deref().map(clean)),
    ];
    out += &table::facts(13, facts);
    if let Some(now) = now {
        out += &handlers::render(now, style);
    }
    match now {
        Some(now) if !now.problems.is_empty() => out.push_str(&problems(now, style)),
        Some(_) if report.healthy && is_complete => {
            out.push_str(&format!("\n{}\n", style.paint(Tone::Good, "No problems right now.")));
        }
        _ => {}
    }
    out
}

/// Returns the label and the text of the line about a rollout.
pub(crate) fn rollout(rollout: &Rollout) -> (&'static str, String) {
    let label = if rollout.is_deploy() { "deploy" } else { "restart" };
    (label, format!("in progress: {}", rollout.sentence()))
}

/// `12 running, 1 paused`.
fn unfinished(counts: &BTreeMap<Status, u64>, is_complete: bool, style: &Style) -> String {
    if counts.is_empty() {
        return if is_complete { "none unfinished" } else { "unknown" }.to_owned();
    }
    let one = |(status, number): (&Status, &u64)| style.paint(tone(*status), &format!("{number} {status}"));
    counts.iter().map(one).collect::<Vec<_>>().join(", ")
}

fn problems(now: &Now, style: &Style) -> String {
    let rows: String = now.problems.iter().take(PROBLEMS_MAX).map(|row| render_problem(row, now, style)).collect();
    let mut out = match now.problems.len().saturating_sub(PROBLEMS_MAX) as u64 + now.problems_omitted {
        0 => format!("\n{rows}"),
        more => format!("\n{rows}{}", omitted(more)),
    };
    let serious = now.problems.iter().take(PROBLEMS_MAX).filter(|row| row.severity < Severity::Note);
    let pages: BTreeSet<_> = serious.map(|row| row.kind.manual_page()).collect();
    for page in pages {
        out.push_str(&format!("{}\n", style.paint(Tone::Faint, &format!("Manual: {page}"))));
    }
    out
}

/// Renders the last line of a list that was cut short.
fn omitted(more: u64) -> String {
    format!("… and {more} more: see `abide status --json` or the web UI\n")
}

/// Renders the name and the cause, and below them the extent and the action.
fn render_problem(row: &ProblemRow, now: &Now, style: &Style) -> String {
    let name = clean(&row.name);
    let sentence = match &row.why {
        Some(_) if row.kind == ProblemKind::Deadlock => format!("Deadlock: {}", clean(&row.cause)),
        None if row.kind == ProblemKind::Deadlock && row.service.is_none() => {
            format!("Possible deadlock at the limit {name}: {}", clean(&row.cause))
        }
        Some(why) if row.kind == ProblemKind::Held => format!("{name} holds its key and {}", style.why(why)),
        Some(why) => format!("{name} {}", style.why(why)),
        None if row.kind == ProblemKind::Cluster && row.cause.contains(&row.name) => clean(&row.cause),
        None if row.kind == ProblemKind::Hold => format!("{name} is {}", clean(&row.cause)),
        None => format!("{name}: {}", clean(&row.cause)),
    };
    let only = row.why.as_ref().and_then(|why| why.links.first()).filter(|_| row.count == 1);
    // The causes of cluster problems state their own durations.
    let since = row.since.filter(|_| row.kind != ProblemKind::Cluster);
    let details = [
        only.map(|link| link.invocation_id.clone()).or_else(|| row.counted_unit().map(|unit| count(row.count, unit))),
        (row.waiting > 0).then(|| format!("{} waiting", count(row.waiting, "call"))),
        since.map(|since| format!("for {}", span(Duration::from_millis(now.at.0.0.saturating_sub(since.0.0))))),
        row.action.clone(),
    ];
    let details = clean(&details.into_iter().flatten().collect::<Vec<_>>().join("; "));
    let line = format!("{} {sentence}\n", style.mark(row.severity));
    if details.is_empty() { line } else { format!("{line}  {}\n", style.paint(Tone::Faint, &details)) }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use abide_api::{Cause, HandlerNow, Time, Why, WhyLink};

    use super::*;

    const PLAIN: Style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };

    fn shown(now: Now) -> String {
        let invocations = Some(now.counts());
        let now = Some(serde_json::from_str(&serde_json::to_string(&now).unwrap()).unwrap());
        let version = "0.1.0".into();
        let ingress = "http://127.0.0.1:8080/".into();
        let report =
            StatusReport { address: "x".into(), healthy: true, version, ingress, services: Some(3), invocations, now };
        render(&report, &PLAIN)
    }

    #[test]
    fn status_shows_counts_and_problems() {
        let handler =
            |counts: &[(Status, u64)]| HandlerNow { counts: counts.iter().copied().collect(), ..HandlerNow::default() };
        let link = WhyLink {
            invocation_id: "inv_1a".into(),
            cause: Cause::Signal { name: "go".into() },
            ..WhyLink::default()
        };
        let held = ProblemRow {
            kind: ProblemKind::Held,
            severity: Severity::Note,
            name: "Mail/send".into(),
            why: Some(Why::new(vec![link])),
            count: 1,
            waiting: 2,
            since: Some(Time(abide_api::Millis(0))),
            ..ProblemRow::default()
        };
        let now = Now {
            at: Time(abide_api::Millis(90_000)),
            handlers: vec![handler(&[(Status::Running, 200), (Status::Paused, 3)]), handler(&[(Status::Running, 1)])],
            problems: vec![held],
            ..Now::default()
        };
        let text = shown(now);
        let facts = "x is healthy\n  version      0.1.0\n  ingress      http://127.0.0.1:8080/\n  services     3\n  \
                     invocations  201 running, 3 paused\n\n";
        let problem = " Mail/send holds its key and waits for signal `go`\n  inv_1a; 2 calls waiting; for 1m 30s\n";
        assert!(text.starts_with(facts) && text.ends_with(problem), "{text}");
    }

    #[test]
    fn status_with_failures_is_not_called_healthy() {
        let row = ProblemRow {
            kind: ProblemKind::DeadLetters,
            severity: Severity::Warning,
            name: "Mail".into(),
            cause: "no\u{1b}[2J".into(),
            count: 3,
            action: Some("redrive".into()),
            ..ProblemRow::default()
        };
        let text = shown(Now { problems: vec![row], problems_omitted: 2, ..Now::default() });
        assert!(text.starts_with("x is ready, but has problems\n"), "{text}");
        assert!(text.contains("! Mail: no\\u{1b}[2J\n  3 dead letters; redrive\n… and 2 more: see "), "{text}");
        assert!(text.ends_with("\nManual: ops/manual/src/operate/alerts.md#abidedeadletters\n"), "{text}");
    }

    #[test]
    fn stalled_limit_is_named_as_a_possible_deadlock() {
        let row = ProblemRow { kind: ProblemKind::Deadlock, name: "db".into(), ..ProblemRow::default() };
        let text = shown(Now { problems: vec![row], ..Now::default() });
        assert!(text.contains("Possible deadlock at the limit db:"), "{text}");
    }

    #[test]
    fn status_limits_the_number_of_problems() {
        assert!(shown(Now::default()).ends_with("  invocations  none unfinished\n\nNo problems right now.\n"));
        let row = ProblemRow { kind: ProblemKind::DeadLetters, name: "Mail".into(), ..ProblemRow::default() };
        let text = shown(Now { problems: vec![row; 12], ..Now::default() });
        assert!(text.contains("\n… and 2 more: see `abide status --json` or the web UI\n"), "{text}");
        assert_eq!(text.matches(" Mail: ").count(), 10, "{text}");
    }
}
