//! `abide cluster restore`: restores a cluster from snapshots and reports the data loss.

mod report;

use std::io::{self, Write as _};
use std::path::PathBuf;
use std::time::Duration;

use abide_api::Time;
use abide_model::codec;
use abide_model::erasure::ErasureId;
use abide_model::hold::{COPY_ID_PREFIX, is_copy_id};
use abide_model::id::{Millis, PartitionId};
use abide_restore::{ErasureDecision, LogUse, ReplayOptions, RestoreOptions, UndoneErasures, open_cluster, restore};
use abide_snapshot::Location;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use crate::context::CliContext;
use crate::error::CliError;
use crate::store::{LocationParser, now, open, wait_for};
use crate::text::date;
use report::{describe, render};

/// `--as-of` may be this far ahead, because the clock of this machine may lag behind the cluster's.
const CLOCK_LAG_MAX: Duration = Duration::from_secs(60);

/// The options of `restore`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The snapshot store: a folder, or an s3://, gs:// or az:// URL.
    #[arg(long, value_name = "URL", value_parser = LocationParser)]
    from: Location,
    /// The data folder of the new node. It must be empty or missing.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The cluster id, if the store holds several clusters.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    /// The moment to restore: a date, or an age such as `2h`. Without a continuous backup, the last snapshots before it
    /// are used.
    #[arg(long, value_name = "TIME", value_parser = time)]
    as_of: Option<Millis>,
    /// Use the newest snapshot of each partition, even if they were taken at different times. This restores newer data,
    /// but may lose messages between partitions.
    #[arg(long)]
    newest_of_each: bool,
    /// Also apply the log of the partitions that reach further than others. They agree on all messages, but differ in age.
    #[arg(long, conflicts_with_all = ["newest_of_each", "without_log"])]
    everything: bool,
    /// Restore only snapshots, without the continuous backup.
    #[arg(long)]
    without_log: bool,
    #[command(flatten)]
    undone: UndoArgs,
    /// Also repeat the erasures of this other cluster in the store, because it served your users. May be repeated.
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    repeat_erasures_of: Vec<String>,
    /// Leave out the erasures and revocations of this other cluster, because it was a drill. May be repeated.
    #[arg(long, value_name = "CLUSTER", value_delimiter = ',')]
    ignore_erasures_of: Vec<String>,
    /// Start this partition empty, for example `p3`, because none of its snapshots can be read. Its objects,
    /// invocations and schedules are lost. May be repeated.
    #[arg(long, value_name = "P", value_delimiter = ',')]
    without_partition: Vec<PartitionId>,
    /// Make a copy for tests. Its restored work, schedules and projections wait for an operator. It has no deployments
    /// or tokens, and saves no backups.
    #[arg(long, conflicts_with = "keep_cluster_id")]
    copy: bool,
    /// Leave out the registered deployments. The restored work of the program's own handlers still runs; see `--copy`.
    #[arg(long)]
    without_deployments: bool,
    /// The number of partitions of the new cluster: a multiple of the saved number, which is the default.
    #[arg(long, value_name = "N")]
    partitions: Option<u32>,
    /// Keep the cluster id. Use this only if no old node will ever start again, because it would be accepted as a node
    /// of the new cluster.
    #[arg(long)]
    keep_cluster_id: bool,
}

/// The erasures that a command should not respect.
#[derive(clap::Args, Default)]
pub(crate) struct UndoArgs {
    /// Let the data of this later erasure return, or that of `all` of them. May be repeated.
    #[arg(long, value_name = "ID", value_delimiter = ',', value_parser = erasure)]
    undo_erasure: Vec<ErasureChoice>,
}

#[derive(Clone, Copy)]
enum ErasureChoice {
    One(ErasureId),
    All,
}

impl UndoArgs {
    pub(crate) fn erasures(&self) -> UndoneErasures {
        let mut undone = UndoneErasures::default();
        for choice in &self.undo_erasure {
            match choice {
                ErasureChoice::One(id) => undone.ids.extend([*id]),
                ErasureChoice::All => undone.all = true,
            }
        }
        undone
    }
}

fn erasure(text: &str) -> Result<ErasureChoice, &'static str> {
    if text.trim().eq_ignore_ascii_case("all") {
        return Ok(ErasureChoice::All);
    }
    text.trim().parse().map(ErasureChoice::One).map_err(|_| "expected an id that begins with `era_1`, or `all`")
}

impl Args {
    fn replay(&self) -> ReplayOptions {
        let log = if self.everything { LogUse::Everything } else { LogUse::Horizon };
        let repeated = self.repeat_erasures_of.iter().map(|id| (id.clone(), ErasureDecision::Repeat));
        let ignored = self.ignore_erasures_of.iter().map(|id| (id.clone(), ErasureDecision::Ignore));
        ReplayOptions {
            log: if self.without_log { LogUse::Ignore } else { log },
            undone_erasures: self.undone.erasures(),
            other_clusters: repeated.chain(ignored).collect(),
            redactor: Some(abide_admin::without_erased_key),
            began_at: now(),
        }
    }
}

/// Returns whether [`time`] reads `text` as a date, and not as an age.
pub(crate) fn is_date(text: &str) -> bool {
    text.contains([':', '-', '/']) || text.parse::<u64>().is_ok_and(|number| number > 0)
}

/// Parses a date, or an age before now. A date without an offset is in UTC, with a warning if the local zone differs.
pub(crate) fn time(text: &str) -> Result<Millis, String> {
    if is_date(text) {
        let at = abide_api::input::time_or_utc(text).map_err(|error| format!("{error}, or a duration such as `2h`"))?;
        let lacks_offset = abide_api::input::time(text).is_err();
        if lacks_offset && let Some(local) = local_reading(at).filter(|local| *local != at) {
            let [at, local] = [at, local].map(|time| date(Time(time)));
            // There is nowhere to report a closed standard error.
            let _ = writeln!(
                io::stderr(),
                "Warning: a date without an offset is in UTC, so this uses {at}. If you meant local time, pass {local}."
            );
        }
        return Ok(at);
    }
    let ago = abide_api::input::duration(text.trim_end().trim_end_matches(" ago"))
        .map_err(|error| format!("{error}, or a date such as `2026-05-01T12:00:00Z`"))?;
    Ok(Millis(now().0.saturating_sub(Millis::of(ago))))
}

/// Returns the moment at which a local clock shows the date and time that `at` has in UTC.
fn local_reading(at: Millis) -> Option<Millis> {
    let variable = std::env::var("TZ");
    let name = variable.as_deref().unwrap_or("/etc/localtime").trim_start_matches(':');
    let named = TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok();
    let zone = named.or_else(|| TimeZone::tzif(name, &std::fs::read(name).ok()?).ok())?;
    let shown = TimeZone::UTC.to_datetime(Timestamp::from_millisecond(at.0.try_into().ok()?).ok()?);
    zone.to_timestamp(shown).ok()?.as_millisecond().try_into().ok().map(Millis)
}

/// Restores a cluster into a data folder.
///
/// # Errors
/// Fails if the store returns an error or the folder is not empty.
pub(crate) fn run(context: &CliContext, args: &Args) -> Result<(), CliError> {
    refuse_future(args.as_of, now())?;
    if let Some(id) = args.repeat_erasures_of.iter().find(|id| args.ignore_erasures_of.contains(id)) {
        return Err(CliError::Usage(format!(
            "pass {id} to only one of `--repeat-erasures-of` and `--ignore-erasures-of`"
        )));
    }
    if args.keep_cluster_id {
        context.output.confirm("Keep the cluster id? No node of the old cluster may ever start again.")?;
    }
    let report = wait_for(async {
        let repository = open_cluster(open(&args.from).await?, args.cluster.as_deref()).await?;
        let old = repository.cluster().cluster_id.clone();
        let prefix = if args.copy || is_copy_id(&old) { COPY_ID_PREFIX } else { "cl_" };
        let options = RestoreOptions {
            data: args.data.clone(),
            as_of: args.as_of,
            newest_of_each: args.newest_of_each,
            cluster_id: if args.keep_cluster_id { old } else { format!("{prefix}{:032x}", random()?) },
            store_uuid: format!("{:032x}", random()?),
            features: codec::features(),
            without: args.without_partition.iter().copied().collect(),
            without_deployments: args.without_deployments,
            partition_count: args.partitions,
            replay: args.replay(),
        };
        Ok(restore(&repository, &options).await?)
    })?;
    let document = render(&report, now());
    context.output.result(&document, |style| describe(&report, args, now(), style))
}

/// A local time east of UTC would otherwise restore the newest state, including the mistake that it should precede.
fn refuse_future(as_of: Option<Millis>, now: Millis) -> Result<(), CliError> {
    let Some(as_of) = as_of.filter(|as_of| *as_of > now + CLOCK_LAG_MAX) else { return Ok(()) };
    let (as_of, now) = (date(Time(as_of)), date(Time(now)));
    Err(CliError::Usage(format!("`--as-of` is {as_of}, but it is only {now}; a date without an offset is in UTC")))
}

pub(crate) fn random() -> Result<u128, CliError> {
    let mut bytes = [0; 16];
    getrandom::fill(&mut bytes).map_err(|error| CliError::Local(format!("cannot generate a random id: {error}")))?;
    Ok(u128::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_of_in_the_future_is_refused_as_it_was_read() {
        let now = Millis(1_700_000_000_000);
        assert!(refuse_future(Some(now + CLOCK_LAG_MAX), now).is_ok());
        let refusal = refuse_future(time("2023-11-14 23:00:00").ok(), now).unwrap_err().to_string();
        assert!(refusal.contains("is 2023-11-14T23:00:00.000Z"), "{refusal}");
    }

    #[test]
    fn as_of_accepts_dates_and_ages() {
        assert_eq!(time("2023-11-14T22:13:20Z"), Ok(Millis(1_700_000_000_000)));
        for age in ["2h", "1h 60m ago"] {
            let ago = time(age).unwrap();
            assert!(now().0 - ago.0 >= 7_200_000);
        }
        assert!(time("yesterday").is_err());
    }
}
