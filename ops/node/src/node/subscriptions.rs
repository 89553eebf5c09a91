//! Runs the Kafka subscriptions whose offsets this node's partitions store, and reports their state.
//!
//! A leader without the feature `kafka` stores that as the last error of its sources.

use std::collections::BTreeMap;
use std::time::Duration;

use abide_engine::config::Config;
use abide_engine::engine::Engine;
use abide_engine::metrics::SubscriptionMetrics;
use abide_engine::shutdown::Stop;
use abide_model::subscription::{SourceRow, SourceStatus};

const REPORT_INTERVAL: Duration = Duration::from_secs(2);

/// Installs the Kafka client at once, if the program has one. The future runs until `stop`.
pub(super) fn run(engine: &Engine, config: &Config, stop: &Stop) -> impl Future<Output = ()> + use<> {
    let readers = readers(engine, config, stop);
    let engine = engine.clone();
    let stop = stop.clone();
    async move {
        let reports = async {
            tokio::select! {
                () = stop.requested() => {}
                () = report(&engine) => {}
            }
        };
        tokio::join!(readers, reports);
    }
}

#[cfg(feature = "kafka")]
fn readers(engine: &Engine, config: &Config, stop: &Stop) -> impl Future<Output = ()> + use<> {
    abide_kafka::run(engine.clone(), config.reach(), stop.clone())
}

#[cfg(not(feature = "kafka"))]
fn readers(_: &Engine, _: &Config, _: &Stop) -> impl Future<Output = ()> + use<> {
    std::future::ready(())
}

/// Updates the gauges, and logs each change of a subscription's state.
async fn report(engine: &Engine) {
    let mut known: BTreeMap<String, SourceStatus> = BTreeMap::new();
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let wanted = engine.cluster().wanted();
        let defined = &wanted.subscriptions.subscriptions;
        for (id, _) in known.extract_if(.., |id, _| !defined.contains_key(id)) {
            SubscriptionMetrics::new(&id).observe(&[]);
        }
        for (id, subscription) in defined {
            let led = engine.sources().led(&wanted.subscriptions, id);
            if engine.sources().brokers().is_none() && !subscription.paused {
                let error = format!("{} was built without the feature `kafka`", engine.cluster().node());
                engine.sources().report_failure(&led, &error).await;
            }
            let stored = engine.sources().stored(led.keys()).await;
            let rows: Vec<_> = led.iter().filter_map(|(id, start)| Some(start.current(stored.get(id).ok()?))).collect();
            SubscriptionMetrics::new(id).observe(&rows);
            let worst = rows.iter().max_by_key(|row| row.status());
            let status = worst.map_or(SourceStatus::Reading, SourceRow::status);
            let before = known.insert(id.clone(), status);
            if let Some(worst) = worst.filter(|_| status >= SourceStatus::Failing && before != Some(status)) {
                tracing::warn!(
                    error = worst.error,
                    "a subscription is not read; see `abide subscriptions describe {id}`"
                );
            }
        }
    }
}
