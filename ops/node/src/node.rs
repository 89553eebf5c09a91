//! A running node.
//!
//! A node starts in this order: data directory, databases, handler threads, driver, listeners. It stops in reverse
//! order, so accepted work is either finished or durable in the log.
//!
//! `ARCHITECTURE.md` names the main threads of a node. The archive and fjall have their own workers. These are the
//! rest:
//!
//! | thread | work |
//! |---|---|
//! | `abide-stderr` | writes the queued log lines of `serve`, unless standard error is a file |
//! | `abide-signals` | SIGTERM, SIGINT and SIGHUP in programs that call `serve` |
//! | `abide-sweep` | removes old generations, per driver |
//! | `abide-read` | reads ahead while the disk is cold; up to 8 per driver, started on demand |
//! | `abide-project` | the projections of a node, and their connections to Postgres |
//! | `abide-kafka` | one per subscription that the node reads, beside the threads of librdkafka |
//! | `abide-reclaim` | frees the replaced files and memtables of a store; started on demand |
//! | `abide-collect` | merges a keyspace of the state store once a third of it is garbage |
//! | `abide-compact` | rewrites both stores while a compaction runs |
//! | `abide-aside` | slow keys and handlers, and user code that checks a request; started on demand |
//! | `abide-step` | one per running closure of `run_blocking` |
//! | `abide-watchdog`, `abide-crashes` | samples the markers; two threads that report the end of the process |
//! | `abide-sql`, `abide-sql-scan`, `abide-otlp` | one per query, one per table scan, and the export of spans |
//! | `abide-blocking` | scans and file access of the tokio runtimes; started on demand |

mod backups;
mod certificates;
mod crash_pause;
pub(crate) mod crashes;
mod disk;
mod drivers;
mod habits;
mod last_words;
mod leave;
mod memory;
mod peer_admission;
mod ports;
mod resources;
mod runtimes;
mod second_cluster;
mod start;
mod stop;
mod stored_types;
mod subscriptions;
#[cfg(not(feature = "otlp"))]
mod without_otlp;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_engine::check::admission::IncompatibleTypes;
use abide_engine::client::LocalTransport;
use abide_engine::config::{Config, ConfigError};
use abide_engine::driver::{DriverHandle, Fatal};
use abide_engine::engine::Engine;
use abide_engine::health::{Health, Phase};
use abide_engine::membership::join::JoinError;
use abide_engine::request::EngineError;
use abide_engine::shutdown::Stop;
use abide_engine::sink::Projection;
use abide_host::Host;
use abide_ingress::ingress::{Ingress, RouterFactory};
use abide_ingress::listener::BindError;
use abide_model::error::NODE_REMOVED;
#[cfg(feature = "otlp")]
use abide_otlp::{ExportThread, Exporter};
use abide_peer::Peers;
use abide_sdk::{Client, Registry};
use abide_storage::{DataDir, DataDirError, FolderLineage, StorageError};
use tokio::task::JoinHandle as TaskHandle;

use self::certificates::ListenerCertificates;
pub use self::last_words::quarantine_crashes;
use self::ports::ListenAddresses;
use self::runtimes::{BackgroundRuntime, Runtimes};
pub use self::stop::StopOutcome;
#[cfg(not(feature = "otlp"))]
use self::without_otlp::{ExportThread, Exporter};
use crate::log_level;

/// Exit code after a failure of the log or the tables. The outcome of requests in flight is unknown.
pub const EXIT_FATAL: i32 = 70;
/// Exit code of a node that was removed from its cluster. A restart on the same data folder fails again.
pub const EXIT_REMOVED: u8 = 69;
/// Exit code after [`StopOutcome::Unsaved`].
pub const EXIT_UNSAVED: u8 = 74;

/// The node was permanently removed from its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node was removed from its cluster and cannot rejoin; to use the machine again, start with an empty data folder \
     and `--join` ({code})",
    code = NODE_REMOVED
)]
pub struct Removed;

/// Explains why the node with the data directory `data` ended with [`Removed`]. A second cluster ends that way too, but
/// its directory may hold the only copy of its data.
#[must_use]
pub fn removal_message(data: &Path) -> String {
    match DataDir::check_may_serve_at(data) {
        Err(error @ DataDirError::SecondCluster { .. }) => StartError::DataDir(error).to_string(),
        _ => Removed.to_string(),
    }
}

/// A failure to start a node. Nothing was changed unless the message says so.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StartError {
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The data directory was refused.
    #[error("{0} ({code})", code = .0.code())]
    DataDir(#[from] DataDirError),
    /// A database was refused.
    #[error("{0} ({code})", code = .0.code())]
    Storage(#[from] StorageError),
    /// The partitions could not be loaded from the databases.
    #[error(transparent)]
    Driver(#[from] Fatal),
    /// The ingress or admin listener could not be bound.
    #[error(transparent)]
    Bind(#[from] BindError),
    /// The handler threads did not start.
    #[error(transparent)]
    Host(#[from] abide_host::StartError),
    /// The key for requests to deployments cannot be used.
    #[error("`deployments.identity`: cannot use `{}`: {reason}", path.display())]
    Identity {
        /// The file.
        path: PathBuf,
        /// The reason why the key is unusable.
        reason: String,
    },
    /// The settings of `auth` or the file `admin-token` cannot be used.
    #[error("cannot start access control: {0}")]
    Access(String),
    /// The operating system refused a thread or a runtime.
    #[error("cannot start {what}: {source}")]
    System {
        /// The component that failed to start.
        what: &'static str,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// A schedule that the program declares was refused. The node was stopped again.
    #[error("schedule `{name}`: {source}")]
    Schedule {
        /// The schedule's name.
        name: String,
        /// The reason for the refusal.
        source: EngineError,
    },
    /// This build would misread or destroy the data that earlier builds have stored. The message has the remedies.
    #[error(transparent)]
    StoredTypes(#[from] IncompatibleTypes),
    /// The peer listener could not be bound.
    #[error("cannot listen for other nodes at {addr}: {source}; choose another `peer.addr`")]
    Peer {
        /// The configured address.
        addr: SocketAddr,
        /// The error from the operating system.
        source: std::io::Error,
    },
    /// The transport between nodes failed to start.
    #[error("{0} ({code})", code = .0.code())]
    Transport(#[from] abide_peer::PeerError),
    /// The node could not join the cluster.
    #[error(transparent)]
    Join(#[from] JoinError),
    /// The node does not belong to its cluster any more.
    #[error(transparent)]
    Removed(#[from] Removed),
    /// The cluster could not be founded.
    #[error("the cluster cannot be founded: {0}")]
    Found(#[from] EngineError),
    /// The restore that `snapshot.restore` requests has failed. The next start repeats it.
    #[error("cannot restore the empty data folder: {reason} ({code})")]
    Restore {
        /// The stable code of the error.
        code: &'static str,
        /// The description of the error.
        reason: String,
    },
    /// The data folder is empty, and the store has backups or cannot be searched for them. No cluster was founded.
    #[error(
        "the data folder is empty, and a new cluster could hide lost data: {reason} ({code}). To found an empty cluster \
         anyway, start once with `--snapshot.restore start-empty`"
    )]
    BesideBackups {
        /// The stable code of the error.
        code: &'static str,
        /// The description of the error.
        reason: String,
    },
    /// The driver ended before it was ready.
    #[error("the driver ended during startup; see the log for the reason")]
    DriverGone,
}

/// Describes a failed start, and names the page of the manual that has the remedy.
#[must_use]
pub fn start_failure_message(error: &StartError) -> String {
    let page = match error {
        StartError::DataDir(_) => "ops/manual/src/reference/errors.md#data-directory",
        StartError::Storage(_) | StartError::Driver(_) => "ops/manual/src/reference/errors.md#storage",
        StartError::Transport(_) => "ops/manual/src/reference/errors.md#peers",
        StartError::Join(_) => "ops/manual/src/operate/clusters.md#add-a-node",
        StartError::Restore { .. } => "ops/manual/src/operate/backups.md#restore-at-startup",
        StartError::BesideBackups { .. } => "ops/manual/src/operate/backups.md#a-lost-disk",
        StartError::Access(_) => "ops/manual/src/operate/access.md",
        StartError::StoredTypes(_) => {
            return format!(
                "{error}\nSee ops/manual/src/reference/deploys.md#stored-types-at-the-start in the manual."
            );
        }
        _ => return error.to_string(),
    };
    format!("{error}; see {page} in the manual")
}

/// A running node. Dropping it without [`Node::stop`] closes its listeners; the driver ends when the last client is
/// dropped.
pub struct Node {
    engine: Engine,
    ingress: Ingress,
    /// Closes the port of the ingress. Its requests in flight continue until `stop`, and for a few seconds after it.
    close_ingress: Stop,
    stop: Stop,
    health: Health,
    admitted: stored_types::Admitted,
    addresses: ListenAddresses,
    certificates: ListenerCertificates,
    shutdown_delay: Duration,
    stop_wait: Duration,
    /// The listeners and background tasks.
    tasks: Vec<TaskHandle<()>>,
    runtimes: Runtimes,
    backups: Option<backups::NodeBackups>,
    /// A separate runtime, so that the encoding of rows never delays requests.
    projection_runtime: Option<BackgroundRuntime>,
    peers: Peers,
    host: Host,
    _witness: Arc<last_words::Witness>,
    driver: DriverHandle,
    driver_threads: drivers::DriverThreads,
    exporter: Option<ExportThread>,
}

impl Node {
    /// Starts a node with the handlers in `registry`. Returns when it serves requests. Blocks; do not call it on a
    /// runtime's worker thread. `router` builds the program's own routes for the port of the ingress.
    ///
    /// # Errors
    /// [`StartError`].
    pub fn start(
        config: &Config,
        registry: &Registry,
        router: Option<RouterFactory>,
        version: &'static str,
        release: &str,
    ) -> Result<Self, StartError> {
        let node = start::start(config, registry, router, version, release)?;
        if node.health.phase() == Phase::Removed {
            node.stop();
            return Err(Removed.into());
        }
        Ok(node)
    }

    /// Runs `projections` until the node stops. Call it at most once.
    ///
    /// # Errors
    /// [`StartError`] if their thread does not start, or the data directory `data` is not writable.
    pub fn project(&mut self, projections: Vec<Projection>, data: &Path) -> Result<(), StartError> {
        if projections.is_empty() {
            return Ok(());
        }
        let lineage = FolderLineage::extend(data, abide_engine::random::u128() as i64)
            .map_err(|source| StartError::System { what: "the projections", source })?;
        let runtime = runtimes::background("abide-project", "the runtime of the projections", 1)?;
        let runtime = self.projection_runtime.insert(runtime).handle();
        let copy = self.engine.projections().run(projections, &lineage, self.stop.clone());
        self.tasks.push(runtime.spawn(self.admitted.before(copy)));
        Ok(())
    }

    #[must_use]
    pub fn engine(&self) -> &Engine {
        &self.engine
    }

    /// Returns an in-process client.
    #[must_use]
    pub fn client(&self) -> Client {
        Client::new(Arc::new(LocalTransport::new(self.engine.clone())))
    }

    /// Returns the ingress as a `tower::Service`.
    #[must_use]
    pub fn service(&self) -> Ingress {
        self.ingress.clone()
    }

    #[must_use]
    pub fn ingress(&self) -> SocketAddr {
        self.addresses.ingress
    }

    #[must_use]
    pub fn admin(&self) -> SocketAddr {
        self.addresses.admin
    }

    #[must_use]
    pub fn ingress_url(&self) -> String {
        url(self.addresses.ingress, self.certificates.ingress.is_some())
    }

    #[must_use]
    pub fn admin_url(&self) -> String {
        url(self.addresses.admin, self.certificates.admin.is_some())
    }

    #[must_use]
    pub fn peer(&self) -> SocketAddr {
        self.addresses.peer
    }

    /// Calls `apply` with the cluster setting `log_level` and on every change, until the node stops. `None` means that
    /// each node uses its own configuration.
    pub fn on_log_level(&self, apply: impl FnMut(Option<&str>) + Send + 'static) {
        let cluster = self.engine.cluster().clone();
        self.runtimes.listeners.handle().spawn(log_level::follow(cluster, apply, self.stop.clone()));
    }

    /// Waits until the node is removed from its cluster. It refuses all requests from then on, and can only be stopped.
    pub async fn removed(&self) -> Removed {
        self.health.removed().await;
        Removed
    }

    #[must_use]
    pub fn runtime(&self) -> &tokio::runtime::Handle {
        self.runtimes.listeners.handle()
    }

    /// Rereads the certificates for connections between nodes. Unusable files are logged, and the previous certificates
    /// stay in use.
    pub fn reload_certificates(&self) {
        self.peers.reload_certificates();
    }
}

fn url(addr: SocketAddr, has_tls: bool) -> String {
    format!("{}://{addr}", if has_tls { "https" } else { "http" })
}
