//! The settings of a node: one struct, read once at start.
//!
//! Later sources win: defaults, the file (`--config FILE` or `ABIDE_CONFIG`), the environment (`ABIDE_DATA`,
//! `ABIDE_INGRESS`, `ABIDE_ADMIN`, `ABIDE_PARTITIONS`, and `ABIDE_SECTION__KEY` for every setting), flags (`--data`,
//! `--ingress`, `--admin`, `--partitions`, and `--section.key` for every setting). Names are the same in all of them.
//! Unknown names are faults, and all faults are reported at once.

mod fault;
mod secret;
mod source;
mod text;
pub mod units;

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use abide_model::limits;
use abide_remote::reach::Reach;
use abide_remote::{Defaults, PROTOCOL_MAX, PROTOCOL_MIN};
use abide_sdk::service::{Exhausted, RetryPolicy};
use serde::{Deserialize, Serialize};

pub use fault::{ConfigError, Fault};
pub use secret::Secret;
pub use text::{annotated_defaults, usage};
pub use units::ByteSize;

/// In lists of hosts and origins: all of them.
pub const ANY: &str = "*";

/// All settings of a node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    /// Folder of the node's databases; created when absent. Default `abide-data`.
    pub data: PathBuf,
    /// Number of partitions of a new data folder, 1 to 1023; fixed once the folder exists. Default 8.
    ///
    /// Fewer partitions are faster on one node, and more spread better over a cluster. The default allows eight leaders and costs
    /// about a tenth of the flow throughput of a single partition. Idle partitions cost almost nothing.
    pub partitions: u32,
    /// The listener for client requests.
    pub ingress: Ingress,
    /// The listener for operators.
    pub admin: Admin,
    /// The listener for other nodes.
    pub peer: Peer,
    /// The cluster that the node belongs to.
    pub cluster: ClusterOf,
    /// Where the state of partitions is saved.
    pub snapshot: Snapshot,
    /// Bounds of the work in progress.
    pub limits: Limits,
    /// Threads and memory of native handlers.
    pub handlers: Handlers,
    /// The databases.
    pub storage: Storage,
    /// How long results are kept.
    pub retention: Retention,
    /// The default retry policy.
    pub retry: Retry,
    /// Services that run elsewhere.
    pub deployments: Deployments,
    /// Environment variables that have the settings prefix but match no setting. They may be unrelated or misspelled, so the node
    /// warns at startup.
    #[serde(skip)]
    pub ignored: Vec<Fault>,
}

/// The listener for client requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Ingress {
    /// Address to listen on, HTTP/1.1 and h2c. Default `127.0.0.1:8080`.
    pub addr: SocketAddr,
    /// Most open connections; further ones are answered 429 and closed. Default 10,000.
    pub connections_max: u32,
    /// Most requests in flight, those that wait for their results included; further ones are answered 429. Default 250,000.
    pub requests_max: u32,
    /// Largest request body; larger ones are answered 413. Default and upper bound 32 MiB.
    pub body_bytes_max: ByteSize,
    /// Whether handlers may receive credential headers. `false` removes them from every request before it is stored. Default true.
    pub credentials: bool,
    /// Origins, `scheme://host[:port]`, whose web pages may call every public handler from a visitor's browser and read the
    /// responses. `*` allows all origins. The node's own origin needs no entry. Default empty.
    pub origins: Vec<String>,
    /// Host names, without port, by which requests may address the node beside `localhost` and addresses; any other is refused
    /// (DNS rebinding). While it is empty this holds only where `addr` is a loopback address. `*` is any name. Default empty.
    pub hosts: Vec<String>,
}

/// The listener for operators.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// Address to listen on. Default `127.0.0.1:9070`.
    pub addr: SocketAddr,
    /// Whether `addr` may be reachable from other machines. There is no authentication, so any client that connects controls the
    /// node. Default false.
    pub allow_remote: bool,
    /// Host names, without port, by which the admin API may be addressed beside loopback names and addresses.
    /// Requests for any other host are refused (DNS rebinding). Default empty.
    pub hosts: Vec<String>,
}

/// The listener for other nodes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Peer {
    /// Address to listen on. Default `127.0.0.1:5122`.
    pub addr: SocketAddr,
    /// The address by which other nodes reach this one, `host:port`; `addr` when empty. Default empty.
    pub advertise: String,
    /// Whether connections between nodes are encrypted and their ends proven: `off`, `allow` or `require`. Default `off`.
    pub tls: Tls,
    /// Folder of the certificates `ca.pem`, `node.pem` and `node-key.pem`; not read with `tls = "off"`. Default empty.
    pub certs: PathBuf,
    /// Whether `addr` may be reachable from other machines although connections without certificates are taken. Default
    /// false.
    pub allow_plain_remote: bool,
}

/// Whether connections between nodes are encrypted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tls {
    /// Never.
    Off,
    /// If the other side has a certificate. As safe as `Off`: a step on the way to `Require`.
    Allow,
    /// Always, with certificates of the cluster's authority on both sides.
    Require,
}

/// The cluster that the node belongs to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClusterOf {
    /// Peer addresses of nodes whose cluster a new data folder joins; without any it founds a cluster of its own. When all
    /// of them are new, the first one founds it. Default empty.
    pub join: Vec<String>,
    /// The node's failure domain. Replicas are spread over zones. Default empty.
    pub zone: String,
    /// Replicas of a partition in a cluster that this node founds; changed later by `abide cluster config set`. Default 3.
    pub replication_factor: u32,
    /// Time a request waits for its partition to have a leader before it fails with 503. It counts from the loss of the last
    /// leader and excludes time spent waiting for a result. Default 30 s.
    #[serde(with = "units::duration")]
    pub leader_patience: Duration,
}

/// Where the state of partitions is saved.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Snapshot {
    /// `s3://bucket/prefix?region=…&endpoint=…`, or a folder; nothing is saved when empty. The same on all nodes. Default
    /// empty.
    pub to: String,
    /// Key of a bucket; with an empty one it is that of the environment, a profile or the machine's role. Default empty.
    pub access_key_id: String,
    /// Its secret. Default empty.
    pub secret_access_key: Secret,
}

/// Limits on work in progress. When one is reached, new requests are refused with 429.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Limits {
    /// Most requests that wait until the log takes them, and as many until a handler thread does. Default 4096.
    pub outstanding: u32,
    /// Most flows with a running attempt; further ones wait in the log. Default 10,000.
    pub flows: u32,
}

/// Most threads that run handlers.
pub const HANDLER_THREADS_MAX: u32 = 256;

/// Threads and memory of native handlers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Handlers {
    /// Number of threads that run handlers, up to 256; 0, the default, is one for every two processors: the others carry
    /// requests and the log. A handler that blocks its thread stops the keys that share it.
    pub threads: u32,
    /// An object without work leaves memory after this time. Default 60 s.
    #[serde(with = "units::duration")]
    pub idle: Duration,
    /// A waiting flow leaves memory after this time. Default 30 s.
    #[serde(with = "units::duration")]
    pub suspend_after: Duration,
    /// Most objects in memory on all threads together; beyond, idle ones leave it before their time. Default 20,000.
    pub objects: u32,
    /// Most bytes of state of objects in memory; as `objects`. Default 64 MiB.
    pub object_bytes: ByteSize,
}

/// The databases.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Storage {
    /// Applied changes of all partitions that are kept in memory before they are written in bulk. Default 16 MiB, at
    /// least 1 MiB.
    pub overlay_bytes: ByteSize,
    /// Applied changes are written in bulk at least this often. Default 10 s.
    #[serde(with = "units::duration")]
    pub checkpoint_interval: Duration,
    /// Free disk space below which new invocations are refused with 507. Default 256 MiB. At most a quarter of the file system is
    /// reserved; 0 turns the reserve off.
    pub reserve_bytes: ByteSize,
}

/// How long results are kept.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retention {
    /// Results of invocations with an idempotency key and of sends, from their completion on. Default 24 h.
    #[serde(with = "units::duration")]
    pub completed: Duration,
    /// Journals of completed invocations, from their completion on; 0 s keeps none. Default 0 s.
    #[serde(with = "units::duration")]
    pub journal: Duration,
    /// Memory for journals of flows that have ended and whose journals are not kept: the last ones can be looked at. Default
    /// 16 MiB.
    pub recent: ByteSize,
    /// Results, state and promises of workflows, from the completion of their run on. Default 24 h.
    #[serde(with = "units::duration")]
    pub workflow: Duration,
}

/// Settings for services in other processes. A node that serves only its own machine may connect to any deployment. Other nodes
/// connect only where these settings allow, because a registration could otherwise make the node call internal services.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Deployments {
    /// Whether they may be on this machine. Default false.
    pub loopback: bool,
    /// Whether they may have private addresses. Default false.
    pub private: bool,
    /// PEM file of the Ed25519 key that signs requests to them. Default empty: they are not signed.
    pub identity: PathBuf,
    /// How long an attempt may be silent before it is asked to put itself away, where its service does not say. Default 60 s.
    #[serde(with = "units::duration")]
    pub inactivity_timeout: Duration,
    /// How long it may take for that before it is cut off. Default 10 min.
    #[serde(with = "units::duration")]
    pub abort_timeout: Duration,
    /// How long journals of their invocations are kept from the completion on. Default 24 h.
    #[serde(with = "units::duration")]
    pub journal_retention: Duration,
    /// The newest version of the service protocol to speak, 5 to 7. Default 7.
    pub protocol_max: u32,
}

/// The retry policy for handlers that set none. The settings of the node that runs the attempt apply.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Retry {
    /// The first pause. Default 500 ms.
    #[serde(with = "units::duration")]
    pub initial_interval: Duration,
    /// Each pause is this many times the one before, from 1 on. Default 2.
    pub exponentiation_factor: f64,
    /// The longest pause. Default 60 s.
    #[serde(with = "units::duration")]
    pub max_interval: Duration,
    /// Attempts in all; 0 has no end. Default 70.
    pub max_attempts: u32,
    /// The action after the last attempt fails. Default `pause`.
    pub on_max_attempts: OnMaxAttempts,
}

/// The action after the last attempt fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnMaxAttempts {
    /// The invocation waits for an operator.
    Pause,
    /// The last failure is its result.
    Kill,
}

impl Retry {
    /// As handlers say it.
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
    /// Where deployments may be.
    #[must_use]
    pub fn reach(&self) -> Reach {
        let alone = [self.ingress.addr, self.admin.addr, self.peer.addr].iter().all(|addr| addr.ip().is_loopback());
        Reach { loopback: alone || self.deployments.loopback, private: alone || self.deployments.private }
    }

    /// Returns the default options for services of deployments.
    #[must_use]
    pub fn deployment_defaults(&self) -> Defaults {
        Defaults {
            inactivity: self.deployments.inactivity_timeout,
            abort: self.deployments.abort_timeout,
            journal: self.deployments.journal_retention,
            workflow: self.retention.workflow,
            protocol_max: self.deployments.protocol_max,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            ignored: Vec::new(),
            data: PathBuf::from("abide-data"),
            partitions: 8,
            ingress: Ingress::default(),
            admin: Admin::default(),
            peer: Peer::default(),
            cluster: ClusterOf::default(),
            snapshot: Snapshot::default(),
            limits: Limits::default(),
            handlers: Handlers::default(),
            storage: Storage::default(),
            retention: Retention::default(),
            retry: Retry::default(),
            deployments: Deployments::default(),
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
            credentials: true,
            origins: Vec::new(),
            hosts: Vec::new(),
        }
    }
}

impl Default for Admin {
    fn default() -> Self {
        Self { addr: SocketAddr::from((Ipv4Addr::LOCALHOST, 9070)), allow_remote: false, hosts: Vec::new() }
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

impl Default for ClusterOf {
    fn default() -> Self {
        Self { join: Vec::new(), zone: String::new(), replication_factor: 3, leader_patience: LEADER_PATIENCE }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self { outstanding: 4096, flows: 10_000 }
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
        }
    }
}

impl Default for Storage {
    fn default() -> Self {
        Self {
            overlay_bytes: ByteSize::mib(16),
            checkpoint_interval: Duration::from_secs(10),
            reserve_bytes: ByteSize::mib(256),
        }
    }
}

impl Default for Retention {
    fn default() -> Self {
        let default = Duration::from_millis(limits::RETENTION_DEFAULT_MS);
        Self { completed: default, journal: Duration::ZERO, recent: ByteSize::mib(16), workflow: default }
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
        let Defaults { inactivity, abort, journal, protocol_max, .. } = Defaults::default();
        Self {
            loopback: false,
            private: false,
            identity: PathBuf::new(),
            inactivity_timeout: inactivity,
            abort_timeout: abort,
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
    /// The settings of the environment, and of the file that `ABIDE_CONFIG` names: for programs with a node inside and flags of their
    /// own.
    ///
    /// # Errors
    /// As [`Config::parse`].
    pub fn from_env() -> Result<Self, ConfigError> {
        match Self::parse(std::iter::empty(), std::env::vars_os())? {
            Parsed::Run(config) => Ok(*config),
            Parsed::Help | Parsed::Version => unreachable!("only flags ask for these"),
        }
    }

    /// Reads all sources. `args` are those behind the program's name, `env` is the whole environment (names without the
    /// prefix `ABIDE_` are ignored). Reads the configuration file, prints nothing and never ends the process.
    ///
    /// # Errors
    /// [`ConfigError`] with every fault of every source.
    pub fn parse(
        args: impl Iterator<Item = OsString>,
        env: impl Iterator<Item = (OsString, OsString)>,
    ) -> Result<Parsed, ConfigError> {
        source::parse(args, env)
    }

    /// Whether the settings can work together; for settings that are made in code. [`Config::parse`] has checked it.
    ///
    /// # Errors
    /// [`ConfigError`] with every fault.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let faults: Vec<_> =
            self.faults().into_iter().map(|(key, message)| Fault::new("settings", Some(key), message)).collect();
        if faults.is_empty() { Ok(()) } else { Err(ConfigError { faults }) }
    }

    /// The faults of values that are well formed by themselves, each with the key it is about.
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
        check(
            (1..=limits::BODY_BYTES_MAX as u64).contains(&self.ingress.body_bytes_max.0),
            "ingress.body_bytes_max",
            "must be between 1 B and 32 MiB, the largest request that the log takes",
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
            self.admin.allow_remote || self.admin.addr.ip().is_loopback(),
            "admin.addr",
            "is not a loopback address, and the admin API has no authentication: whoever reaches it operates the node. \
             Bind it to 127.0.0.1, or set `admin.allow_remote = true` when the network is trusted",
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
            self.peer.advertise.is_empty() || self.peer.advertise.contains(':'),
            "peer.advertise",
            "must be `host:port`, as other nodes reach this one",
        );
        check(
            self.peer.tls == Tls::Off || !self.peer.certs.as_os_str().is_empty(),
            "peer.certs",
            "must name the folder of the certificates; `abide cluster certs create` makes some",
        );
        check(
            self.peer.tls == Tls::Require || self.peer.allow_plain_remote || self.peer.addr.ip().is_loopback(),
            "peer.addr",
            "is not a loopback address, and connections without certificates are taken there: whoever reaches it is part \
             of the cluster. Set `peer.tls = \"require\"`, or `peer.allow_plain_remote = true` when the network is trusted",
        );
        check(
            (1..=7).contains(&self.cluster.replication_factor),
            "cluster.replication_factor",
            "must be between 1 and 7",
        );
        check(!self.cluster.leader_patience.is_zero(), "cluster.leader_patience", "must be longer than 0s");
        check(
            self.cluster.join.iter().all(|address| address.contains(':')),
            "cluster.join",
            "must list peer addresses, for example \"10.0.0.1:5122\"",
        );
        if !self.snapshot.to.is_empty()
            && let Err(error) = self.snapshot.to.parse::<abide_snapshot::Location>()
        {
            check(false, "snapshot.to", &format!("cannot be used: {error}"));
        }
        check(
            self.snapshot.access_key_id.is_empty() == self.snapshot.secret_access_key.is_empty(),
            "snapshot.secret_access_key",
            "comes together with `snapshot.access_key_id`",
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
        check(self.handlers.objects > 0, "handlers.objects", "must be at least 1");
        check(self.handlers.object_bytes.0 > 0, "handlers.object_bytes", "must be at least 1 B");
        check(self.storage.overlay_bytes >= ByteSize::mib(1), "storage.overlay_bytes", "must be at least 1 MiB");
        check(!self.storage.checkpoint_interval.is_zero(), "storage.checkpoint_interval", "must be longer than 0s");
        for (key, retention) in [
            ("retention.completed", self.retention.completed),
            ("retention.journal", self.retention.journal),
            ("retention.workflow", self.retention.workflow),
            ("deployments.journal_retention", self.deployments.journal_retention),
        ] {
            let message = "must be at most 36500d; what is kept are rows that would never leave the disk";
            check(retention <= RETENTION_MAX, key, message);
        }
        faults
    }
}

/// Default of [`ClusterOf::leader_patience`].
pub(crate) const LEADER_PATIENCE: Duration = Duration::from_secs(30);

/// A hundred years: longer ones are mistakes, and every point in time stays printable.
const RETENTION_MAX: Duration = Duration::from_secs(36_500 * 86_400);

/// Whether a setting can be an origin: `scheme://host` or `scheme://host:port`, as browsers write it, or `*`.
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
pub(crate) mod tests;
