//! `abide import`: moves the services and the data of a Restate server into this cluster.
//!
//! A call must not run on both servers. The import therefore first registers a [`stand_in`] on Restate, which receives
//! every new invocation and runs no code. Only the invocations that have started can then change anything there.
//!
//! | step | module |
//! |---|---|
//! | register the deployments here, pause them, and replace them on Restate | [`switch`] |
//! | copy results, and the state of all keys without a started invocation | [`copy`] |
//! | move each call and each remaining key as soon as that is safe | [`pass`] |
//!
//! The command keeps no state of its own, so it can stop at any moment.

mod cluster;
mod copy;
mod courier;
mod frame;
mod lookup;
mod pass;
mod plan;
mod relay;
mod restate;
mod row;
mod signals;
mod situation;
mod stand_in;
mod switch;

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use abide_model::command::Outcome;
use abide_model::import::{ImportAction, LinkKind};
use abide_model::protocol::Failure;
use clap::{Args, Subcommand};
use serde::Serialize;

use self::cluster::Destination;
use self::copy::Copier;
use self::pass::{Mover, Remainder};
use self::restate::Restate;
use self::stand_in::StandIn;
use self::switch::Catalog;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean, count};

/// The pause between two passes. It is longer if a pass takes longer, to spare Restate.
const PASS_INTERVAL_MIN: Duration = Duration::from_millis(300);
/// Passes without work that end a run. A message between Restate's partitions is invisible for a moment.
const QUIET_PASSES: u32 = 3;
/// The passes of a run without `--wait`, if calls keep arriving on Restate.
const PASSES_MAX: u32 = 20;
const INVOCATIONS_SHOWN_MAX: usize = 100;
const RETRY_DELAY: Duration = Duration::from_secs(5);

#[derive(Subcommand)]
pub(crate) enum ImportSubcommand {
    /// Move the deployments, state, calls and results of a Restate server here. Repeat it until nothing remains.
    ///
    /// After a confirmation, Restate starts no new invocation. RESTATE_AUTH_TOKEN may hold a token for Restate.
    Restate(RestateArgs),
    /// Give up the invocations and keys that are still on Restate. Their state and results do not move.
    Abandon,
}

#[derive(Args)]
pub(crate) struct RestateArgs {
    /// The address of Restate's admin API.
    #[arg(value_name = "URL")]
    source: String,
    /// The address of Restate's ingress. The default is the one that Restate reports.
    #[arg(long, value_name = "URL")]
    restate_ingress: Option<String>,
    /// The address at which this command receives the new invocations of Restate.
    #[arg(long, default_value = "127.0.0.1:9079", value_name = "IP:PORT")]
    listen: SocketAddr,
    /// The address by which Restate reaches --listen, if it differs. It must be the same in every run.
    #[arg(long, value_name = "URL")]
    advertise: Option<String>,
    /// Show what would move, and change neither server.
    #[arg(long)]
    dry_run: bool,
    /// Start although some invocations on Restate retain no journal, so that their last signals to Abide can be lost.
    #[arg(long)]
    allow_missing_journals: bool,
    /// Keep running until every started invocation has finished and moved.
    #[arg(long, conflicts_with = "dry_run")]
    wait: bool,
}

/// The items that one run has moved.
#[derive(Clone, Copy, Default, Serialize)]
struct MovedCounts {
    fields: u64,
    results: u64,
    calls: u64,
}

#[derive(Serialize)]
struct ImportReport {
    moved: MovedCounts,
    #[serde(flatten)]
    remainder: Remainder,
}

pub(crate) fn run(context: &CliContext, command: ImportSubcommand) -> Result<(), CliError> {
    match command {
        ImportSubcommand::Restate(args) => import(context, &args),
        ImportSubcommand::Abandon => abandon(context),
    }
}

fn import(context: &CliContext, args: &RestateArgs) -> Result<(), CliError> {
    let restate = Restate::connect(&args.source, args.restate_ingress.as_deref(), context)?;
    let mut catalog = Catalog::read(&restate, context)?;
    if args.dry_run || !catalog.is_switched() {
        let plan = plan::read(&restate, &catalog, context)?;
        if args.dry_run {
            return context.output.result(&plan, |style| plan.render(style));
        }
        context.output.note(&plan.render(&context.output.style()));
        if !plan.without_journal.is_empty() && !args.allow_missing_journals {
            let text = "some invocations retain no journal; raise their service's journal retention on Restate and let \
                        them finish, or pass --allow-missing-journals if they send no signals";
            return Err(CliError::Usage(text.to_owned()));
        }
        context.output.confirm("Stop Restate from starting invocations, and move its services to Abide?")?;
    }
    let base = args.advertise.clone().unwrap_or_else(|| format!("http://{}", args.listen));
    let stand_in = StandIn::start(args.listen, &catalog, base.trim_end_matches('/'))?;
    if !catalog.is_copied() {
        switch::begin(&restate, &mut catalog, &stand_in, context)?;
    }
    let mut copier = Copier::new(&restate, &catalog, context);
    if !catalog.is_copied() {
        copier.copy_all()?;
        switch::mark_copied(&restate, &catalog, &stand_in)?;
    }
    let mut mover = Mover::new(copier, &stand_in);
    // The queued calls arrive before clients can overtake them.
    let first = mover.pass()?;
    switch::resume_services(context)?;
    context.output.note("Abide has the data, and accepts clients.");
    let remainder = follow(&mut mover, first, args.wait, context)?;
    let report = ImportReport { moved: mover.moved(), remainder };
    context.output.result(&report, |style| render(&report, style))?;
    if report.remainder.is_empty() {
        return Ok(());
    }
    let message = "the import is not finished; run it again with --wait, because work on Restate needs it".to_owned();
    Err(CliError::Shown { message, exit: Exit::Conflict })
}

/// Repeats passes until nothing remains or, without `waits`, until nothing can move now.
fn follow(
    mover: &mut Mover<'_>,
    mut last: Remainder,
    waits: bool,
    context: &CliContext,
) -> Result<Remainder, CliError> {
    let mut quiet_passes = 0;
    let mut interval = PASS_INTERVAL_MIN;
    let mut shown_count = None;
    let mut passes: u32 = 0;
    loop {
        passes = passes.saturating_add(1);
        // A subscription can add calls after a pass has read them, until the moment of its deletion.
        let is_quiet = !last.is_changing && last.subscriptions.is_empty();
        quiet_passes = if is_quiet { quiet_passes + 1 } else { 0 };
        let is_settled = quiet_passes >= QUIET_PASSES;
        if (is_settled && last.is_empty()) || (!waits && (is_settled || passes >= PASSES_MAX)) {
            return Ok(last);
        }
        if waits && passes >= QUIET_PASSES && !last.is_empty() {
            match shown_count.replace(last.started.len()) {
                None => context.output.note(&format!("{}Waiting.", remainder_text(&last, &context.output.style()))),
                Some(shown) if shown != last.started.len() => {
                    context.output.note(&format!(
                        "Restate still has {}.",
                        count(last.started.len() as u64, "started invocation")
                    ));
                }
                Some(_) => {}
            }
        }
        std::thread::sleep(interval);
        let begun = Instant::now();
        match mover.pass() {
            Ok(remainder) => {
                interval = if remainder.is_changing { Duration::ZERO } else { begun.elapsed() }.max(PASS_INTERVAL_MIN);
                last = remainder;
            }
            Err(error) if waits && cluster::is_passing(&error) => {
                context.output.note(&format!("{}; trying again", clean(&error.to_string())));
                interval = RETRY_DELAY;
                last.is_changing = true;
            }
            Err(error) => return Err(error),
        }
    }
}

fn render(ImportReport { moved, remainder }: &ImportReport, style: &Style) -> String {
    let fields = count(moved.fields, "state field");
    let moved =
        format!("This run moved {fields}, {} and {}.\n", count(moved.results, "result"), count(moved.calls, "call"));
    let rest = if remainder.is_empty() { "Nothing remains on Restate.\n" } else { &remainder_text(remainder, style) };
    moved + rest
}

fn remainder_text(remainder: &Remainder, style: &Style) -> String {
    let others = match remainder.waiting {
        0 => String::new(),
        waiting => format!("Calls that the command moves or removes after the started ones: {waiting}\n"),
    };
    let forwarded = count(remainder.forwarded.len() as u64, "call");
    let heading = format!("Restate waits for {forwarded} on Abide. Send their callbacks to Abide:");
    let forwarded = invocation_table(&heading, &remainder.forwarded, style);
    started_table(&remainder.started, style) + &forwarded + &others + &subscription_lines(&remainder.subscriptions)
}

fn subscription_lines(sources: &[String]) -> String {
    let advice = "delete it on Restate, and create it on Abide once its queued calls have moved";
    let line = |source: &String| format!("The subscription of {} does not move: {advice}.\n", clean(source));
    sources.iter().map(line).collect()
}

fn started_table(started: &[row::InvocationSummary], style: &Style) -> String {
    let heading = format!("{} must finish on Restate:", count(started.len() as u64, "started invocation"));
    invocation_table(&heading, started, style)
}

fn invocation_table(heading: &str, invocations: &[row::InvocationSummary], style: &Style) -> String {
    if invocations.is_empty() {
        return String::new();
    }
    let columns = [TableColumn::new("ID"), TableColumn::new("TARGET").shrinks(12), TableColumn::new("STATUS")];
    let cells = |it: &row::InvocationSummary| -> Vec<TableCell> {
        [&it.id, &it.target, &it.status].map(|text| clean(text).into()).into()
    };
    let rows: Vec<_> = invocations.iter().take(INVOCATIONS_SHOWN_MAX).map(cells).collect();
    let rest = match invocations.len() - rows.len() {
        0 => String::new(),
        more => format!("… and {more} more; --json lists all\n"),
    };
    format!("{heading}\n{}{rest}", table::render(&columns, rows, style))
}

fn abandon(context: &CliContext) -> Result<(), CliError> {
    if !switch::paused_services(context)?.is_empty() {
        let text = "the first copy is incomplete; run the import again, or start over with an empty cluster";
        return Err(CliError::Local(text.to_owned()));
    }
    let mut destination = Destination::new(context);
    let mut listed = destination.list()?;
    let started = listed.links.iter().filter(|link| link.row.kind() == LinkKind::Started).count() as u64;
    let keys = listed.keys.len() as u64;
    let waiting = listed.links.iter().filter(|link| link.row.kind() == LinkKind::Waiting).count() as u64;
    let calls = format!("{}, {}", count(started, "started invocation"), count(waiting, "waiting call"));
    let subject = format!("{calls} and the state of {}", count(keys, "key"));
    context.output.confirm(&format!("Give up {subject}? Stop Restate first, or calls can run on both servers."))?;
    while !listed.links.is_empty() || !listed.keys.is_empty() {
        for link in listed.links {
            let outcome = Outcome::failure(Failure::new(409, "the import from Restate was abandoned"));
            if link.is_unfinished && matches!(link.row.kind(), LinkKind::Started | LinkKind::Waiting) {
                destination.push(copy::unknown_result(link.id.clone(), outcome))?;
            }
            destination.push(ImportAction::Settle(link.id))?;
        }
        for key in listed.keys {
            destination.push(ImportAction::Open(key.object))?;
        }
        destination.flush()?;
        listed = destination.list()?;
    }
    let counts = serde_json::json!({ "started": started, "waiting": waiting, "keys": keys });
    context.output.result(&counts, |_| format!("Gave up {subject}.\n"))
}
