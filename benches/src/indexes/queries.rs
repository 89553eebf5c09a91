//! Measures a query for one page, before and after its range has filled with deleted rows.

use std::time::{Duration, Instant};

use anyhow::ensure;
use serde_json::Value;

use super::subject::{KeyedCall, SubjectNode};
use super::{Args, print_row, turns};
use crate::cost::median;
use crate::role::Role;

pub(super) const OPEN_COUNT: &str = "/restate/index/Order/by_stage/count?eq=Open";
const HITS: usize = 20;
/// Orders that are opened after the churn. They are enough for a whole page from each partition.
const NEW_ORDERS: u64 = 300;
/// Time for which a request is repeated.
const SAMPLING_TIME: Duration = Duration::from_secs(1);

struct RequestTimes {
    first_us: f64,
    /// The median of the later requests.
    median_us: f64,
    first_answer: String,
}

/// Returns the median latency of the query, in µs.
pub(super) async fn measure_filled(node: &SubjectNode, args: &Args) -> anyhow::Result<f64> {
    // Only rows that have reached the store leave tombstones there.
    args.wait_for_checkpoint().await;
    check_open_count(node, args.objects).await?;
    let read = time_request(node, "/Order/k0/get").await?;
    let median_us = time_page(node, "asc").await?.median_us;
    let measure = format!("{HITS} hits among {} objects, median µs", args.objects);
    print_row(&measure, median_us, "a read handler", read.median_us)?;
    Ok(median_us)
}

pub(super) async fn measure_churn(node: SubjectNode, median_us: f64, args: &Args) -> anyhow::Result<()> {
    let closed = args.objects.min(args.churn);
    node.call_each(KeyedCall::CLOSE, 0..closed).await?;
    node.call_each(KeyedCall::OPEN, args.objects..args.objects + NEW_ORDERS).await?;
    let print = |case: &str, times: RequestTimes| {
        print_row(&format!("{case}, first query, µs"), times.first_us, "before the churn", median_us)?;
        print_row(&format!("{case}, median µs"), times.median_us, "before the churn", median_us)
    };
    // The newest hits go first, because their scan would profit from the gaps that the other direction finds.
    print("newest hits after the churn", time_page(&node, "desc").await?)?;
    print("oldest hits after the churn", time_page(&node, "asc").await?)?;
    args.wait_for_checkpoint().await;
    // A restart forgets the gaps. The count waits for the leaders, and scans nothing.
    let node = node.restart(Role::IndexedOrders)?;
    let toggled = turns::closed_by_toggles(args).range(closed..).count() as u64;
    check_open_count(&node, args.objects - closed - toggled + NEW_ORDERS).await?;
    print("oldest hits after a restart", time_page(&node, "asc").await?)
}

pub(super) async fn check_open_count(node: &SubjectNode, expected: u64) -> anyhow::Result<()> {
    let answer: Value = serde_json::from_str(node.connect().await?.get(OPEN_COUNT).await?)?;
    ensure!(answer["count"] == expected, "the index counts {answer} instead of {expected} open orders");
    Ok(())
}

async fn time_page(node: &SubjectNode, order: &str) -> anyhow::Result<RequestTimes> {
    let times =
        time_request(node, &format!("/restate/index/Order/by_stage?eq=Open&limit={HITS}&order={order}")).await?;
    let page: Value = serde_json::from_str(&times.first_answer)?;
    ensure!(page["hits"].as_array().map(Vec::len) == Some(HITS), "the page is not full: {page}");
    Ok(times)
}

async fn time_request(node: &SubjectNode, path: &str) -> anyhow::Result<RequestTimes> {
    let mut connection = node.connect().await?;
    let start = Instant::now();
    let first_answer = connection.get(path).await?.to_owned();
    let first_us = start.elapsed().as_secs_f64() * 1e6;
    let until = Instant::now() + SAMPLING_TIME;
    let mut times_us = Vec::new();
    while Instant::now() < until {
        let start = Instant::now();
        let answer = connection.get(path).await?;
        times_us.push(start.elapsed().as_secs_f64() * 1e6);
        ensure!(answer == first_answer, "{path} changed its answer without a write");
    }
    Ok(RequestTimes { first_us, median_us: median(times_us), first_answer })
}
