//! Logs to standard error, at the level that the environment or the cluster sets.

use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{Registry, fmt, reload};

/// The environment variable with the log filter, for example `info` or `warn,abide_peer=debug`.
const VARIABLE: &str = "RUST_LOG";
const DEFAULT: LevelFilter = LevelFilter::WARN;
/// Dependencies whose level is capped under `debug` and `trace`, because their details are irrelevant to the node.
const BELOW: [&str; 12] = [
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

/// The logging of this process, whose level can be changed.
pub(crate) struct Logging(reload::Handle<Targets, Registry>);

/// Sets logging up. A program that has set up its own keeps it, and its level: then there is nothing to change.
pub(crate) fn init() -> Option<Logging> {
    let (filter, handle) = reload::Layer::new(of_environment());
    let layer = fmt::layer().with_writer(std::io::stderr);
    tracing_subscriber::registry().with(filter).with(layer).try_init().ok().map(|()| Logging(handle))
}

impl Logging {
    /// Sets the log level. `None` restores the level from the environment.
    pub(crate) fn set(&self, level: Option<&str>) {
        let told = level.and_then(|level| directives(level).parse().ok());
        let filter = told.unwrap_or_else(of_environment);
        // This fails only if the subscriber is gone, and then the filter no longer matters.
        let _ = self.0.reload(filter);
    }
}

fn of_environment() -> Targets {
    let told = std::env::var(VARIABLE).ok().and_then(|text| text.parse().ok());
    told.unwrap_or_else(|| Targets::new().with_default(DEFAULT))
}

fn directives(level: &str) -> String {
    if !matches!(level, "debug" | "trace") {
        return level.to_owned();
    }
    let below = BELOW.iter().map(|library| format!("{library}=info"));
    std::iter::once(level.to_owned()).chain(below).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_below_keep_quiet() {
        assert_eq!(directives("error"), "error");
        let debug = directives("debug");
        assert!(debug.starts_with("debug,") && debug.contains(",h2=info,"), "{debug}");
        let filter: Targets = debug.parse().unwrap();
        let level = LevelFilter::DEBUG.into_level().unwrap();
        assert!(filter.would_enable("abide_engine", &level) && !filter.would_enable("h2", &level));
    }
}
