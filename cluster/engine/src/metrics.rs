//! The node's metrics: an inventory, and typed handles for recording.
//!
//! Names start with `abide_`. Labels are closed sets (services, handlers, classes, reasons, partitions), never keys or
//! ids. Unbound services count as `unknown`. Callers create handles once and keep them, because a lookup by labels
//! costs more than recording. `ops/manual/src/reference/metrics.md` is generated from [`INVENTORY`].

mod alias;
mod archive;
mod driver;
mod fanout;
mod flows;
mod inventory;
mod listener;
mod process;
mod recorder;
mod route;
mod subscription;

use std::time::Duration;

use metrics::{Unit, describe_counter, describe_gauge, describe_histogram};

pub use crate::activity::DURATION_BUCKETS;
use crate::shutdown::Stop;
pub use archive::{ArchiveMetrics, BackupAges};
pub(crate) use driver::read_counter;
pub use driver::{Completions, DriverMetrics};
pub(crate) use flows::FlowTimes;
pub use inventory::{INVENTORY, MetricDoc, MetricKind, PROBLEM_AGE, inventory_table};
pub use listener::{HandlerMetrics, InFlight, ListenerMetrics, Rejection, Rejections, UNKNOWN};
pub use process::{count_dropped_log_line, open_files_share};
pub use recorder::{RecorderError, install_with, recorder, render};
pub use route::{OTHER_ROUTE, RouteMetrics};
pub use subscription::SubscriptionMetrics;

/// Bounds of the batch size histograms, in commands.
pub const COMMANDS_BUCKETS: &[f64] = &[1.0, 2.0, 4.0, 8.0, 16.0, 32.0, 64.0, 128.0, 256.0, 512.0, 1024.0, 4096.0];

/// Interval for folding samples into the histograms. Each sample occupies memory until then.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(1);

/// Exports the version of Abide, given as `number` or `number (commit)`, and the release of the program.
pub fn set_version(version: &'static str, release: Option<&str>) {
    let (number, commit) = version.trim_end_matches(')').split_once(" (").unwrap_or((version, ""));
    metrics::gauge!("abide_build_info", "version" => number, "commit" => commit).set(1.0);
    metrics::gauge!("abide_release_info", "release" => release.unwrap_or_default().to_owned()).set(1.0);
}

/// Records the duration of a startup step.
pub fn started(step: &'static str, took: Duration) {
    metrics::gauge!("abide_start_seconds", "step" => step).set(took.as_secs_f64());
}

/// Folds samples into the histograms until `stop` is requested. Without it their memory grows between two scrapes.
pub async fn upkeep(stop: Stop) {
    let handle = recorder();
    loop {
        tokio::select! {
            () = stop.requested() => return,
            () = tokio::time::sleep(UPKEEP_INTERVAL) => handle.run_upkeep(),
        }
    }
}

fn describe() {
    for doc in INVENTORY {
        let unit = match doc.unit {
            "seconds" => Unit::Seconds,
            "bytes" => Unit::Bytes,
            _ => Unit::Count,
        };
        match doc.kind {
            MetricKind::Counter => describe_counter!(doc.name, unit, doc.help),
            MetricKind::Gauge => describe_gauge!(doc.name, unit, doc.help),
            MetricKind::Histogram => describe_histogram!(doc.name, unit, doc.help),
        }
    }
}

#[cfg(test)]
mod tests;
