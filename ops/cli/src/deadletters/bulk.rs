//! Redrives or drops each dead letter that a service had when the command started.

use abide_api::Redriven;
use ureq::http::Method;

use super::{Operation, place};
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
        let outcome = self.by_pages(&mut total);
        if let Some(next) = &total.next {
            output.note(&format!("More dead letters may remain. To continue, add --after {}", clean(next)));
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
