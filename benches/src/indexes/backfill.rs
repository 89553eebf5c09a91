//! Compares the throughput of turns during a backfill with that after it. Both loads begin with a restart.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use super::queries::{OPEN_COUNT, check_open_count};
use super::subject::{KeyedCall, SubjectNode};
use super::{Args, print_row};
use crate::load::keys::Keys;
use crate::role::Role;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const BACKFILL_TIMEOUT: Duration = Duration::from_secs(3_600);
const BASELINE_MAX: Duration = Duration::from_secs(60);

/// Adds the index to the orders of `node`, and returns the node.
pub(super) async fn measure(node: SubjectNode, args: &Args) -> anyhow::Result<SubjectNode> {
    let node = node.restart(Role::IndexedOrders)?;
    let start = Instant::now();
    let during = turns_per_second(&node, args, wait_until_ready(&node)).await?;
    let length = start.elapsed();
    check_open_count(&node, args.objects).await?;

    args.wait_for_checkpoint().await;
    let node = node.restart(Role::IndexedOrders)?;
    let baseline = async {
        sleep(length.min(BASELINE_MAX)).await;
        Ok(())
    };
    let after = turns_per_second(&node, args, baseline).await?;
    let measure = format!("turns/s during a backfill of {} objects in {length:.1?}", args.objects);
    print_row(&measure, during, "the ready index", after)?;
    Ok(node)
}

/// Calls random orders until `end` completes.
async fn turns_per_second(
    node: &SubjectNode,
    args: &Args,
    end: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<f64> {
    let is_running = Rc::new(Cell::new(true));
    let continues = Rc::clone(&is_running);
    let mut keys = Keys::new(args.objects, 1, 0);
    let keys = std::iter::from_fn(move || continues.get().then(|| keys.next()));
    let stop = async { end.await.map(|()| is_running.set(false)) };
    let start = Instant::now();
    let (turns, ()) = tokio::try_join!(node.call_each(KeyedCall::VISIT, keys), stop)?;
    Ok(turns as f64 / start.elapsed().as_secs_f64())
}

async fn wait_until_ready(node: &SubjectNode) -> anyhow::Result<()> {
    let mut connection = node.connect().await?;
    let until = Instant::now() + BACKFILL_TIMEOUT;
    loop {
        let (status, answer) = connection.ask("GET", OPEN_COUNT, "").await?;
        if status == 200 {
            return Ok(());
        }
        let answer = String::from_utf8_lossy(answer);
        ensure!(status == 503 && Instant::now() < until, "the index is not ready, status {status}: {answer}");
        sleep(POLL_INTERVAL).await;
    }
}
