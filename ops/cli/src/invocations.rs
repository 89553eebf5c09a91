//! `abide invocations`: inspects and controls invocations.

mod describe;
mod filter;
mod list;
mod orders;
mod results;

use std::time::Duration;

use abide_api::{Invocation, InvocationOrder, Invocations, Recording, Sort, Status, search_filter};
use clap::Subcommand;

use self::filter::{FilterArgs, with_default_statuses};
pub(crate) use self::list::tone;
use self::orders::{OrderRequest, SelectionArgs};
use crate::api::Path;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::paging::PageArgs;
use crate::transaction::{self, DecisionArgs};

#[derive(Subcommand)]
pub(crate) enum InvocationsCommand {
    /// List matching invocations, newest first.
    List {
        /// Search for this text in targets, errors, schedules, idempotency keys and ids. A status name selects that
        /// status.
        text: Option<String>,
        /// The order: newest, oldest, changed, target, due, attempts, slowest or queue.
        #[arg(long, value_name = "ORDER")]
        sort: Option<Sort>,
        /// Print only the number of matches.
        #[arg(long, conflicts_with_all = ["sort", "columns", "after"])]
        count: bool,
        #[command(flatten)]
        selection: FilterArgs,
        /// Show these columns beside id and status: target, service, handler, key, accepted, started, changed, ended,
        /// due, result, attempts, invoked-by, caller, caller-name, schedule, repeats, repeated-as, version,
        /// deployment, idempotency-key, trace, priority, journal, expires, journal-expires.
        #[arg(long, value_name = "NAME,…", value_delimiter = ',', value_parser = list::column)]
        columns: Vec<&'static abide_api::Column>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show an invocation's status, reason for waiting, failures and journal.
    Describe {
        /// The invocation id.
        id: String,
    },
    /// Print unfinished flows with their journals, one JSON document per line, for replay with
    /// `abide::testing::rehearse`. The output contains all inputs of the flows, including secrets.
    Record {
        #[command(flatten)]
        selection: FilterArgs,
        /// Record at most this many flows.
        #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        limit: u32,
    },
    /// Cancel invocations. Their compensation runs.
    Cancel(SelectionArgs),
    /// End invocations and their callees immediately. No compensation runs.
    Kill(SelectionArgs),
    /// Pause invocations. No attempt starts until they are resumed.
    Pause(SelectionArgs),
    /// Retry paused and backing-off invocations now.
    Resume {
        #[command(flatten)]
        chosen: SelectionArgs,
        /// The code to run: `keep`, `latest`, or a version.
        #[arg(long, value_name = "WHICH")]
        deployment: Option<String>,
    },
    /// Delete completed invocations with their results and journals.
    Purge(SelectionArgs),
    /// Delete the journals of completed invocations and keep their results.
    PurgeJournal(SelectionArgs),
    /// Run completed invocations again as new invocations, and remove their dead letters. A filter skips cancelled
    /// ones, those that were already repeated, and successful repeats. A single id asks before a second repeat.
    #[command(visible_alias = "restart-as-new")]
    Restart {
        #[command(flatten)]
        chosen: SelectionArgs,
        /// Copy the journal up to this entry. By default, only the input is copied.
        #[arg(long, value_name = "ENTRY")]
        from: Option<u32>,
        /// The code to run: `keep`, `latest`, or a version.
        #[arg(long, value_name = "WHICH")]
        deployment: Option<String>,
        /// Run a single id once more although it was already repeated. `--yes` does not confirm that.
        #[arg(long)]
        again: bool,
    },
    /// Change the start time of scheduled invocations.
    Reschedule {
        #[command(flatten)]
        chosen: SelectionArgs,
        #[command(flatten)]
        when: StartTimeArgs,
    },
    /// End a prepared turn whose response a restore has lost. The node refuses while a response can still arrive.
    Resolve {
        /// The invocation id.
        id: String,
        #[command(flatten)]
        decision: DecisionArgs,
    },
    /// Wait for an invocation's result and print it.
    Attach {
        /// The invocation id.
        id: String,
        /// Wait at most this long. By default, there is no limit.
        #[arg(long, value_name = "TIME", value_parser = abide_api::input::duration)]
        timeout: Option<Duration>,
    },
    /// Print an invocation's result if it has one.
    Output {
        /// The invocation id.
        id: String,
    },
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct StartTimeArgs {
    /// Start at this time, such as 2026-12-24T18:00:00Z.
    #[arg(long, value_name = "TIME")]
    at: Option<String>,
    /// Start after this delay, such as 10m.
    #[arg(long, value_name = "TIME")]
    delay: Option<String>,
}

pub(crate) fn run(context: &CliContext, command: InvocationsCommand) -> Result<(), CliError> {
    let order = |chosen, request| orders::run(context, &chosen, &request);
    match command {
        InvocationsCommand::List { text, sort, count, selection, columns, page } => {
            let filter = selection.compose().into_iter().chain(text.as_deref().map(search_filter));
            let filter = filter.reduce(|conditions, search| format!("{conditions} {search}"));
            // A cursor names its own order.
            let sort = sort.or(page.is_first().then_some(Sort::Newest));
            let path = page.of(Path::of(["invocations"]).with("filter", filter)).with("sort", sort);
            list(context, &path, &columns, count, &page)
        }
        InvocationsCommand::Describe { id } => context.show(&Path::of(["invocations", &id]), None, describe::render),
        InvocationsCommand::Record { selection, limit } => record(context, &selection, limit),
        InvocationsCommand::Cancel(chosen) => order(chosen, OrderRequest::new(InvocationOrder::Cancel)),
        InvocationsCommand::Kill(chosen) => order(chosen, OrderRequest::new(InvocationOrder::Kill)),
        InvocationsCommand::Pause(chosen) => order(chosen, OrderRequest::new(InvocationOrder::Pause)),
        InvocationsCommand::Resume { chosen, deployment } => {
            order(chosen, OrderRequest { deployment, ..OrderRequest::new(InvocationOrder::Resume) })
        }
        InvocationsCommand::Purge(chosen) => order(chosen, OrderRequest::new(InvocationOrder::Purge)),
        InvocationsCommand::PurgeJournal(chosen) => order(chosen, OrderRequest::new(InvocationOrder::PurgeJournal)),
        InvocationsCommand::Restart { chosen, from, deployment, again } => {
            order(chosen, OrderRequest { from, deployment, again, ..OrderRequest::new(InvocationOrder::Restart) })
        }
        InvocationsCommand::Reschedule { chosen, when: StartTimeArgs { at, delay } } => {
            order(chosen, OrderRequest { at, delay, ..OrderRequest::new(InvocationOrder::Reschedule) })
        }
        InvocationsCommand::Resolve { id, decision } => transaction::resolve(context, &id, &decision),
        InvocationsCommand::Attach { id, timeout } => results::attach(context, &id, timeout),
        InvocationsCommand::Output { id } => results::output(context, &id),
    }
}

/// Prints recordings of the selected flows. Skips turns, which have no journal, and flows that have ended since the
/// listing.
fn record(context: &CliContext, selection: &FilterArgs, limit: u32) -> Result<(), CliError> {
    let started = [Status::Running, Status::Suspended, Status::BackingOff, Status::Paused];
    let filter = with_default_statuses(&selection.compose().unwrap_or_default(), started);
    let mut found = 0;
    for invocation in matching(context, filter.trim(), None) {
        match context.admin.get::<Recording>(&Path::of(["invocations", &invocation?.id, "recording"])) {
            Ok(recording) => context.output.line(&recording)?,
            Err(error) if error.exit() == Exit::NotFound => continue,
            Err(error) => return Err(error),
        }
        found += 1;
        if found == limit {
            break;
        }
    }
    Ok(())
}

/// Returns the invocations that match `filter`, and fetches each page on demand.
pub(crate) fn matching(
    context: &CliContext,
    filter: &str,
    page_size: Option<usize>,
) -> impl Iterator<Item = Result<Invocation, CliError>> {
    let path = move |after: Option<String>| {
        Path::of(["invocations"]).with("after", after).with("filter", Some(filter)).with("limit", page_size)
    };
    let mut next = Some(path(None));
    let pages = std::iter::from_fn(move || match context.admin.get::<Invocations>(&next.take()?) {
        Ok(page) => {
            next = page.next.is_some().then(|| path(page.next.clone()));
            Some(page.read().invocations.into_iter().map(Ok).collect())
        }
        Err(error) => Some(vec![Err(error)]),
    });
    pages.flatten()
}

fn list(
    context: &CliContext,
    path: &Path,
    columns: &[&'static abide_api::Column],
    only_count: bool,
    page: &PageArgs,
) -> Result<(), CliError> {
    let is_partial = std::cell::Cell::new(false);
    let fetch = || {
        let found = context.admin.get::<Invocations>(path)?;
        // A missing node takes only its recent calls with it.
        is_partial.set(found.matches.iter().flat_map(|matches| &matches.missing).any(|name| name.starts_with('p')));
        Ok(found)
    };
    context.output.watch(page.watch.watch, fetch, |page, style| match &page.matches {
        Some(matches) if only_count => list::total(matches) + "\n",
        _ => list::render(page, columns, style),
    })?;
    if is_partial.get() {
        return Err(CliError::Shown {
            message: "the list is incomplete, because partitions did not respond".into(),
            exit: Exit::Failed,
        });
    }
    Ok(())
}
