//! Output that no log filter hides: the node's addresses, the reason for an exit, and panics.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::fmt::Display;
use std::io::{Write as _, stdout};
use std::panic::PanicHookInfo;

use abide_node::LogIds;
use abide_node::config::LineFormat;
use serde_json::{Value, json};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime};

use super::escape::{Escaped, needs_escape};
use super::output::{READER_WAIT, flush, write_line};

/// Prints in the format of the log, and ignores a closed pipe.
#[derive(Clone, Copy)]
pub(crate) struct Console(pub(crate) LineFormat);

impl Console {
    /// Prints to standard output.
    pub(crate) fn print(self, message: &str) {
        // A terminal shows both streams, so earlier log lines go first.
        flush(READER_WAIT);
        let _ = match self.0 {
            LineFormat::Text => writeln!(stdout(), "{message}"),
            LineFormat::Json => stdout().write_all(&json_line("INFO", json!({ "message": message }))),
        };
    }

    /// Prints to standard error.
    pub(crate) fn error(self, error: impl Display) {
        match self.0 {
            LineFormat::Text => write_line(format!("error: {error}\n").as_bytes()),
            LineFormat::Json => write_line(&json_line("ERROR", json!({ "message": error.to_string() }))),
        }
    }
}

/// Prints a panic whose message has control characters on one line, because a handler's panic can quote a caller's
/// input. So does a panic while standard error is not read, because the default hook would block.
///
/// Does nothing if the program has its own hook, because that one must receive every panic.
pub(super) fn escape_panics() {
    let previous = take_hook();
    // The first call has left the default hook in place, so the second one returns it for comparison.
    if !std::ptr::eq(&raw const *previous, &raw const *take_hook()) {
        return std::panic::set_hook(previous);
    }
    std::panic::set_hook(Box::new(move |panic| {
        let message = panic.payload_as_str().unwrap_or("no message");
        if !message.contains(needs_escape) && flush(READER_WAIT) {
            return previous(panic);
        }
        let thread = std::thread::current();
        let place = panic.location().map(ToString::to_string).unwrap_or_default();
        let name = thread.name().unwrap_or("<unnamed>");
        let mut text = format!("thread '{name}' panicked at {place}: {}\n", Escaped(message));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            text += &backtrace.to_string();
        }
        write_line(text.as_bytes());
    }));
}

/// Takes the panic hook. Inlining could give each copy of the default hook its own vtable, and the copies would then
/// differ.
#[inline(never)]
fn take_hook() -> Box<dyn Fn(&PanicHookInfo<'_>) + Send + Sync> {
    std::panic::take_hook()
}

/// Replaces the process's panic hook with one that prints JSON.
pub(super) fn print_panics_as_json() {
    std::panic::set_hook(Box::new(|panic| {
        let mut fields = json!({ "message": panic.to_string(), "thread": std::thread::current().name() });
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            fields["backtrace"] = backtrace.to_string().into();
        }
        write_line(&json_line("ERROR", fields));
    }));
}

fn json_line(level: &str, fields: Value) -> Vec<u8> {
    let mut timestamp = String::new();
    // Writing to a string cannot fail.
    let _ = SystemTime.format_time(&mut Writer::new(&mut timestamp));
    let mut line = json!({ "timestamp": timestamp, "level": level, "target": "abide" });
    line["fields"] = fields;
    if let Some(ids) = LogIds::current() {
        line["invocation_id"] = ids.invocation.to_string().into();
        if let Some(parent) = ids.trace {
            line["trace_id"] = parent.trace.to_string().into();
            line["span_id"] = parent.span.to_string().into();
        }
    }
    format!("{line}\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use std::panic::{catch_unwind, set_hook};
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn escaping_replaces_only_the_default_hook() {
        static HAS_RECEIVED: AtomicBool = AtomicBool::new(false);
        let harness = take_hook();
        escape_panics();
        let has_replaced_default = !std::ptr::eq(&raw const *take_hook(), &raw const *take_hook());

        set_hook(Box::new(|panic| {
            HAS_RECEIVED.fetch_or(panic.payload_as_str() == Some("two\nlines"), Ordering::Relaxed);
        }));
        escape_panics();
        let caught = catch_unwind(|| panic!("two\nlines"));
        set_hook(harness);
        assert!(has_replaced_default);
        assert!(caught.is_err() && HAS_RECEIVED.load(Ordering::Relaxed));
    }
}
