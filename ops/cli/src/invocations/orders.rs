//! Sends orders to invocations selected by id or by a filter.

use std::collections::BTreeMap;

use abide_api::{Batch, BatchDone, InvocationDetails, InvocationOrder, Invocations, Status, Succeeded};
use abide_model::error::ALREADY_REPEATED;
use clap::Args;
use serde_json::{Value, json};
use ureq::http::Method;

use super::filter::{FilterArgs, with_default_statuses};
use super::list;
use crate::api::{ParsedResponse, Path};
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::output::Console;
use crate::table;
use crate::text::{Style, clean, count};

/// The number of matches shown before the confirmation prompt.
const SAMPLE: u32 = 5;
/// The number of invocations per batch request.
const STEP: usize = 1_000;
/// Most ids that a node lists in a dry run.
const SELECTED_MAX: usize = 1_000_000;

/// The invocations that an order applies to.
#[derive(Args)]
pub(crate) struct SelectionArgs {
    /// Ids of invocations.
    ids: Vec<String>,
    #[command(flatten)]
    selection: FilterArgs,
    /// Show the matches and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Act on at most this many matches. The default is all.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

impl SelectionArgs {
    /// Applies `--limit` to the number of matches.
    fn taken(&self, matched: usize) -> usize {
        self.limit.map_or(matched, |limit| matched.min(limit as usize))
    }
}

/// Returns the confirmation prompt for `target`.
fn prompt(verb: InvocationOrder, target: &str) -> String {
    match verb {
        InvocationOrder::Cancel => format!("Cancel {target}?"),
        InvocationOrder::Kill => format!("Kill {target} and all callees?"),
        InvocationOrder::Pause => format!("Pause {target}?"),
        InvocationOrder::Resume => format!("Resume {target}?"),
        InvocationOrder::Purge => format!("Delete the result and journal of {target}?"),
        InvocationOrder::PurgeJournal => format!("Delete the journal of {target}?"),
        InvocationOrder::Restart => format!("Restart {target}?"),
        InvocationOrder::Reschedule => format!("Reschedule {target}?"),
    }
}

/// Returns the past-tense phrase that follows the invocation in the report.
fn past_tense(verb: InvocationOrder) -> &'static str {
    match verb {
        InvocationOrder::Cancel => "cancelled",
        InvocationOrder::Kill => "killed",
        InvocationOrder::Pause => "paused",
        InvocationOrder::Resume => "resumed",
        InvocationOrder::Purge => "purged",
        InvocationOrder::PurgeJournal => "journal purged",
        InvocationOrder::Restart => "restarted",
        InvocationOrder::Reschedule => "rescheduled",
    }
}

/// Returns whether a running invocation receives the order asynchronously.
fn takes_time(verb: InvocationOrder) -> bool {
    matches!(verb, InvocationOrder::Cancel | InvocationOrder::Pause)
}

fn is_irreversible(verb: InvocationOrder) -> bool {
    matches!(
        verb,
        InvocationOrder::Cancel | InvocationOrder::Kill | InvocationOrder::Purge | InvocationOrder::PurgeJournal
    )
}

/// A verb with its parameters.
pub(super) struct OrderRequest {
    pub(super) verb: InvocationOrder,
    /// The version of the code to continue on.
    pub(super) deployment: Option<String>,
    /// The last journal entry to copy.
    pub(super) from: Option<u32>,
    pub(super) at: Option<String>,
    pub(super) delay: Option<String>,
    /// Whether a second repeat needs no question.
    pub(super) again: bool,
}

impl OrderRequest {
    pub(super) fn new(verb: InvocationOrder) -> Self {
        Self { verb, deployment: None, from: None, at: None, delay: None, again: false }
    }

    /// Returns the request for a batch, without its invocations.
    fn batch(&self) -> Batch {
        Batch {
            deployment: self.deployment.clone(),
            from: self.from,
            at: self.at.clone(),
            delay: self.delay.clone(),
            ..Batch::default()
        }
    }

    /// Returns the path of this order for one invocation.
    fn path(&self, id: &str) -> Path {
        let path = Path::of(["invocations", id, self.verb.word()]).with("from", self.from);
        path.with("deployment", self.deployment.as_ref())
            .with("at", self.at.as_ref())
            .with("delay", self.delay.as_ref())
    }
}

/// The results of an order.
#[derive(Default)]
struct OrderReport {
    matched: Option<usize>,
    more: bool,
    /// The invocations that accepted the order.
    succeeded: Vec<String>,
    /// The subset of `succeeded` that may receive the order later.
    requested: Vec<String>,
    created: BTreeMap<String, String>,
    failed: Vec<(String, String)>,
    first_error: Option<CliError>,
}

/// Previews the selection, asks for confirmation if needed, and sends the order.
///
/// # Errors
/// Returns the server's error for a single id, or [`CliError::Partly`] if some of several failed.
pub(super) fn run(context: &CliContext, chosen: &SelectionArgs, order: &OrderRequest) -> Result<(), CliError> {
    // The node would take a bare number for milliseconds.
    if let Some(Err(error)) = order.delay.as_deref().map(abide_api::input::duration) {
        return Err(CliError::Usage(format!("--delay: {error}")));
    }
    let filter = chosen.selection.compose();
    if chosen.ids.is_empty() && filter.is_none() {
        return Err(CliError::Usage(format!(
            "no invocations selected to be {}: pass ids or a filter, for example --filter 'status=paused service=Account'",
            past_tense(order.verb)
        )));
    }
    let matched = filter.as_deref().map(|filter| preview(context, chosen, order, filter)).transpose()?;
    if chosen.dry_run {
        return dry_run(context, chosen, order, matched);
    }
    // The filter is not evaluated again: invocations that match later, such as the restarted ones, were never
    // confirmed.
    let selected = matched.as_ref().and_then(|matched| matched.invocation_ids.as_deref()).unwrap_or_default();
    let bulk = chosen.taken(selected.len());
    let total = bulk + chosen.ids.len();
    if total > 0 && (bulk > 0 || is_irreversible(order.verb)) {
        context.output.confirm(&question(order.verb, &chosen.ids, bulk))?;
    }
    let mut outcome = OrderReport::default();
    send_in_batches(context, order, &selected[..bulk], &mut outcome)?;
    outcome.more = matched.as_ref().is_some_and(|matched| count_of(matched) > bulk);
    outcome.matched = matched.map(|_| bulk);
    for id in &chosen.ids {
        outcome.add(context, id, &order.path(id))?;
    }
    if let ([id], None) = (chosen.ids.as_slice(), &filter)
        && outcome.first_error.as_ref().is_some_and(is_already_repeated)
    {
        let latest = confirm_repeat(context, id, order.again)?;
        outcome = OrderReport::default();
        outcome.add(context, id, &order.path(id).with("again", latest))?;
    }
    outcome.report(context, order)
}

fn is_already_repeated(error: &CliError) -> bool {
    matches!(error, CliError::Answered { code: Some(code), .. } if *code == ALREADY_REPEATED.to_string())
}

/// Shows the latest repeat of `id`, and asks whether to run it once more. Returns the id of that repeat.
fn confirm_repeat(context: &CliContext, id: &str, is_confirmed: bool) -> Result<Option<String>, CliError> {
    let describe = |id: &str| context.admin.get::<InvocationDetails>(&Path::of(["invocations", id]));
    let Some(latest) = describe(id)?.read().latest_repeat else { return Ok(None) };
    let status = match describe(&latest) {
        Ok(found) => list::status(&found.read().summary).0,
        Err(error) if error.exit() == Exit::NotFound => "no longer kept",
        Err(error) => return Err(error),
    };
    context.output.note(&format!("{id} was already repeated. Its latest repeat is {} ({status}).", clean(&latest)));
    if !is_confirmed {
        // A script passes `--yes` to every command, and its retry must not run the work twice.
        if !context.output.can_ask() {
            return Err(CliError::Usage(format!("Add --again to run {id} once more. Nothing was changed.")));
        }
        context.output.confirm(&format!("Run {id} once more?"))?;
    }
    Ok(Some(latest))
}

fn count_of(done: &BatchDone) -> usize {
    done.matched.unwrap_or_default()
}

fn question(verb: InvocationOrder, ids: &[String], bulk: usize) -> String {
    match (ids, bulk) {
        ([id], 0) => prompt(verb, id),
        _ => prompt(verb, &invocations(bulk + ids.len())),
    }
}

fn invocations(number: usize) -> String {
    count(number as u64, "invocation")
}

/// Prints the number of matches and a sample to standard error.
fn preview(
    context: &CliContext,
    chosen: &SelectionArgs,
    order: &OrderRequest,
    filter: &str,
) -> Result<BatchDone, CliError> {
    let select = |most| {
        let filter = Some(filter.to_owned());
        let limit = Some(chosen.taken(most));
        send_batch(context, order, &Batch { dry_run: true, filter, limit, ..order.batch() })
    };
    let mut dry = select(STEP)?;
    if !chosen.dry_run && chosen.taken(count_of(&dry)) > STEP {
        dry = select(SELECTED_MAX)?;
    }
    if !context.output.is_json() {
        let matched = count_of(&dry);
        let verb = if matched == 1 { "matches" } else { "match" };
        let taken = chosen.taken(matched);
        let less = if taken < matched { format!("; --limit selects {taken}") } else { String::new() };
        context.output.note(&format!("{} {verb} `{filter}`{less}.", invocations(matched)));
        if order.verb == InvocationOrder::Restart {
            context.output.note("Cancelled invocations are skipped, unless the filter has ids or `error=cancel`.");
            context
                .output
                .note("Invocations that were already repeated are skipped too, and so are successful repeats.");
        }
        if matched > 0 {
            // Show only invocations that the order applies to, as the dry run counts them.
            let applies = |status: &Status| (*status == Status::Completed) == order.verb.is_for_completed();
            let filter = with_default_statuses(filter, Status::ALL.into_iter().filter(applies));
            let path = Path::of(["invocations"]).with("filter", Some(filter)).with("limit", Some(SAMPLE));
            let mut sample = context.admin.get::<Invocations>(&path)?.read();
            // A restart skips cancelled and repeated invocations, but the list has them.
            if let (InvocationOrder::Restart, Some(ids)) = (order.verb, &dry.invocation_ids) {
                sample.invocations.retain(|invocation| ids.contains(&invocation.id));
            }
            context.output.note(sample_table(&sample, matched, &context.output.style()).trim_end());
        }
    }
    Ok(dry)
}

fn sample_table(sample: &Invocations, matched: usize, style: &Style) -> String {
    // Standard error may not be a terminal.
    let style = Style { colors: false, ..*style };
    let rows: Vec<_> = sample.invocations.iter().map(|invocation| list::row(invocation, &style)).collect();
    let left = matched.saturating_sub(rows.len());
    let end = if left > 0 { format!("… and {left} more\n") } else { String::new() };
    table::render(list::COLUMNS, rows, &style) + &end
}

fn send_in_batches(
    context: &CliContext,
    order: &OrderRequest,
    ids: &[String],
    outcome: &mut OrderReport,
) -> Result<(), CliError> {
    for (number, batch) in ids.chunks(STEP).enumerate() {
        if number > 0 {
            context.output.note(&format!("{} of {} …", number * STEP, invocations(ids.len())));
        }
        let batch = Batch { invocation_ids: Some(batch.to_vec()), ..order.batch() };
        outcome.add_bulk(order.verb, send_batch(context, order, &batch)?);
    }
    Ok(())
}

fn send_batch(context: &CliContext, order: &OrderRequest, batch: &Batch) -> Result<BatchDone, CliError> {
    let path = Path::of(["internal", "invocations_batch_operations", order.verb.word()]);
    context.admin.request_with(&Method::POST, &path, batch).map(ParsedResponse::read)
}

/// Prints the invocations that an order would affect. Explicit ids are only looked up.
fn dry_run(
    context: &CliContext,
    chosen: &SelectionArgs,
    order: &OrderRequest,
    matched: Option<BatchDone>,
) -> Result<(), CliError> {
    let matched = matched.unwrap_or_default();
    let total = chosen.taken(count_of(&matched)) + chosen.ids.len();
    let mut would = matched.invocation_ids.unwrap_or_default();
    for id in &chosen.ids {
        context.admin.get::<InvocationDetails>(&Path::of(["invocations", id]))?;
        would.push(id.clone());
    }
    let document = json!({
        "verb": order.verb.word(),
        "dry_run": true,
        "matched": total,
        "more": matched.more.unwrap_or_default(),
        "invocation_ids": would,
        "succeeded": [],
        "failed": [],
    });
    context.output.result(&document, |_| {
        format!("Dry run: {} would be {}; nothing was changed.\n", invocations(total), past_tense(order.verb))
    })
}

impl OrderReport {
    /// Merges the response to a batch request.
    fn add_bulk(&mut self, verb: InvocationOrder, answer: BatchDone) {
        for done in answer.succeeded {
            let id = match done {
                Succeeded::Invocation(id) => id,
                Succeeded::Restarted { old_invocation_id, new_invocation_id } => {
                    self.created.insert(old_invocation_id.clone(), new_invocation_id);
                    old_invocation_id
                }
            };
            if takes_time(verb) {
                self.requested.push(id.clone());
            }
            self.succeeded.push(id);
        }
        self.failed.extend(answer.failed.into_iter().map(|failed| (failed.invocation_id, clean(&failed.error))));
    }

    /// Sends the order for one id. Fails if the server is unreachable, and records any other error.
    fn add(&mut self, context: &CliContext, id: &str, path: &Path) -> Result<(), CliError> {
        match context.admin.send(&Method::PATCH, path)?.success() {
            Ok(answer) => {
                self.created.extend(answer.renewed().map(|new| (id.to_owned(), new)));
                if answer.status == 202 {
                    self.requested.push(id.to_owned());
                }
                self.succeeded.push(id.to_owned());
            }
            Err(error) => {
                self.failed.push((id.to_owned(), error.to_string()));
                self.first_error.get_or_insert(error);
            }
        }
        Ok(())
    }

    fn report(mut self, context: &CliContext, order: &OrderRequest) -> Result<(), CliError> {
        let total = self.succeeded.len() + self.failed.len();
        if let Some(error) = self.first_error.take_if(|_| total == 1 && self.matched.is_none()) {
            return Err(error);
        }
        context.output.result(&self.document(order.verb), |_| self.text(order.verb))?;
        self.print_failures(&context.output);
        match self.failed.len() {
            0 => Ok(()),
            failed => Err(CliError::Partly { failed, total }),
        }
    }

    fn document(&self, verb: InvocationOrder) -> Value {
        let failed: Vec<_> =
            self.failed.iter().map(|(id, error)| json!({ "invocation_id": id, "error": error })).collect();
        json!({
            "verb": verb.word(),
            "dry_run": false,
            "matched": self.matched,
            "more": self.more,
            "succeeded": self.succeeded,
            "requested": self.requested,
            "new_invocation_ids": self.created,
            "failed": failed,
        })
    }

    fn text(&self, verb: InvocationOrder) -> String {
        let mut out = String::new();
        for id in &self.succeeded {
            let done = if self.requested.contains(id) { "requested to be " } else { "" };
            out.push_str(&format!("{id} {done}{}", past_tense(verb)));
            if let Some(new) = self.created.get(id) {
                out.push_str(&format!(" as {new}"));
            }
            out.push('\n');
        }
        if self.succeeded.is_empty() && self.failed.is_empty() {
            out.push_str("Nothing to do.\n");
        }
        out
    }

    fn print_failures(&self, output: &Console) {
        for (id, error) in &self.failed {
            output.note(&format!("{id}: {error}"));
        }
        if self.more {
            output.note("More match than --limit allows.");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prompt_names_the_id_or_the_count() {
        assert_eq!(question(InvocationOrder::Cancel, &["inv_1a".into()], 0), "Cancel inv_1a?");
        assert_eq!(question(InvocationOrder::Kill, &["inv_1a".into()], 4), "Kill 5 invocations and all callees?");
        assert_eq!(question(InvocationOrder::Resume, &[], 1), "Resume 1 invocation?");
    }

    #[test]
    fn batch_response_merges_plain_and_restarted_ids() {
        let mut outcome = OrderReport::default();
        let answer = json!({
            "matched": 3, "more": true, "succeeded": ["inv_1a", {"old_invocation_id": "inv_1b", "new_invocation_id": "inv_1n"}],
            "failed": [{"invocation_id": "inv_1c", "error": "no\u{7}"}],
        });
        outcome.add_bulk(InvocationOrder::Restart, serde_json::from_value(answer).unwrap());
        assert_eq!(outcome.succeeded, ["inv_1a", "inv_1b"]);
        assert_eq!(outcome.created["inv_1b"], "inv_1n");
        assert_eq!(outcome.failed, [("inv_1c".to_owned(), "no\\u{7}".to_owned())]);
        assert_eq!(outcome.text(InvocationOrder::Restart), "inv_1a restarted\ninv_1b restarted as inv_1n\n");
    }
}
