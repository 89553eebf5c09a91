//! The snapshot commands. `abide cluster snapshots` needs a running node, and `abide snapshot` also works without one.

use std::path::PathBuf;

use abide_admin::snapshot_report;
use abide_api::{Snapshot, SnapshotBody, SnapshotMade, Snapshots, SnapshotsMade, Time, Verified, VerifyBody};
use abide_model::id::PartitionId;
use abide_restore::{CopyOptions, copy, open_cluster};
use abide_snapshot::{Created, Location, Repository, SnapshotError, SnapshotId, StoreError};
use clap::{Args, Subcommand};
use serde::Serialize;
use ureq::http::Method;

use crate::api::Path;
use crate::backup_keys::{self, BackupKeyCommand};
use crate::context::CliContext;
use crate::error::CliError;
use crate::store::{LocationParser, now, open, wait_for};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, Tone, clean, size};
use crate::{ranges, restore};

/// The subcommands that need a running node.
#[derive(Subcommand)]
pub(crate) enum Online {
    /// Save the state now: each node saves the partitions that it leads.
    Create {
        /// Only this partition, such as `p0` or `meta`.
        #[arg(long, value_name = "P")]
        partition: Option<String>,
    },
    /// List the stored snapshots, newest first.
    List {
        /// Only this partition, such as `p0` or `meta`.
        #[arg(long, value_name = "P")]
        partition: Option<String>,
        /// Show at most this many snapshots per partition.
        #[arg(long, default_value_t = 3, value_name = "N")]
        limit: u32,
    },
    /// Read a snapshot and check it for damage.
    Verify {
        /// The snapshot id, as `list` shows it.
        id: SnapshotId,
        #[command(flatten)]
        depth: VerifyDepth,
    },
}

/// The subcommands that also work without a running node.
#[derive(Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save the state of a running node, or of a stopped node with --data.
    Create {
        /// The data folder of a stopped node.
        #[arg(long, value_name = "DIR", requires = "to")]
        data: Option<PathBuf>,
        /// The destination: a folder, or an s3://, gs:// or az:// URL. A running node uses its own setting.
        #[arg(long, value_name = "URL", requires = "data", value_parser = LocationParser)]
        to: Option<Location>,
        /// If the node's log cannot be applied, copy its tables without the changes that are only in the log.
        #[arg(long, requires = "data")]
        allow_incomplete: bool,
    },
    /// List the stored snapshots, newest first.
    List {
        #[command(flatten)]
        place: SnapshotSource,
        /// Show at most this many snapshots per partition.
        #[arg(long, default_value_t = 3, value_name = "N")]
        limit: u32,
    },
    /// Read a snapshot and check it for damage.
    Verify {
        /// The snapshot id, as `list` shows it.
        id: SnapshotId,
        #[command(flatten)]
        depth: VerifyDepth,
        #[command(flatten)]
        place: SnapshotSource,
    },
    /// List the periods in which the continuous backup can restore every moment.
    Ranges(ranges::Args),
    /// Restore snapshots into a data folder. The same as `abide cluster restore`.
    Restore(restore::Args),
    #[command(flatten)]
    Key(BackupKeyCommand),
}

/// How much of a snapshot `verify` reads.
#[derive(Args)]
pub(crate) struct VerifyDepth {
    /// Read every part. This is the default.
    #[arg(long, conflicts_with = "quick")]
    deep: bool,
    /// Only check that every part exists and has the right size.
    #[arg(long)]
    quick: bool,
}

impl VerifyDepth {
    fn is_deep(&self) -> bool {
        self.deep || !self.quick
    }
}

/// The options for reading the store directly.
#[derive(Args)]
pub(crate) struct SnapshotSource {
    /// Read this store directly: a folder, or an s3://, gs:// or az:// URL.
    #[arg(long, value_name = "URL", value_parser = LocationParser)]
    from: Option<Location>,
    /// The cluster id, if the store holds several clusters.
    #[arg(long, value_name = "ID", requires = "from")]
    cluster: Option<String>,
}

/// Runs a subcommand.
///
/// # Errors
/// Returns the error of the server or the store.
pub(crate) fn run(context: &CliContext, command: SnapshotCommand) -> Result<(), CliError> {
    match command {
        SnapshotCommand::Create { data: Some(data), to: Some(to), allow_incomplete } => {
            let options = CopyOptions { data, allow_incomplete, now: now() };
            create_offline(context, &to, &options)
        }
        SnapshotCommand::Create { .. } => online(context, Online::Create { partition: None }),
        SnapshotCommand::List { place: SnapshotSource { from: None, .. }, limit } => {
            online(context, Online::List { partition: None, limit })
        }
        SnapshotCommand::List { place: SnapshotSource { from: Some(from), cluster }, limit } => {
            let document = wait_for(async {
                list_offline(&open_cluster(open(&from).await?, cluster.as_deref()).await?, limit).await
            })?;
            context.output.result(&document, |style| list(&document, style))
        }
        SnapshotCommand::Verify { id, depth, place: SnapshotSource { from: None, .. } } => {
            online(context, Online::Verify { id, depth })
        }
        SnapshotCommand::Verify { id, depth, place: SnapshotSource { from: Some(from), cluster } } => {
            let document = wait_for(async {
                verify_offline(&open_cluster(open(&from).await?, cluster.as_deref()).await?, id, depth.is_deep()).await
            })?;
            verified(context, &document, &document)
        }
        SnapshotCommand::Ranges(args) => ranges::run(context, &args),
        SnapshotCommand::Restore(args) => restore::run(context, &args),
        SnapshotCommand::Key(command) => backup_keys::run(context, command),
    }
}

/// Runs a subcommand on a node.
///
/// # Errors
/// Returns the server's error.
pub(crate) fn online(context: &CliContext, command: Online) -> Result<(), CliError> {
    // Store operations can be slow, so use no timeout.
    let client = context.admin.without_timeout()?;
    let path = || Path::of(["cluster", "snapshots"]);
    match command {
        Online::Create { partition } => {
            let made = client.request_with(&Method::POST, &path(), &SnapshotBody { partition })?;
            created(context, &made, &made)
        }
        Online::List { partition, limit } => {
            let snapshots = client.get(&path().with("partition", partition).with("limit", Some(limit)))?;
            context.output.result(&snapshots, |style| list(&snapshots, style))
        }
        Online::Verify { id, depth } => {
            let path = Path::of(["cluster", "snapshots", "verify"]);
            let checked =
                client.request_with(&Method::POST, &path, &VerifyBody { id: id.to_string(), deep: depth.is_deep() })?;
            verified(context, &checked, &checked)
        }
    }
}

/// The result of an offline snapshot: the admin API's document and the number of missing entries.
#[derive(Serialize)]
struct OfflineSnapshots {
    #[serde(flatten)]
    made: SnapshotsMade,
    /// Entries that are only in the log.
    missing_entries: u64,
    /// Partitions of which the store already has a later state.
    superseded: Vec<String>,
}

fn create_offline(context: &CliContext, to: &Location, options: &CopyOptions) -> Result<(), CliError> {
    let copied = wait_for(async { Ok(copy(open(to).await?, options).await?) })?;
    let missing_entries = copied.snapshots.iter().map(|copied| copied.missing).sum();
    let snapshots = copied.snapshots.iter().map(|copied| made(&copied.created)).collect();
    let superseded: Vec<_> = copied.superseded.iter().map(ToString::to_string).collect();
    if !superseded.is_empty() {
        context.output.note(&format!("{}: not copied, because the store has a later state", superseded.join(", ")));
    }
    for id in copied.snapshots.iter().flat_map(|copied| &copied.replaced) {
        context.output.note(&format!("{id}: deleted, because this folder has the log of a later leader"));
    }
    let made = SnapshotsMade { snapshots, failed: Vec::new() };
    let copies = OfflineSnapshots { made, missing_entries, superseded };
    if missing_entries > 0 {
        context.output.note(&format!("{missing_entries} log entries are not in the copy"));
    }
    created(context, &copies, &copies.made)
}

/// Converts a new snapshot to the admin API's document.
fn made(created: &Created) -> SnapshotMade {
    let meta = &created.manifest.meta;
    SnapshotMade {
        id: created.id.to_string(),
        partition: created.id.partition.to_string(),
        index: meta.index,
        created_at: Time(meta.created_at),
        node: format!("n{}", meta.node_id),
        rows: created.manifest.rows(),
        parts: created.manifest.parts.len() as u64,
        bytes: created.manifest.stored_bytes(),
        uploaded_parts: created.uploaded_parts,
        uploaded_bytes: created.uploaded_bytes,
        reused_parts: created.reused_parts,
    }
}

fn created(context: &CliContext, document: &impl Serialize, made: &SnapshotsMade) -> Result<(), CliError> {
    context.output.result(document, |style| list_made(made, style))?;
    for failure in &made.failed {
        context.output.note(&clean(&format!("{}: {}", failure.partition, failure.error)));
    }
    let failed = made.failed.len();
    if failed == 0 { Ok(()) } else { Err(CliError::Partly { failed, total: failed + made.snapshots.len() }) }
}

async fn list_offline(repository: &Repository, limit: u32) -> Result<Snapshots, CliError> {
    let partitions: Vec<_> = (0..repository.cluster().partitions).map(PartitionId).chain([PartitionId::META]).collect();
    Ok(snapshot_report::list(repository, &partitions, limit as usize).await?)
}

async fn verify_offline(repository: &Repository, id: SnapshotId, deep: bool) -> Result<Verified, CliError> {
    let checked = repository.verify(id, deep).await;
    let is_damaged = match &checked {
        Ok(checked) => !checked.is_sound(),
        Err(error) => {
            matches!(error, SnapshotError::Damaged { .. } | SnapshotError::Store(StoreError::Unauthentic { .. }))
        }
    };
    if is_damaged {
        // A running cluster then finds, reports and repairs the damage.
        repository.request_check(id.partition).await;
    }
    let checked = checked?;
    Ok(snapshot_report::verification(id, deep, Some(&checked.manifest), &checked.faults))
}

fn verified(context: &CliContext, document: &impl Serialize, checked: &Verified) -> Result<(), CliError> {
    context.output.result(document, |style| {
        let id = clean(&checked.id);
        if checked.sound && !checked.deep {
            return format!("{id} has all its parts; their content was not read\n");
        }
        if checked.sound {
            return format!("{id} is {}\n", style.paint(Tone::Good, "sound"));
        }
        let mut out = format!("{id} is {}\n", style.paint(Tone::Bad, "damaged"));
        for fault in &checked.faults {
            out.push_str(&format!("  {}\n", clean(&format!("{} [{}]", fault.message, fault.code))));
        }
        out
    })?;
    if checked.sound { Ok(()) } else { Err(CliError::Partly { failed: 1, total: 1 }) }
}

const MADE: &[TableColumn] = &[
    TableColumn::new("PARTITION"),
    TableColumn::new("SNAPSHOT"),
    TableColumn::new("CREATED"),
    TableColumn::new("NODE").optional(3),
    TableColumn::new("ROWS").optional(1).right(),
    TableColumn::new("PARTS").optional(4).right(),
    TableColumn::new("SIZE").right(),
    TableColumn::new("SENT").optional(2).right(),
];

fn list_made(made: &SnapshotsMade, style: &Style) -> String {
    let row = |snapshot: &SnapshotMade| -> Vec<TableCell> {
        vec![
            clean(&snapshot.partition).into(),
            clean(&snapshot.id).into(),
            style.time(snapshot.created_at).into(),
            clean(&snapshot.node).into(),
            snapshot.rows.to_string().into(),
            snapshot.parts.to_string().into(),
            size(snapshot.bytes).into(),
            size(snapshot.uploaded_bytes).into(),
        ]
    };
    table::render_or("No snapshot was saved.", MADE, made.snapshots.iter().map(row), style)
}

const COLUMNS: &[TableColumn] = &[
    TableColumn::new("PARTITION"),
    TableColumn::new("SNAPSHOT"),
    TableColumn::new("CREATED"),
    TableColumn::new("NODE").optional(3),
    TableColumn::new("ROWS").optional(2).right(),
    TableColumn::new("PARTS").optional(4).right(),
    TableColumn::new("SIZE").right(),
    TableColumn::new("FAULT").optional(1).shrinks(12),
];

fn list(snapshots: &Snapshots, style: &Style) -> String {
    let rows = snapshots.snapshots.iter().map(|snapshot| row(snapshot, style));
    table::render_or("There are no snapshots.", COLUMNS, rows, style)
}

fn row(snapshot: &Snapshot, style: &Style) -> Vec<TableCell> {
    let manifest = snapshot.manifest.as_ref();
    let fault = snapshot.fault.as_ref().map(|fault| TableCell::toned(clean(&fault.message), Tone::Bad));
    vec![
        clean(&snapshot.partition).into(),
        clean(&snapshot.id).into(),
        manifest.map(|of| style.time(of.created_at)).into(),
        manifest.map(|of| clean(&of.node)).into(),
        TableCell::number(manifest.map(|of| of.rows)),
        TableCell::number(manifest.map(|of| of.parts)),
        manifest.map(|of| size(of.bytes)).into(),
        fault.unwrap_or_default(),
    ]
}

#[cfg(test)]
mod tests {
    use abide_api::{SnapshotFault, SnapshotManifest};

    use super::*;

    #[test]
    fn list_shows_damaged_snapshots() {
        let style = Style {
            width: None,
            colors: false,
            absolute: false,
            now: humantime::parse_rfc3339("2026-05-01T12:00:00Z").unwrap(),
        };
        let id = |index| SnapshotId { partition: PartitionId(0), index, tag: 1 };
        let manifest = SnapshotManifest {
            created_at: "2026-05-01T11:50:00Z".parse().unwrap(),
            node: "n1".into(),
            rows: 7,
            parts: 1,
            bytes: 2048,
            ..SnapshotManifest::default()
        };
        let fault = SnapshotFault { code: "SN016".into(), message: "it is damaged".into() };
        let named = |id: SnapshotId| Snapshot { id: id.to_string(), partition: "p0".into(), ..Snapshot::default() };
        let mut listed = Snapshots {
            snapshots: vec![
                Snapshot { manifest: Some(manifest), ..named(id(12)) },
                Snapshot { fault: Some(fault), ..named(id(11)) },
            ],
            ..Snapshots::default()
        };
        let lines = |listed: &Snapshots| -> Vec<String> {
            let text = list(listed, &style);
            text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
        };
        let sound = id(12);
        let damaged = id(11);
        assert_eq!(
            lines(&listed),
            [
                "PARTITION SNAPSHOT CREATED NODE ROWS PARTS SIZE FAULT".to_owned(),
                format!("p0 {sound} 10m ago n1 7 1 2.0 KiB"),
                format!("p0 {damaged} it is damaged"),
            ]
        );
        listed.snapshots.pop();
        assert_eq!(lines(&listed)[0], "PARTITION SNAPSHOT CREATED NODE ROWS PARTS SIZE");
        assert_eq!(list(&Snapshots::default(), &style), "There are no snapshots.\n");
    }
}
