//! `abide status`: health, version, invocation counts and problems that need an operator.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_api::{Now, Status, Trouble, TroubleKind, Version, span};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use ureq::http::Method;

use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::error::CliError;
use crate::invocations::tone;
use crate::text::{Style, Tone, clean, count};

/// The maximum number of troubles printed. The web UI and the lists show all.
const TROUBLES_MAX: usize = 10;

/// Most invocations per status that are counted on a node without `/now`.
const COUNTED_MAX: usize = 1000;

/// A list of which only the length matters, so that the entries of any build can be read.
#[derive(Deserialize)]
struct CountedPage {
    #[serde(rename = "services", alias = "invocations")]
    items: Vec<IgnoredAny>,
    next: Option<IgnoredAny>,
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
        report.services = Some(context.admin.get::<CountedPage>(&Path::of(["services"]))?.items.len());
        match context.admin.get::<Now>(&Path::of(["now"])) {
            Ok(now) => (report.invocations, report.now) = (Some(now.counts()), Some(now)),
            Err(CliError::Answered { status: 404, .. }) => report.invocations = Some(count_by_listing(context)?),
            Err(error) => return Err(error),
        }
    }
    if context.output.is_json() && health.is_err() {
        return health.map(drop);
    }
    context.output.result(&report, |style| render(&report, style))?;
    health.map(drop)
}

/// Counts the unfinished invocations of an older node, which has no `/now`.
fn count_by_listing(context: &CliContext) -> Result<BTreeMap<Status, u64>, CliError> {
    let mut counts = BTreeMap::new();
    for status in Status::ALL.into_iter().filter(|status| *status != Status::Completed) {
        let path = Path::of(["invocations"]).with("filter", Some(format!("status={status}")));
        let page = context.admin.get::<CountedPage>(&path.with("limit", Some(COUNTED_MAX)))?;
        if !page.items.is_empty() {
            counts.insert(status, page.items.len() as u64);
        }
        if page.next.is_some() {
            context.output.note(&format!("this node runs an older build: more invocations may be {status} than shown"));
        }
    }
    Ok(counts)
}

fn render(report: &StatusReport, style: &Style) -> String {
    let (word, tone) = if report.healthy { ("healthy", Tone::Good) } else { ("not ready", Tone::Bad) };
    let mut out = format!("{} is {}\n", clean(&report.address), style.paint(tone, word));
    for (label, value) in [
        ("version", Some(clean(&report.version))),
        ("ingress", Some(clean(&report.ingress))),
        ("services", report.services.map(|services| services.to_string())),
        ("invocations", report.invocations.as_ref().map(|counts| unfinished(counts, style))),
    ] {
        if let Some(value) = value {
            out.push_str(&format!("  {label:<13}{value}\n"));
        }
    }
    if let Some(now) = &report.now {
        out.push_str(&troubles(now, style));
    }
    out
}

/// `12 running, 1 paused`.
fn unfinished(counts: &BTreeMap<Status, u64>, style: &Style) -> String {
    if counts.is_empty() {
        return "none unfinished".to_owned();
    }
    let one = |(status, number): (&Status, &u64)| style.paint(tone(*status), &format!("{number} {status}"));
    counts.iter().map(one).collect::<Vec<_>>().join(", ")
}

fn troubles(now: &Now, style: &Style) -> String {
    let mut out = "\n".to_owned();
    if !now.silent.is_empty() {
        let silent = clean(&now.silent.join(", "));
        let text = format!("Incomplete data: {silent} did not answer.");
        out.push_str(&format!("{}\n", style.paint(Tone::Bad, &text)));
    } else if now.troubles.is_empty() && now.mailboxes.is_empty() {
        out.push_str(&format!("{}\n", style.paint(Tone::Good, "No problems right now.")));
    }
    for mailbox in &now.mailboxes {
        let tone = if mailbox.is_full() { Tone::Bad } else { Tone::Warning };
        out.push_str(&format!("{} {}\n", style.paint(tone, "!"), clean(&mailbox.sentence())));
    }
    for trouble in now.troubles.iter().take(TROUBLES_MAX) {
        out.push_str(&render_trouble(trouble, now, style));
    }
    let more = now.troubles.len().saturating_sub(TROUBLES_MAX);
    if more > 0 {
        out.push_str(&format!("… and {more} more\n"));
    }
    out
}

/// Renders a trouble with its invocation id and a hint for finding similar invocations.
fn render_trouble(trouble: &Trouble, now: &Now, style: &Style) -> String {
    let (tone, holds) = match trouble.kind {
        TroubleKind::Paused | TroubleKind::Version => (Tone::Bad, ""),
        TroubleKind::Failing => (Tone::Warning, ""),
        TroubleKind::Held => (Tone::Warning, "holds its key and "),
    };
    let sentence = format!("{} {holds}{}", clean(&trouble.target), style.why(&trouble.why));
    let age = Duration::from_millis(now.at.0.0.saturating_sub(trouble.since.0.0));
    let mut which = format!("{}, for {}", clean(&trouble.invocation_id), span(age));
    if trouble.waiting > 0 {
        let wait = if trouble.waiting == 1 { "waits" } else { "wait" };
        which.push_str(&format!("; {} {wait} for its key", count(trouble.waiting, "other")));
    }
    if trouble.count > 1 {
        let filter = clean(&trouble.filter).replace('\'', r"'\''");
        which.push_str(&format!("; {} like it: abide inv list -f '{filter}'", count(trouble.count - 1, "other")));
    }
    format!("{} {sentence}\n  {}\n", style.paint(tone, "!"), style.paint(Tone::Faint, &which))
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use abide_api::{Cause, HandlerNow, Time, Why, WhyLink};

    use super::*;

    const PLAIN: Style = Style { width: None, colors: false, absolute: false, now: SystemTime::UNIX_EPOCH };

    fn trouble(kind: TroubleKind, count: u64, waiting: u64) -> Trouble {
        let cause = match kind {
            TroubleKind::Held => Cause::Signal { name: "go".into() },
            _ => Cause::Operator { failures: 0, failure: None },
        };
        Trouble {
            kind,
            target: "Mail/send".into(),
            invocation_id: "inv_1a".into(),
            why: Why::new(vec![WhyLink { cause, ..WhyLink::default() }]),
            count,
            waiting,
            filter: "status=paused error=\"it's\"".into(),
            ..Trouble::default()
        }
    }

    fn shown(now: Now) -> String {
        let invocations = Some(now.counts());
        let now = Some(serde_json::from_str(&serde_json::to_string(&now).unwrap()).unwrap());
        let (version, ingress) = ("0.1.0".into(), "http://127.0.0.1:8080/".into());
        let report =
            StatusReport { address: "x".into(), healthy: true, version, ingress, services: Some(3), invocations, now };
        render(&report, &PLAIN)
    }

    #[test]
    fn status_shows_counts_and_problems() {
        let handler =
            |counts: &[(Status, u64)]| HandlerNow { counts: counts.iter().copied().collect(), ..HandlerNow::default() };
        let now = Now {
            at: Time(abide_api::Millis(90_000)),
            handlers: vec![handler(&[(Status::Running, 200), (Status::Paused, 3)]), handler(&[(Status::Running, 1)])],
            troubles: vec![trouble(TroubleKind::Paused, 3, 0), trouble(TroubleKind::Held, 1, 1)],
            silent: vec!["p1".into()],
            mailboxes: vec![abide_api::CrowdedMailbox { service: "A".into(), key: "k".into(), queued: 6, limit: 10 }],
            ..Now::default()
        };
        assert_eq!(
            shown(now),
            "x is healthy\n  version      0.1.0\n  ingress      http://127.0.0.1:8080/\n  services     3\n  \
             invocations  201 running, 3 paused\n\
             \n\
             Incomplete data: p1 did not answer.\n\
             ! The mailbox of A/k is filling up: 6 of 10 invocations.\n\
             ! Mail/send is paused until an operator resumes it\n  \
               inv_1a, for 1m 30s; 2 others like it: abide inv list -f 'status=paused error=\"it'\\''s\"'\n\
             ! Mail/send holds its key and waits for signal `go`\n  \
               inv_1a, for 1m 30s; 1 other waits for its key\n"
        );
    }

    #[test]
    fn status_limits_the_number_of_problems() {
        assert!(shown(Now::default()).ends_with("  invocations  none unfinished\n\nNo problems right now.\n"));
        let many = Now { troubles: vec![trouble(TroubleKind::Paused, 1, 0); 12], ..Now::default() };
        let text = shown(many);
        assert!(text.matches("\n! ").count() == 10 && text.ends_with("\n… and 2 more\n"), "{text}");
    }
}
