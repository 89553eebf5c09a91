//! Opens the continuous backup for the commands that read the past.

use std::time::{Duration, Instant};

use abide_api::Cluster;
use abide_model::id::Millis;
use abide_restore::{clusters, open_cluster};
use abide_snapshot::Location;
use serde_json::Value;

use super::past::backup::ContinuousLog;
use crate::api::Path;
use crate::context::CliContext;
use crate::error::CliError;
use crate::restore::UndoArgs;
use crate::store::{location, now, open};
use crate::text::clean;

const STORE_VARIABLE: &str = "ABIDE_SNAPSHOT__TO";
/// The longest wait for the upload of the latest changes. Nodes upload every 2 s.
const UPLOAD_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The backup that holds the past.
#[derive(clap::Args)]
pub(crate) struct SourceArgs {
    /// The snapshot store: a folder, or s3://bucket/prefix?region=… The default is ABIDE_SNAPSHOT__TO.
    #[arg(long = "from", value_name = "URL", value_parser = location)]
    store: Option<Location>,
    /// The cluster id, if the store holds several clusters. The default is the cluster of `--admin`.
    #[arg(long, value_name = "ID")]
    cluster: Option<String>,
    #[command(flatten)]
    undone: UndoArgs,
}

pub(super) struct PastSource {
    pub(super) log: ContinuousLog,
    /// The stored name of the service. Without a node, it is the name that the operator gave.
    pub(super) service: String,
    /// The end of the period that a command should read by default.
    pub(super) now: Millis,
}

/// A read accepts a backup that lags or belongs to another cluster. A repair would write a wrong state from it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SourcePurpose {
    Read,
    Repair,
}

impl SourceArgs {
    /// Refuses flags of the past in a command that reads the present.
    pub(super) fn refuse(&self) -> Result<(), CliError> {
        let undone = self.undone.erasures();
        if self.store.is_some() || self.cluster.is_some() || undone.all || !undone.ids.is_empty() {
            return Err(CliError::Usage("only `--as-of` reads from a backup".to_owned()));
        }
        Ok(())
    }

    /// Opens the backup. If a node of its cluster responds, it first waits for the upload of the latest changes.
    pub(super) async fn open(
        &self,
        context: &CliContext,
        service: &str,
        purpose: SourcePurpose,
    ) -> Result<PastSource, CliError> {
        let store = open(&self.location()?).await?;
        let saved = clusters(&*store).await?;
        let live = context.admin.get::<Cluster>(&Path::of(["cluster"])).ok().and_then(|it| it.read().cluster_id);
        let live = live.filter(|id| saved.contains(id));
        let repository = open_cluster(store, self.cluster.as_deref().or(live.as_deref())).await?;
        let mut service = service.to_owned();
        let mut uploaded_until = None;
        if live.as_ref() == Some(&repository.cluster().cluster_id) {
            let described = context.admin.get::<Value>(&Path::of(["services", &service])).ok();
            service = described.and_then(|it| Some(it["name"].as_str()?.to_owned())).unwrap_or(service);
            match wait_for_upload(context) {
                Ok(until) => uploaded_until = until,
                Err(error) if purpose == SourcePurpose::Repair => return Err(error),
                Err(error) => context.output.note(&error.to_string()),
            }
        } else if purpose == SourcePurpose::Repair && self.cluster.is_none() {
            let id = clean(&repository.cluster().cluster_id);
            let text = format!("the backup is not of the node's cluster; pass `--cluster {id}` to restore from it");
            return Err(CliError::Usage(text));
        }
        let log = ContinuousLog::list(repository, self.undone.erasures(), uploaded_until).await?;
        Ok(PastSource { log, service, now: uploaded_until.unwrap_or_else(now) })
    }

    fn location(&self) -> Result<Location, CliError> {
        if let Some(location) = &self.store {
            return Ok(location.clone());
        }
        let missing =
            || CliError::Usage(format!("name the snapshot store with a flag or {STORE_VARIABLE}; see `--help`"));
        let text = abide_api::input::environment(STORE_VARIABLE).ok_or_else(missing)?;
        location(&text).map_err(|error| CliError::Usage(format!("{STORE_VARIABLE}: {error}")))
    }
}

/// Waits until the store has every change and erasure from before this call. Returns the time through which it is
/// complete by the cluster's clock, or `None` if the cluster has no continuous backup.
///
/// # Errors
/// [`CliError::NotYet`] after [`UPLOAD_WAIT`].
pub(super) fn wait_for_upload(context: &CliContext) -> Result<Option<Millis>, CliError> {
    let begun = Instant::now();
    let mut wanted = None;
    while begun.elapsed() < UPLOAD_WAIT {
        let cluster = context.admin.get::<Cluster>(&Path::of(["cluster"]))?.read();
        let Some(backup) = cluster.backups.and_then(|backups| backups.continuous) else { return Ok(None) };
        if let Some(until) = backup.ranges.last().map(|range| range.until.0)
            && until >= *wanted.get_or_insert(until.plus(backup.lag_ms))
        {
            return Ok(Some(until));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let text = "the backup lags, so it may lack recent changes and erasures; see `abide cluster status`";
    Err(CliError::NotYet(text.to_owned()))
}
