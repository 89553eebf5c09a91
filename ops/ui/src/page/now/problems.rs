//! The table of problems. All buttons of a row act on the same invocations.

use abide_api::{Cause, InvocationOrder, Now, ProblemKind, ProblemRow, Severity, Why, WhyLink};
use maud::{Html, html};

use crate::act::{batch, hold, invocation};
use crate::address::Address;
use crate::page::cluster::tone;
use crate::text;
use crate::visit::Visit;
use crate::widget::{self, cause, icon};

const COLUMNS: [(&str, &str); 6] =
    [("Name", "w-short"), ("Status", "w-m"), ("Cause", ""), ("Count", "w-m"), ("Since", "w-s"), ("", "w-l")];
/// The manual has no address to link to, so the page names a path. Each row's status has its own page as a tooltip.
const MANUAL_PAGE: &str = "ops/manual/src/operate/troubleshooting.md";

pub(super) fn card(visit: &Visit, now: &Now) -> Html {
    if now.problems.is_empty() {
        return html! { p class="all-clear" { (icon::CHECK) "No problems right now." } };
    }
    let shown = now.problems.len() as u64;
    let body = html! {
        (widget::table(&COLUMNS, now.problems.iter().map(|problem| row(visit, problem))))
        footer {
            span { "Manual: " (MANUAL_PAGE) }
            @if now.problems_omitted > 0 {
                span { (shown) " of " (text::count(shown + now.problems_omitted, "problem")) }
                a class="button" href=(Address::list("status=failing,paused,queued")) { "Show the invocations" }
            }
        }
    };
    widget::card("Problems", "", body)
}

fn example(problem: &ProblemRow) -> Option<&WhyLink> {
    problem.why.as_ref()?.links.first()
}

fn is_stalled_limit(problem: &ProblemRow) -> bool {
    problem.kind == ProblemKind::Deadlock && problem.why.is_none() && problem.service.is_none()
}

fn row(visit: &Visit, problem: &ProblemRow) -> Html {
    let kind = match problem.kind {
        ProblemKind::Cluster => "Cluster",
        ProblemKind::Hold => problem.hold.as_deref().map_or("Held", widget::holds::label),
        ProblemKind::SlowCall => "Slow call",
        ProblemKind::Silent => "Silent",
        ProblemKind::Deadlock if is_stalled_limit(problem) => "Possible deadlock",
        ProblemKind::Deadlock => "Deadlock",
        ProblemKind::Paused => "Paused",
        ProblemKind::ClosedLimit => "Limit of 0",
        ProblemKind::Import => "Import",
        ProblemKind::CutOff => "Cut off",
        ProblemKind::Erasure => "Erasing",
        ProblemKind::Index => "Index",
        ProblemKind::Prepared => "Prepared",
        ProblemKind::Duplicates => "Duplicates",
        ProblemKind::Projection => "Projection",
        ProblemKind::Subscription => "Kafka",
        ProblemKind::Version | ProblemKind::StateWithoutCode | ProblemKind::WorkWithoutCode => "No code",
        // Such a note counts only refusals, which the rest of the page does not call errors.
        ProblemKind::FailureRate if problem.severity == Severity::Note => "Refusals",
        ProblemKind::FailureRate => "Error rate",
        ProblemKind::Failing => "Failing",
        ProblemKind::Schedule | ProblemKind::StaleSchedule => "Schedule",
        ProblemKind::DeadLetters => "Dead letters",
        ProblemKind::Mailbox => "Long queue",
        ProblemKind::Held => "Blocked",
        ProblemKind::Backlog => "Backlog",
        ProblemKind::Rejected => "Rejected",
        ProblemKind::Overdue => "Overdue",
        ProblemKind::Route => "Route",
        ProblemKind::Unknown => "Problem",
    };
    let badge = widget::badge(tone(problem.severity), kind);
    html! {
        tr {
            td class="title" { (name(problem)) }
            td title={ "Manual: " (problem.kind.manual_page()) } {
                @if let Some(anchor) = problem.kind.runbook() {
                    a href={ "/ui/runbooks#" (anchor) } { (badge) }
                } @else {
                    (badge)
                }
            }
            td class="wide" { (explanation(problem)) }
            td {
                @if let Some(unit) = problem.counted_unit() { (text::count(problem.count, unit)) }
                @if problem.waiting > 0 { small { (text::count(problem.waiting, "call")) " waiting" } }
            }
            td class="hint" { @if let Some(since) = problem.since { (text::ago(since)) } }
            td class="end" { div class="actions even" { (actions(visit, problem)) } }
        }
    }
}

/// A single blocked key leads to its object, because the cause already links to the holder.
fn name(problem: &ProblemRow) -> Html {
    // Limits and routes have no page.
    if is_stalled_limit(problem) {
        return html! { "Limit " (problem.name) };
    }
    if problem.kind == ProblemKind::Route {
        return html! { (problem.name) };
    }
    if (problem.kind, problem.count) == (ProblemKind::Held, 1)
        && let Some((object, _)) = problem.name.rsplit_once('/')
        && let Some((service, key)) = object.split_once('/')
    {
        return widget::row_link(&Address::object(service, key), object);
    }
    widget::row_link(&destination(problem), &problem.name)
}

fn explanation(problem: &ProblemRow) -> Html {
    match (&problem.why, example(problem)) {
        (Some(why), Some(holder)) if problem.kind == ProblemKind::Held => html! {
            (cause::target(holder)) " " (cause::clause(holder)) (cause::root(why))
            @if problem.count > 1 { small { "1 of " (text::number(problem.count)) " holders" } }
        },
        (Some(why), _) if problem.kind == ProblemKind::Deadlock => html! {
            ol class="chain" aria-label="Cycle of waits" {
                @for link in &why.links { li { (cause::target(link)) " " (cause::clause(link)) } }
            }
        },
        (Some(why), _) if problem.kind == ProblemKind::Prepared => html! {
            (cause::summary(why))
            @if let Some(advice) = &problem.action { small { (text::prose(advice)) } }
        },
        (Some(why), Some(_)) if problem.kind != ProblemKind::Mailbox => cause::summary(why),
        _ if is_stalled_limit(problem) => html! {
            (text::sentence(&problem.cause))
            @if let Some(command) = &problem.action { small { code { (command) } } }
        },
        _ if has_advice(problem.kind) => html! {
            (text::sentence(&problem.cause))
            @if let Some(advice) = problem.action.as_ref().filter(|_| problem.severity < Severity::Note || problem.kind == ProblemKind::CutOff) { small { (text::prose(advice)) } }
        },
        _ => text::sentence(&problem.cause),
    }
}

/// Returns whether the action of a problem is prose instead of a command.
fn has_advice(kind: ProblemKind) -> bool {
    use ProblemKind::{Cluster, Duplicates, Index, Projection, StaleSchedule, StateWithoutCode, WorkWithoutCode};
    matches!(kind, Cluster | Duplicates | Index | Projection | StateWithoutCode | WorkWithoutCode | StaleSchedule)
        || matches!(kind, ProblemKind::Hold | ProblemKind::SlowCall | ProblemKind::Silent)
        || matches!(kind, ProblemKind::CutOff | ProblemKind::Rejected | ProblemKind::Route)
}

fn destination(problem: &ProblemRow) -> Address {
    match (problem.kind, example(problem)) {
        (ProblemKind::Cluster, _) => Address::new("/ui/cluster"),
        (ProblemKind::Schedule | ProblemKind::StaleSchedule, _) => Address::schedule(&problem.name),
        (ProblemKind::Index | ProblemKind::Duplicates, _) => {
            Address::objects(problem.service.as_deref().unwrap_or_default())
        }
        (ProblemKind::Projection, _) => Address::service(&problem.name),
        (ProblemKind::CutOff, _) => Address::service(problem.service.as_deref().unwrap_or_default()),
        (ProblemKind::Rejected, _) => rejecting_handler(problem),
        (ProblemKind::StateWithoutCode | ProblemKind::Subscription, _) => Address::new("/ui/services"),
        (ProblemKind::DeadLetters, _) => {
            Address::new("/ui/deadletters").with("service", problem.service.as_deref().unwrap_or_default())
        }
        (ProblemKind::Deadlock, Some(first)) => Address::invocation(&first.invocation_id),
        (_, Some(only)) if problem.count == 1 => Address::invocation(&only.invocation_id),
        _ => Address::list(problem.filter.as_deref().unwrap_or_default()),
    }
}

/// A rejected request leaves no invocation, so its row leads to the handler.
fn rejecting_handler(problem: &ProblemRow) -> Address {
    match problem.service.as_deref() {
        // These names stand for the platform's own routes and for handlers without code. They have no page.
        None | Some("restate" | "unknown") => Address::new("/ui/services"),
        Some(service) => Address::service(service).with("handler", problem.handler.as_deref().unwrap_or_default()),
    }
}

fn actions(visit: &Visit, problem: &ProblemRow) -> Html {
    use InvocationOrder::{Cancel, Kill, Resume};
    use ProblemKind::{Deadlock, Failing, Held, Paused};
    // The holder of a blocked key is not at fault if a hold stops it.
    let root = problem.why.as_ref().and_then(Why::last).map(|link| &link.cause);
    if let (Some(held), _) | (_, Some(Cause::Hold { hold: held })) = (&problem.hold, root) {
        return hold::resume(visit, held).opens("Resume");
    }
    // The end of one invocation breaks a cycle.
    let only = example(problem).filter(|_| problem.count == 1 || problem.kind == Deadlock);
    match (problem.kind, only, &problem.filter) {
        (Deadlock | Held | Paused | Failing, Some(only), _) => {
            let order = |order| invocation::action(visit, order, &only.invocation_id);
            let cancel = order(Cancel).opens("Cancel");
            let kill = order(Kill).opens("Kill");
            let resume = order(Resume).submits(if problem.kind == Failing { "Retry now" } else { "Resume" });
            html! { @if matches!(problem.kind, Deadlock | Held) { (cancel) (widget::more(kill)) } @else { (resume) (widget::more(html! { (cancel) (kill) })) } }
        }
        (Paused | Failing, None, Some(filter)) => {
            let all = |order, label| batch::action(visit, order, filter).submits(label);
            html! {
                (all(Resume, if problem.kind == Failing { "Retry all" } else { "Resume all" }))
                (widget::more(html! { (all(Cancel, "Cancel all")) (all(Kill, "Kill all")) }))
            }
        }
        (ProblemKind::Route, ..) => html! {},
        _ => html! { a class="button" href=(destination(problem)) { "Inspect" } },
    }
}
