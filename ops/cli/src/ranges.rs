//! `abide snapshot ranges`: lists the periods that the continuous backup can restore, and verifies them.

use std::path::PathBuf;

use abide_api::Time;
use abide_model::id::{Millis, PartitionId};
use abide_restore::replay::{Replay, ReplayOrder};
use abide_restore::{RestoreError, open_cluster};
use abide_snapshot::{Location, LogRange, Repository};
use serde::Serialize;

use crate::context::CliContext;
use crate::error::CliError;
use crate::store::{location, open, wait_for};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean, date};

const COLUMNS: &[TableColumn] = &[TableColumn::new("FROM"), TableColumn::new("UNTIL"), TableColumn::new("CHECK")];

/// The options of `ranges`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The snapshot store: a folder, or s3://bucket/prefix?region=…
    #[arg(long, value_name = "URL", value_parser = location)]
    from: Location,
    /// The cluster id, if the store holds several clusters.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Replay each period, and compare the result with the cluster's own. It needs room for all data in `TMPDIR`.
    #[arg(long)]
    verify: bool,
}

#[derive(Serialize)]
struct CheckedRange {
    from: Time,
    until: Time,
    is_verified: bool,
    fault: Option<String>,
}

#[derive(Serialize)]
struct CheckedRanges {
    ranges: Vec<CheckedRange>,
}

/// # Errors
/// Fails if the store returns an error, or if a verification finds a fault.
pub(crate) fn run(context: &CliContext, args: &Args) -> Result<(), CliError> {
    let ranges = wait_for(async {
        let repository = open_cluster(open(&args.from).await?, args.cluster.as_deref()).await?;
        let mut ranges = Vec::new();
        for range in repository.log_ranges(&repository.cuts().await?).await? {
            let fault = if args.verify { first_fault(&repository, range, std::env::temp_dir()).await? } else { None };
            let is_verified = args.verify && fault.is_none();
            ranges.push(CheckedRange { from: Time(range.from), until: Time(range.until), is_verified, fault });
        }
        Ok(CheckedRanges { ranges })
    })?;
    context.output.result(&ranges, |style| describe(&ranges.ranges, style))?;
    if ranges.ranges.iter().any(|range| range.fault.is_some()) {
        let message = "the backup is damaged; each restorable period resumes at the next cut".to_owned();
        return Err(CliError::Offline { message, code: "RS012" });
    }
    Ok(())
}

async fn first_fault(repository: &Repository, range: LogRange, folder: PathBuf) -> Result<Option<String>, CliError> {
    let partitions = Vec::from_iter((0..repository.cluster().partitions).map(PartitionId));
    // The listed end ignores the damaged segments after it.
    let until = if range.is_open { Millis(u64::MAX) } else { range.until };
    let order = ReplayOrder { partitions: &partitions, from: range.from, until, folder: &folder };
    let check = async {
        let mut replay = Replay::open(repository, order, &mut ()).await?;
        replay.advance(Millis(u64::MAX), &mut ())?;
        let damaged = replay.passed().first().map(|passed| passed.reason.clone());
        let short = (replay.reach() < range.until && range.from < range.until)
            .then(|| format!("the log ends at {}", replay.reach()));
        Ok(damaged.or(replay.hole().map(ToString::to_string)).or(short))
    };
    match check.await {
        Err(error @ (RestoreError::Diverged { .. } | RestoreError::NoCut { .. })) => Ok(Some(error.to_string())),
        result => Ok(result?),
    }
}

fn describe(ranges: &[CheckedRange], style: &Style) -> String {
    if ranges.is_empty() {
        return "The store has no continuous backup. Set `snapshot.window` to start one.\n".to_owned();
    }
    let row = |range: &CheckedRange| -> Vec<TableCell> {
        let check = if range.is_verified {
            "verified"
        } else if range.fault.is_some() {
            "damaged"
        } else {
            "not read"
        };
        vec![date(range.from).into(), date(range.until).into(), check.to_owned().into()]
    };
    let table = table::render(COLUMNS, &Vec::from_iter(ranges.iter().map(row)), style);
    let faults = ranges.iter().filter_map(|range| range.fault.as_deref());
    faults.fold(table, |text, fault| format!("{text}{}\n", clean(fault)))
}
