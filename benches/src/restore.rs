//! Compares a plain restore with one into more partitions.
//!
//! The snapshots are built from rows, without a node. Each object has inline state and a row in a counted index.

use std::convert::Infallible;
use std::io::Write as _;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use abide_model::codec;
use abide_model::command::StateVersion;
use abide_model::id::{Millis, ObjectId, PartitionId, PartitionKey};
use abide_model::index::{self, IndexDefinition, IndexDefinitionRow, IndexField, IndexPhase, ValueKind};
use abide_model::table::{
    Applied, AppliedRow, CountRow, Fields, FieldsPlace, IndexCounts, IndexDefinitions, IndexRows, ObjectRow, Objects,
    Table as _,
};
use abide_model::testing::MemoryView;
use abide_model::view::RawView as _;
use abide_restore::{RestoreOptions, restore};
use abide_snapshot::{FolderStore, Repository, SnapshotKind, SnapshotMeta};
use abide_storage::{FjallState, FjallStateSettings, Overlay};
use anyhow::ensure;
use bytes::Bytes;
use clap::Parser;

use crate::role;

const SAVED_PARTITIONS: u32 = 8;
const SERVICE: &str = "Customer";
const INDEXED_FIELD: &str = "region";
/// Distinct values of the indexed field.
const REGIONS: u64 = 100;

/// Restores 8 partitions as they are, and into more partitions.
#[derive(Clone, Debug, Parser)]
struct RestoreArgs {
    /// Objects in the snapshots.
    #[arg(long, default_value_t = 1_000_000)]
    objects: u64,
    /// Partitions of the second restore.
    #[arg(long, default_value_t = 32)]
    partitions: u32,
    /// Pairs of restores.
    #[arg(long, default_value_t = 3)]
    rounds: u32,
}

pub fn main() -> anyhow::Result<()> {
    let args = RestoreArgs::parse();
    // The command uses the same kind of runtime.
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(compare(&args))
}

async fn compare(args: &RestoreArgs) -> anyhow::Result<()> {
    let RestoreArgs { objects, partitions, rounds } = *args;
    let folder = tempfile::Builder::new().prefix("bench-restore-").tempdir_in(role::scratch()?)?;
    let repository = save(&folder.path().join("snapshots"), objects).await?;
    let data = folder.path().join("node");
    let mut out = std::io::stdout();
    writeln!(out, "| objects | plain restore s | into {partitions} partitions s | ratio |\n|---|---|---|---|")?;
    for _ in 0..rounds {
        let plain = measure(&repository, &data, SAVED_PARTITIONS, objects).await?;
        let divided = measure(&repository, &data, partitions, objects).await?;
        writeln!(out, "| {objects} | {plain:.2} | {divided:.2} | {:.2} |", divided / plain)?;
    }
    Ok(())
}

async fn save(folder: &Path, objects: u64) -> anyhow::Result<Repository> {
    let store = Arc::new(FolderStore::open(folder).await?);
    let repository = Repository::open_or_create(store, "saved", SAVED_PARTITIONS).await?;
    for partition in (0..SAVED_PARTITIONS).map(PartitionId) {
        let mut tables = tables(partition, SAVED_PARTITIONS, objects)?;
        tables.put::<Applied>(&(), &AppliedRow { index: 1, term: 1, ..AppliedRow::default() });
        let meta = SnapshotMeta {
            kind: SnapshotKind::Partition,
            partition,
            index: 1,
            term: 1,
            log_time: Millis(0),
            state_hash: 0,
            node_id: 1,
            features: codec::features(),
            created_at: Millis(1),
            cut: 1,
            founded_at: 0,
        };
        let rows = tables.0.into_iter().map(|(key, value)| Ok::<_, Infallible>((Bytes::copy_from_slice(&key), value)));
        repository.create(meta, rows).await?;
    }
    Ok(repository)
}

/// Returns the seconds of one restore. Verifies and removes the folder afterwards.
async fn measure(repository: &Repository, data: &Path, partitions: u32, objects: u64) -> anyhow::Result<f64> {
    let options = RestoreOptions {
        data: data.to_owned(),
        as_of: None,
        newest_of_each: false,
        cluster_id: "restored".to_owned(),
        store_uuid: "disk".to_owned(),
        features: codec::features(),
        without: [].into(),
        without_deployments: false,
        partition_count: Some(partitions),
        replay: abide_restore::ReplayOptions::default(),
    };
    let start = Instant::now();
    restore(repository, &options).await?;
    let seconds = start.elapsed().as_secs_f64();
    verify(data, partitions, objects)?;
    std::fs::remove_dir_all(data)?;
    Ok(seconds)
}

/// Compares each partition with that of a cluster that was founded with `partitions`.
fn verify(data: &Path, partitions: u32, objects: u64) -> anyhow::Result<()> {
    let store = Arc::new(FjallState::open(&data.join("state"), FjallStateSettings::default())?);
    for partition in (0..partitions).map(PartitionId) {
        let mut found = MemoryView::default();
        Overlay::new(partition.0, store.clone()).scan_raw(&Applied::whole().1, &[u8::MAX], &mut |key, value| {
            found.0.insert(key.into(), value.clone());
            ControlFlow::Continue(())
        })?;
        ensure!(found == tables(partition, partitions, objects)?, "{partition} of {partitions} has the wrong rows");
    }
    Ok(())
}

/// Returns the share of one partition, without its applied row.
fn tables(partition: PartitionId, partitions: u32, objects: u64) -> anyhow::Result<MemoryView> {
    let definition = IndexDefinition {
        service: SERVICE.to_owned(),
        name: "by_region".to_owned(),
        fields: vec![IndexField::new(INDEXED_FIELD, ValueKind::Number)],
        is_counted: true,
        is_unique: false,
    };
    let id = definition.id();
    let mut tables = MemoryView::default();
    for number in 0..objects {
        let key = format!("customer-{number}");
        let hash = PartitionKey::of(&key);
        if PartitionId::of(hash, partitions) != partition {
            continue;
        }
        let region = Bytes::from((number % REGIONS).to_string());
        let (index_key, index_row) = index::key::row(id, &definition, &key, [Some(&region[..])].into_iter());
        let group = IndexCounts::decode_key(&index::key::count_key(&index_key))?;
        let count = tables.row::<IndexCounts>(&group).unwrap_or_default().count + 1;
        tables.put::<IndexCounts>(&group, &CountRow { count });
        tables.0.insert(index_key, IndexRows::encode_value(&index_row));
        let email = Bytes::from(format!("\"{:x}@example.com\"", hash.0));
        let row = ObjectRow {
            state: Some(StateVersion { version: 1, writer: 1 }),
            fields: FieldsPlace::here(&Fields::from([(INDEXED_FIELD.to_owned(), region), ("email".to_owned(), email)])),
            ..ObjectRow::default()
        };
        tables.put::<Objects>(&ObjectId { service: SERVICE.to_owned(), key }, &row);
    }
    let row = IndexDefinitionRow { definition, phase: IndexPhase::Ready.into(), ..IndexDefinitionRow::default() };
    tables.put::<IndexDefinitions>(&id, &row);
    Ok(tables)
}
