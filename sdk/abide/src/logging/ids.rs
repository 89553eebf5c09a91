//! Adds the ids of the running invocation to log lines.

use std::fmt;

use abide_node::LogIds;
use abide_node::config::LineFormat;
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// Wraps a formatter whose lines have the given format.
pub(super) struct IdFormatter<F>(pub(super) F, pub(super) LineFormat);

impl<S, N, F> FormatEvent<S, N> for IdFormatter<F>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
    F: FormatEvent<S, N>,
{
    fn format_event(&self, cx: &FmtContext<'_, S, N>, mut writer: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        let Self(inner, format) = self;
        let Some(ids) = LogIds::current() else { return inner.format_event(cx, writer, event) };
        let mut line = String::new();
        inner.format_event(cx, Writer::new(&mut line), event)?;
        let end = if *format == LineFormat::Json { "}\n" } else { "\n" };
        writer.write_str(line.strip_suffix(end).ok_or(fmt::Error)?)?;
        // Ids have no characters that need escapes.
        let mut field = |name: &str, id: &dyn fmt::Display| match format {
            LineFormat::Text => write!(writer, " {name}={id}"),
            LineFormat::Json => write!(writer, r#","{name}":"{id}""#),
        };
        field("invocation_id", &ids.invocation)?;
        if let Some(parent) = ids.trace {
            field("trace_id", &parent.trace)?;
            field("span_id", &parent.span)?;
        }
        if abide_sdk::is_replaying() {
            writer.write_str(if *format == LineFormat::Json { r#","replayed":true"# } else { " replayed=true" })?;
        }
        writer.write_str(end)
    }
}
