//! Standard output and confirmation prompts.

mod exit;

use std::io::{self, BufRead, IsTerminal, Write};
use std::time::{Duration, SystemTime};

use comfy_table::Table;
use serde::Serialize;

use crate::error::CliError;
use crate::text::{Style, Tone, printable, printable_in_color};
pub(crate) use exit::clean_up_on_signals;

/// Clears the terminal, and hides the cursor.
const BEGIN: &str = "\u{1b}[2J\u{1b}[?25l";
/// Shows the cursor again.
const END: &str = "\u{1b}[?25h\n";
/// The deepest indentation of JSON, in levels. It keeps the output linear in the input.
const INDENT_MAX: usize = 32;

pub(crate) struct Console {
    json: bool,
    yes: bool,
    absolute: bool,
}

impl Console {
    /// `json` prints documents instead of tables, `yes` answers every question, `absolute` shows dates.
    pub(crate) fn new(json: bool, yes: bool, absolute: bool) -> Self {
        Self { json, yes, absolute }
    }

    pub(crate) fn is_json(&self) -> bool {
        self.json
    }

    pub(crate) fn style(&self) -> Style {
        let terminal = io::stdout().is_terminal();
        let quiet = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        let configured =
            std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok()).filter(|width| *width > 0);
        let width = configured.or_else(|| Table::new().width().map(usize::from).filter(|width| terminal && *width > 0));
        Style { width, colors: terminal && !quiet && !dumb, absolute: self.absolute, now: SystemTime::now() }
    }

    /// Prints `document` with `--json`, and the text from `render` otherwise.
    ///
    /// # Errors
    /// Standard output cannot be written. A closed pipe ends the process quietly.
    pub(crate) fn result(
        &self,
        document: &impl Serialize,
        render: impl FnOnce(&Style) -> String,
    ) -> Result<(), CliError> {
        let text = if self.json { json(document, true) } else { render(&self.style()) };
        self.write(&text)
    }

    /// Prints the result of `fetch` once, or repeatedly if an interval is given. A terminal is redrawn in place, and
    /// `--json` prints one document per line. Ctrl-C exits with success.
    ///
    /// # Errors
    /// As `fetch` and [`Self::result`].
    pub(crate) fn watch<T: Serialize>(
        &self,
        every: Option<Duration>,
        fetch: impl Fn() -> Result<T, CliError>,
        render: impl Fn(&T, &Style) -> String,
    ) -> Result<(), CliError> {
        let Some(every) = every else {
            let document = fetch()?;
            return self.result(&document, |style| render(&document, style));
        };
        let in_place = !self.json && io::stdout().is_terminal();
        let screen = Screen::begin(in_place)?;
        let mut shown = None;
        loop {
            let text = match (fetch(), &shown) {
                (Ok(document), _) if self.json => json(&document, false),
                (Ok(document), _) => render(&document, &self.style()),
                // The node may be restarting, so keep the last output and retry.
                (Err(error @ CliError::Unreachable { .. }), Some(last)) if in_place => {
                    let text = self.style().paint(Tone::Bad, &format!("{error}"));
                    self.write_raw(&over(&self.escape(&format!("{last}\n{text}\n"))))?;
                    std::thread::sleep(every);
                    continue;
                }
                (Err(error), _) => {
                    drop(screen);
                    return Err(error);
                }
            };
            let text = self.escape(&text);
            self.write_raw(&if in_place { over(&text) } else { text.clone() })?;
            shown = Some(text);
            std::thread::sleep(every);
        }
    }

    /// Prints a document on one line, with or without `--json`.
    ///
    /// # Errors
    /// As [`Self::result`].
    pub(crate) fn line(&self, document: &impl Serialize) -> Result<(), CliError> {
        self.write(&json(document, false))
    }

    /// Prints one item of a stream: as a line of JSON with `--json`, and otherwise as text.
    pub(crate) fn item(&self, document: &impl Serialize, render: impl FnOnce() -> String) -> Result<(), CliError> {
        if self.json { self.line(document) } else { self.write(&render()) }
    }

    /// Writes `text` to standard output, with its control characters escaped.
    ///
    /// # Errors
    /// As [`Self::result`].
    pub(crate) fn write(&self, text: &str) -> Result<(), CliError> {
        self.write_raw(&self.escape(text))
    }

    /// Writes the output of a handler. A file or a pipe receives it unchanged, because it need not be JSON.
    ///
    /// # Errors
    /// As [`Self::result`].
    pub(crate) fn payload(&self, text: &str) -> Result<(), CliError> {
        if io::stdout().is_terminal() { self.write_raw(&printable(text)) } else { self.write_raw(text) }
    }

    fn escape(&self, text: &str) -> String {
        if text.contains('\u{1b}') && self.style().colors { printable_in_color(text) } else { printable(text) }
    }

    fn write_raw(&self, text: &str) -> Result<(), CliError> {
        let mut stdout = io::stdout().lock();
        match stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()) {
            Ok(()) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => exit::quietly(),
            Err(error) => Err(CliError::Local(format!("cannot write to standard output: {error}"))),
        }
    }

    /// Prints a note to standard error.
    pub(crate) fn note(&self, text: &str) {
        // There is nowhere to report a closed standard error.
        let _ = writeln!(io::stderr().lock(), "{}", self.escape(text));
    }

    /// Returns whether [`Self::confirm`] would ask a person.
    pub(crate) fn can_ask(&self) -> bool {
        !self.yes && io::stdin().is_terminal()
    }

    /// Asks for confirmation of an irreversible or bulk operation.
    ///
    /// # Errors
    /// Returns [`CliError::Aborted`] unless the answer is yes, and [`CliError::Usage`] if there is no terminal.
    pub(crate) fn confirm(&self, question: &str) -> Result<(), CliError> {
        if self.yes {
            return Ok(());
        }
        prompt_yes_no(
            &printable(question),
            io::stdin().is_terminal(),
            &mut io::stdin().lock(),
            &mut io::stderr().lock(),
        )
    }
}

/// Serializes a document with a final newline. `many` selects indented output.
pub(crate) fn json(document: &impl Serialize, many: bool) -> String {
    lay_out(&serde_json::to_string(document).expect("API types serialize to JSON"), many) + "\n"
}

/// Reformats JSON without parsing it, so that numbers keep all their digits.
pub(crate) fn lay_out(json: &str, many: bool) -> String {
    let mut out = String::with_capacity(json.len());
    let mut depth = 0_usize;
    let mut last = ' ';
    let mut quoted = false;
    let mut escaped = false;
    for char in json.chars() {
        if quoted {
            out.push(char);
            quoted = escaped || char != '"';
            escaped = char == '\\' && !escaped;
            continue;
        }
        if char.is_ascii_whitespace() {
            continue;
        }
        let opened = matches!(last, '{' | '[');
        let closes = matches!(char, '}' | ']');
        depth = depth.saturating_sub(usize::from(closes));
        // Empty objects and arrays stay on one line.
        if many && (last == ',' || opened != closes) {
            out.push('\n');
            out.push_str(&"  ".repeat(depth.min(INDENT_MAX)));
        }
        if many && last == ':' {
            out.push(' ');
        }
        out.push(char);
        depth += usize::from(matches!(char, '{' | '['));
        last = char;
        quoted = char == '"';
    }
    out
}

/// A guard that restores the terminal after drawing in place.
struct Screen {
    in_place: bool,
}

impl Screen {
    /// Handles termination signals from now on: they restore the terminal and exit with success.
    fn begin(in_place: bool) -> Result<Self, CliError> {
        exit::quietly_on_signals(move || drop(Self { in_place }))?;
        let screen = Self { in_place };
        screen.put(BEGIN);
        Ok(screen)
    }

    fn put(&self, text: &str) {
        if self.in_place {
            let mut stdout = io::stdout().lock();
            // A closed terminal needs no cleanup.
            let _ = stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush());
        }
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        self.put(END);
    }
}

/// Adds escapes that draw `text` over the screen from the top. Clearing the screen first would flicker.
fn over(text: &str) -> String {
    format!("\u{1b}[H{}\u{1b}[J", text.replace('\n', "\u{1b}[K\n"))
}

fn prompt_yes_no(
    question: &str,
    terminal: bool,
    answers: &mut impl BufRead,
    prompt: &mut impl Write,
) -> Result<(), CliError> {
    if !terminal {
        return Err(CliError::Usage(format!(
            "{question}\nCannot ask for confirmation because standard input is not a terminal; add --yes to proceed. \
             Nothing was changed."
        )));
    }
    let lost = |error: io::Error| CliError::Local(format!("cannot prompt on this terminal: {error}"));
    write!(prompt, "{question} [y/N] ").and_then(|()| prompt.flush()).map_err(lost)?;
    let mut answer = String::new();
    answers.read_line(&mut answer).map_err(lost)?;
    match answer.trim().to_ascii_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CliError::Aborted),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Exit;

    #[test]
    fn redraw_overwrites_the_previous_screen() {
        assert_eq!(over("a\nbc\n"), "\u{1b}[Ha\u{1b}[K\nbc\u{1b}[K\n\u{1b}[J");
    }

    #[test]
    fn layout_preserves_json_values() {
        let text = r#"{ "a" : [1.50, 123456789012345678901234567890, {}, [ ]],"b\"{,:":{"c":"x, y: \\"},"d":null}"#;
        let one = r#"{"a":[1.50,123456789012345678901234567890,{},[]],"b\"{,:":{"c":"x, y: \\"},"d":null}"#;
        assert_eq!(lay_out(text, false), one);
        // The layout matches that of `serde_json`.
        let value: serde_json::Value =
            serde_json::from_str(r#"{"a":[1,{},[],[2]],"b\"{,:":{"c":"x, y: \\"}}"#).unwrap();
        assert_eq!(lay_out(&value.to_string(), true), format!("{value:#}"));
    }

    fn answered(terminal: bool, answer: &str) -> (Result<(), CliError>, String) {
        let mut prompt = Vec::new();
        let result = prompt_yes_no("Kill 3 invocations?", terminal, &mut answer.as_bytes(), &mut prompt);
        (result, String::from_utf8(prompt).unwrap())
    }

    #[test]
    fn confirmation_accepts_only_yes() {
        for yes in ["y\n", "Y\n", " yes \n", "YES"] {
            assert!(answered(true, yes).0.is_ok(), "{yes:?}");
        }
        for no in ["", "\n", "n\n", "yeah\n", "no\n"] {
            let (result, prompt) = answered(true, no);
            assert_eq!(result.unwrap_err().exit(), Exit::Aborted, "{no:?}");
            assert_eq!(prompt, "Kill 3 invocations? [y/N] ");
        }
    }

    #[test]
    fn confirmation_without_a_terminal_is_a_usage_error() {
        let (result, prompt) = answered(false, "y\n");
        let error = result.unwrap_err();
        assert_eq!((error.exit(), prompt.as_str()), (Exit::Usage, ""));
        assert!(error.to_string().contains("--yes"));
    }
}
