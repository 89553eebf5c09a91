//! `abide deadletters`: one-way invocations that failed permanently.

use abide_api::{Letter, LetterDetails, LetterPlace, Letters, Redriven};
use clap::{Args, Subcommand};
use serde_json::json;
use ureq::http::Method;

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
    Redrive {
        #[command(flatten)]
        chosen: LetterArgs,
        /// Redrive at most this many dead letters of the service.
        #[arg(long, default_value_t = 1_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000))]
        limit: u32,
    },
    /// Delete dead letters.
    Drop {
        /// The dead letters, as `list` shows them: SERVICE/PARTITION/NUMBER.
        #[arg(required = true, value_parser = address)]
        letters: Vec<Address>,
    },
}

#[derive(Args)]
#[group(required = true, multiple = false)]
pub(crate) struct LetterArgs {
    /// The dead letters, as `list` shows them: SERVICE/PARTITION/NUMBER.
    #[arg(value_parser = address)]
    letters: Vec<Address>,
    /// Select all dead letters of this service.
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
        LettersCommand::List { service, page } => {
            let path = page.of(Path::of(["deadletters"]).with("service", service.as_deref()));
            context.show(&path, page.watch.watch, list)
        }
        LettersCommand::Describe { letter } => context.show(&letter.path(), None, describe),
        LettersCommand::Redrive { chosen: LetterArgs { service: Some(service), .. }, limit } => {
            context.output.confirm(&format!("Send all dead letters of {service} again?"))?;
            let path = Path::of(["deadletters", &service, "redrive"]).with("limit", Some(limit));
            let answer = context.admin.request::<Redriven>(&Method::POST, &path)?;
            let sent = answer.succeeded.len();
            let failed = answer.failed.len();
            context.output.result(&answer, |_| format!("{sent} sent again\n"))?;
            for letter in &answer.failed {
                context.output.note(&format!("{}: {}", place(&letter.place), clean(&letter.error)));
            }
            if answer.more {
                context.output.note("More dead letters remain; repeat the command to send them.");
            }
            if failed > 0 { Err(CliError::Partly { failed, total: failed + sent }) } else { Ok(()) }
        }
        LettersCommand::Redrive { chosen: LetterArgs { letters, .. }, .. } => each(context, &letters, |letter| {
            Ok(context.admin.send(&Method::POST, &letter.redrive())?.success()?.renewed())
        }),
        LettersCommand::Drop { letters } => {
            let question = match letters.as_slice() {
                [letter] => format!("Delete the dead letter {}?", letter.shown()),
                letters => format!("Delete {} dead letters?", letters.len()),
            };
            context.output.confirm(&question)?;
            each(context, &letters, |letter| {
                context.admin.send(&Method::DELETE, &letter.path())?.success()?;
                Ok(None)
            })
        }
    }
}

fn place(place: &LetterPlace) -> String {
    clean(&format!("{}/{}/{}", place.service, place.partition, place.seq))
}

/// Applies an operation to each dead letter. The operation returns the invocation that it created, if any.
fn each(
    context: &CliContext,
    letters: &[Address],
    mut act: impl FnMut(&Address) -> Result<Option<String>, CliError>,
) -> Result<(), CliError> {
    let mut succeeded = Vec::new();
    let mut failed = Vec::new();
    let mut text = String::new();
    for letter in letters {
        match act(letter) {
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
        letter.attempt.to_string().into(),
        letter.failure.as_ref().map(failure).into(),
        letter.invocation_id.as_deref().map(clean).into(),
    ]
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
    line("failed", Some(style.time(letter.failed_at)));
    line("created", Some(style.time(letter.created_at)));
    line("attempts", Some(letter.attempt.to_string()));
    line("invocation", text(&letter.invocation_id));
    line("invoked by", text(&letter.invoked_by_id));
    line("headers", Some(clean(&headers.join(", "))));
    line("input", text(&input));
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
            list(&Letters { deadletters: vec![letter()], next: None }, &style()),
            "DEAD LETTER  TARGET     WHEN    TRIES  FAILURE                INVOCATION\n\
             Mail/p3/12   Mail/send  1h ago     70  [500] no such address  inv_1a\n"
        );
        assert_eq!(address("Mail/p3/12").unwrap().shown(), "Mail/p3/12");
        assert!(address("Mail/p3").is_err() && address("a/b/c/d").is_err());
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
