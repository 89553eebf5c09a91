//! `abide state restore`: shows the plan of a repair, and carries it out.

mod requests;

use std::time::Instant;

use abide_api::input::quote;
use abide_api::{Service, ServiceKind, Time};
use abide_model::id::Millis;
use serde::Serialize;

use self::requests::{RepairOutcome, RepairSender};
use super::past::ObjectSelection;
use super::past::cause::{OPERATIONS, RESTORE};
use super::past::crossing::{LinkKind, ObjectLink};
use super::past::plan::{CountedList, LISTED_MAX, RepairOptions, RepairPlan, RepairPlanner};
use super::progress::ProgressBar;
use super::source::{PastSource, SourceArgs, SourcePurpose, wait_for_upload};
use crate::api::Path;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::restore::{is_date, time};
use crate::store::wait_for;
use crate::text::{clean, count, date};

/// Items of each list in the text of a plan.
const SHOWN_MAX: usize = 20;
/// Time in ms by which the period of an undo outlasts its repair, because the nodes' clocks differ.
const UNDO_MARGIN_MS: u64 = 1_000;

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
    /// Restore the objects that this handler changed between `--as-of` and `--until`, and skip those with other changes.
    #[arg(long, value_name = "HANDLER")]
    changed_by: Option<String>,
    /// The end of the handler's damage: a date. `--changed-by` needs it. With `--dry-run`, it may be an age or absent.
    #[arg(long, value_name = "TIME", value_parser = given_time, requires = "changed_by")]
    until: Option<GivenTime>,
    /// Also restore the objects with other changes, which are then lost.
    #[arg(long)]
    overwrite: bool,
    /// The moment to return to: a date. With `--dry-run`, it may be an age such as `2h`.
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
    /// The selected objects that are still damaged, without the erased ones.
    remaining: u64,
    /// The period of this run; `None` if it has sent no restore.
    undo: Option<UndoPeriod>,
}

#[derive(Clone, Copy, Serialize)]
struct UndoPeriod {
    as_of: Time,
    until: Time,
}

pub(super) fn run(context: &CliContext, args: &RepairArgs) -> Result<(), CliError> {
    if args.until.is_some_and(|until| until.at <= args.as_of.at) {
        return Err(CliError::Usage("`--until` must be later than `--as-of`".to_owned()));
    }
    if !args.dry_run {
        require_dates(args)?;
    }
    // A repair needs the node, so a wrong address or name should not cost a replay.
    let service = context.admin.get::<Service>(&Path::of(["services", &args.service]))?.read();
    if service.kind != ServiceKind::VirtualObject {
        return Err(CliError::Usage(format!("only objects can be restored, and `{}` is none", clean(&args.service))));
    }
    let report = wait_for(repair(context, args, &service))?;
    let RepairReport { plan, outcome, remaining, undo } = &report;
    context.output.result(&report, |_| match undo {
        Some(_) if outcome.restored == 0 => "Restored 0 objects.\n".to_owned(),
        Some(undo) => format!("Restored {}.\n{}\n", count(outcome.restored, "object"), describe_undo(args, *undo)),
        None => format!("{}Nothing was changed.\n", describe(plan)),
    })?;
    let may_miss_objects = args.changed_by.is_some() && !plan.unknown_periods.is_empty();
    let left_out = format!("the repair has left out {}", count(*remaining, "object"));
    let transient = plan.changing.count + plan.held.count + outcome.transient;
    let message = match remaining {
        _ if args.dry_run => return Ok(()),
        0 if may_miss_objects => "the log has a gap, so the handler may have changed further objects".to_owned(),
        0 if plan.crossings_cut => "the plan has not checked all messages and transactions".to_owned(),
        0 => return Ok(()),
        _ if transient > 0 => format!("{left_out}; a repeat may restore {transient} of them"),
        _ => format!("{left_out}, for the reasons above"),
    };
    if report.outcome.is_partial() {
        context.output.note(
            "Messages and transactions between restored and remaining objects may now be undone on one side only.",
        );
    }
    Err(CliError::Shown { message, exit: Exit::Failed })
}

/// An age or an open end names a later moment in each run, so a repeated repair would undo correct work.
fn require_dates(args: &RepairArgs) -> Result<(), CliError> {
    if args.changed_by.is_some() && args.until.is_none() {
        let text = "`--changed-by` needs `--until` with the date at which the damage ended, because a repeat would \
                    otherwise undo the handler's correct calls";
        return Err(CliError::Usage(text.to_owned()));
    }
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

async fn repair(context: &CliContext, args: &RepairArgs, described: &Service) -> Result<RepairReport, CliError> {
    let PastSource { mut log, service, now: log_end, .. } =
        args.source.open(context, &args.service, SourcePurpose::Repair).await?;
    let key = args.key.clone().or_else(|| args.prefix.clone()).unwrap_or_default();
    // `abide pause` spells a handler with its service.
    let qualifier = format!("{}/", args.service);
    let changed_by = args.changed_by.as_deref().map(|name| name.strip_prefix(&qualifier).unwrap_or(name));
    let options = RepairOptions {
        selection: ObjectSelection { service, key, is_prefix: args.key.is_none() },
        as_of: args.as_of.at,
        changed_by: changed_by.map(str::to_owned),
        until: args.until.map(|until| until.at),
        overwrites: args.overwrite,
    };
    let bar = ProgressBar::new();
    let progress = |progress| bar.show_replay(progress);
    let earlier = log.at(&options.selection, options.as_of, &progress).await?;
    let sender = RepairSender { context, options: &options, earlier: &earlier, bar: &bar };
    let mut planner = RepairPlanner::replay(&log, &options, &earlier, log_end, &progress).await?;
    // The log may know a handler that the node has lost.
    if let Some(name) = changed_by.filter(|_| !planner.has_selected_change()) {
        require_handler(described, name)?;
    }
    let changed = planner.changed_objects();
    let mut compared = 0;
    let candidates = planner.candidates(|keys| {
        compared += keys.len() as u64;
        bar.show("Comparing objects", compared, changed.max(compared));
        sender.digests(keys)
    })?;
    // A node refuses a restore after an erasure that follows the digest. Only the store knows the earlier ones.
    let mut uploaded_until = log_end;
    let mut cluster_time = log_end;
    if candidates.len() > 0 {
        let is_off = || CliError::NotYet("the continuous backup was turned off".to_owned());
        let upload = wait_for_upload(context)?.ok_or_else(is_off)?;
        log.extend_to(&upload).await?;
        uploaded_until = upload.until;
        cluster_time = upload.cluster_time;
    }
    let waited_at = Instant::now();
    let (plan, planned) = planner.finish(candidates, log.erasures(options.as_of, |_| true).await?)?;
    bar.clear();
    let remaining = plan.restore.count + plan.left_out();
    let mut report = RepairReport { plan, outcome: RepairOutcome::default(), remaining, undo: None };
    if args.dry_run || planned.len() == 0 {
        return Ok(report);
    }
    context.output.note(describe(&report.plan).trim_end());
    context.output.confirm(&format!("Restore {} of {}?", count(planned.len(), "object"), clean(&args.service)))?;
    let as_of = Time(uploaded_until);
    // The operator needs this time after an interruption, too.
    context.output.note(&format!("The state before the repair is that of {}.", date(as_of)));
    report.outcome = sender.restore(planned)?;
    report.remaining -= report.outcome.restored;
    let until = Time((cluster_time + waited_at.elapsed()).plus(UNDO_MARGIN_MS));
    report.undo = Some(UndoPeriod { as_of, until });
    Ok(report)
}

fn require_handler(service: &Service, name: &str) -> Result<(), CliError> {
    let known = Vec::from_iter(service.handlers.iter().map(|handler| handler.name.as_str()).chain(OPERATIONS));
    if known.contains(&name) {
        return Ok(());
    }
    let message = clean(&format!("`{}` has no handler `{name}`; use one of {}", service.name, known.join(", ")));
    Err(CliError::Answered { status: 404, message, code: None })
}

fn describe_undo(args: &RepairArgs, UndoPeriod { as_of, until }: UndoPeriod) -> String {
    let key = args.key.as_deref().map(|key| format!(" {}", quote(key)));
    let prefix = args.prefix.as_deref().map(|prefix| format!(" --prefix {}", quote(prefix)));
    let objects = format!("{}{}", quote(&args.service), key.or(prefix).unwrap_or_default());
    let period = format!("--as-of {} --until {}", date(as_of), date(until));
    clean(&format!("To undo this run: abide state restore {objects} --changed-by {RESTORE} {period}"))
}

fn describe(plan: &RepairPlan) -> String {
    let mut lines = vec![format!("Restore {} to {}.", count(plan.restore.count, "object"), date(plan.as_of))];
    if plan.restore.count + plan.unchanged + plan.repaired.count + plan.left_out() + plan.erased.count == 0 {
        lines.push("No object matches. `abide state history` shows the names of handlers and their times.".to_owned());
    }
    lines.extend(plan.samples.iter().map(|sample| format!("  {}  {}", sample.key, sample.differences)));
    lines.extend((plan.restore.count > plan.samples.len() as u64).then(|| "  …".to_owned()));
    lines.extend((plan.unchanged > 0).then(|| format!("Already in that state: {}", plan.unchanged)));
    for (title, keys) in [
        ("Deleted, because they did not exist then", &plan.delete),
        ("Restored, although they lose other changes", &plan.overwrite),
        ("Their waiting messages will run on the restored state", &plan.waiting),
        ("Repaired earlier", &plan.repaired),
        ("Skipped, because their fields exceed the limit of a request", &plan.too_large),
        ("Skipped, because they changed after the last upload (see `abide pause`)", &plan.changing),
        ("Skipped, because they have other changes (see `--overwrite`)", &plan.skipped),
    ] {
        lines.extend(section(title, keys, String::clone));
    }
    lines.extend(section(
        "Of these, a repair of the key with a later time keeps the other changes",
        &plan.later_times,
        |it| format!("{} --as-of {}", quote(&it.key), date(it.as_of)),
    ));
    lines.extend(section("Skipped, until the invocation that holds their key ends or is killed", &plan.held, |it| {
        format!("{} ({})", it.key, it.invocation_id)
    }));
    lines.extend(section("Omitted, because they were erased", &plan.erased, |it| {
        let objects = it.key.clone().unwrap_or_else(|| count(it.count, "object"));
        format!("{objects} (see `--undo-erasure {}`)", it.erasure)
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
