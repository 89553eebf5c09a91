//! Compares the first pass of a projection with plain upserts of as many rows.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::task::JoinSet;

use super::database::{BenchDatabase, wait_until_current};
use super::fill;
use crate::app::now_us;
use crate::indexes::subject::SubjectNode;
use crate::indexes::{Args, print_row};
use crate::process::anonymous_rss_bytes;

/// The plain upserts use the batch size and the connections of a projection.
const BATCH_ROWS: u64 = 1_000;
const CONNECTIONS: u64 = 4;
/// Time for the node to finish its start. The projection waits up to ten seconds for a lock.
const START_WAIT: Duration = Duration::from_secs(3);
const MIB: f64 = (1 << 20) as f64;

pub(super) async fn measure(sizes: &[u64], database: &BenchDatabase, args: &Args) -> anyhow::Result<()> {
    let mut first_memory = None;
    for &objects in sizes {
        let command = database.projecting_node().await?;
        let hold = database.hold_schema().await?;
        let node = fill::node_with_orders(objects, command, args).await?;
        tokio::time::sleep(START_WAIT).await;
        let idle_mib = anonymous_rss_bytes(node.process.pid()) as f64 / MIB;
        drop(hold);
        let pass = observe_pass(&node, objects, database).await?;
        drop(node);
        let memory = [idle_mib, pass.peak_mib, pass.peak_mib - idle_mib];
        let names = ["memory of the node before", "peak memory of the node in", "memory added by"];
        for ((name, mib), first_mib) in names.into_iter().zip(memory).zip(*first_memory.get_or_insert(memory)) {
            print_row(
                &format!("{name} a first pass over {objects}, MiB"),
                mib,
                &format!("{} objects", sizes[0]),
                first_mib,
            )?;
        }
        // A vacuum of the projection's table would slow the baseline.
        database.clear().await?;
        let plain = plain_upserts_per_second(database, objects).await?;
        print_row(&format!("objects/s in a first pass over {objects}"), pass.rate, "plain upserts", plain)?;
    }
    Ok(())
}

struct ObservedPass {
    /// Objects per second.
    rate: f64,
    peak_mib: f64,
}

async fn observe_pass(node: &SubjectNode, objects: u64, database: &BenchDatabase) -> anyhow::Result<ObservedPass> {
    let start = Instant::now();
    let mut peak = 0;
    wait_until_current(node, || peak = peak.max(anonymous_rss_bytes(node.process.pid()))).await?;
    let rate = objects as f64 / start.elapsed().as_secs_f64();
    writeln!(std::io::stderr(), "copied {objects} objects at {rate:.0}/s")?;
    let count = format!("SELECT count(*) FROM {}.order_state", database.schema);
    let copied: i64 = database.client().await?.query_one(&count, &[]).await?.get(0);
    ensure!(copied.unsigned_abs() == objects, "the table has {copied} of {objects} rows");
    Ok(ObservedPass { rate, peak_mib: peak as f64 / MIB })
}

async fn plain_upserts_per_second(database: &BenchDatabase, rows: u64) -> anyhow::Result<f64> {
    let schema = &database.schema;
    let table = format!("{schema}.plain");
    let create = format!("CREATE SCHEMA {schema}; CREATE TABLE {table} (key text PRIMARY KEY, state jsonb NOT NULL)");
    database.client().await?.batch_execute(&create).await?;
    let upsert = format!(
        "INSERT INTO {table} SELECT unnest($1::text[]), unnest($2::text[])::jsonb \
         ON CONFLICT (key) DO UPDATE SET state = excluded.state"
    );
    let start = Instant::now();
    let mut writers = JoinSet::new();
    for writer in 0..CONNECTIONS {
        let client = database.client().await?;
        let upsert = client.prepare(&upsert).await?;
        writers.spawn_local(async move {
            for first in (writer * BATCH_ROWS..rows).step_by((CONNECTIONS * BATCH_ROWS) as usize) {
                let keys: Vec<_> = (first..rows.min(first + BATCH_ROWS)).map(fill::key).collect();
                let state = format!(r#"{{"stage":"Open","placed_at":{},"visits":0}}"#, now_us());
                client.execute(&upsert, &[&keys, &vec![state.as_str(); keys.len()]]).await?;
            }
            anyhow::Ok(())
        });
    }
    writers.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;
    Ok(rows as f64 / start.elapsed().as_secs_f64())
}
