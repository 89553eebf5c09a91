//! Logs to standard error. The filter is the first of these that is set: the cluster setting `log_level`,
//! `admin.log_filter`, `RUST_LOG`.

mod console;
mod escape;
mod ids;
mod output;

use std::any::type_name;
use std::collections::BTreeSet;
use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use abide_node::LOG_SPAN_TARGET;
use abide_node::config::LineFormat;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, fmt, reload};

pub(crate) use console::Console;
use escape::EscapedFields;
use ids::IdFormatter;
use output::LogWriter;
pub(crate) use output::flush;

/// The environment variable with the log filter, for example `info` or `warn,abide_peer=debug`.
const VARIABLE: &str = "RUST_LOG";
const DEFAULT: LevelFilter = LevelFilter::WARN;
/// Longest time for which the end of `serve` waits for the reader of standard error.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(2);
/// Logs what a stopping node waits for. Without that line, an operator sees a hang and cuts off the steps.
const STOP_TARGET: &str = "abide_engine::engine::stopping";
/// Dependencies whose level is capped under `debug` and `trace`, because their details are irrelevant to the node.
const QUIET_DEPENDENCIES: [&str; 12] = [
    "actix",
    "aws_config",
    "aws_smithy_runtime",
    "fjall",
    "h2",
    "hyper",
    "hyper_util",
    "lsm_tree",
    "mio",
    "rustls",
    "tonic",
    "tower",
];

pub(crate) struct Logging {
    /// `None` if the program installed its own subscriber, whose filter stays unchanged.
    handle: Option<reload::Handle<Targets, Registry>>,
    node: Targets,
    cluster: Option<Targets>,
}

impl Logging {
    pub(crate) fn init(node: Targets, format: LineFormat) -> Self {
        let (filter, handle) = reload::Layer::new(without_invocation_span(&node));
        let colour = stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let layer = fmt::layer().with_writer(|| LogWriter);
        let layer = match format {
            LineFormat::Text => {
                let layer = layer.with_ansi(colour).fmt_fields(EscapedFields);
                layer.event_format(IdFormatter(fmt::format().with_ansi(colour), format)).boxed()
            }
            LineFormat::Json => {
                layer.json().event_format(IdFormatter(fmt::format().json().with_current_span(false), format)).boxed()
            }
        };
        let handle = tracing_subscriber::registry().with(filter).with(layer).try_init().ok().map(|()| handle);
        if handle.is_some() {
            output::start_queue();
            abide_sdk::host::note_abide_subscriber();
        }
        match format {
            LineFormat::Text if handle.is_some() => console::escape_panics(),
            // A program with its own subscriber decides how its output looks.
            LineFormat::Text => {}
            LineFormat::Json => console::print_panics_as_json(),
        }
        Self { handle, node, cluster: None }
    }

    pub(crate) fn set_node_filter(&mut self, filter: Targets) {
        self.node = filter;
        self.apply();
    }

    /// Overrides the node's filter. `None` restores it.
    pub(crate) fn set_cluster_level(&mut self, level: Option<&str>) {
        self.cluster = level.and_then(|level| directives(level).parse().ok());
        self.apply();
        tracing::info!(level, "the log level of the cluster");
    }

    fn apply(&self) {
        if let Some(handle) = &self.handle {
            // This fails only if the subscriber is gone, and then the filter no longer matters.
            let _ = handle.reload(without_invocation_span(self.cluster.as_ref().unwrap_or(&self.node)));
        }
    }
}

impl Drop for Logging {
    fn drop(&mut self) {
        flush(FLUSH_TIME_MAX);
    }
}

/// Disables the span around handlers, because [`IdFormatter`] adds its ids.
fn without_invocation_span(filter: &Targets) -> Targets {
    filter.clone().with_target(LOG_SPAN_TARGET, LevelFilter::OFF)
}

/// The crates that define the bound types. The default filter admits their `info` lines.
#[derive(Default)]
pub(crate) struct ProgramCrates(BTreeSet<&'static str>);

impl ProgramCrates {
    pub(crate) fn add<T>(&mut self) {
        // A filter matches prefixes, so a crate named `a` would also admit the node's own lines.
        self.0.extend(type_name::<T>().split("::").next().filter(|name| !"abide_".starts_with(name)));
    }
}

pub(crate) fn environment_filter() -> Option<Targets> {
    abide_node::environment(VARIABLE)?.parse().ok()
}

/// Parses `admin.log_filter`. An empty setting selects the filter from the environment.
pub(crate) fn node_filter(setting: &str, crates: &ProgramCrates) -> Result<Targets, String> {
    let mut filter = Targets::new().with_default(DEFAULT);
    if setting.is_empty() {
        let verbose = crates.0.iter().chain([&STOP_TARGET]).map(|target| (*target, LevelFilter::INFO));
        return Ok(environment_filter().unwrap_or_else(|| filter.with_targets(verbose)));
    }
    // The parser of `Targets` would read a misspelled level as a module name and silence the log.
    let parse = |level: &str| {
        level.trim().parse::<LevelFilter>().map_err(|_| {
            format!(
                "`admin.log_filter`: {level:?} is not a log level; write for example `info` or `warn,abide_peer=debug`"
            )
        })
    };
    for directive in directives(setting).split(',').filter(|directive| !directive.trim().is_empty()) {
        filter = match directive.split_once('=') {
            Some((target, level)) => filter.with_target(target.trim(), parse(level)?),
            None => filter.with_default(parse(directive)?),
        };
    }
    Ok(filter)
}

fn directives(level: &str) -> String {
    if !matches!(level, "debug" | "trace") {
        return level.to_owned();
    }
    let below = QUIET_DEPENDENCIES.iter().map(|library| format!("{library}=info"));
    std::iter::once(level.to_owned()).chain(below).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_level_excludes_dependencies() {
        assert_eq!(directives("error"), "error");
        let debug = directives("debug");
        assert!(debug.starts_with("debug,") && debug.contains(",h2=info,"), "{debug}");
        let filter: Targets = debug.parse().unwrap();
        let level = LevelFilter::DEBUG.into_level().unwrap();
        assert!(filter.would_enable("abide_engine", &level) && !filter.would_enable("h2", &level));
    }
}
