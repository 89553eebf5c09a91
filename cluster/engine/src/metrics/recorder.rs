//! The recorder of the process, and the page that it renders.

use std::sync::{Once, OnceLock};

use abide_host::replayed_metrics::WithoutReplays;
use metrics::Recorder;
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle, PrometheusRecorder};

use super::fanout::Fanout;
use super::{COMMANDS_BUCKETS, DURATION_BUCKETS, INVENTORY, alias, describe, process};
use crate::activity::SECONDS_BUCKETS;

/// Further bounds for the durations that a program records, in seconds. Its steps may take minutes.
const PROGRAM_SECONDS_BUCKETS: &[f64] = &[30.0, 60.0, 120.0, 300.0, 600.0, 1_800.0, 3_600.0];

/// Further bounds for the requests of the ingress. They are few, because each is a series of every handler.
const INGRESS_SECONDS_BUCKETS: &[f64] = &[60.0, 600.0];

/// The warning in the log, and the only line of `/metrics`.
const DISPLACED: &str = "this program has installed its own `metrics` recorder, so /metrics is empty and alerts on it \
    cannot fire: pass that recorder to `abide::Server::install_recorder` instead";

static INSTALLATION: OnceLock<Installation> = OnceLock::new();

struct Installation {
    handle: PrometheusHandle,
    /// Whether another recorder was first. That one receives the metrics, and `handle` stays empty.
    is_displaced: bool,
}

impl Installation {
    fn new<R: Recorder + Sync + 'static>(wrap: impl FnOnce(PrometheusRecorder) -> R) -> Self {
        let prometheus = prometheus();
        let handle = prometheus.handle();
        let is_displaced = metrics::set_global_recorder(WithoutReplays(wrap(prometheus))).is_err();
        describe();
        Self { handle, is_displaced }
    }
}

/// The error for a process whose global recorder is already set.
#[derive(Debug, thiserror::Error)]
#[error("the process already has a `metrics` recorder: install only one, before the first node starts")]
#[non_exhaustive]
pub struct RecorderError;

/// Returns the Prometheus recorder that all nodes of the process share. The first call installs it, or warns that the
/// program has installed another one.
pub fn recorder() -> &'static PrometheusHandle {
    static WARNING: Once = Once::new();

    let installation = INSTALLATION.get_or_init(|| Installation::new(|prometheus| prometheus));
    if installation.is_displaced {
        WARNING.call_once(|| tracing::warn!("{DISPLACED}"));
    }
    &installation.handle
}

/// Installs the shared recorder so that `other` receives all metrics too.
///
/// # Errors
/// Fails if the process already has a recorder.
pub fn install_with(other: impl Recorder + Sync + 'static) -> Result<(), RecorderError> {
    let mut is_first = false;
    let installation = INSTALLATION.get_or_init(|| {
        is_first = true;
        Installation::new(|prometheus| Fanout(prometheus, other))
    });
    if is_first && !installation.is_displaced { Ok(()) } else { Err(RecorderError) }
}

/// Renders `/metrics` in the Prometheus text format.
#[must_use]
pub fn render(handle: &PrometheusHandle) -> String {
    process::observe();
    if INSTALLATION.get().is_some_and(|installation| installation.is_displaced) {
        return format!("# {DISPLACED}\n");
    }
    let page = handle.render();
    let aliases = alias::render(&page);
    page + &aliases
}

/// A histogram that matches no rule becomes a summary, whose quantiles need no knowledge of its unit.
fn prometheus() -> PrometheusRecorder {
    let program_seconds = [SECONDS_BUCKETS, PROGRAM_SECONDS_BUCKETS].concat();
    let ingress_seconds = [SECONDS_BUCKETS, INGRESS_SECONDS_BUCKETS].concat();
    let mut rules = vec![
        (Matcher::Suffix("_seconds".to_owned()), program_seconds.as_slice()),
        (Matcher::Suffix("_commands".to_owned()), COMMANDS_BUCKETS),
    ];

    // A full name wins against a suffix.
    for doc in INVENTORY.iter().filter(|doc| doc.name.ends_with("_seconds")) {
        let bounds = match doc.name {
            "abide_handler_duration_seconds" => DURATION_BUCKETS,
            "abide_ingress_request_seconds" => ingress_seconds.as_slice(),
            "abide_route_request_seconds" | "abide_snapshot_seconds" => program_seconds.as_slice(),
            _ => SECONDS_BUCKETS,
        };
        rules.push((Matcher::Full(doc.name.to_owned()), bounds));
    }

    let mut builder = PrometheusBuilder::new();
    for (matcher, bounds) in rules {
        builder = builder.set_buckets_for_metric(matcher, bounds).expect("the bucket lists are not empty");
    }
    builder.build_recorder()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::MetricKind;

    fn bounds(name: &'static str) -> Vec<f64> {
        let recorder = prometheus();
        metrics::with_local_recorder(&recorder, || metrics::histogram!(name).record(1.0));
        let page = recorder.handle().render();
        let bounds = page.split("le=\"").skip(1).map(|rest| rest.split('"').next().unwrap().parse::<f64>().unwrap());
        bounds.filter(|bound| bound.is_finite()).collect()
    }

    #[test]
    fn durations_of_a_program_reach_an_hour_and_released_ones_keep_their_bounds() {
        let own = bounds("shop_charge_seconds");
        assert!(own.starts_with(SECONDS_BUCKETS) && own.ends_with(&[3_600.0]), "{own:?}");
        assert_eq!(bounds("abide_handler_duration_seconds"), DURATION_BUCKETS);

        let histograms = INVENTORY.iter().filter(|doc| matches!(doc.kind, MetricKind::Histogram));
        for doc in histograms.filter(|doc| doc.unit == "seconds" && doc.name != "abide_handler_duration_seconds") {
            let further = match doc.name {
                "abide_ingress_request_seconds" => INGRESS_SECONDS_BUCKETS,
                "abide_route_request_seconds" | "abide_snapshot_seconds" => PROGRAM_SECONDS_BUCKETS,
                _ => &[],
            };
            assert_eq!(bounds(doc.name), [SECONDS_BUCKETS, further].concat(), "{}", doc.name);
        }
    }
}
