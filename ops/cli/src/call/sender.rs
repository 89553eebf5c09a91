//! Sends lines in batches, and repeats those without a final result. One batch is in flight, which keeps their order.

use std::time::{Duration, Instant, SystemTime};

use abide_model::batch::ItemResult;
use abide_model::error::{RESULT_OMITTED, RESULT_WITHHELD, RETRY_TOO_LATE};
use abide_model::id::Millis;
use abide_model::limits::BATCH_ITEMS_MAX;
use ureq::http::Method;

use super::progress::{LineRecord, LineState, ProgressFile};
use super::report::ImportReport;
use super::retention::RetentionCache;
use super::{CallArgs, OwnedItem, UnknownLines, error_of, post};
use crate::api::{HttpClient, Path};
use crate::context::CliContext;
use crate::error::CliError;

/// A batch is sent once its items reach this many bytes.
const BATCH_BYTES_SOFT_MAX: usize = 1 << 20;
/// The import stops once no line has ended for this many attempts, and for `--request-timeout`.
const FUTILE_ATTEMPTS_MIN: u32 = 3;
/// The pause before a retry grows by this time with each futile attempt.
const PAUSE_STEP: Duration = Duration::from_millis(100);

struct QueuedLine {
    number: u64,
    item: OwnedItem,
    record: LineRecord,
    has_ended: bool,
}

/// The reason why the first unfinished line needs another attempt.
struct RetryCause {
    error: CliError,
    pause: Duration,
}

/// The meaning of an error that is not the failure of an invocation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AttemptFault {
    Refused,
    RefusedForNow,
    MayHaveRun,
}

impl AttemptFault {
    fn of(error: &CliError) -> Self {
        match error {
            // A proxy sends no code, and its 503 can follow a forwarded request.
            CliError::Answered { status: 408 | 429, .. }
            | CliError::Answered { status: 503 | 507, code: Some(_), .. } => Self::RefusedForNow,
            CliError::Answered { status: ..500, .. } => Self::Refused,
            _ => Self::MayHaveRun,
        }
    }
}

pub(super) struct LineSender<'a> {
    context: &'a CliContext,
    args: &'a CallArgs,
    progress: &'a ProgressFile,
    ingress: HttpClient,
    queue: Vec<QueuedLine>,
    queued_bytes: usize,
    pub(super) report: ImportReport<'a>,
}

impl<'a> LineSender<'a> {
    pub(super) fn new(
        context: &'a CliContext,
        args: &'a CallArgs,
        progress: &'a ProgressFile,
        ingress: HttpClient,
    ) -> Self {
        let report = ImportReport::new(&context.output);
        Self { context, args, progress, ingress, queue: Vec::new(), queued_bytes: 0, report }
    }

    pub(super) fn push(&mut self, number: u64, mut item: OwnedItem, record: LineRecord) -> Result<(), CliError> {
        item.idempotency_key
            .get_or_insert_with(|| format!("{:032x}-{number}-{}", self.progress.import_id, record.round));
        self.queued_bytes += item.input.as_ref().map_or(0, |input| input.get().len());
        self.queued_bytes += item.key.as_ref().map_or(0, String::len);
        self.queue.push(QueuedLine { number, item, record, has_ended: false });
        if self.queue.len() == BATCH_ITEMS_MAX || self.queued_bytes >= BATCH_BYTES_SOFT_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Returns once every queued line has a final result.
    pub(super) fn flush(&mut self) -> Result<(), CliError> {
        self.queued_bytes = 0;
        let lines = std::mem::take(&mut self.queue);
        self.deliver(lines).inspect_err(|_| {
            self.context.output.note(&format!("Stopped after {}. Repeat the command to continue.", self.report.counts));
        })
    }

    fn deliver(&mut self, mut lines: Vec<QueuedLine>) -> Result<(), CliError> {
        let mut futile_attempts = 0;
        let mut advanced_at = Instant::now();
        while !lines.is_empty() {
            let cause = match self.attempt(&mut lines) {
                Err(error @ CliError::Answered { status: 413, .. }) => return self.deliver_halves(lines, &error),
                cause => cause?,
            };
            self.report.show_progress();
            let Some(RetryCause { error, pause }) = cause else { break };
            if lines.iter().any(|line| line.has_ended) {
                lines.retain(|line| !line.has_ended);
                futile_attempts = 0;
                advanced_at = Instant::now();
            } else {
                futile_attempts += 1;
            }
            if futile_attempts >= FUTILE_ATTEMPTS_MIN && advanced_at.elapsed() >= self.context.timeout {
                return Err(self.final_error(&lines, error));
            }
            let reason = error.to_string();
            self.report.note(lines[0].number, format!("retrying: {}", reason.lines().next().unwrap_or_default()));
            std::thread::sleep(pause.max(PAUSE_STEP * futile_attempts));
        }
        Ok(())
    }

    /// Distinguishes a handler that holds up its batch from a node that does not respond.
    fn final_error(&self, lines: &[QueuedLine], error: CliError) -> CliError {
        let is_node_up = || self.ingress.send(&Method::GET, &Path::of(["restate", "health"])).is_ok();
        if !matches!(error, CliError::Unreachable { .. }) || !is_node_up() {
            return error;
        }
        CliError::Local(format!(
            "the node responds, but one of the lines {} to {} did not end within --request-timeout. \
             `abide invocations list` shows the handlers that wait or retry. Pass --send to continue without results",
            lines[0].number,
            lines[lines.len() - 1].number
        ))
    }

    /// Splits a batch that is too large for the node or a proxy.
    fn deliver_halves(&mut self, mut lines: Vec<QueuedLine>, error: &CliError) -> Result<(), CliError> {
        if let [line] = &lines[..] {
            self.report.fail(line.number, error);
            return Ok(());
        }
        let second_half = lines.split_off(lines.len() / 2);
        self.deliver(lines)?;
        self.deliver(second_half)
    }

    /// Sends the lines once. They are recorded first, because the process may end at any time.
    fn attempt(&mut self, lines: &mut [QueuedLine]) -> Result<Option<RetryCause>, CliError> {
        if let Err(error) = self.note_retentions(lines) {
            return self.reconnect_after(error).map(Some);
        }
        let now = Millis::of(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default());
        for QueuedLine { item, record, .. } in lines.iter_mut() {
            if record.state == LineState::Open {
                record.sent_at = now;
            }
            item.retry_age_ms = record.retry_age_ms(now);
        }
        self.progress
            .write(lines.iter().map(|line| (line.number, LineRecord { state: LineState::Sent, ..line.record })))?;

        let items: Vec<_> = lines.iter().map(|line| &line.item).collect();
        let cause = match post(&self.ingress, self.args, &items) {
            Ok(results) => {
                let causes = lines.iter_mut().zip(results).map(|(line, result)| self.on_result(line, result));
                Ok(causes.fold(None, Option::or))
            }
            Err(error) => self.on_failed_request(lines, error).map(Some),
        };
        self.progress.write(lines.iter().map(|line| (line.number, line.record)))?;
        cause
    }

    /// Asks before each batch, because a deploy can change a retention.
    fn note_retentions(&self, lines: &mut [QueuedLine]) -> Result<(), CliError> {
        let mut retentions = RetentionCache::default();
        for line in lines.iter_mut().filter(|line| line.record.state == LineState::Open) {
            line.record.retention_ms = retentions.get(&self.ingress, &line.item)?;
        }
        Ok(())
    }

    fn on_failed_request(&mut self, lines: &mut [QueuedLine], error: CliError) -> Result<RetryCause, CliError> {
        match AttemptFault::of(&error) {
            AttemptFault::Refused => return Err(error),
            AttemptFault::RefusedForNow => {}
            AttemptFault::MayHaveRun => lines.iter_mut().for_each(|line| line.record.state = LineState::Sent),
        }
        self.reconnect_after(error)
    }

    fn reconnect_after(&mut self, error: CliError) -> Result<RetryCause, CliError> {
        // A new client probes the addresses again.
        self.ingress = self.context.ingress(Some(self.context.timeout))?;
        Ok(RetryCause { error, pause: Duration::ZERO })
    }

    /// A refusal leaves the line's state unchanged, because it proves nothing about an earlier attempt.
    fn on_result(&mut self, line: &mut QueuedLine, result: ItemResult) -> Option<RetryCause> {
        match result.error.filter(|error| !error.has_code(RESULT_OMITTED)) {
            None => {
                if line.record.state == LineState::Open && result.status.as_deref() == Some("PreviouslyAccepted") {
                    self.report.note(line.number, "its invocation existed already");
                }
                line.record.state = LineState::Succeeded;
                self.report.counts.succeeded += 1;
            }
            // `--retry-failed` must not run this line again.
            Some(error) if error.has_code(RESULT_WITHHELD) => {
                line.record.state = LineState::Succeeded;
                self.report.counts.skipped += 1;
                self.report.note(line.number, "it ran, but its result is withheld and may be a failure");
            }
            Some(error) if error.is_from_invocation() => {
                line.record.state = LineState::Failed;
                self.report.fail(line.number, error_of(&error));
            }
            Some(error) if error.has_code(RETRY_TOO_LATE) => self.on_unknown(line, "its result may have expired"),
            Some(error) if error.code == 404 && self.is_sent_under_earlier_name(line) => {
                self.on_unknown(line, "its earlier handler is gone, unless you register that name again");
            }
            Some(error) => {
                let error = error_of(&error);
                let fault = AttemptFault::of(&error);
                if fault == AttemptFault::MayHaveRun {
                    line.record.state = LineState::Sent;
                }
                if fault != AttemptFault::Refused {
                    return Some(RetryCause { error, pause: Duration::from_secs(result.retry_after.unwrap_or(0)) });
                }
                self.report.fail(line.number, error);
            }
        }
        line.has_ended = true;
        None
    }

    fn is_sent_under_earlier_name(&self, line: &QueuedLine) -> bool {
        line.record.state == LineState::Sent && self.args.was.as_ref() == Some(&line.item.handler)
    }

    fn on_unknown(&mut self, line: &mut QueuedLine, cause: &str) {
        if self.args.unknown == Some(UnknownLines::Skip) {
            line.record.state = LineState::Succeeded;
            self.report.counts.skipped += 1;
            self.report.note(line.number, "skipped, because it may have run");
        } else {
            let text = format!("it may have run, and {cause}; pass `--unknown run` or `--unknown skip`");
            self.report.fail(line.number, text);
        }
    }
}
