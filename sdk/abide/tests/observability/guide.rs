//! The guide to metrics, logs and traces.

use std::sync::atomic::{AtomicU32, Ordering};

use abide::testing::World;
use abide::{RecorderError, Server};
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};

use crate::{program, value};

const TRACEPARENT: &str = "00-0123456789abcdef0123456789abcdef-00000000000000c1-01";

// ANCHOR: imports
use std::time::Instant;

use abide::prelude::*;
use metrics::{counter, histogram};

const DAY: Duration = Duration::from_secs(86_400);
// ANCHOR_END: imports

/// A provider that fails twice.
async fn charge(_cents: u64) -> Result<(), StepError> {
    static CALLS: AtomicU32 = AtomicU32::new(0);
    tokio::time::sleep(Duration::from_millis(1)).await;
    if CALLS.fetch_add(1, Ordering::Relaxed) < 2 { Err("the provider is down".into()) } else { Ok(()) }
}

/// A warehouse that returns the header which it has received.
async fn reserve(traceparent: Option<&str>) -> Result<Option<String>, StepError> {
    tokio::time::sleep(Duration::from_millis(1)).await;
    Ok(traceparent.map(str::to_owned))
}

#[service]
struct Shop;

#[handlers]
impl Shop {
    // ANCHOR: order
    async fn order(&self, cx: &mut Flow, cents: u64) -> Result<(), Terminal> {
        counter!("shop_orders_total").increment(1);
        tracing::info!(cents, "order received");

        cx.run("charge", || async move {
            let begun = Instant::now();
            let result = charge(cents).await;
            histogram!("shop_charge_seconds").record(begun.elapsed());
            result
        })
        .await?;
        counter!("shop_paid_cents_total").increment(cents);

        cx.sleep(14 * DAY).await?;
        tracing::info!("the return period has ended");
        Ok(())
    }
    // ANCHOR_END: order

    async fn reserve(&self, cx: &mut Flow) -> Result<Option<String>, Terminal> {
        // ANCHOR: traceparent
        let traceparent = cx.headers().into_iter().find(|header| header.key == "traceparent").map(|it| it.value);
        let reservation = cx.run("reserve", || reserve(traceparent.as_deref())).await?;
        // ANCHOR_END: traceparent
        Ok(reservation)
    }
}

// ANCHOR: recorder
pub(crate) fn install_metrics() -> Result<PrometheusHandle, RecorderError> {
    let recorder = PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    Server::install_recorder(recorder)?;

    let upkeep = handle.clone();
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(Duration::from_secs(5));
            upkeep.run_upkeep();
        }
    });
    Ok(handle)
}
// ANCHOR_END: recorder

#[test]
fn order_with_two_retries_and_a_suspension_counts_once() {
    let program = program();
    World::builder().bind::<Shop>().run(async |world| world.client().service::<Shop>().order(500).await).unwrap();

    let page = program.metrics.render();
    let series = ["shop_orders_total", "shop_charge_seconds_count", "shop_paid_cents_total"];
    assert_eq!(series.map(|series| value(&page, series)), [1.0, 3.0, 500.0]);
    assert_eq!(program.log.lines_with("order received").len(), 1);
    assert_eq!(program.log.lines_with("the return period has ended").len(), 1);
}

#[test]
fn step_receives_the_traceparent_of_its_request() {
    program();
    let received = World::builder()
        .bind::<Shop>()
        .run(async |world| world.client().service::<Shop>().reserve().header("traceparent", TRACEPARENT).await);
    assert_eq!(received.unwrap().as_deref(), Some(TRACEPARENT));
}
