//! The settings of a node: one struct, read once at start.
//!
//! Later sources win: defaults, the file (`--config FILE` or `ABIDE_CONFIG`), the environment (`ABIDE_SECTION__KEY`),
//! flags (`--section.key`). All errors are reported at once.
//!
//! The first paragraph of a setting's doc comment becomes its text in `--help` and `ops/abide.toml`.

mod auth;
pub mod delay;
mod drivers;
mod fault;
mod jwt;
mod lambda;
mod log;
mod postgres;
mod secret;
mod source;
mod sql;
mod text;
mod tracing;
pub mod units;
mod upgrade;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use abide_model::id::Millis;
use abide_model::limits;
use abide_remote::reach::Reach;
use abide_remote::{Defaults, PROTOCOL_MAX, PROTOCOL_MIN};
use abide_sdk::service::{Exhausted, RetryPolicy};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::tracing::*;
pub use auth::Auth;
pub use drivers::{Drivers, Processors};
pub use fault::{ConfigError, Fault};
pub use jwt::*;
pub use lambda::LambdaConfig;
pub use log::*;
pub use postgres::PostgresConfig;
pub use secret::Secret;
pub use sql::*;
pub use text::{SHORT_USAGE, annotated_defaults, usage};
pub use units::ByteSize;
pub use upgrade::Upgrade;

/// The wildcard in lists of hosts and origins.
pub const ANY: &str = "*";

/// Records a fault for the key, with the message, unless the condition holds.
type Check<'a> = &'a mut dyn FnMut(bool, &'static str, &str);

/// The settings of a node. `--help` prints their defaults.
///
/// Start from [`Config::from_env`] or `Config::default()`, assign fields, and pass it to `ServerBuilder::config`.
///
/// ```no_run,standalone_crate
/// # mod abide { pub use abide_config::Config; pub mod config { pub use abide_config::*; } }
/// let mut config = abide::Config::from_env()?;
/// config.data = "/var/lib/shop".into();
/// config.ingress.body_bytes_max = abide::config::ByteSize::mib(1);
/// config.auth.required = true;
/// config.validate()?;
/// # Ok::<(), abide::config::ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Folder for the node's databases. The node creates it if necessary.
    pub data: PathBuf,
    /// Number of partitions, 1 to 1023. It cannot change once the data folder exists. If it is not set, an existing
    /// folder keeps its number, and a new cluster gets 8, or 32 with at least 8 `processors`.
    ///
    /// Fewer partitions are faster on one driver, and more spread better over drivers and nodes. Eight cost about a
    /// tenth of the flow throughput of a single partition. Idle partitions cost almost nothing.
    pub partitions: u32,
    pub drivers: Drivers,
    pub processors: Processors,
    /// The listener for client requests.
    pub ingress: Ingress,
    /// The listener for operators.
    pub admin: Admin,
    /// The listener for other nodes.
    pub peer: Peer,
    /// The cluster that the node belongs to.
    pub cluster: ClusterConfig,
    /// The store for backups.
    pub snapshot: Snapshot,
    /// Limits on work in progress.
    pub limits: Limits,
    /// Threads and memory of native handlers.
    pub handlers: Handlers,
    /// The databases.
    pub storage: Storage,
    /// How long results are kept.
    pub retention: Retention,
    /// The default retry policy.
    pub retry: Retry,
    /// Services in other processes.
    pub deployments: Deployments,
    /// Tokens and JWTs.
    pub auth: Auth,
    /// The node's own log.
    pub log: Log,
    /// The export of spans.
    pub tracing: Tracing,
    /// Limits of SQL queries.
    pub sql: Sql,
    /// The database of projections.
    pub postgres: PostgresConfig,
    /// Deployments on AWS Lambda.
    pub lambda: LambdaConfig,
    /// Rolling upgrades of Abide.
    pub upgrade: Upgrade,
    /// Environment variables that have the settings prefix but match no setting. They may be unrelated or misspelled,
    /// so the node warns at startup.
    #[serde(skip)]
    pub ignored: Vec<Fault>,
    /// Whether a source set `partitions`, which may equal the default. Public only so that programs can write
    /// `..Config::default()`.
    #[doc(hidden)]
    #[serde(skip)]
    pub partitions_given: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Ingress {
    /// Listen address for client requests, HTTP/1.1 and HTTP/2.
    pub addr: SocketAddr,
    /// Maximum number of open connections. A further one replaces an idle connection, or gets 429 if all are busy. One
    /// client address may use three quarters of this limit and of `ingress.requests_max`.
    pub connections_max: u32,
    /// Maximum number of requests in flight, including those that wait for a result. Further requests get 429.
    pub requests_max: u32,
    /// Maximum size of a request body, up to 32 MiB. Larger requests get 413.
    pub body_bytes_max: ByteSize,
    /// Time after which an idle connection closes, once it has sent a request. Keep it above the idle timeout of a load
    /// balancer.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub idle_timeout: Duration,
    /// Time for which a stopping node keeps serving while its health checks return 503, so that load balancers can
    /// remove it.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub shutdown_delay: Duration,
    /// Whether handlers receive authorization and cookie headers. `false` removes them before a request is stored.
    pub credentials: bool,
    /// Origins whose web pages may call every public handler from a visitor's browser and read the responses, for
    /// example `["https://app.example"]`. `*` allows all origins. The node's own origin needs no entry.
    pub origins: Vec<String>,
    /// Host names, without port, that requests may use besides `localhost` and IP addresses. Other names are refused to
    /// prevent DNS rebinding. `*` allows all names. Beyond loopback, only browsers are restricted, and with TLS only
    /// if the list has a name.
    pub hosts: Vec<String>,
    /// PEM file with the listener's certificate chain. If it is set, the listener serves only HTTPS. The node reloads
    /// the file when it changes.
    pub tls_cert: PathBuf,
    /// PEM file with the private key of `ingress.tls_cert`.
    pub tls_key: PathBuf,
}

impl Ingress {
    #[must_use]
    pub fn has_tls(&self) -> bool {
        !self.tls_cert.as_os_str().is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Admin {
    /// Listen address for the admin API, the web UI and metrics.
    pub addr: SocketAddr,
    /// Whether `admin.addr` may be reachable from other machines without `auth.required` or without TLS. Without
    /// tokens, any client that connects controls the node.
    pub allow_remote: bool,
    /// Log filter of this node, for example `warn,abide_peer=debug`. It replaces `RUST_LOG`, and SIGHUP reloads it.
    pub log_filter: String,
    /// Host names, without port, that admin requests may use besides loopback names and addresses. Other names are
    /// refused to prevent DNS rebinding.
    pub hosts: Vec<String>,
    /// PEM file with the listener's certificate chain. If it is set, the listener serves only HTTPS. The node reloads
    /// the file when it changes.
    pub tls_cert: PathBuf,
    /// PEM file with the private key of `admin.tls_cert`.
    pub tls_key: PathBuf,
}

impl Admin {
    #[must_use]
    pub fn has_tls(&self) -> bool {
        !self.tls_cert.as_os_str().is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Peer {
    /// Listen address for other nodes.
    pub addr: SocketAddr,
    /// The `host:port` at which other nodes reach this one. If empty, the node uses `peer.addr`. Set it if that
    /// is a wildcard such as `0.0.0.0:5122` and the cluster spans machines.
    pub advertise: String,
    /// Mutual TLS between nodes: `off`, `allow` (while migrating) or `require`. A cluster with tokens needs `allow` or
    /// `require`, unless one user runs all its nodes on loopback.
    pub tls: Tls,
    /// Folder that contains `ca.pem`, `node.pem` and `node-key.pem`, or else `ca.crt`, `tls.crt` and `tls.key`. Unused
    /// if `peer.tls` is `off`.
    pub certs: PathBuf,
    /// Whether `peer.addr` may be reachable from other machines without requiring TLS.
    pub allow_plain_remote: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Tls {
    Off,
    /// Uses TLS if the other node has a certificate. This serves to migrate to `Require`. Only a cluster
    /// with tokens refuses the other nodes.
    Allow,
    /// Both nodes need a certificate from the cluster's authority.
    Require,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum StartupRestore {
    Never,
    IfEmpty,
    StartEmpty,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ClusterConfig {
    /// Peer addresses of the cluster that a new node joins. If all listed nodes are new, the first one founds the
    /// cluster. With an empty list, the node founds its own.
    pub join: Vec<String>,
    /// The node's failure domain. Replicas are spread over zones.
    pub zone: String,
    /// Replicas per partition if this node founds the cluster. Change it later with `abide cluster config set`.
    pub replication_factor: u32,
    /// Time a request waits for its partition to have a leader before it fails with 503. It counts from the loss of the
    /// last leader and excludes time spent waiting for a result.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub leader_patience: Duration,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Snapshot {
    /// Destination of snapshots: `s3://bucket/prefix?region=...&endpoint=...`, `gs://bucket/prefix`,
    /// `az://container/prefix?account=...` or a folder. Use the same value on all nodes. Empty turns snapshots off.
    pub to: String,
    /// The action of a node with an empty data folder that finds backups and no cluster to join. With `never`, it
    /// exits. With `if-empty`, a single node restores the newest backup. With `start-empty`, it founds an empty
    /// cluster.
    pub restore: StartupRestore,
    /// Maximum time that a stopping single node takes to save its last snapshots. 0 saves none.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub stop_timeout: Duration,
    /// Time between two writes by which a single node shows the store that it runs, at most a minute. With `if-empty`,
    /// an empty node replaces it only after three such times of silence. 0 turns this protection off.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub heartbeat: Duration,
    /// File with the key that encrypts the snapshots, from `abide snapshot new-key`. Use the same key on all nodes, and
    /// a location without unencrypted snapshots. Empty or `plain` turns encryption off.
    pub key: PathBuf,
    /// Time for which every moment can be restored, such as `7d`. Nodes then upload their logs every 2 s, which needs
    /// `snapshot.key`. The cluster keeps the last window, so 0 changes nothing. The cluster setting `snapshot_window`
    /// overrides it, and can turn it off.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub window: Duration,
    /// Also compress the uploaded log of commands under 256 bytes. That takes more CPU time and less storage.
    pub compress_all: bool,
    /// Access key for a bucket of S3. If empty, credentials come from the environment (`AWS_ACCESS_KEY_ID`), a profile
    /// or the machine's role. Google and Azure always take theirs from the environment.
    pub access_key_id: String,
    /// Secret of the access key. Do not pass it as a flag, because other users of the machine can read flags.
    pub secret_access_key: Secret,
    /// Session token of temporary credentials.
    pub session_token: Secret,
}

impl Snapshot {
    /// Returns `None` if encryption is off.
    #[doc(hidden)]
    #[must_use]
    pub fn key_file(&self) -> Option<abide_snapshot::BackupKeyFile> {
        abide_snapshot::BackupKeyFile::from_setting(&self.key)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Limits {
    /// Maximum number of requests queued for a driver, and likewise for a handler thread. Further requests get 429.
    pub outstanding: u32,
    /// Maximum number of flows with a running attempt. Further flows wait in the log.
    pub flows: u32,
    /// Memory for sorting and counting invocations, about 200 bytes each. It is used only while operators list them.
    /// Without enough of it, such lists read the tables and are slow.
    pub list_index: ByteSize,
}

pub const LIST_INDEX: ByteSize = ByteSize::mib(256);
pub const RECENT_CALLS: ByteSize = ByteSize::mib(4);
pub const PROBLEM_AFTER: Duration = Duration::from_mins(5);
pub const HANDLER_THREADS_MAX: u32 = 256;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Handlers {
    /// Number of handler threads, up to 256. 0 means one per two processors. A handler that blocks its thread stalls
    /// the keys that share it, usually for at most five seconds.
    pub threads: u32,
    /// Time after which an idle object leaves memory.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub idle: Duration,
    /// Time after which a waiting flow is suspended and leaves memory.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub suspend_after: Duration,
    /// Number of objects in memory above which idle objects are evicted early. Busy objects stay.
    pub objects: u32,
    /// Size of object state in memory above which idle objects are evicted early.
    pub object_bytes: ByteSize,
    /// Time in one call of user code after which its key is held, at least 1s. Waits for a processor do not count.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub stuck_after: Duration,
    /// Time for which a stopping node waits for running steps and open calls, at most 1h. Longer steps run again.
    /// A cancellation waits as long for the running steps of its flow.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub stop_wait: Duration,
    /// Time for which work may stand still, or a handler only fail, before that is a problem. From 1s to 24h. A
    /// handler's option `overdue_after` allows its own work more time.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub problem_after: Duration,
    /// Code that this node does not run until an operator resumes it: `*`, `Service`, `Service/handler`,
    /// `Service/key/*` or `Service/key/handler`. It needs no quorum.
    pub paused: Vec<String>,
    /// Number of quarantines within ten minutes from which their whole handler is held. 0 means never.
    pub quarantine_keys_max: u32,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Storage {
    /// Memory for the applied changes of all partitions that await a checkpoint, at least 1 MiB. 0 means 16 to 256 MiB,
    /// depending on the machine's memory and `processors`.
    pub overlay_bytes: ByteSize,
    /// Memory for recently read blocks of the tables, at least 1 MiB. 0 means 24 MiB to 2 GiB, depending on the
    /// machine's memory and `processors`.
    pub cache_bytes: ByteSize,
    /// Maximum time between checkpoints, which write the applied changes in bulk.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub checkpoint_interval: Duration,
    /// Free disk space below which new invocations get 507. At most a quarter of the file system is reserved. 0 turns
    /// the reserve off.
    pub reserve_bytes: ByteSize,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Retention {
    /// Time to keep the result of a completed send, or of an invocation with an idempotency key.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub completed: Duration,
    /// Time to keep the journal of a completed invocation, for inspection and restarts. Keeping journals costs about
    /// half the throughput of flows, so prefer to set it per handler. Failed one-way invocations are kept as dead
    /// letters regardless.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub journal: Duration,
    /// Memory for inspecting recently completed flows whose journals are not stored, across all partitions. Flows with
    /// failures stay longer. 0 turns this off.
    pub recent: ByteSize,
    /// Memory for the latest failures and a sample of the successes of `fn` handlers, with the first KiB of their
    /// inputs and results. 0 turns this off.
    pub recent_calls: ByteSize,
    /// Time to keep the result, state and promises of a workflow after its run completes.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub workflow: Duration,
}

/// Settings for services in other processes. A node that serves only its own machine may connect to any deployment.
/// Other nodes connect only where these settings allow, because a registration could otherwise make the node call
/// internal services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Deployments {
    /// Whether deployments may have loopback addresses although this node is reachable from other machines. A
    /// registration can then make the node call local services.
    pub loopback: bool,
    /// Whether deployments may have private addresses, as in most clusters.
    pub private: bool,
    /// PEM file with the key that signs requests to deployments, the same on all nodes. Empty turns signing off. Create
    /// it with `openssl genpkey -algorithm ed25519`; `abide deployments list` shows the public key.
    pub identity: PathBuf,
    /// Time of silence after which an attempt is asked to suspend, unless its service sets another. With 0s, an attempt
    /// suspends at every wait.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub inactivity_timeout: Duration,
    /// Time an attempt may take to suspend before it is aborted.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub abort_timeout: Duration,
    /// Time for which a running handler's commands wait to share a commit with later ones. A longer time saves commits
    /// with a slow deployment, but its steps and changes of state become visible later.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub hold_time: Duration,
    /// Time to keep the journal of a completed invocation in a deployment, unless its service sets another.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub journal_retention: Duration,
    /// Highest version of the service protocol to use, 5 to 7. Lower it to avoid a bug in an SDK. Change it only while
    /// deployments have no invocations in progress.
    pub protocol_max: u32,
}

/// The retry policy for handlers that set none. The settings of the node that runs the attempt apply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Retry {
    /// Delay after the first failed attempt. The option `retry` of a type or handler overrides each setting here.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub initial_interval: Duration,
    /// Factor by which each further delay grows, at least 1.
    pub exponentiation_factor: f64,
    /// Maximum delay between attempts.
    #[serde(with = "units::duration")]
    #[schemars(with = "String")]
    pub max_interval: Duration,
    /// Maximum number of attempts, including the first. 0 means unlimited.
    pub max_attempts: u32,
    /// Action after the last attempt fails: `pause` waits for an operator, and `kill` fails the invocation.
    pub on_max_attempts: OnMaxAttempts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum OnMaxAttempts {
    /// The invocation waits for an operator.
    Pause,
    /// The invocation completes with the last failure.
    Kill,
}

impl Retry {
    #[must_use]
    pub fn policy(&self) -> RetryPolicy {
        RetryPolicy {
            initial: self.initial_interval,
            factor: self.exponentiation_factor,
            max_interval: self.max_interval,
            max_attempts: (self.max_attempts > 0).then_some(self.max_attempts),
            exhausted: match self.on_max_attempts {
                OnMaxAttempts::Pause => Exhausted::Pause,
                OnMaxAttempts::Kill => Exhausted::Fail,
            },
        }
    }
}

impl Config {
    /// Returns the number of partitions that an existing data folder must have, or `None` if any number is accepted.
    #[doc(hidden)]
    #[must_use]
    pub fn required_partitions(&self) -> Option<u32> {
        // Old folders have 8 partitions by default, even on a large machine.
        let is_default = [drivers::PARTITIONS_SMALL, drivers::default_partitions()].contains(&self.partitions);
        (self.partitions_given || !is_default).then_some(self.partitions)
    }

    /// Returns the address ranges in which deployments are allowed.
    #[doc(hidden)]
    #[must_use]
    pub fn reach(&self) -> Reach {
        let alone = [self.ingress.addr, self.admin.addr, self.peer.addr].iter().all(|addr| addr.ip().is_loopback());
        Reach { loopback: alone || self.deployments.loopback, private: alone || self.deployments.private }
    }

    /// Returns the default options for services of deployments.
    #[doc(hidden)]
    #[must_use]
    pub fn deployment_defaults(&self) -> Defaults {
        Defaults {
            inactivity: self.deployments.inactivity_timeout,
            abort: self.deployments.abort_timeout,
            hold_time: self.deployments.hold_time,
            journal: self.deployments.journal_retention,
            workflow: self.retention.workflow,
            protocol_max: self.deployments.protocol_max,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            data: PathBuf::from("abide-data"),
            partitions: drivers::default_partitions(),
            drivers: Drivers::default(),
            processors: Processors::default(),
            ingress: Ingress::default(),
            admin: Admin::default(),
            peer: Peer::default(),
            cluster: ClusterConfig::default(),
            snapshot: Snapshot::default(),
            limits: Limits::default(),
            handlers: Handlers::default(),
            storage: Storage::default(),
            retention: Retention::default(),
            retry: Retry::default(),
            deployments: Deployments::default(),
            auth: Auth::default(),
            log: Log::default(),
            tracing: Tracing::default(),
            sql: Sql::default(),
            postgres: PostgresConfig::default(),
            lambda: LambdaConfig::default(),
            upgrade: Upgrade::default(),
            ignored: Vec::new(),
            partitions_given: false,
        }
    }
}

impl Default for Ingress {
    fn default() -> Self {
        Self {
            addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 8080)),
            connections_max: 10_000,
            requests_max: 250_000,
            body_bytes_max: ByteSize(limits::BODY_BYTES_MAX as u64),
            idle_timeout: Duration::from_mins(15),
            shutdown_delay: Duration::ZERO,
            credentials: true,
            origins: Vec::new(),
            hosts: Vec::new(),
            tls_cert: PathBuf::new(),
            tls_key: PathBuf::new(),
        }
    }
}

impl Default for Admin {
    fn default() -> Self {
        Self {
            addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 9070)),
            allow_remote: false,
            log_filter: String::new(),
            hosts: Vec::new(),
            tls_cert: PathBuf::new(),
            tls_key: PathBuf::new(),
        }
    }
}

impl Default for Peer {
    fn default() -> Self {
        Self {
            addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 5122)),
            advertise: String::new(),
            tls: Tls::Off,
            certs: PathBuf::new(),
            allow_plain_remote: false,
        }
    }
}

impl Default for ClusterConfig {
    fn default() -> Self {
        Self { join: Vec::new(), zone: String::new(), replication_factor: 3, leader_patience: LEADER_PATIENCE }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { outstanding: 4096, flows: 10_000, list_index: LIST_INDEX }
    }
}

impl Default for Handlers {
    fn default() -> Self {
        Self {
            threads: 0,
            idle: Duration::from_secs(60),
            suspend_after: Duration::from_secs(30),
            objects: 20_000,
            object_bytes: ByteSize::mib(64),
            stuck_after: Duration::from_secs(60),
            stop_wait: Duration::from_secs(20),
            problem_after: PROBLEM_AFTER,
            paused: Vec::new(),
            quarantine_keys_max: 3,
        }
    }
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            overlay_bytes: ByteSize(0),
            cache_bytes: ByteSize(0),
            checkpoint_interval: Duration::from_secs(10),
            reserve_bytes: ByteSize::mib(256),
        }
    }
}

impl Default for Snapshot {
    fn default() -> Self {
        Self {
            to: String::new(),
            restore: StartupRestore::Never,
            stop_timeout: Duration::from_secs(20),
            heartbeat: Duration::from_secs(10),
            key: PathBuf::new(),
            window: Duration::ZERO,
            compress_all: false,
            access_key_id: String::new(),
            secret_access_key: Secret::default(),
            session_token: Secret::default(),
        }
    }
}

impl Default for Retention {
    fn default() -> Self {
        let default = Duration::from_millis(limits::RETENTION_DEFAULT_MS);
        Self {
            completed: default,
            journal: Duration::ZERO,
            recent: ByteSize::mib(16),
            recent_calls: RECENT_CALLS,
            workflow: default,
        }
    }
}

impl Default for Retry {
    fn default() -> Self {
        let policy = RetryPolicy::default();
        Self {
            initial_interval: policy.initial,
            exponentiation_factor: policy.factor,
            max_interval: policy.max_interval,
            max_attempts: policy.max_attempts.unwrap_or_default(),
            on_max_attempts: OnMaxAttempts::Pause,
        }
    }
}

impl Default for Deployments {
    fn default() -> Self {
        let Defaults { inactivity, abort, hold_time, journal, protocol_max, .. } = Defaults::default();
        Self {
            loopback: false,
            private: false,
            identity: PathBuf::new(),
            inactivity_timeout: inactivity,
            abort_timeout: abort,
            hold_time,
            journal_retention: journal,
            protocol_max,
        }
    }
}

/// The action that the command line requests.
#[derive(Clone, Debug, PartialEq)]
pub enum Parsed {
    /// Run a node with these settings.
    Run(Box<Config>),
    /// Print the usage text ([`usage`]) and stop.
    Help,
    /// Print the version and stop.
    Version,
}

impl Config {
    /// Reads the environment and the file that `ABIDE_CONFIG` names. Use it in programs that parse their own flags.
    ///
    /// # Errors
    /// Fails like [`Config::parse`].
    pub fn from_env() -> Result<Self, ConfigError> {
        match Self::parse(std::iter::empty(), std::env::vars_os())? {
            Parsed::Run(config) => Ok(*config),
            Parsed::Help | Parsed::Version => unreachable!("only flags request help or the version"),
        }
    }

    /// Reads the flags, the environment and the configuration file. It prints nothing and never exits. `args` excludes
    /// the program's name, and `env` is the whole environment.
    ///
    /// # Errors
    /// Returns the faults of all sources at once.
    pub fn parse(
        args: impl Iterator<Item = OsString>,
        env: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Parsed, ConfigError> {
        source::parse(args, env)
    }

    /// Checks settings that were built in code. [`Config::parse`] includes this check.
    ///
    /// # Errors
    /// Returns all faults at once.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let faults: Vec<_> =
            self.faults().into_iter().map(|(key, message)| Fault::new("settings", Some(key), message)).collect();
        if faults.is_empty() { Ok(()) } else { Err(ConfigError { faults }) }
    }

    /// Returns the key and message of each value that is out of range or conflicts with another.
    fn faults(&self) -> Vec<(&'static str, String)> {
        let mut faults = Vec::new();
        let mut check = |ok: bool, key: &'static str, message: &str| {
            if !ok {
                faults.push((key, message.to_owned()));
            }
        };
        check(!self.data.as_os_str().is_empty(), "data", "must name a folder");
        check((1..=1023).contains(&self.partitions), "partitions", "must be between 1 and 1023");
        check(self.ingress.connections_max > 0, "ingress.connections_max", "must be at least 1");
        check(self.ingress.requests_max > 0, "ingress.requests_max", "must be at least 1");
        check(!self.ingress.idle_timeout.is_zero(), "ingress.idle_timeout", "must be longer than 0s");
        check(
            (1..=limits::BODY_BYTES_MAX as u64).contains(&self.ingress.body_bytes_max.0),
            "ingress.body_bytes_max",
            "must be between 1 B and 32 MiB, the largest request that the log accepts",
        );
        check(
            self.ingress.origins.iter().all(|origin| is_origin(origin)),
            "ingress.origins",
            "must list origins as browsers write them, for example \"https://app.example\", or \"*\"",
        );
        check(
            self.ingress.hosts.iter().all(|host| host == ANY || is_host_name(host)),
            "ingress.hosts",
            "must list host names without scheme or port, for example \"abide.internal\", or \"*\"",
        );
        check(
            self.admin.allow_remote
                || self.admin.addr.ip().is_loopback()
                || (self.auth.required && self.admin.has_tls()),
            "admin.addr",
            "is not a loopback address, so the admin API needs both `auth.required = true` and `admin.tls_cert`. \
             Otherwise bind it to 127.0.0.1, or set `admin.allow_remote = true` if the network is trusted",
        );
        check(
            self.admin.hosts.iter().all(|host| is_host_name(host)),
            "admin.hosts",
            "must list host names without scheme or port, for example \"abide.internal\"",
        );
        check(
            self.admin.addr != self.ingress.addr || self.admin.addr.port() == 0,
            "admin.addr",
            "must differ from `ingress.addr`",
        );
        check(
            self.ingress.has_tls() != self.ingress.tls_key.as_os_str().is_empty(),
            "ingress.tls_key",
            "must be set together with `ingress.tls_cert`",
        );
        check(
            self.admin.has_tls() != self.admin.tls_key.as_os_str().is_empty(),
            "admin.tls_key",
            "must be set together with `admin.tls_cert`",
        );
        check(
            self.peer.advertise.is_empty() || self.peer.advertise.contains(':'),
            "peer.advertise",
            "must be the `host:port` at which other nodes reach this one",
        );
        check(
            self.peer.tls == Tls::Off || !self.peer.certs.as_os_str().is_empty(),
            "peer.certs",
            "must name the folder of the certificates; create them with `abide cluster certs create`",
        );
        check(
            self.peer.tls == Tls::Require || self.peer.allow_plain_remote || self.peer.addr.ip().is_loopback(),
            "peer.addr",
            "is not a loopback address, and TLS is not required, so any client could join the cluster. \
             Set `peer.tls = \"require\"`, or `peer.allow_plain_remote = true` if the network is trusted",
        );
        check(
            (1..=7).contains(&self.cluster.replication_factor),
            "cluster.replication_factor",
            "must be between 1 and 7",
        );
        check(self.handlers.stop_wait <= Duration::from_hours(1), "handlers.stop_wait", "must be at most 1h");
        let is_in_range = (Duration::from_secs(1)..=Duration::from_hours(24)).contains(&self.handlers.problem_after);
        check(is_in_range, "handlers.problem_after", "must be from 1s to 24h");
        check(!self.cluster.leader_patience.is_zero(), "cluster.leader_patience", "must be longer than 0s");
        check(
            self.cluster.join.iter().all(|address| address.contains(':')),
            "cluster.join",
            "must list peer addresses, for example \"10.0.0.1:5122\"",
        );
        check(
            self.snapshot.restore != StartupRestore::IfEmpty
                || (!self.snapshot.to.is_empty() && self.cluster.join.is_empty()),
            "snapshot.restore",
            "needs `snapshot.to`, and a single node without `cluster.join`",
        );
        if !self.snapshot.to.is_empty()
            && let Err(error) = self.snapshot.to.parse::<abide_snapshot::Location>()
        {
            check(false, "snapshot.to", &format!("cannot be used: {error}"));
        }
        let has_window = !self.snapshot.window.is_zero();
        check(!has_window || !self.snapshot.to.is_empty(), "snapshot.window", "needs `snapshot.to`");
        check(
            !has_window || !self.snapshot.key.as_os_str().is_empty(),
            "snapshot.window",
            "uploads requests with their credentials, so it needs `snapshot.key`: a key file, or `plain` for none",
        );
        check(
            self.snapshot.window <= Duration::from_millis(abide_model::setting::WINDOW_MS_MAX),
            "snapshot.window",
            "must be at most 390 days",
        );
        if let Some(Err(error)) = self.snapshot.key_file().map(|file| file.ids()) {
            check(false, "snapshot.key", &format!("cannot be used: {error}"));
        }
        check(
            self.snapshot.access_key_id.is_empty() == self.snapshot.secret_access_key.is_empty(),
            "snapshot.secret_access_key",
            "must be set together with `snapshot.access_key_id`",
        );
        let is_cloud = matches!(self.snapshot.to.parse(), Ok(abide_snapshot::Location::Cloud(_)));
        check(
            !is_cloud || self.snapshot.access_key_id.is_empty(),
            "snapshot.access_key_id",
            "is only for `s3://`; for Google set GOOGLE_SERVICE_ACCOUNT_KEY, and for Azure set AZURE_STORAGE_KEY",
        );
        check(
            self.snapshot.session_token.is_empty() || !self.snapshot.access_key_id.is_empty(),
            "snapshot.session_token",
            "needs `snapshot.access_key_id`",
        );
        check(
            self.retry.exponentiation_factor >= 1.0 && self.retry.exponentiation_factor.is_finite(),
            "retry.exponentiation_factor",
            "must be at least 1",
        );
        check(!self.retry.initial_interval.is_zero(), "retry.initial_interval", "must be longer than 0s");
        check(
            (PROTOCOL_MIN..=PROTOCOL_MAX).contains(&self.deployments.protocol_max),
            "deployments.protocol_max",
            "must be between 5 and 7",
        );
        check(!self.deployments.abort_timeout.is_zero(), "deployments.abort_timeout", "must be longer than 0s");
        check(self.limits.outstanding > 0, "limits.outstanding", "must be at least 1");
        check(self.limits.flows > 0, "limits.flows", "must be at least 1");
        check(self.handlers.threads <= HANDLER_THREADS_MAX, "handlers.threads", "must be at most 256");
        check(!self.handlers.idle.is_zero(), "handlers.idle", "must be longer than 0s");
        check(!self.handlers.suspend_after.is_zero(), "handlers.suspend_after", "must be longer than 0s");
        check(self.handlers.stuck_after >= Duration::from_secs(1), "handlers.stuck_after", "must be at least 1s");
        check(
            self.handlers
                .paused
                .iter()
                .all(|scope| abide_model::hold::HoldScope::parse(scope).is_some_and(|scope| scope.key != "*")),
            "handlers.paused",
            "must list `*`, `Service`, `Service/handler`, `Service/key/*` or `Service/key/handler`",
        );
        check(self.handlers.objects > 0, "handlers.objects", "must be at least 1");
        check(self.handlers.object_bytes.0 > 0, "handlers.object_bytes", "must be at least 1 B");
        for (key, size) in
            [("storage.overlay_bytes", self.storage.overlay_bytes), ("storage.cache_bytes", self.storage.cache_bytes)]
        {
            check(size.0 == 0 || size >= ByteSize::mib(1), key, "must be at least 1 MiB, or 0 for an automatic size");
        }
        check(!self.storage.checkpoint_interval.is_zero(), "storage.checkpoint_interval", "must be longer than 0s");
        for (key, retention) in [
            ("retention.completed", self.retention.completed),
            ("retention.journal", self.retention.journal),
            ("retention.workflow", self.retention.workflow),
            ("deployments.journal_retention", self.deployments.journal_retention),
        ] {
            check(retention <= RETENTION_MAX, key, "must be at most 36500d");
        }
        self.drivers.check(&mut check);
        self.processors.check(&mut check);
        self.auth.check(&mut check);
        self.tracing.check(&mut check);
        self.sql.check(&mut check);
        self.postgres.check(&mut check);
        self.lambda.check(&mut check);
        self.upgrade.check(&mut check);
        faults
    }
}

impl From<&Retention> for abide_host::Retention {
    fn from(config: &Retention) -> Self {
        Self {
            completed_ms: Millis::of(config.completed),
            journal_ms: Millis::of(config.journal),
            workflow_ms: Millis::of(config.workflow),
        }
    }
}

pub const LEADER_PATIENCE: Duration = Duration::from_secs(30);

/// A hundred years, which keeps every expiry time printable.
const RETENTION_MAX: Duration = Duration::from_secs(36_500 * 86_400);

/// Returns whether `text` is `scheme://host`, `scheme://host:port` or `*`.
fn is_origin(text: &str) -> bool {
    let uri = text.parse::<http::Uri>().ok().filter(|uri| uri.scheme().is_some());
    text == ANY
        || uri.and_then(|uri| uri.authority().map(ToString::to_string)).is_some_and(|authority| {
            text.split_once("://").is_some_and(|(_, rest)| rest == authority && !rest.contains('@'))
        })
}

fn is_host_name(host: &str) -> bool {
    !host.is_empty() && host.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
}

#[cfg(test)]
mod tests;
