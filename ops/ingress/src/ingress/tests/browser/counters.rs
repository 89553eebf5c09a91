//! The metrics of watchers and of refusals by `authorize`.

use std::sync::atomic::AtomicU64;

use abide_engine::metrics::recorder;
use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};

use super::*;

/// Records only `abide_watchers`. The global recorder would add the watchers of other tests.
#[derive(Default)]
struct WatcherRecorder(Arc<AtomicU64>);

impl WatcherRecorder {
    fn value(&self) -> String {
        f64::from_bits(self.0.load(Ordering::Acquire)).to_string()
    }
}

impl Recorder for WatcherRecorder {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
        Counter::noop()
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        if key.name() == "abide_watchers" { Gauge::from_arc(Arc::clone(&self.0)) } else { Gauge::noop() }
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

#[tokio::test]
async fn watcher_metric_counts_each_subscription_until_the_response_ends() {
    let watchers = WatcherRecorder::default();
    let guard = metrics::set_default_local_recorder(&watchers);
    let site = Site::open().await;
    drop(guard);
    let list = json!([
        { "id": "watch", "watch": "/Board/a/count" },
        { "id": "equal", "watch": "/Board/a/count" },
        { "id": "stream", "stream": "/Board/a/notes" },
    ]);
    let mut events = site.subscribe(&[], list).await;
    for _ in 0..3 {
        events.next().await.unwrap();
    }
    assert_eq!(watchers.value(), "3");
    drop(events);
    assert_eq!(watchers.value(), "0");
}

#[tokio::test]
async fn refusal_by_authorize_counts_as_a_client_error_of_its_handler() {
    let counted = || -> u64 {
        let prefix = r#"abide_ingress_requests_total{service="Board",handler="ban",class="4xx"} "#;
        let page = recorder().render();
        page.lines().find_map(|line| line.strip_prefix(prefix)).map_or(0, |count| count.parse().unwrap())
    };
    // This also installs the recorder before the ingress registers its counters.
    let before = counted();
    let site = Site::restricted().await;
    let token = site.ingress.token("ann", "invoke", json!({})).await;
    site.change("a/ban", r#""ann""#).await;
    assert_eq!(site.ingress.request_as(&token, "POST /Board/a/ban", r#""bob""#).await.status, 403);
    assert!(counted() > before);
}
