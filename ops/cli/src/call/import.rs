//! Selects the lines of the input that still have to run.
//!
//! A line is known by its number, so equal lines are separate calls. A repeated run first compares all recorded lines,
//! because a line that has moved would run again.

use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufWriter, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use ureq::http::Method;
use xxhash_rust::xxh3::xxh3_64;

use super::format::{self, LineError};
use super::lines::{InputLine, LineReader};
use super::progress::{LineRecord, LineState, ProgressFile};
use super::sender::LineSender;
use super::{CallArgs, OwnedItem, UnknownLines, array};
use crate::api;
use crate::context::CliContext;
use crate::error::CliError;

const STANDARD_INPUT: &str = "-";
/// Maximum lines that were emptied after they ran. Their fingerprints stay in memory.
const EMPTIED_LINES_MAX: usize = 5_000_000;

pub(super) fn run(context: &CliContext, args: &CallArgs, input: &Path) -> Result<(), CliError> {
    if args.key_field.is_some() && args.target.as_ref().is_some_and(|target| target.key.is_some()) {
        return Err(CliError::Usage("with --key-field, the target is OBJECT/HANDLER without a key".to_owned()));
    }
    let progress_path = progress_path(args, input)?;
    let reader = if input == Path::new(STANDARD_INPUT) {
        LineReader::new(io::stdin())
    } else {
        File::open(input).and_then(LineReader::new)
    };
    let reader = reader.map_err(|error| unreadable(input, &error))?;

    let ingress = context.ingress(Some(context.timeout))?;
    // A wrong address must not leave lines that may have run.
    let health = ingress.send(&Method::GET, &api::Path::of(["restate", "health"]))?;
    // A proxy may answer health checks itself. The addresses then stand for the cluster.
    let cluster = health.founded_at.unwrap_or_else(|| hash_addresses(ingress.bases()));
    let mut reader = array::unpack(reader, args).map_err(|error| unreadable(input, &error))?;
    if !ProgressFile::has_records(&progress_path)
        && let Some(first) = reader.peek().map_err(|error| unreadable(input, &error))?
    {
        check_format(first, args)?;
    }
    let progress = open_progress(context, &progress_path, cluster)?;
    let sender = LineSender::new(context, args, &progress, ingress);
    let mut import = LineImport { args, input, progress: &progress, sender, emptied: HashMap::new() };
    import.run(reader)?;
    import.sender.report.finish()
}

/// Some lines of an indented document are valid JSON, and they must not run as calls.
fn check_format(first: &InputLine, args: &CallArgs) -> Result<(), CliError> {
    if let Err(error @ (LineError::Syntax(_) | LineError::Csv | LineError::Encoding(_))) = format::parse(first, args) {
        let is_indented = matches!(&error, LineError::Syntax(cause) if cause.is_eof());
        let advice = if is_indented { "; `jq -c .` puts each value on one line" } else { "" };
        let text = format!("the input is not JSON Lines, so nothing was sent: line {}: {error}{advice}", first.number);
        return Err(CliError::Usage(text));
    }
    Ok(())
}

fn progress_path(args: &CallArgs, input: &Path) -> Result<PathBuf, CliError> {
    if let Some(path) = &args.progress {
        return Ok(path.clone());
    }
    if input == Path::new(STANDARD_INPUT) || input.metadata().is_ok_and(|metadata| !metadata.is_file()) {
        let text = "the input is not a file: name one with --progress, so that a repeated command can continue";
        return Err(CliError::Usage(text.to_owned()));
    }
    let mut name = input.as_os_str().to_owned();
    name.push(".progress");
    Ok(name.into())
}

fn hash_addresses(mut bases: Vec<String>) -> u64 {
    bases.sort();
    xxh3_64(bases.join(",").as_bytes())
}

fn open_progress(context: &CliContext, path: &Path, cluster: u64) -> Result<ProgressFile, CliError> {
    let progress = ProgressFile::open(path, cluster)?;
    let is_new = progress.recorded_lines == 0;
    let action = if is_new { "Starting a new" } else { "Continuing the" };
    context.output.note(&format!("{action} import, with its progress in `{}`.", path.display()));
    if !is_new && progress.cluster != cluster {
        context.output.note("The import began on another cluster, before a restore, or with another --ingress.");
        context.output.note("This cluster may lack the lines that ran. A new --progress runs all lines again.");
        context.output.confirm("Skip the lines that ran?")?;
    }
    Ok(progress)
}

fn unreadable(input: &Path, error: &io::Error) -> CliError {
    CliError::Usage(format!("cannot read `{}`: {error}", input.display()))
}

fn spool_error(error: io::Error) -> CliError {
    CliError::Local(format!("cannot keep the unfinished lines in a temporary file: {error}"))
}

struct LineImport<'a> {
    args: &'a CallArgs,
    input: &'a Path,
    progress: &'a ProgressFile,
    sender: LineSender<'a>,
    /// The numbers of the lines that may have run and are now blank, by their fingerprints.
    emptied: HashMap<u128, u64>,
}

impl LineImport<'_> {
    fn run(&mut self, mut reader: LineReader) -> Result<(), CliError> {
        if self.progress.recorded_lines > 0 {
            let mut unfinished = self.compare_recorded(&mut reader)?;
            while let Some(line) = unfinished.read().map_err(spool_error)? {
                self.submit(&line)?;
            }
        }
        while let Some(line) = reader.read().map_err(|error| unreadable(self.input, &error))? {
            self.submit(&line)?;
        }
        self.sender.flush()
    }

    /// Checks that the lines that ran are unchanged. Returns a copy in which they are blank, because a pipe cannot be
    /// read twice.
    fn compare_recorded(&mut self, reader: &mut LineReader) -> Result<LineReader, CliError> {
        let mut spool = BufWriter::new(tempfile::tempfile().map_err(spool_error)?);
        for number in 1..=self.progress.recorded_lines {
            let line = reader.read().map_err(|error| unreadable(self.input, &error))?;
            let record = self.progress.read(number)?;
            // An array has no blank elements. `null` can be an argument, so it empties only a line that was another.
            let is_nulled = |line: &InputLine| {
                reader.is_array && line.text.as_deref() == Ok("null") && self.check_unchanged(line, &record).is_err()
            };
            let is_emptied = line.as_ref().is_some_and(|line| line.is_blank() || is_nulled(line));
            let line = line.filter(|_| !is_emptied).unwrap_or(InputLine::blank(number));
            if is_emptied {
                self.note_emptied(number, &record)?;
            } else {
                self.check_unchanged(&line, &record)?;
            }
            match line.text {
                Ok(_) if record.state == LineState::Succeeded => self.sender.report.counts.skipped += 1,
                Ok(text) => spool.write_all(text.as_bytes()).map_err(spool_error)?,
                Err(error) => self.sender.report.fail(number, error),
            }
            spool.write_all(b"\n").map_err(spool_error)?;
            self.sender.report.show_progress();
        }
        spool.rewind().and_then(|()| LineReader::new(spool.into_inner()?)).map_err(spool_error)
    }

    fn note_emptied(&mut self, number: u64, record: &LineRecord) -> Result<(), CliError> {
        if matches!(record.state, LineState::Succeeded | LineState::Sent) {
            self.emptied.insert(record.fingerprint, number);
        }
        if self.emptied.len() > EMPTIED_LINES_MAX {
            let text =
                format!("more than {EMPTIED_LINES_MAX} lines that ran are empty, so nothing was sent: restore them");
            return Err(CliError::Usage(text));
        }
        Ok(())
    }

    /// Returns the emptied line that had `item`. An inserted blank line looks the same, and moves a line that ran.
    fn emptied_origin(&self, item: &OwnedItem, record: &LineRecord) -> Option<u64> {
        if self.emptied.is_empty() || record.state == LineState::Sent && self.is_recorded(item, record) {
            return None;
        }
        let renamed = self.args.was.clone().map(|handler| OwnedItem { handler, ..item.clone() });
        renamed.iter().chain([item]).flat_map(format::fingerprints).find_map(|hash| self.emptied.get(&hash).copied())
    }

    fn check_unchanged(&self, line: &InputLine, record: &LineRecord) -> Result<(), CliError> {
        let history = match record.state {
            LineState::Succeeded => "ran earlier, so nothing was sent. If the handler was renamed, pass --was",
            LineState::Sent if self.args.unknown != Some(UnknownLines::Run) => {
                "may have run earlier, so nothing was sent. If the handler was renamed, pass --was. If you have killed \
                 the line's invocation, pass `--unknown run`, which may repeat all lines that were in flight"
            }
            LineState::Sent | LineState::Open | LineState::Failed => return Ok(()),
        };
        if format::parse(line, self.args).ok().flatten().is_some_and(|item| self.is_recorded(&item, record)) {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "line {} or its target differs from the one that {history}. Keep each line at its number: empty a line \
             but keep its line feed, or write `null` in an array, and add lines at the end. To run all lines a second \
             time, delete `{}`",
            line.number,
            self.progress.path.display()
        )))
    }

    fn is_recorded(&self, item: &OwnedItem, record: &LineRecord) -> bool {
        format::fingerprints(item).contains(&record.fingerprint) || self.under_earlier_name(item, record).is_some()
    }

    /// Returns `item` with the handler of `--was`, if `record` was made under that name.
    fn under_earlier_name(&self, item: &OwnedItem, record: &LineRecord) -> Option<OwnedItem> {
        let earlier = OwnedItem { handler: self.args.was.clone()?, ..item.clone() };
        format::fingerprints(&earlier).contains(&record.fingerprint).then_some(earlier)
    }

    fn submit(&mut self, line: &InputLine) -> Result<(), CliError> {
        let number = line.number;
        let Some(parsed) = format::parse(line, self.args).transpose() else { return Ok(()) };
        let item = match parsed {
            Ok(item) => item,
            Err(error) => {
                self.sender.report.fail(number, error);
                return Ok(());
            }
        };
        let earlier = self.progress.read(number)?;
        if let Some(origin) = self.emptied_origin(&item, &earlier) {
            let text = format!(
                "it may have run as line {origin}, which is now empty; if it is another call, restore that line"
            );
            self.sender.report.fail(number, text);
            return Ok(());
        }
        if earlier.state == LineState::Sent && self.args.unknown != Some(UnknownLines::Run) {
            // An idempotency key holds for one handler, so the line would run again under a new name.
            let item = self.under_earlier_name(&item, &earlier).unwrap_or(item);
            return self.sender.push(number, item, earlier);
        }
        match self.next_record(&item, earlier) {
            Some(record) => self.sender.push(number, item, record)?,
            None => self.sender.report.fail(number, "it failed in an earlier run; correct it, or pass --retry-failed"),
        }
        Ok(())
    }

    /// Returns the record with which an unfinished line is sent, or `None` if it must not run again.
    fn next_record(&self, item: &OwnedItem, earlier: LineRecord) -> Option<LineRecord> {
        let fingerprint = format::fingerprint(item);
        let is_changed = !self.is_recorded(item, &earlier);
        let round = match earlier.state {
            LineState::Open | LineState::Sent => earlier.round + u32::from(is_changed),
            LineState::Failed if is_changed || self.args.retry_failed => earlier.round + 1,
            LineState::Failed | LineState::Succeeded => return None,
        };
        Some(LineRecord { round, fingerprint, ..LineRecord::default() })
    }
}
