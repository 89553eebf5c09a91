//! Creates millions of orders by copying the stored row of one, because as many turns would take minutes.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use abide_model::id::{ObjectId, PartitionId, PartitionKey};
use abide_model::table::{Objects, Table as _};
use abide_model::view::RawView as _;
use abide_storage::{FjallState, FjallStateSettings, Overlay, StateStore as _, load_rows};
use anyhow::Context as _;
use bytes::Bytes;

use crate::indexes::subject::{KeyedCall, SubjectNode};
use crate::indexes::{Args, PARTITIONS};
use crate::role::Role;

const BATCH_ROWS: usize = 10_000;
/// A replica that has never loaded a snapshot has this generation.
const GENERATION: u8 = 0;
/// Time for several checkpoints of the first order.
const CHECKPOINT_WAIT: Duration = Duration::from_secs(2);

/// Starts `filled` on a folder with the orders `0..count`.
pub(super) async fn node_with_orders(count: u64, filled: Command, args: &Args) -> anyhow::Result<SubjectNode> {
    let mut command = Role::PlainOrders.command()?;
    command.env("ABIDE_STORAGE__CHECKPOINT_INTERVAL", "200ms");
    let node = SubjectNode::start(command, args)?;
    node.call_each(KeyedCall::OPEN, 0..1).await?;
    tokio::time::sleep(CHECKPOINT_WAIT).await;
    node.restart_after(|data| copy_first_order(data, count), filled)
}

fn copy_first_order(data: &Path, count: u64) -> anyhow::Result<()> {
    let store = Arc::new(FjallState::open(&data.join("state"), FjallStateSettings::default())?);
    let tables = Overlay::open(partition_of(0), GENERATION, store.clone());
    let row = tables.get_raw(&row_key(0))?.context("the first order is in no checkpoint")?;
    let mut shares = vec![Vec::new(); PARTITIONS as usize];
    for number in 1..count {
        shares[partition_of(number) as usize].push(number);
    }
    for (partition, numbers) in (0..).zip(shares) {
        // Sorted rows leave no compaction that would run during the measurement.
        let mut keys: Vec<_> = numbers.into_iter().map(row_key).collect();
        keys.sort();
        for batch in keys.chunks(BATCH_ROWS) {
            load_rows(&*store, partition, GENERATION, batch.iter().map(|key| (key.clone(), row.clone())))?;
        }
    }
    Ok(store.sync()?)
}

pub(super) fn key(number: u64) -> String {
    format!("k{number}")
}

fn partition_of(number: u64) -> u32 {
    PartitionId::of(PartitionKey::of(&key(number)), PARTITIONS).0
}

fn row_key(number: u64) -> Bytes {
    Bytes::copy_from_slice(&Objects::encode_key(&ObjectId { service: "Order".into(), key: key(number) }))
}
