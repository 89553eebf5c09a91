//! `abide state restore`: shows the plan of a repair, and carries it out.

mod requests;

use abide_api::Time;
use abide_model::id::Millis;
use serde::Serialize;

use self::requests::{RepairOutcome, RepairSender};
use super::past::ObjectSelection;
use super::past::cause::RESTORE;
use super::past::crossing::{LinkKind, ObjectLink};
use super::past::plan::{CountedList, LISTED_MAX, RepairOrder, RepairPlan, RepairPlanner};
use super::progress::ProgressBar;
use super::source::{PastSource, SourceArgs, SourcePurpose, wait_for_upload};
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::restore::{is_date, time};
use crate::store::{now, wait_for};
use crate::text::{clean, count, date};

/// Items of each list in the text of a plan.
const SHOWN_MAX: usize = 20;

#[derive(clap::Args)]
pub(crate) struct RepairArgs {
    /// Name of the object.
    service: String,
    /// The key to restore.
    #[arg(required_unless_present_any = ["prefix", "changed_by"], conflicts_with = "prefix")]
    key: Option<String>,
    /// Restore every key with this prefix.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Restore the objects that this handler changed after `--as-of`, and skip those with other changes.
    #[arg(long, value_name = "HANDLER")]
    changed_by: Option<String>,
    /// Count the handler's changes after this date or age as other changes.
    #[arg(long, value_name = "TIME", value_parser = given_time, requires = "changed_by")]
    until: Option<GivenTime>,
    /// Also restore the objects with other changes, which are then lost.
    #[arg(long)]
    overwrite: bool,
    /// The moment to return to: a date, or an age such as `2h`.
    #[arg(long, value_name = "TIME", value_parser = given_time)]
    as_of: GivenTime,
    /// Show the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Clone, Copy)]
struct GivenTime {
    at: Millis,
    is_age: bool,
}

fn given_time(text: &str) -> Result<GivenTime, String> {
    Ok(GivenTime { at: time(text)?, is_age: !is_date(text) })
}

#[derive(Serialize)]
struct RepairReport {
    plan: RepairPlan,
    #[serde(flatten)]
    outcome: RepairOutcome,
    /// The selected objects that still differ, without the erased ones.
    remaining: u64,
    /// The last time before the repair.
    undo_as_of: Option<Time>,
}

pub(super) fn run(context: &CliContext, args: &RepairArgs) -> Result<(), CliError> {
    if args.until.is_some_and(|until| until.at <= args.as_of.at) {
        return Err(CliError::Usage("`--until` must be later than `--as-of`".to_owned()));
    }
    if !args.dry_run {
        refuse_ages(args)?;
    }
    // A repair needs the node, so a wrong address or name should not cost a replay.
    context.admin.get::<serde_json::Value>(&crate::api::Path::of(["services", &args.service]))?;
    let report = wait_for(repair(context, args))?;
    context.output.result(&report, |_| match report.undo_as_of {
        Some(undo) => format!("Restored {}.\n{}\n", count(report.outcome.restored, "object"), describe_undo(undo)),
        None => format!("{}Nothing was changed.\n", describe(&report.plan)),
    })?;
    let may_miss_objects = args.changed_by.is_some() && report.plan.unknown_periods.iter().any(|it| it.is_fault);
    let message = match report.remaining {
        _ if report.plan.log_ends_early && (args.dry_run || report.remaining == 0) => {
            "the log ends before the present, so further objects may have changed".to_owned()
        }
        _ if args.dry_run => return Ok(()),
        0 if may_miss_objects => "the log has a gap, so the handler may have changed further objects".to_owned(),
        0 => return Ok(()),
        remaining => format!("the repair has left out {}; repeat it to continue", count(remaining, "object")),
    };
    if report.outcome.is_partial() {
        context.output.note(
            "Messages and transactions between restored and remaining objects may now be undone on one side only.",
        );
    }
    Err(CliError::Shown { message, exit: Exit::Failed })
}

/// An age names a later moment in each run, so a repeated repair would damage the repaired objects again.
fn refuse_ages(args: &RepairArgs) -> Result<(), CliError> {
    let mut dates = Vec::new();
    for (flag, given) in [("--as-of", Some(args.as_of)), ("--until", args.until)] {
        dates.extend(given.filter(|it| it.is_age).map(|it| format!("{flag} {}", date(Time(it.at)))));
    }
    if dates.is_empty() {
        return Ok(());
    }
    let dates = dates.join(" ");
    Err(CliError::Usage(format!("a repair needs a date, because an age changes when you repeat it; use `{dates}`")))
}

async fn repair(context: &CliContext, args: &RepairArgs) -> Result<RepairReport, CliError> {
    let PastSource { log, service, now: log_end } =
        args.source.open(context, &args.service, SourcePurpose::Repair).await?;
    let key = args.key.clone().or_else(|| args.prefix.clone()).unwrap_or_default();
    let order = RepairOrder {
        selection: ObjectSelection { service, key, is_prefix: args.key.is_none() },
        as_of: args.as_of.at,
        changed_by: args.changed_by.clone(),
        until: args.until.map(|until| until.at),
        overwrites: args.overwrite,
    };
    let bar = ProgressBar::new();
    let progress = |progress| bar.show_replay(progress);
    let earlier = log.at(&order.selection, order.as_of, &progress).await?;
    let sender = RepairSender { context, order: &order, earlier: &earlier, bar: &bar };
    let mut planner = RepairPlanner::replay(&log, &order, &earlier, log_end, &progress).await?;
    let changed = planner.changed_objects();
    let mut compared = 0;
    let candidates = planner.candidates(|keys| {
        compared += keys.len() as u64;
        bar.show("Comparing objects", compared, changed.max(compared));
        sender.digests(keys)
    })?;
    // A node refuses a restore after an erasure that follows the digest. Only the store knows the earlier ones.
    let uploaded_until = if candidates.len() > 0 { wait_for_upload(context)? } else { None };
    let (plan, planned) = planner.finish(candidates, log.erasures(order.as_of).await?)?;
    bar.clear();
    let remaining = plan.restore.count + plan.skipped.count + plan.changing.count;
    let mut report = RepairReport { plan, outcome: RepairOutcome::default(), remaining, undo_as_of: None };
    if args.dry_run || planned.len() == 0 {
        return Ok(report);
    }
    context.output.note(describe(&report.plan).trim_end());
    context.output.confirm(&format!("Restore {} of {}?", count(planned.len(), "object"), clean(&args.service)))?;
    let undo_as_of = Time(uploaded_until.unwrap_or_else(now));
    // The operator needs this time after an interruption, too.
    context.output.note(&format!("The state before the repair is that of {}.", date(undo_as_of)));
    report.outcome = sender.restore(planned)?;
    report.remaining -= report.outcome.restored;
    report.undo_as_of = Some(undo_as_of);
    Ok(report)
}

fn describe_undo(time: Time) -> String {
    format!("To undo the repair, restore with `--changed-by {RESTORE} --as-of {}`.", date(time))
}

fn describe(plan: &RepairPlan) -> String {
    let mut lines = vec![format!("Restore {} to {}.", count(plan.restore.count, "object"), date(plan.as_of))];
    if plan.restore.count + plan.unchanged + plan.skipped.count + plan.changing.count + plan.erased.count == 0 {
        lines.push("No object matches. `abide state history` shows the names of handlers and their times.".to_owned());
    }
    lines.extend(plan.samples.iter().map(|sample| format!("  {}  {}", sample.key, sample.differences)));
    lines.extend((plan.restore.count > plan.samples.len() as u64).then(|| "  …".to_owned()));
    lines.extend((plan.unchanged > 0).then(|| format!("Already in that state: {}", plan.unchanged)));
    for (title, keys) in [
        ("Deleted, because they did not exist then", &plan.delete),
        ("Restored, although they lose other changes", &plan.overwrite),
        ("Skipped, because they have other changes (see `--overwrite`)", &plan.skipped),
        ("Skipped, because they changed after the last upload (see `abide pause`)", &plan.changing),
    ] {
        lines.extend(section(title, keys, String::clone));
    }
    lines.extend(section("Omitted, because they were erased", &plan.erased, |it| {
        let objects = it.key.clone().unwrap_or_else(|| count(it.count, "object"));
        format!("{objects} ({})", it.erasure)
    }));
    lines.extend(section("Messages and transactions that are undone on one side only", &plan.crossings, describe_link));
    lines.extend(plan.crossings_cut.then(|| "The period has further messages, which were not checked.".to_owned()));
    lines.extend(plan.unknown_periods.iter().map(ToString::to_string));
    if plan.overflows_audit_log {
        lines.push("The repair will displace earlier entries of the audit log. Copy `GET /audit` first.".to_owned());
    }
    lines.iter().map(|line| clean(line) + "\n").collect()
}

fn section<T>(title: &str, list: &CountedList<T>, describe: impl Fn(&T) -> String) -> Vec<String> {
    let mut lines = Vec::from_iter((list.count > 0).then(|| format!("{title}: {}", list.count)));
    lines.extend(list.first.iter().take(SHOWN_MAX).map(|item| format!("  {}", describe(item))));
    lines.extend((list.first.len() > SHOWN_MAX).then(|| format!("  … `--json` lists up to {LISTED_MAX}")));
    lines
}

fn describe_link(link: &ObjectLink) -> String {
    let ObjectLink { key, handler, invocation_id, other, .. } = link;
    let other = other.as_deref().unwrap_or_default();
    match link.kind {
        LinkKind::Sent => format!("{key}/{handler} sent {invocation_id} to {other}"),
        LinkKind::Received => format!("{key}/{handler} received {invocation_id} from {other}"),
        LinkKind::Transaction => format!("{key}/{handler} was part of the transaction {invocation_id}"),
    }
}
