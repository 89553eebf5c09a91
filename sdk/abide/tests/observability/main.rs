//! The metrics and log lines of a program, under a recorder and a subscriber of its own.
#![allow(clippy::unwrap_used, reason = "a test may panic, also in its helpers")]

mod guide;
mod node;
mod replays;

use std::io::Write;
use std::sync::{Arc, LazyLock, Mutex};

use metrics_exporter_prometheus::PrometheusHandle;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::prelude::*;

/// The filter of the global subscriber.
const FILTER: &str = "debug";

/// The text that a subscriber has written.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    fn subscriber(&self, filter: &str) -> impl tracing::Subscriber + Send + Sync + use<> {
        let log = self.clone();
        let lines = tracing_subscriber::fmt::layer().with_ansi(false).without_time().with_writer(move || log.clone());
        tracing_subscriber::registry().with(lines.with_filter(filter.parse::<Targets>().unwrap()))
    }

    fn lines_with(&self, text: &str) -> Vec<String> {
        let log = String::from_utf8(self.0.lock().unwrap().clone()).unwrap();
        log.lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
    }
}

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The global recorder and subscriber. Tests share them, so each one uses names of its own.
struct Program {
    metrics: PrometheusHandle,
    log: Log,
}

fn program() -> &'static Program {
    static PROGRAM: LazyLock<Program> = LazyLock::new(|| {
        let log = Log::default();
        log.subscriber(FILTER).init();
        Program { metrics: guide::install_metrics().unwrap(), log }
    });
    &PROGRAM
}

/// Returns the value of a series on a page in the Prometheus format, or 0.
fn value(page: &str, series: &str) -> f64 {
    let found = page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '));
    found.map_or(0.0, |number| number.parse().unwrap())
}
