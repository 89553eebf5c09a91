//! The overview: five numbers, the problems with their causes, and the activity of handlers.

pub(super) mod activity;
mod problems;
mod welcome;

use abide_api::{Backlog, Cluster, History, NodeState, Now, Status, TroubleKind};
use maud::{Html, html};

use super::PageContent;
use crate::address::Address;
use crate::visit::Visit;
use crate::widget::signals::{self, AverageRate};
use crate::widget::{self, chart, icon};
use crate::{filter, text};

/// The statuses that the overview counts as waiting.
const WAITING: &[Status] = &[Status::Pending, Status::Suspended, Status::Scheduled];

pub(super) async fn page(visit: &Visit) -> PageContent {
    let (now, cluster, history) =
        tokio::join!(visit.now(), visit.api.get::<Cluster>("/cluster"), chart::history(visit, ""));
    let is_idle = cluster.as_ref().is_ok_and(|cluster| cluster.rollout.is_none())
        && now.as_ref().is_ok_and(|now| now.not_ready.is_none() && now.silent.is_empty() && now.handlers.is_empty());
    if is_idle && let Some(page) = welcome::page(visit).await {
        return page;
    }
    let body = html! {
        (widget::heading("Overview", html! { @if let Ok(cluster) = &cluster { (cluster_line(cluster)) } }, chart::range_picker(&visit.here)))
        @if let Err(error) = &cluster { (widget::error(error)) }
        @if let Some(rollout) = cluster.as_ref().ok().and_then(|cluster| cluster.rollout.as_ref()) { (widget::rollout::notice(rollout)) }
        (widget::or_error(now.clone(), |now| html! {
            (numbers(now, history.as_ref().ok()))
            @if let Some(reason) = &now.not_ready { (widget::notice("bad", format!("This node cannot serve requests: {reason}"))) }
            @if (cluster.is_ok() && now.not_ready.is_none()) || !now.problems.is_empty() { (problems::card(visit, now)) }
        }))
        (widget::or_error(history, |history| html! {
            (widget::card("Activity", "", chart::charts(&history, &history.all)))
            (activity::card(visit, now.ok(), &history))
        }))
        (widget::command("abide status"))
    };
    PageContent::new("Overview", body)
}

pub(super) fn cluster_line(cluster: &Cluster) -> Html {
    let nodes = || cluster.nodes.iter().filter(|node| node.state != Some(NodeState::Removed));
    let led = cluster.partitions.iter().filter(|partition| partition.leader.is_some()).count();
    html! {
        (nodes().filter(|node| node.alive).count()) " of " (text::count(nodes().count() as u64, "node")) " up · "
        (led) " of " (text::count(cluster.partitions.len() as u64, "partition")) " have a leader"
    }
}

/// Postponed transactions share the status of failing invocations, but they cause no trouble.
fn are_retries_postponements(now: &Now) -> bool {
    let has_retries = now.counts().get(&Status::BackingOff).is_some_and(|count| *count > 0);
    let has_failures =
        now.troubles.iter().any(|trouble| matches!(trouble.kind, TroubleKind::Failing | TroubleKind::Version));
    has_retries && !has_failures && keep_failing(now) == 0 && now.problems_omitted == 0
}

fn keep_failing(now: &Now) -> u64 {
    now.handlers.iter().map(|handler| handler.failing).sum()
}

/// Returns the sum of the backlogs of all handlers, if any has one.
fn total_backlog(now: &Now) -> Option<Backlog> {
    now.handlers.iter().filter_map(|handler| handler.backlog).reduce(|sum, next| Backlog {
        key: sum.key + next.key,
        slot: sum.slot + next.slot,
        permit: sum.permit + next.permit,
        since: sum.since.min(next.since),
    })
}

fn backlog_tile(now: &Now) -> Html {
    let backlog = total_backlog(now);
    let total = backlog.unwrap_or_default();
    html! {
        a href=(signals::backlog_list("", &total)) {
            span { (icon::LIST) "Backlog" }
            strong { @if !now.silent.is_empty() { "≥ " } (text::number(total.total())) }
            small { @if backlog.is_some() { "Oldest from " (text::ago(total.since)) } @else { "For a key, slot or permit" } }
        }
    }
}

fn numbers(now: &Now, history: Option<&History>) -> Html {
    let counts = now.counts();
    let about_failing = match keep_failing(now) {
        0 => "Retried automatically".to_owned(),
        1 => "1 keeps failing".to_owned(),
        count => format!("{} keep failing", text::number(count)),
    };
    let tile = |icon: icon::Icon, label: &str, tone: &str, statuses: &[Status], about: &str| {
        let count: u64 = statuses.iter().filter_map(|status| counts.get(status)).sum();
        html! {
            a class=[(count > 0).then_some(tone)] href=(Address::list(&filter::with_statuses("", statuses))) {
                span { (icon) (label) }
                strong { @if !now.silent.is_empty() { "≥ " } (text::number(count)) }
                small { (about) }
            }
        }
    };
    html! {
        div class="numbers" {
            @if are_retries_postponements(now) {
                (tile(icon::RETRY, "Retrying", "", &[Status::BackingOff], "Transactions that wait"))
            } @else {
                (tile(icon::RETRY, "Failing", "warn", &[Status::BackingOff], &about_failing))
            }
            (tile(icon::PAUSE, "Paused", "bad", &[Status::Paused], "Until you resume them"))
            (tile(icon::CLOCK, "Waiting", "", WAITING, "For a key, time or event"))
            (backlog_tile(now))
            a href=(Address::list("status=completed")) {
                span { (icon::PULSE) "Rate" }
                @if let Some(history) = history {
                    @let rate = AverageRate::new(history, &history.all);
                    strong { (text::decimal(rate.per_second)) span { "/s" } }
                    small { "Average over " (text::span(rate.over_ms)) }
                    (chart::sparkline(&history.all))
                } @else { strong { "?" } }
            }
        }
    }
}
