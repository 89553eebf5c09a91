//! `abide snapshot ranges`: lists the periods that the continuous backup can restore, and verifies them.

use std::sync::Arc;

use abide_api::Time;
use abide_restore::{CheckedPeriod, clusters, open_cluster, verify};
use abide_snapshot::{Location, Repository};
use serde::Serialize;

use crate::context::CliContext;
use crate::error::CliError;
use crate::store::{LocationParser, now, open, wait_for};
use crate::table::{self, TableCell, TableColumn};
use crate::text::{Style, clean, date};

const COLUMNS: &[TableColumn] =
    &[TableColumn::new("CLUSTER"), TableColumn::new("FROM"), TableColumn::new("UNTIL"), TableColumn::new("CHECK")];

/// The options of `ranges`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The snapshot store: a folder, or an s3://, gs:// or az:// URL.
    #[arg(long, value_name = "URL", value_parser = LocationParser)]
    from: Location,
    /// List only this cluster.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// Replay the log from each cut to the next, and compare the result with the cluster's own. It needs room for one
    /// cut and its log in `TMPDIR`.
    #[arg(long)]
    verify: bool,
}

#[derive(Serialize)]
struct CheckedRange {
    cluster_id: String,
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
/// Fails if the store returns an error, or if a verification finds a fault or no period.
pub(crate) fn run(context: &CliContext, args: &Args) -> Result<(), CliError> {
    let ranges = wait_for(async {
        let store = open(&args.from).await?;
        let mut ids = Vec::from_iter(clusters(&*store).await?.into_iter().map(Some));
        // Opening reports an unknown id, or a store without clusters.
        if args.cluster.is_some() || ids.is_empty() {
            ids = vec![args.cluster.clone()];
        }
        let mut ranges = Vec::new();
        for id in ids {
            ranges.extend(check(&open_cluster(Arc::clone(&store), id.as_deref()).await?, args).await?);
        }
        ranges.sort_by_key(|range| range.from.0);
        Ok(CheckedRanges { ranges })
    })?;
    context.output.result(&ranges, |style| describe(&ranges.ranges, style))?;
    let message = if ranges.ranges.iter().any(|range| range.fault.is_some()) {
        "the backup is damaged; each restorable period resumes at the next cut"
    } else if args.verify && ranges.ranges.is_empty() {
        "there is nothing to verify"
    } else {
        return Ok(());
    };
    Err(CliError::Offline { message: message.to_owned(), code: "RS012" })
}

async fn check(repository: &Repository, args: &Args) -> Result<Vec<CheckedRange>, CliError> {
    let cuts = repository.cuts().await?;
    let repository = &repository.seen_at(now());
    let mut periods = Vec::new();
    if args.verify {
        let ranges = repository.log_ranges(&cuts).await?;
        for range in &ranges {
            periods.extend(verify(repository, &cuts, *range, &std::env::temp_dir()).await?);
        }
        if ranges.last().map(|range| range.founded_at) != repository.logs().await?.pop_last()
            && let Some(time) = repository.last_upload().await?
        {
            let fault = "a restore cannot use the newest log, because its start mark or its cuts are missing";
            periods.push(CheckedPeriod { from: time, until: time, fault: Some(fault.to_owned()) });
        }
    } else {
        let ranges = repository.unexpired_ranges(&cuts).await?;
        periods.extend(ranges.iter().map(|range| CheckedPeriod { from: range.from, until: range.until, fault: None }));
    }
    let checked = |CheckedPeriod { from, until, fault }| {
        let cluster_id = repository.cluster().cluster_id.clone();
        let is_verified = args.verify && fault.is_none();
        CheckedRange { cluster_id, from: Time(from), until: Time(until), is_verified, fault }
    };
    Ok(periods.into_iter().map(checked).collect())
}

fn describe(ranges: &[CheckedRange], style: &Style) -> String {
    if ranges.is_empty() {
        return "No period is restorable. Set `snapshot.window`, and let no rule expire the store's objects.\n"
            .to_owned();
    }
    let row = |range: &CheckedRange| -> Vec<TableCell> {
        let check = if range.is_verified {
            "verified"
        } else if range.fault.is_some() {
            "damaged"
        } else {
            "not read"
        };
        vec![
            clean(&range.cluster_id).into(),
            date(range.from).into(),
            date(range.until).into(),
            check.to_owned().into(),
        ]
    };
    let table = table::render(COLUMNS, ranges.iter().map(row), style);
    let faults = ranges.iter().filter_map(|range| range.fault.as_deref());
    faults.fold(table, |text, fault| format!("{text}{}\n", clean(fault)))
}
