//! Opens the continuous backup for the commands that read the past.

use std::time::{Duration, Instant};

use abide_api::{Cluster, Service};
use abide_model::id::Millis;
use abide_restore::{clusters, open_cluster};
use abide_snapshot::Location;

use super::past::backup::{ContinuousLog, UploadReport};
use crate::api::Path;
use crate::context::CliContext;
use crate::error::{CliError, Exit};
use crate::restore::UndoArgs;
use crate::store::{LocationParser, now, open};
use crate::text::clean;

const STORE_VARIABLE: &str = "ABIDE_SNAPSHOT__TO";
/// The longest wait for the upload of the latest changes. Nodes upload every 2 s.
const UPLOAD_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The backup that holds the past.
#[derive(clap::Args)]
pub(crate) struct SourceArgs {
    /// The snapshot store: a folder, or an s3://, gs:// or az:// URL. The default is ABIDE_SNAPSHOT__TO.
    #[arg(long = "from", value_name = "URL", value_parser = LocationParser)]
    store: Option<Location>,
    /// Read the backup of this cluster id, even from an outdated copy of the store. The default is the cluster of `--admin`,
    /// and a repair accepts no other.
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
    /// The node's refusal of the service. It applies unless the backup has data of a type that is gone.
    pub(super) unknown_service: Option<CliError>,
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
        let is_read = purpose == SourcePurpose::Read;
        let live = match context.admin.get::<Cluster>(&Path::of(["cluster"])) {
            Err(_) if is_read => None,
            cluster => cluster?.read().cluster_id,
        };
        let wanted = self.cluster.as_deref().or(live.as_deref());
        if !is_read && wanted != live.as_deref() {
            let text = "a repair needs the backup of the node's own cluster, because only that log shows the changes \
                        that it would overwrite; read another cluster with `abide state get --as-of`";
            return Err(CliError::Usage(text.to_owned()));
        }
        if self.cluster.is_none() && !saved.is_empty() && live.as_ref().is_some_and(|id| !saved.contains(id)) {
            let others = clean(&saved.join(", "));
            let text = format!("the store has no backup of the node's cluster; `--cluster` can read that of {others}");
            return Err(CliError::Usage(text));
        }
        let repository = open_cluster(store, wanted).await?;
        let mut service = service.to_owned();
        let mut unknown_service = None;
        let mut report = None;
        if live.as_ref() == Some(&repository.cluster().cluster_id) {
            match context.admin.get::<Service>(&Path::of(["services", &service])) {
                Ok(described) => service = described.read().name,
                Err(error) => unknown_service = Some(error).filter(|error| error.exit() == Exit::NotFound),
            }
            match wait_for_upload(context) {
                Err(error) if is_read => context.output.note(&error.to_string()),
                result => report = result?,
            }
        }
        let mut log = ContinuousLog::list(repository, self.undone.erasures(), &saved).await?;
        if let Some(report) = &report {
            match log.extend_to(report).await {
                Err(error) if is_read && self.cluster.is_some() => context.output.note(&error.to_string()),
                result => result?,
            }
        }
        let now = log.uploaded_until().unwrap_or_else(now);
        Ok(PastSource { log, service, now, unknown_service })
    }

    fn location(&self) -> Result<Location, CliError> {
        if let Some(location) = &self.store {
            return Ok(location.clone());
        }
        let missing =
            || CliError::Usage(format!("name the snapshot store with a flag or {STORE_VARIABLE}; see `--help`"));
        let text = abide_api::input::environment(STORE_VARIABLE).ok_or_else(missing)?;
        text.parse::<Location>().map_err(|error| CliError::Usage(format!("{STORE_VARIABLE}: {error}")))
    }
}

/// Waits until the nodes have uploaded every change and erasure from before this call. Returns `None` if the cluster has
/// no continuous backup.
///
/// # Errors
/// [`CliError::NotYet`] after [`UPLOAD_WAIT`].
pub(super) fn wait_for_upload(context: &CliContext) -> Result<Option<UploadReport>, CliError> {
    let begun = Instant::now();
    let mut wanted = None;
    while begun.elapsed() < UPLOAD_WAIT {
        let cluster = context.admin.get::<Cluster>(&Path::of(["cluster"]))?.read();
        let Some(backup) = cluster.backups.continuous else { return Ok(None) };
        if let Some(until) = backup.ranges.last().map(|range| range.until.0)
            && until >= *wanted.get_or_insert(until.plus(backup.lag_ms))
        {
            let cluster_time = until.plus(backup.lag_ms);
            return Ok(Some(UploadReport { until, cluster_time, ends: backup.uploaded }));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    let text = "the backup lags, so it may lack recent changes and erasures; see `abide cluster status`";
    Err(CliError::NotYet(text.to_owned()))
}
