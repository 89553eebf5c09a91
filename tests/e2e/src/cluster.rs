//! A cluster of node processes, each with its own folder, addresses and log. A `place` is a node's index.
//!
//! Addresses are stable across restarts. Each node has its own address in 127.0.0.0/8, or its own namespace in a
//! [`Network`].

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpListener;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;
use test_s3::TestS3;
use tokio::task::block_in_place;

use crate::http::Http;
use crate::ledger::LEDGER;
use crate::netns::Network;
use crate::program::{Ended, Process, Program};
use crate::shim::Shim;
use crate::{report, wait};

const INGRESS: u16 = 8080;
const ADMIN: u16 = 9070;
const PEER: u16 = 7070;
/// Address offset per move. It exceeds the node count to avoid collisions.
const MOVE: usize = 50;
/// Moves after which a node's address wraps around.
const MOVES: usize = 4;
/// Timeout for the cluster to become healthy.
const PATIENCE: Duration = Duration::from_secs(240);
/// Maximum lag, in log entries, of a replica that counts as caught up.
const LAG_MAX: u64 = 100;
/// Exit code of a node that was removed from its cluster.
pub const EXIT_REMOVED: i32 = 69;
/// Replicas that a partition has when there are enough nodes.
pub const REPLICAS: usize = 3;

/// A builder for [`Cluster`].
pub struct Plan {
    exe: String,
    environment: Vec<(String, String)>,
    network: Option<Network>,
    faulty_machines: bool,
    bucket: Option<TestS3>,
    certificates: Option<PathBuf>,
    zones: Option<usize>,
}

/// A running cluster. Dropping it kills the processes. The folder is kept if the test fails.
pub struct Cluster {
    exe: String,
    environment: Vec<(String, String)>,
    // Declared first so that processes drop before their network and folder.
    nodes: Vec<Node>,
    pub network: Option<Network>,
    shim: Option<Shim>,
    /// The snapshot bucket.
    pub bucket: Option<TestS3>,
    certificates: Option<PathBuf>,
    zones: Option<usize>,
    /// The first three octets of the node addresses.
    prefix: String,
    folder: Option<TempDir>,
}

/// The folder and addresses of a node, which may be stopped.
pub struct Node {
    program: Program,
    process: Option<Process>,
    paused: bool,
    starts: usize,
    moves: usize,
    address: String,
    pub ingress: Http,
    pub admin: Http,
}

/// The part of `GET /cluster` that tests use.
#[derive(Clone, Debug, Deserialize)]
pub struct Status {
    /// Includes removed nodes.
    pub nodes: Vec<Member>,
    /// Includes `meta`.
    pub partitions: Vec<Partition>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Member {
    /// For example `n1`.
    pub id: String,
    /// The peer address, if the queried node knows it.
    pub address: Option<String>,
    /// `active`, `draining` or `removed`, if the queried node knows it.
    pub state: Option<String>,
    /// Liveness as seen by the queried node.
    pub alive: bool,
}

impl Member {
    #[must_use]
    pub fn serves(&self) -> bool {
        self.alive && self.state.as_deref() == Some("active")
    }

    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.state.as_deref() == Some("removed")
    }
}

#[derive(Clone, Debug, Deserialize)]
pub struct Partition {
    /// For example `p0` or `meta`.
    pub id: String,
    pub leader: Option<String>,
    #[serde(default)]
    pub members: Members,
    #[serde(default)]
    pub replicas: Vec<Replica>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Members {
    pub voters: Vec<String>,
    #[serde(default)]
    pub learners: Vec<String>,
    /// The old voters during a membership change. The group also needs a majority of these.
    #[serde(default)]
    pub outgoing: Vec<String>,
}

#[derive(Clone, Debug, Deserialize)]
pub struct Replica {
    /// The node's name, with a numeric suffix if the node had an earlier replica.
    pub replica: String,
    pub applied: Option<u64>,
    pub committed: Option<u64>,
}

impl Plan {
    #[must_use]
    pub fn new(exe: &str) -> Self {
        Self {
            exe: exe.to_owned(),
            environment: Vec::new(),
            network: None,
            faulty_machines: false,
            bucket: None,
            certificates: None,
            zones: None,
        }
    }

    #[must_use]
    pub fn env(mut self, name: &str, value: impl Into<String>) -> Self {
        self.environment.push((name.to_owned(), value.into()));
        self
    }

    #[must_use]
    pub fn network(mut self, network: Network) -> Self {
        self.network = Some(network);
        self
    }

    /// Enables slow disks and clock offsets.
    #[must_use]
    pub fn faulty_machines(mut self) -> Self {
        self.faulty_machines = true;
        self
    }

    /// Stores snapshots in an in-process bucket, which is unreachable from a [`Network`].
    #[must_use]
    pub fn bucket(mut self) -> Self {
        let bucket = TestS3::start();
        for (name, value) in [
            ("ABIDE_SNAPSHOT__TO", bucket.location("snapshots").as_str()),
            ("AWS_ACCESS_KEY_ID", test_s3::ACCESS_KEY_ID),
            ("AWS_SECRET_ACCESS_KEY", test_s3::SECRET_ACCESS_KEY),
            ("AWS_REGION", "us-east-1"),
        ] {
            self.environment.push((name.to_owned(), value.to_owned()));
        }
        self.bucket = Some(bucket);
        self
    }

    /// Sets the folder that has one certificate subfolder per node. The TLS mode is a separate setting.
    #[must_use]
    pub fn certificates(mut self, folder: PathBuf) -> Self {
        self.certificates = Some(folder);
        self
    }

    /// Puts each node into the zone whose number is its index modulo `count`.
    #[must_use]
    pub fn zones(mut self, count: usize) -> Self {
        self.zones = Some(count);
        self
    }

    /// Starts the nodes in sequence and waits until the cluster is healthy.
    pub async fn start(self, nodes: usize) -> Cluster {
        let mut cluster = self.build();
        for _ in 0..nodes {
            cluster.grow();
        }
        cluster.wait_healthy().await;
        cluster
    }

    /// Starts all nodes concurrently with the same `--join` list and waits until they form one cluster.
    pub async fn start_at_once(self, nodes: usize) -> Cluster {
        let mut cluster = self.build();
        let places: Vec<_> = (0..nodes).map(|_| cluster.prepare()).collect();
        let all: Vec<_> = cluster.nodes.iter().map(|node| node.address.clone()).collect();
        for node in &mut cluster.nodes {
            node.program.set_env("ABIDE_JOIN", all.join(","));
        }
        cluster.restart_at_once(&places);
        cluster.wait_healthy().await;
        cluster
    }

    /// Creates the cluster without nodes.
    fn build(self) -> Cluster {
        let folder = tempfile::tempdir().unwrap();
        let shim = self.faulty_machines.then(|| Shim::build(folder.path())).flatten();
        let prefix = if self.network.is_some() { "10.77.0".to_owned() } else { free_prefix() };
        let Self { exe, environment, network, bucket, certificates, zones, .. } = self;
        let folder = Some(folder);
        Cluster { exe, environment, nodes: Vec::new(), network, shim, bucket, certificates, zones, prefix, folder }
    }
}

impl Cluster {
    /// Starts `nodes` processes of `exe` and waits until the cluster is healthy.
    pub async fn start(exe: &str, nodes: usize) -> Self {
        Plan::new(exe).start(nodes).await
    }

    fn folder(&self) -> PathBuf {
        self.folder.as_ref().unwrap().path().to_path_buf()
    }

    #[must_use]
    pub fn ledger(&self) -> PathBuf {
        self.folder().join("ledger")
    }

    /// Adds a node and returns its index, without waiting for its replicas.
    pub fn grow(&mut self) -> usize {
        let place = self.prepare();
        if place > 0 {
            self.join(place);
        }
        self.restart(place);
        place
    }

    /// Like [`Cluster::grow`], but reuses a free index and its addresses.
    pub fn refill(&mut self) -> usize {
        let Some(free) = self.nodes.iter().position(|node| node.process.is_none()) else { return self.grow() };
        self.wipe(free);
        self.restart(free);
        free
    }

    /// Starts draining a node and returns its name.
    pub async fn drain(&self, place: usize) -> String {
        let status = self.status().await;
        let id = self.id(&status, place).expect("the cluster knows it");
        self.nodes[place].admin.post(&format!("/cluster/nodes/{id}/drain")).ok::<Value>().await;
        id
    }

    /// Drains a node until it leads nothing, then reactivates it.
    pub async fn relieve(&self, place: usize) {
        let id = self.drain(place).await;
        wait::within(PATIENCE, Duration::from_millis(50), &format!("{id} leads nothing"), || async {
            let status = self.status().await;
            let leads = status.partitions.iter().any(|partition| partition.leader.as_ref() == Some(&id));
            if leads { Err(status) } else { Ok(()) }
        })
        .await;
        self.nodes[place].admin.post(&format!("/cluster/nodes/{id}/activate")).ok::<Value>().await;
    }

    /// Removes a draining node and waits for it to exit as removed.
    pub async fn remove(&mut self, place: usize, id: &str) {
        let other = self.running().into_iter().find(|other| *other != place).expect("there are others");
        let admin = self.nodes[other].admin.clone();
        wait::within(PATIENCE, Duration::from_millis(100), &format!("{id} is empty"), || async {
            let node: Value = admin.get(&format!("/cluster/nodes/{id}")).ok().await;
            if node["empty"] == true && node["leaders"] == 0 { Ok(()) } else { Err(node) }
        })
        .await;
        admin.post(&format!("/cluster/nodes/{id}/remove")).ok::<Value>().await;
        let ended = self.ended(place);
        assert_eq!(ended.code, Some(EXIT_REMOVED), "{ended:?}");
    }

    /// Allocates a node without starting it.
    fn prepare(&mut self) -> usize {
        let place = self.nodes.len();
        let folder = self.folder().join(format!("node-{place}"));
        fs::create_dir_all(&folder).unwrap();
        let mut program = Program::at(&self.exe, folder.clone()).env(LEDGER, self.ledger().display().to_string());
        for (name, value) in &self.environment {
            program.set_env(name, value.clone());
        }
        if self.network.is_some() {
            program.set_wrapper(Network::wrapper(place));
            program.set_env("ABIDE_PEER__ALLOW_PLAIN_REMOTE", "true");
            program.set_env("ABIDE_ADMIN__ALLOW_REMOTE", "true");
            program.set_env("ABIDE_DEPLOYMENTS__PRIVATE", "true");
        }
        if let Some(folder) = &self.certificates {
            program.set_env("ABIDE_PEER__CERTS", folder.join(format!("n{}", place + 1)).display().to_string());
        }
        if let Some(count) = self.zones {
            program.set_env("ABIDE_CLUSTER__ZONE", format!("zone-{}", place % count));
        }
        if let Some(shim) = &self.shim {
            for (name, value) in shim.environment(&folder) {
                program.set_env(name, value);
            }
        }
        let nowhere = || Http::new(String::new());
        let (ingress, admin, address) = (nowhere(), nowhere(), String::new());
        self.nodes.push(Node { program, process: None, paused: false, starts: 0, moves: 0, address, ingress, admin });
        self.locate(place);
        place
    }

    fn ip(&self, place: usize, moves: usize) -> String {
        format!("{}.{}", self.prefix, place + 1 + moves % MOVES * MOVE)
    }

    /// Configures the addresses for the node's next start.
    fn locate(&mut self, place: usize) {
        let ip = self.ip(place, self.nodes[place].moves);
        let node = &mut self.nodes[place];
        for (name, port) in [("ABIDE_INGRESS", INGRESS), ("ABIDE_ADMIN", ADMIN), ("ABIDE_PEER", PEER)] {
            node.program.set_env(name, format!("{ip}:{port}"));
        }
        let door = |port: u16| Http::new(format!("http://{ip}:{port}"));
        (node.ingress, node.admin, node.address) = (door(INGRESS), door(ADMIN), format!("{ip}:{PEER}"));
    }

    /// Gives a stopped node a new address without informing its peers.
    pub fn relocate(&mut self, place: usize) {
        assert!(self.nodes[place].process.is_none(), "it runs");
        self.nodes[place].moves += 1;
        self.locate(place);
    }

    /// Sets the node's join list to the addresses that all nodes have after one more move.
    pub fn join_next(&mut self, place: usize) {
        let next = self.nodes.iter().enumerate().map(|(other, node)| self.ip(other, node.moves + 1));
        let next: Vec<_> = next.map(|ip| format!("{ip}:{PEER}")).collect();
        self.nodes[place].program.set_env("ABIDE_JOIN", next.join(","));
    }

    /// Configures the node to join the others if its folder is empty.
    fn join(&mut self, place: usize) {
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != place);
        let others: Vec<_> = others.map(|(_, node)| node.address.clone()).collect();
        self.nodes[place].program.set_env("ABIDE_JOIN", others.join(","));
    }

    #[must_use]
    pub fn node(&self, place: usize) -> &Node {
        &self.nodes[place]
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    /// Returns ingress clients for all nodes, including stopped ones.
    #[must_use]
    pub fn doors(&self) -> Vec<Http> {
        self.nodes.iter().map(|node| node.ingress.clone()).collect()
    }

    /// Takes effect at the node's next start.
    pub fn set_env(&mut self, place: usize, name: &str, value: impl Into<String>) {
        self.nodes[place].program.set_env(name, value);
    }

    /// Takes effect at the node's next start.
    pub fn remove_env(&mut self, place: usize, name: &str) {
        self.nodes[place].program.remove_env(name);
    }

    /// Takes effect at the node's next start.
    pub fn set_exe(&mut self, place: usize, exe: &str) {
        self.nodes[place].program.set_exe(exe);
    }

    /// Sends SIGKILL and waits. Panics if the process had already exited.
    pub fn kill(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        node.paused = false;
        node.process.take().expect("it runs").kill();
    }

    /// Sends SIGTERM, asserts exit code 0 and returns the shutdown time.
    pub fn stop(&mut self, place: usize) -> Duration {
        let process = self.nodes[place].process.take().expect("it runs");
        let begun = Instant::now();
        block_in_place(|| process.stop());
        begun.elapsed()
    }

    /// Sends SIGSTOP.
    pub fn pause(&mut self, place: usize) {
        self.nodes[place].process.as_ref().expect("it runs").signal("STOP");
        self.nodes[place].paused = true;
    }

    /// Sends SIGCONT.
    pub fn resume(&mut self, place: usize) {
        self.nodes[place].process.as_ref().expect("it runs").signal("CONT");
        self.nodes[place].paused = false;
    }

    /// Starts a stopped node and returns the time until it was ready.
    pub fn restart(&mut self, place: usize) -> Duration {
        self.restart_at_once(&[place])
    }

    /// Starts stopped nodes concurrently and returns the time until all were ready.
    pub fn restart_at_once(&mut self, places: &[usize]) -> Duration {
        let begun = Instant::now();
        let nodes = self.nodes.iter_mut().enumerate().filter(|(place, _)| places.contains(place));
        let start = |node: &mut Node| {
            node.open_next_log();
            let process = node.program.start();
            assert_eq!(process.peer, node.address);
            node.process = Some(process);
        };
        block_in_place(|| {
            std::thread::scope(|scope| {
                let starts: Vec<_> = nodes.map(|(_, node)| scope.spawn(move || start(node))).collect();
                for started in starts {
                    started.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                }
            });
        });
        begun.elapsed()
    }

    /// Starts a stopped node without waiting for it.
    pub fn begin(&mut self, place: usize) {
        let node = &mut self.nodes[place];
        node.open_next_log();
        node.process = Some(node.program.begin());
    }

    /// Like [`Cluster::kill`], but the process may have exited.
    pub(crate) fn discard(&mut self, place: usize) {
        self.nodes[place].process = None;
    }

    pub(crate) fn has_ended(&mut self, place: usize) -> bool {
        self.nodes[place].process.as_mut().is_none_or(|process| process.has_ended().is_some())
    }

    /// Deletes a stopped node's data and configures it to join as a new node.
    pub fn wipe(&mut self, place: usize) {
        self.empty(place);
        self.join(place);
    }

    /// Deletes a stopped node's data and keeps its configuration.
    pub fn empty(&mut self, place: usize) {
        assert!(self.nodes[place].process.is_none(), "it runs");
        fs::remove_dir_all(self.nodes[place].program.data()).unwrap();
    }

    /// Waits for the node to exit by itself.
    pub fn ended(&mut self, place: usize) -> Ended {
        let process = self.nodes[place].process.take().expect("it runs");
        block_in_place(|| process.ended())
    }

    /// Starts a node that is expected to fail, and waits for its exit.
    pub fn run(&mut self, place: usize) -> Ended {
        assert!(self.nodes[place].process.is_none(), "it runs");
        block_in_place(|| self.nodes[place].program.run())
    }

    /// Sets a node's sync delay. Returns `false` if fault injection is unavailable.
    #[must_use]
    pub fn slow_disk(&self, place: usize, delay: Duration) -> bool {
        if self.shim.is_some() {
            Shim::slow_sync(&self.nodes[place].program.path(""), delay);
        }
        self.shim.is_some()
    }

    /// Sets the clock offset of a running or stopped node. Returns `false` if fault injection is unavailable.
    #[must_use]
    pub fn clock_ahead(&self, place: usize, ahead: Duration) -> bool {
        if self.shim.is_some() {
            Shim::clock_ahead(&self.nodes[place].program.path(""), ahead);
        }
        self.shim.is_some()
    }

    /// Returns the indexes of running nodes, excluding paused ones.
    #[must_use]
    pub fn running(&self) -> Vec<usize> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter(|(_, node)| node.process.is_some() && !node.paused).map(|(place, _)| place).collect()
    }

    pub async fn status_of(&self, place: usize) -> Result<Status, String> {
        let mut sent = self.nodes[place].admin.get("/cluster").within(Duration::from_secs(3));
        // The file exists if the node requires tokens.
        if let Ok(token) = fs::read_to_string(self.nodes[place].data().join("admin-token")) {
            sent = sent.header("authorization", format!("Bearer {}", token.trim()));
        }
        let answer = sent.answer().await.map_err(|lost| lost.to_string())?;
        if answer.status != 200 {
            return Err(format!("{}: {}", answer.status, answer.text()));
        }
        serde_json::from_slice(&answer.body).map_err(|error| format!("{error}: {}", answer.text()))
    }

    /// Returns the status from the first node that responds.
    pub async fn status(&self) -> Status {
        wait::until("a node tells of the cluster", || async {
            let mut said = Vec::new();
            for place in self.running() {
                match self.status_of(place).await {
                    Ok(status) => return Ok(status),
                    Err(error) => said.push(error),
                }
            }
            Err(said)
        })
        .await
    }

    /// Waits until all running nodes report a leader and caught-up replicas for every partition. Returns the elapsed
    /// time. Panics on timeout or if a node exits.
    pub async fn wait_healthy(&mut self) -> Duration {
        let begun = Instant::now();
        loop {
            self.check_alive();
            let running = self.running();
            let mut missing = Vec::new();
            for place in &running {
                match self.status_of(*place).await {
                    Ok(status) => {
                        let lacks = self.lacks(&status, running.len());
                        missing.extend(lacks.into_iter().map(|lack| format!("node {place} says: {lack}")));
                    }
                    Err(error) => missing.push(format!("node {place} says: {error}")),
                }
            }
            if missing.is_empty() {
                return begun.elapsed();
            }
            assert!(begun.elapsed() < PATIENCE, "the cluster does not become healthy: {missing:#?}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Lists the reasons why the cluster is unhealthy.
    fn lacks(&self, status: &Status, running: usize) -> Vec<String> {
        let mut lacks = Vec::new();
        let known: BTreeMap<&str, &Member> = status.nodes.iter().map(|node| (node.id.as_str(), node)).collect();
        for place in self.running() {
            if self.id(status, place).is_none() {
                lacks.push(format!("{} is not alive in {:?}", self.nodes[place].address, status.nodes));
            }
        }
        if status.partitions.len() < 2 {
            lacks.push("no partitions".to_owned());
        }
        for partition in &status.partitions {
            let voters = &partition.members.voters;
            // A voter's name is its node's name with an optional `.N` suffix.
            let alive = |id: &String| {
                let node = id.split('.').next().unwrap_or(id);
                known.get(node).is_some_and(|node| node.serves())
            };
            // Every node has a meta replica, even if it does not vote.
            let complete = voters.len() >= running.min(REPLICAS)
                && partition.members.outgoing.is_empty()
                && (partition.id == "meta" || partition.members.learners.is_empty());
            let furthest = partition.replicas.iter().filter_map(|replica| replica.committed).max().unwrap_or_default();
            // An empty replica lags, however short the log is.
            let lags = |applied: u64| applied == 0 || applied + LAG_MAX < furthest;
            let behind = |replica: &Replica| voters.contains(&replica.replica) && replica.applied.is_some_and(lags);
            if !complete
                || !partition.leader.as_ref().is_some_and(alive)
                || !voters.iter().all(alive)
                || partition.replicas.iter().any(behind)
            {
                lacks.push(format!("{partition:?}"));
            }
        }
        lacks
    }

    /// Panics if a node exited unexpectedly.
    pub fn check_alive(&mut self) {
        for (place, node) in self.nodes.iter_mut().enumerate() {
            if let Some(ended) = node.process.as_mut().and_then(Process::has_ended) {
                panic!("node {place} ended by itself: {ended}");
            }
        }
    }

    #[must_use]
    pub fn id(&self, status: &Status, place: usize) -> Option<String> {
        let address = &self.nodes[place].address;
        let here = |member: &&Member| member.address.as_ref() == Some(address) && member.serves();
        status.nodes.iter().find(here).map(|member| member.id.clone())
    }

    #[must_use]
    pub fn place(&self, status: &Status, id: &str) -> Option<usize> {
        let member = status.nodes.iter().find(|member| member.id == id)?;
        self.nodes.iter().position(|node| member.address.as_ref() == Some(&node.address))
    }

    /// Waits for the partition to have a leader and returns that node's index.
    pub async fn leader_of(&self, partition: &str) -> usize {
        wait::until(&format!("{partition} has a leader"), || async {
            let status = self.status().await;
            let found = status.partitions.iter().find(|known| known.id == partition);
            let leader = found.and_then(|partition| partition.leader.as_deref());
            let place = leader.and_then(|leader| self.place(&status, leader));
            place.filter(|place| self.running().contains(place)).ok_or(status)
        })
        .await
    }

    /// Returns the partition names, excluding `meta`.
    pub async fn partitions(&self) -> Vec<String> {
        let partitions = self.status().await.partitions.into_iter().map(|partition| partition.id);
        partitions.filter(|id| id != "meta").collect()
    }

    /// Stops the nodes in sequence and asserts clean exits.
    pub fn end(mut self) {
        for place in 0..self.nodes.len() {
            if self.nodes[place].process.is_some() {
                self.stop(place);
            }
        }
    }
}

impl Node {
    fn open_next_log(&mut self) {
        assert!(self.process.is_none(), "it runs");
        self.program.set_log(format!("log-{}", self.starts));
        self.starts += 1;
    }

    /// Sends SIGTERM without waiting for the exit.
    pub fn terminate(&self) {
        self.process.as_ref().expect("it runs").terminate();
    }

    /// Returns the process id if the node is running.
    #[must_use]
    pub fn process(&self) -> Option<u32> {
        self.process.as_ref().map(Process::id)
    }

    #[must_use]
    pub fn data(&self) -> PathBuf {
        self.program.data()
    }

    /// Returns the peer address.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the log of the current or last process.
    #[must_use]
    pub fn log(&self) -> String {
        fs::read_to_string(self.program.path(self.program.log())).unwrap_or_default()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            drop(node.process.take());
        }
        if std::thread::panicking()
            && let Some(folder) = self.folder.take()
        {
            report(&format!("logs and data of the cluster are kept in {}", folder.keep().display()));
        }
    }
}

/// Returns a loopback prefix that no other cluster uses.
fn free_prefix() -> String {
    loop {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let mut random =
            crate::random::Random::from_seed(u64::from(now.subsec_nanos()) ^ u64::from(std::process::id()));
        let prefix = format!("127.{}.{}", 1 + random.below(250), 1 + random.below(250));
        let free = |port: &u16| TcpListener::bind(format!("{prefix}.1:{port}")).is_ok();
        if [INGRESS, ADMIN, PEER].iter().all(free) {
            return prefix;
        }
    }
}
