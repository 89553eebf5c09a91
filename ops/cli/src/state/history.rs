//! `abide state history`: prints the changes of one object while the log replays.

use abide_model::erasure::ErasureId;
use abide_model::id::Millis;
use abide_restore::SavedErasures;
use abide_restore::replay::AppliedCommand;
use serde::Serialize;

use super::ObjectArgs;
use super::past::ObjectSelection;
use super::past::backup::{PastObserver, UnknownPeriod};
use super::past::cause::ChangeCause;
use super::past::change::{StateChangeRecord, changes};
use super::past::difference::VALUE_COLUMNS_MAX;
use super::progress::ProgressBar;
use super::source::{PastSource, SourceArgs, SourcePurpose};
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::output::Console;
use crate::restore::time;
use crate::store::wait_for;
use crate::text::{clean, date, shorten};

/// Fields and entries in one line.
const DIFFERENCES_MAX: usize = 1_000;

#[derive(clap::Args)]
pub(crate) struct HistoryArgs {
    #[command(flatten)]
    object: ObjectArgs,
    /// Show the changes after this date, or age such as `2d`. The default is the start of the backup.
    #[arg(long, value_name = "TIME", value_parser = time)]
    since: Option<Millis>,
    /// Show the changes up to this date or age.
    #[arg(long, value_name = "TIME", value_parser = time)]
    until: Option<Millis>,
    #[command(flatten)]
    source: SourceArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
enum HistoryLine {
    Change(StateChangeRecord),
    Unknown(UnknownPeriod),
    /// The id of the erasure whose data is omitted.
    Erased(String),
}

struct HistoryPrinter<'a> {
    output: &'a Console,
    bar: &'a ProgressBar,
    selection: &'a ObjectSelection,
    erasures: SavedErasures,
    last_erasure: Option<ErasureId>,
    has_changes: bool,
    has_unknown: bool,
    has_fault: bool,
}

pub(super) fn run(context: &CliContext, args: &HistoryArgs) -> Result<(), CliError> {
    if args.since.zip(args.until).is_some_and(|(since, until)| since > until) {
        return Err(CliError::Usage("`--since` is later than `--until`".to_owned()));
    }
    wait_for(async {
        let PastSource { log, service, now, unknown_service } =
            args.source.open(context, &args.object.service, SourcePurpose::Read).await?;
        let until = args.until.unwrap_or(now);
        let since = args.since.unwrap_or(log.start());
        if until < log.start() || since > now {
            return Err(log.refusal(if since > now { since } else { until }));
        }
        if args.since.is_none() {
            let start = date(abide_api::Time(since));
            context.output.note(&format!(
                "Downloading the whole log since {start}, which can take long. `--since 2h` reads only recent changes."
            ));
        }
        let selection = ObjectSelection { service, key: args.object.key.clone(), is_prefix: false };
        let bar = ProgressBar::new();
        let mut printer = HistoryPrinter {
            output: &context.output,
            bar: &bar,
            selection: &selection,
            erasures: log.erasures_of(&selection, since, &|progress| bar.show_replay(progress)).await?,
            last_erasure: None,
            has_changes: false,
            has_unknown: false,
            has_fault: false,
        };
        log.walk(&selection, since, until, &mut printer, &|progress| bar.show_replay(progress)).await?;
        bar.clear();
        if !printer.has_changes {
            unknown_service.map_or(Ok(()), Err)?;
            let period = match printer.has_unknown {
                true => "in the rest of the period".to_owned(),
                false => format!("from {} to {}", date(abide_api::Time(since)), date(abide_api::Time(until))),
            };
            context.output.note(&format!("The backup has no change of {} {period}.", args.object.shown()));
        }
        if printer.has_fault {
            return Err(CliError::Shown { message: "the history is incomplete".to_owned(), exit: Exit::Failed });
        }
        Ok(())
    })
}

impl PastObserver for HistoryPrinter<'_> {
    fn command(&mut self, time: Millis, applied: &AppliedCommand<'_>) -> Result<(), CliError> {
        for change in changes(time, applied, self.selection, DIFFERENCES_MAX)? {
            self.has_changes = true;
            match self.erasures.covering(&self.selection.service, &change.key, applied.before, time)? {
                None => self.print(&HistoryLine::Change(change))?,
                Some(erasure) if self.last_erasure.replace(erasure) != Some(erasure) => {
                    self.print(&HistoryLine::Erased(erasure.to_string()))?;
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    fn unknown(&mut self, period: UnknownPeriod) -> Result<(), CliError> {
        self.has_unknown = true;
        self.has_fault |= period.is_fault;
        self.print(&HistoryLine::Unknown(period))
    }
}

impl HistoryPrinter<'_> {
    fn print(&self, line: &HistoryLine) -> Result<(), CliError> {
        self.bar.clear();
        let text = || match line {
            HistoryLine::Change(change) => {
                let causes = Vec::from_iter(change.causes.iter().map(describe_cause)).join(", then ");
                format!("{}  {causes}  {}", date(change.time), change.differences)
            }
            HistoryLine::Unknown(period) => period.to_string(),
            HistoryLine::Erased(id) => {
                format!("The changes before an erasure are omitted; `--undo-erasure {id}` shows them.")
            }
        };
        self.output.item(line, || clean(&text()) + "\n")
    }
}

fn describe_cause(cause: &ChangeCause) -> String {
    let input = cause.input.as_ref().map(|input| format!("({})", shorten(input.get(), VALUE_COLUMNS_MAX)));
    let details = [
        (" ", &cause.invocation_id),
        ("by ", &cause.caller),
        ("from ", &cause.invoked_by),
        ("on schedule ", &cause.schedule),
        ("in transaction ", &cause.transaction),
    ];
    let details = details.into_iter().filter_map(|(label, value)| Some(format!(" {label}{}", value.as_ref()?)));
    format!("{}{}{}", cause.handler, input.unwrap_or_default(), String::from_iter(details))
}
