//! `abide limits`: the cluster-wide limits that handlers declare, with their holders and queues.

mod rules;

use std::num::NonZeroU32;
use std::time::Duration;

use abide_api::{LimitDetails, LimitReport, LimitUsage, LimitUsages, PermitHolder, PermitsReleased, span};
use clap::{Args, Subcommand};
use ureq::http::Method;

use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::{PageArgs, rest};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, count};

#[derive(Subcommand)]
pub(crate) enum LimitsCommand {
    /// List the limits that are in use.
    #[command(visible_alias = "ls")]
    List {
        /// Show only the limits with this name.
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show the holders and the queue of a limit.
    Describe {
        #[command(flatten)]
        named: LimitArgs,
        /// Show at most this many holders, and as many waiting requests.
        #[arg(long, default_value_t = 100, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
        limit: u32,
    },
    /// Release the permits that an invocation holds. It continues without them, so the limit can be exceeded.
    Release {
        #[command(flatten)]
        named: LimitArgs,
        /// The id of the holder.
        invocation: String,
    },
    /// List the rules that limit the flows of deployments by scope and limit key.
    Rules,
    /// Create a rule, or replace it with its description.
    Set {
        /// SCOPE, SCOPE/KEY or SCOPE/KEY/SUBKEY. Any part may be `*`.
        pattern: String,
        /// The number of attempts that may run at a time on each matching path, at least 1.
        concurrency: NonZeroU32,
        /// A note for operators.
        #[arg(long, value_name = "TEXT")]
        description: Option<String>,
    },
    /// Remove a rule.
    Unset {
        /// The pattern of the rule.
        pattern: String,
    },
}

#[derive(Args)]
pub(crate) struct LimitArgs {
    /// The name of the limit.
    name: String,
    /// The tenant, if the limit has tenants.
    #[arg(long)]
    tenant: Option<String>,
}

pub(crate) fn run(context: &CliContext, command: LimitsCommand) -> Result<(), CliError> {
    match command {
        LimitsCommand::Rules => rules::list(context),
        LimitsCommand::Set { pattern, concurrency, description } => {
            rules::set(context, pattern, concurrency, description)
        }
        LimitsCommand::Unset { pattern } => rules::unset(context, &pattern),
        LimitsCommand::List { name, page } => {
            context.show(&page.of(Path::of(["limits"]).with("name", name.as_deref())), page.watch.watch, list)
        }
        LimitsCommand::Describe { named: LimitArgs { name, tenant }, limit } => {
            let path = Path::of(["limits", &name]).with("tenant", tenant).with("limit", Some(limit));
            let report = context.admin.get::<LimitReport>(&path)?;
            context.output.result(&report, |style| {
                report.limits.iter().map(|details| describe(details, style)).collect::<Vec<_>>().join("\n")
            })
        }
        LimitsCommand::Release { named: LimitArgs { name, tenant }, invocation } => {
            let invocation = invocation.trim();
            let question =
                format!("Release the permits of `{name}` that {invocation} holds? It continues without them.");
            context.output.confirm(&clean(&question))?;
            let path = Path::of(["limits", &name, "holders", invocation]).with("tenant", tenant);
            let answer = context.admin.request::<PermitsReleased>(&Method::DELETE, &path)?;
            context.output.result(&answer, |_| format!("Released {}\n", count(answer.released as u64, "permit")))
        }
    }
}

const LIST_COLUMNS: &[TableColumn] = &[
    TableColumn::new("LIMIT").shrinks(12),
    TableColumn::new("TENANT").shrinks(12),
    TableColumn::new("ALLOWS"),
    TableColumn::new("HELD").right(),
    TableColumn::new("COOLING").right(),
    TableColumn::new("WAITING").right(),
];

fn list(page: &LimitUsages, style: &Style) -> String {
    let row = |LimitUsage { limit, held, cooling, waiting }: &LimitUsage| -> Vec<TableCell> {
        let allows = match limit.per_ms {
            Some(ms) => format!("{} per {}", limit.permits, span(Duration::from_millis(ms))),
            None => format!("{} at a time", limit.permits),
        };
        vec![
            clean(&limit.name).into(),
            limit.tenant.as_deref().map(clean).into(),
            allows.into(),
            TableCell::number(Some(held)),
            TableCell::number(limit.per_ms.map(|_| cooling)),
            TableCell::number(Some(waiting)),
        ]
    };
    table::render_or("No limit is in use.", LIST_COLUMNS, page.limits.iter().map(row), style)
        + &rest(page.next.as_deref(), style)
}

fn describe(details: &LimitDetails, style: &Style) -> String {
    let LimitUsage { limit, held, cooling, waiting } = &details.usage;
    let title = style.paint(Tone::Strong, &clean(&limit.to_string()));
    let cooling = limit.per_ms.map(|_| format!(", {cooling} cooling")).unwrap_or_default();
    let holders = invocations("HOLDER", &details.holders, u64::from(*held), style);
    let queue = invocations("WAITING", &details.queue, *waiting, style);
    format!("{title}: {held} held{cooling}, {waiting} waiting\n{holders}{queue}")
}

/// Renders the first of `total` holders or waiters.
fn invocations(title: &str, first: &[PermitHolder], total: u64, style: &Style) -> String {
    if first.is_empty() {
        return String::new();
    }
    let columns = [TableColumn::new(title), TableColumn::new("TARGET").shrinks(12), TableColumn::new("SINCE")];
    let row = |holder: &PermitHolder| -> Vec<TableCell> {
        vec![
            clean(&holder.invocation_id).into(),
            holder.target.as_deref().map(clean).into(),
            style.time(holder.since).into(),
        ]
    };
    let rows = table::render(&columns, first.iter().map(row), style);
    match total.saturating_sub(first.len() as u64) {
        0 => format!("\n{rows}"),
        more => format!("\n{rows}… and {more} more\n"),
    }
}

#[cfg(test)]
mod tests {
    use abide_api::ClusterLimit;

    use super::*;

    #[test]
    fn limit_shows_its_holders_and_the_rest_of_its_queue_without_control_characters() {
        let now = humantime::parse_rfc3339("2026-05-01T12:00:00Z").unwrap();
        let style = Style { width: None, colors: false, absolute: false, now };
        let limit = ClusterLimit { name: "van".into(), tenant: Some("a\u{1b}b".into()), permits: 1, per_ms: None };
        let usage = LimitUsage { limit, held: 1, cooling: 0, waiting: 3 };
        let entry = |id: &str| PermitHolder {
            invocation_id: id.into(),
            target: Some("Bakery/deliver".into()),
            since: "2026-05-01T11:00:00Z".parse().unwrap(),
        };
        let details = LimitDetails { usage: usage.clone(), holders: vec![entry("inv_1")], queue: vec![entry("inv_2")] };
        let described = describe(&details, &style);
        let tables = "(1 at a time): 1 held, 3 waiting\n\n\
             HOLDER  TARGET          SINCE\ninv_1   Bakery/deliver  1h ago\n\n\
             WAITING  TARGET          SINCE\ninv_2    Bakery/deliver  1h ago\n… and 2 more\n";
        assert!(described.ends_with(tables), "{described}");
        let listed = list(&LimitUsages { limits: vec![usage], next: None }, &style);
        assert!(listed.contains("1 at a time") && !(listed + &described).contains('\u{1b}'));
    }
}
