//! `abide deadletters`: one-way invocations that failed permanently.

mod bulk;

use abide_api::{Letter, LetterDetails, LetterPlace, Letters};
use clap::{Args, Subcommand};
use serde_json::json;
use ureq::http::Method;

use self::bulk::BulkRun;
use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::paging::{PageArgs, rest};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, failure};
use crate::transaction;

#[derive(Subcommand)]
pub(crate) enum LettersCommand {
    /// List dead letters by partition and service, each group oldest first.
    List {
        /// Show only the dead letters of this service.
        #[arg(long)]
        service: Option<String>,
        /// Show only the dead letters of this handler.
        #[arg(long, requires = "service")]
        handler: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Show a dead letter with its input.
    Describe {
        /// The dead letter, as `list` shows it: SERVICE/PARTITION/NUMBER.
        #[arg(value_parser = address)]
        letter: Address,
    },
    /// Invoke dead letters again and remove them from the list.
    Redrive(SelectionArgs),
    /// Delete dead letters.
    Drop(SelectionArgs),
}

#[derive(Args)]
pub(crate) struct SelectionArgs {
    #[command(flatten)]
    chosen: LetterArgs,
    /// Select only the dead letters of this handler of the service.
    #[arg(long, conflicts_with = "letters")]
    handler: Option<String>,
    /// Stop after this many dead letters of the service.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
    /// Continue the run that stopped with this token.
    #[arg(long, value_name = "TOKEN", conflicts_with = "letters")]
    after: Option<String>,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(crate) struct LetterArgs {
    /// The dead letters, as `list` shows them: SERVICE/PARTITION/NUMBER.
    #[arg(value_parser = address)]
    letters: Vec<Address>,
    /// Select all dead letters that this service has now.
    #[arg(long)]
    service: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    service: String,
    partition: String,
    number: String,
}

impl Address {
    fn path(&self) -> Path {
        Path::of(["deadletters", &self.service, &self.partition, &self.number])
    }

    fn redrive(&self) -> Path {
        Path::of(["deadletters", &self.service, &self.partition, &self.number, "redrive"])
    }

    fn shown(&self) -> String {
        format!("{}/{}/{}", self.service, self.partition, self.number)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Redrive,
    Drop,
}

impl Operation {
    /// Returns the invocation that the operation created, if any.
    fn apply(self, context: &CliContext, letter: &Address) -> Result<Option<String>, CliError> {
        let response = match self {
            Self::Redrive => context.admin.send(&Method::POST, &letter.redrive())?,
            Self::Drop => context.admin.send(&Method::DELETE, &letter.path())?,
        };
        Ok(response.success()?.renewed())
    }

    fn participle(self) -> &'static str {
        match self {
            Self::Redrive => "sent again",
            Self::Drop => "deleted",
        }
    }
}

fn address(text: &str) -> Result<Address, String> {
    let mut parts = text.split('/');
    match (parts.next(), parts.next(), parts.next(), parts.next()) {
        (Some(service), Some(partition), Some(number), None)
            if !service.is_empty() && !partition.is_empty() && !number.is_empty() =>
        {
            Ok(Address { service: service.into(), partition: partition.into(), number: number.into() })
        }
        _ => Err("expected SERVICE/PARTITION/NUMBER, as `abide deadletters list` shows it".to_owned()),
    }
}

pub(crate) fn run(context: &CliContext, command: LettersCommand) -> Result<(), CliError> {
    match command {
        LettersCommand::List { service, handler, page } => {
            let path = Path::of(["deadletters"]).with("service", service).with("handler", handler.as_deref());
            match handler {
                None => context.show(&page.of(path), page.watch.watch, list),
                Some(_) => context.output.watch(page.watch.watch, || page_of_handler(context, &path, &page), list),
            }
        }
        LettersCommand::Describe { letter } => context.show(&letter.path(), None, describe),
        LettersCommand::Redrive(selection) => change(context, Operation::Redrive, selection),
        LettersCommand::Drop(selection) => change(context, Operation::Drop, selection),
    }
}

/// Returns the next page that has letters, or the last page. An empty page would read as an empty list.
fn page_of_handler(context: &CliContext, path: &Path, page: &PageArgs) -> Result<Letters, CliError> {
    let mut after = page.after().map(str::to_owned);
    loop {
        let path = path.clone().with("limit", Some(page.limit())).with("after", after);
        let found = context.admin.get::<Letters>(&path)?.read();
        if !found.deadletters.is_empty() || found.next.is_none() {
            return Ok(found);
        }
        after = found.next;
    }
}

fn change(context: &CliContext, operation: Operation, selection: SelectionArgs) -> Result<(), CliError> {
    let SelectionArgs { chosen, handler, limit, after } = selection;
    if let Some(service) = &chosen.service {
        let limit = limit.map_or(usize::MAX, |limit| limit as usize);
        return BulkRun { context, operation, service, handler: handler.as_deref(), limit }.execute(after);
    }
    if operation == Operation::Drop {
        let question = match chosen.letters.as_slice() {
            [letter] => format!("Delete the dead letter {}?", letter.shown()),
            letters => format!("Delete {} dead letters?", letters.len()),
        };
        context.output.confirm(&question)?;
    }
    each(context, operation, &chosen.letters)
}

fn place(place: &LetterPlace) -> String {
    clean(&format!("{}/{}/{}", place.service, place.partition, place.seq))
}

fn each(context: &CliContext, operation: Operation, letters: &[Address]) -> Result<(), CliError> {
    let mut succeeded = Vec::new();
    let mut failed = Vec::new();
    let mut text = String::new();
    for letter in letters {
        match operation.apply(context, letter) {
            Ok(new) => {
                let became = new.as_ref().map_or_else(|| "done".to_owned(), |id| format!("sent again as {id}"));
                text.push_str(&format!("{} {became}\n", letter.shown()));
                succeeded.push(json!({ "deadletter": letter.shown(), "new_invocation_id": new }));
            }
            Err(error) if letters.len() == 1 => return Err(error),
            Err(error @ CliError::Unreachable { .. }) => return Err(error),
            Err(error) => {
                context.output.note(&format!("{}: {error}", letter.shown()));
                failed.push(json!({ "deadletter": letter.shown(), "error": error.to_string() }));
            }
        }
    }
    context.output.result(&json!({ "succeeded": succeeded, "failed": failed }), |_| text)?;
    if failed.is_empty() { Ok(()) } else { Err(CliError::Partly { failed: failed.len(), total: letters.len() }) }
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("DEAD LETTER"),
    TableColumn::new("TARGET").shrinks(12),
    TableColumn::new("WHEN"),
    TableColumn::new("TRIES").optional(2).right(),
    TableColumn::new("FAILURE").shrinks(16),
    TableColumn::new("INVOCATION").optional(1),
];

fn list(page: &Letters, style: &Style) -> String {
    let rows = page.deadletters.iter().map(|letter| row(letter, style));
    table::render_or("There are no dead letters.", COLUMNS, rows, style) + &rest(page.next.as_deref(), style)
}

fn row(letter: &Letter, style: &Style) -> Vec<TableCell> {
    vec![
        place(&letter.place).into(),
        letter.target.as_deref().map(clean).into(),
        style.time(letter.failed_at).into(),
        attempts(letter).into(),
        letter.failure.as_ref().map(failure).into(),
        letter.invocation_id.as_deref().map(clean).into(),
    ]
}

/// A turn that ends at its first run records no attempt, and 0 would read as if it had never run.
fn attempts(letter: &Letter) -> Option<String> {
    (letter.attempt > 0).then(|| letter.attempt.to_string())
}

fn describe(details: &LetterDetails, style: &Style) -> String {
    let letter = &details.letter;
    let mut out = format!("{}\n", style.paint(Tone::Strong, &place(&letter.place)));
    let mut line = |label: &str, value| out += &table::facts(12, [(label, value)]);
    let text = |text: &Option<String>| text.as_deref().map(clean);
    let headers: Vec<_> = details.headers.iter().map(|header| format!("{}={}", header.key, header.value)).collect();
    let input = details.input.clone().or_else(|| Some(format!("base64 {}", details.input_base64.as_ref()?)));
    line("target", text(&letter.target));
    line("failure", letter.failure.as_ref().map(|of| style.paint(Tone::Bad, &failure(of))));
    line("last error", letter.last_failure.as_ref().map(|of| style.paint(Tone::Bad, &failure(of))));
    line("failed", Some(style.time(letter.failed_at)));
    line("created", Some(style.time(letter.created_at)));
    line("attempts", attempts(letter));
    line("invocation", text(&letter.invocation_id));
    line("invoked by", text(&letter.invoked_by_id));
    line("headers", Some(clean(&headers.join(", "))));
    line("input", input.map(|input| if input.is_empty() { "(empty)".to_owned() } else { clean(&input) }));
    out.extend(letter.transaction.as_ref().map(|found| transaction::parts(found, style)));
    out
}

#[cfg(test)]
mod tests {
    use abide_api::{Failure, Header};

    use super::*;

    fn style() -> Style {
        Style {
            width: None,
            colors: false,
            absolute: false,
            now: humantime::parse_rfc3339("2026-05-01T12:00:00Z").unwrap(),
        }
    }

    fn letter() -> Letter {
        Letter {
            place: LetterPlace { service: "Mail".into(), partition: "p3".into(), seq: 12 },
            target: Some("Mail/send".into()),
            invocation_id: Some("inv_1a".into()),
            failure: Some(Failure { code: 500, message: "no such address".into(), ..Failure::default() }),
            failed_at: "2026-05-01T11:00:00Z".parse().unwrap(),
            attempt: 70,
            ..Letter::default()
        }
    }

    #[test]
    fn list_shows_parseable_addresses() {
        assert_eq!(
            list(&Letters { deadletters: vec![letter()], ..Letters::default() }, &style()),
            "DEAD LETTER  TARGET     WHEN    TRIES  FAILURE                INVOCATION\n\
             Mail/p3/12   Mail/send  1h ago     70  [500] no such address  inv_1a\n"
        );
        assert_eq!(address("Mail/p3/12").unwrap().shown(), "Mail/p3/12");
        assert!(address("Mail/p3").is_err() && address("a/b/c/d").is_err());
    }

    #[test]
    fn letter_of_a_turn_without_input_shows_no_attempts_and_an_empty_input() {
        let letter = Letter { attempt: 0, ..letter() };
        let text = describe(&LetterDetails { letter, input: Some(String::new()), ..Default::default() }, &style());
        assert!(!text.contains("attempts") && text.ends_with("  input       (empty)\n"), "{text}");
    }

    #[test]
    fn description_includes_the_input() {
        let details = LetterDetails {
            letter: letter(),
            input: Some("{\"to\":\"x\"}".into()),
            headers: vec![Header { key: "x".into(), value: "1".into() }],
            ..LetterDetails::default()
        };
        let text = describe(&details, &style());
        assert!(
            text.starts_with("Mail/p3/12\n") && text.ends_with("  headers     x=1\n  input       {\"to\":\"x\"}\n")
        );
    }
}
