//! Redrives or drops each dead letter that a service had when the command started.

use abide_api::{LetterPlace, Letters, Redriven, RedrivenLetter, RefusedLetter};
use ureq::http::Method;

use super::{Address, Operation, is_of_handler, place};
use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::text::clean;

/// The most letters that a node handles in one request.
const PAGE_LETTERS_MAX: usize = 1_000;

/// One run of the command.
pub(super) struct BulkRun<'a> {
    pub(super) context: &'a CliContext,
    pub(super) operation: Operation,
    pub(super) service: &'a str,
    pub(super) handler: Option<&'a str>,
    /// The most letters to handle.
    pub(super) limit: usize,
}

impl BulkRun<'_> {
    /// Starts the run, or continues an earlier one at its cursor `after`.
    pub(super) fn execute(&self, after: Option<String>) -> Result<(), CliError> {
        let output = &self.context.output;
        output.confirm(&self.question())?;

        let mut total = Redriven { next: after, ..Redriven::default() };
        let outcome = match self.by_pages(&mut total) {
            // Nodes before 0.1.16 lack the route. They refuse an unknown route with 403 unless the role is `admin`.
            Err(CliError::Answered { status: 403 | 404, .. }) if total.next.is_none() => self.one_by_one(&mut total),
            outcome => outcome,
        };
        if let Some(next) = &total.next {
            output.note(&format!("More dead letters may remain. To continue, add --after {}", clean(next)));
        } else if total.more {
            output.note("More dead letters remain.");
        }
        outcome?;

        output.result(&total, |_| format!("{} {}\n", total.succeeded.len(), self.operation.participle()))?;
        match total.failed.len() {
            0 => Ok(()),
            failed => Err(CliError::Partly { failed, total: total.matched }),
        }
    }

    fn question(&self) -> String {
        let amount = if self.limit == usize::MAX { "all".to_owned() } else { format!("up to {}", self.limit) };
        let target = match self.handler {
            Some(handler) => format!("{}/{handler}", self.service),
            None => self.service.to_owned(),
        };
        match self.operation {
            Operation::Redrive => format!("Send {amount} dead letters of {target} again?"),
            Operation::Drop => format!("Delete {amount} dead letters of {target}?"),
        }
    }

    fn by_pages(&self, total: &mut Redriven) -> Result<(), CliError> {
        let verb = match self.operation {
            Operation::Redrive => "redrive",
            Operation::Drop => "drop",
        };
        loop {
            let path = Path::of(["deadletters", verb])
                .with("service", Some(self.service))
                .with("handler", self.handler)
                .with("limit", Some(PAGE_LETTERS_MAX.min(self.limit - total.matched)))
                .with("after", total.next.as_deref());
            let page = self.context.admin.request::<Redriven>(&Method::POST, &path)?.read();
            self.add(total, page);
            if total.next.is_none() || total.matched >= self.limit {
                return Ok(());
            }
        }
    }

    /// Lists all letters before it changes the first, so that it never meets one that its own redrive has caused.
    fn one_by_one(&self, total: &mut Redriven) -> Result<(), CliError> {
        let places = self.list()?;
        let selected = &places[..places.len().min(self.limit)];
        for chunk in selected.chunks(PAGE_LETTERS_MAX) {
            let more = total.matched + chunk.len() < places.len();
            let mut page = Redriven { matched: chunk.len(), more, ..Redriven::default() };
            for place in chunk.iter().cloned() {
                match self.operation.apply(self.context, &Address::from(&place)) {
                    Ok(new_invocation_id) => page.succeeded.push(RedrivenLetter { place, new_invocation_id }),
                    // A refused token would fail for every letter.
                    Err(CliError::Answered { status, message, code }) if !matches!(status, 401 | 403) => {
                        page.failed.push(RefusedLetter { place, error: message, abide_code: code.unwrap_or_default() });
                    }
                    Err(error) => return Err(error),
                }
            }
            self.add(total, page);
        }
        Ok(())
    }

    fn list(&self) -> Result<Vec<LetterPlace>, CliError> {
        let mut places = Vec::new();
        let mut after = None;
        loop {
            let path = Path::of(["deadletters"])
                .with("service", Some(self.service))
                .with("limit", Some(PAGE_LETTERS_MAX))
                .with("after", after);
            let page = self.context.admin.get::<Letters>(&path)?.read();
            let selected = page.deadletters.into_iter().filter(|letter| is_of_handler(letter, self.handler));
            places.extend(selected.map(|letter| letter.place));
            after = page.next;
            if after.is_none() || places.len() > self.limit {
                return Ok(places);
            }
        }
    }

    /// Adds a page to the total, and reports its failures and the progress.
    fn add(&self, total: &mut Redriven, page: Redriven) {
        let output = &self.context.output;
        for letter in &page.failed {
            output.note(&format!("{}: {}", place(&letter.place), clean(&letter.error)));
        }
        total.matched += page.matched;
        total.succeeded.extend(page.succeeded);
        total.failed.extend(page.failed);
        total.more = page.more;
        total.next = page.next;
        if total.more && total.matched < self.limit {
            output.note(&format!("{} {} so far", total.succeeded.len(), self.operation.participle()));
        }
    }
}
