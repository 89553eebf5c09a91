//! Measures the time from a turn until Postgres shows its change, under a steady load.

use std::time::{Duration, Instant};

use anyhow::ensure;
use hdrhistogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::{sleep, sleep_until};

use super::database::{BenchDatabase, wait_until_current};
use crate::app::now_us;
use crate::indexes::subject::{KeyedCall, SubjectNode};
use crate::indexes::turns::FEW_OBJECTS;
use crate::indexes::{Args, print_row};
use crate::load::keys::Keys;
use crate::role::Role;

const BATCH_INTERVAL_MS: f64 = 100.0;
/// The pause between probes, which also bounds the precision.
const PROBE_INTERVAL: Duration = Duration::from_millis(10);
const LAG_MAX: Duration = Duration::from_secs(60);

pub(super) async fn measure(database: &BenchDatabase, args: &Args) -> anyhow::Result<()> {
    let length = Duration::from_secs(args.seconds);
    let node = SubjectNode::with_orders(Role::PlainOrders, FEW_OBJECTS, args).await?;
    let node = node.restart_with(database.projecting_node().await?)?;
    wait_until_current(&node, || ()).await?;

    let start = Instant::now();
    let mut keys = Keys::new(FEW_OBJECTS, 1, 0);
    let keys = std::iter::from_fn(move || (start.elapsed() < length).then(|| keys.next()));
    let top_rate = node.call_each(KeyedCall::VISIT, keys).await? as f64 / start.elapsed().as_secs_f64();

    let (rate, lags_us) = tokio::try_join!(call_steadily(&node, top_rate / 2.0, args), probe(&node, database, length))?;
    let measure = format!("p99 lag of {} changes at {rate:.0} of {top_rate:.0} turns/s, ms", lags_us.len());
    print_row(&measure, lags_us.value_at_quantile(0.99) as f64 / 1e3, "the batch interval", BATCH_INTERVAL_MS)
}

/// Returns the rate that the callers reached.
async fn call_steadily(node: &SubjectNode, rate: f64, args: &Args) -> anyhow::Result<f64> {
    let calls = rate as u64 * args.seconds;
    let start = tokio::time::Instant::now();
    let mut callers = JoinSet::new();
    for caller in 0..args.callers {
        let mut connection = node.connect().await?;
        let numbers = (u64::from(caller)..calls).step_by(args.callers.into());
        callers.spawn_local(async move {
            for number in numbers {
                sleep_until(start + Duration::from_secs_f64(number as f64 / rate)).await;
                connection.call(&format!("/Order/k{}/visit", number % FEW_OBJECTS), "").await?;
            }
            anyhow::Ok(())
        });
    }
    callers.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    Ok(calls as f64 / start.elapsed().as_secs_f64())
}

/// Opens new orders without waiting for the earlier ones to appear, so a stall counts once per delayed order.
async fn probe(node: &SubjectNode, database: &BenchDatabase, length: Duration) -> anyhow::Result<Histogram<u64>> {
    let client = database.client().await?;
    let find = format!("SELECT key, placed_at::bigint FROM {}.order WHERE key = ANY ($1)", database.schema);
    let mut connection = node.connect().await?;
    let mut lags_us = Histogram::new(3)?;
    let mut unseen = Vec::new();
    let start = Instant::now();
    while start.elapsed() < length || !unseen.is_empty() {
        ensure!(start.elapsed() < length + LAG_MAX, "{} changes did not reach Postgres", unseen.len());
        if start.elapsed() < length {
            let key = format!("probe{}", now_us());
            connection.call(&format!("/Order/{key}/open"), "").await?;
            unseen.push(key);
        }
        for row in client.query(&find, &[&unseen]).await? {
            lags_us.record(now_us().saturating_sub(row.get::<_, i64>("placed_at").unsigned_abs()))?;
            unseen.retain(|key| key != row.get::<_, &str>("key"));
        }
        sleep(PROBE_INTERVAL).await;
    }
    Ok(lags_us)
}
