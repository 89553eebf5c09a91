//! Runs a sequence of operator actions on a cluster under load.
//!
//! After each step, the history must pass [`verdict`] and no node may report a problem. A sample of earlier objects
//! must be unchanged on every node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::cluster::{Cluster, Plan, REPLICAS};
use crate::history::{Action, History, Outcome};
use crate::http::Http;
use crate::load::{Load, MAILBOX_MAX, Mix};
use crate::random::Random;
use crate::{Cli, report, verdict, wait};

pub const NODES_MAX: usize = 5;
/// Time for reported problems to clear once all replicas exist.
const CALM: Duration = Duration::from_secs(60);
/// Timeout for replica moves.
const MOVED: &str = "120s";
/// Earlier objects to check after each step.
const REMEMBERED: usize = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Join,
    /// Drains and removes a node.
    Drain,
    /// Wipes a node, rejoins it as a new node and removes the old one.
    Replace,
    /// Restarts some or all nodes on new addresses.
    Move,
    /// Stops or kills and restarts each node in turn.
    Roll,
    /// Kills and restarts some or all nodes, together or in turn.
    Crash,
    /// Takes a snapshot, discards all nodes and restores the cluster.
    Restore,
}

impl Step {
    pub const ALL: [Self; 7] =
        [Self::Join, Self::Drain, Self::Replace, Self::Move, Self::Roll, Self::Crash, Self::Restore];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Drain => "drain",
            Self::Replace => "replace",
            Self::Move => "move",
            Self::Roll => "roll",
            Self::Crash => "crash",
            Self::Restore => "restore",
        }
    }

    #[must_use]
    pub fn is_possible(self, nodes: usize) -> bool {
        match self {
            Self::Join => nodes < NODES_MAX,
            Self::Drain => nodes > REPLICAS,
            _ => true,
        }
    }
}

pub struct Year {
    cluster: Cluster,
    /// Path of the `abide` command.
    exe: String,
    /// The snapshot location.
    saved: String,
    _folder: Option<TempDir>,
    /// Expected responses of earlier objects, by path.
    memory: BTreeMap<String, Value>,
}

impl Year {
    /// Starts a cluster of the program `node`. `exe` is the `abide` command.
    pub async fn begin(node: &str, exe: &str, nodes: usize, random: &mut Random) -> Self {
        // Few partitions, so that a step takes seconds.
        let plan = Plan::new(node).env("ABIDE_PARTITIONS", "4");
        let folder = (random.below(2) == 0).then(|| tempfile::tempdir().unwrap());
        let (plan, told) = match &folder {
            Some(folder) => {
                let place = folder.path().display().to_string();
                (plan.env("ABIDE_SNAPSHOT__TO", &place), Some(place))
            }
            None => (plan.bucket(), None),
        };
        let cluster = plan.start(nodes).await;
        let saved = told.or_else(|| cluster.bucket.as_ref().map(|bucket| bucket.location("snapshots"))).unwrap();
        Self { cluster, exe: exe.to_owned(), saved, _folder: folder, memory: BTreeMap::new() }
    }

    #[must_use]
    pub fn nodes(&self) -> usize {
        self.cluster.running().len()
    }

    /// Runs a step under load, then checks the cluster.
    pub async fn step(&mut self, step: Step, random: &mut Random) {
        // Ledger lines from earlier steps are no longer needed.
        fs::write(self.cluster.ledger(), "").unwrap();
        self.cli(self.cluster.running()[0]).ok(&format!("cluster config set mailbox_max {MAILBOX_MAX}"));
        let load = Load::start(self.doors(), Mix { edges: true, ..Mix::default() }, random).await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        match step {
            Step::Join => self.join(random).await,
            Step::Drain => self.drain(random).await,
            Step::Replace => self.replace(&load, random).await,
            Step::Move => self.relocate(&load, random),
            Step::Roll => self.roll(random).await,
            Step::Crash => self.crash(random).await,
            Step::Restore => self.restore(&load, random).await,
        }
        load.know(self.doors());
        let healthy = self.cluster.wait_healthy().await;
        tokio::time::sleep(Duration::from_millis(500)).await;
        self.is_calm().await;
        let place = random.one_of(&self.cluster.running());
        let (history, verdict) =
            verdict::conclude(load, &self.cluster.node(place).ingress, &self.cluster.ledger()).await;
        report(&format!("  complete after {healthy:?}; {}", verdict.summary()));
        assert!(verdict.is_good(), "{:#?}", history.failures_by_kind());
        self.recall().await;
        self.remember(&history, random).await;
    }

    pub fn end(self) {
        self.cluster.end();
    }

    fn doors(&self) -> Vec<Http> {
        self.cluster.running().into_iter().map(|place| self.cluster.node(place).ingress.clone()).collect()
    }

    fn cli(&self, place: usize) -> Cli {
        let node = self.cluster.node(place);
        Cli::at(&self.exe, &node.admin, &node.ingress)
            .env("ABIDE_SNAPSHOT__ACCESS_KEY_ID", test_s3::ACCESS_KEY_ID)
            .env("ABIDE_SNAPSHOT__SECRET_ACCESS_KEY", test_s3::SECRET_ACCESS_KEY)
    }

    async fn id(&self, place: usize) -> String {
        wait::until("the node has a name", || async {
            let status = self.cluster.status_of(place).await?;
            self.cluster.id(&status, place).ok_or(format!("{:?}", status.nodes))
        })
        .await
    }

    async fn join(&mut self, random: &mut Random) {
        let place = self.cluster.refill();
        report(&format!("  {} joins", self.id(place).await));
        self.accident(random);
    }

    /// Sometimes interrupts an action by killing and restarting a node.
    fn accident(&mut self, random: &mut Random) {
        let victim = random.one_of(&self.cluster.running());
        if random.below(2) == 0 {
            report(&format!("  {victim} is killed meanwhile"));
            self.cluster.kill(victim);
            self.cluster.restart(victim);
        }
    }

    async fn drain(&mut self, random: &mut Random) {
        let victim = random.one_of(&self.cluster.running());
        let id = self.cluster.drain(victim).await;
        report(&format!("  {id} is emptied and removed"));
        self.accident(random);
        self.cluster.remove(victim, &id).await;
    }

    async fn replace(&mut self, load: &Load, random: &mut Random) {
        let two = random.some_of(&self.cluster.running(), 2);
        let (victim, other) = (two[0], two[1]);
        let old = self.id(victim).await;
        self.cluster.kill(victim);
        let moves = random.below(2) == 0;
        if moves {
            self.cluster.relocate(victim);
        }
        self.cluster.wipe(victim);
        self.cluster.restart(victim);
        load.know(self.doors());
        let new = wait::until("the wiped node is a new one", || async {
            let status = self.cluster.status_of(other).await?;
            self.cluster.id(&status, victim).filter(|id| *id != old).ok_or(format!("{:?}", status.nodes))
        })
        .await;
        report(&format!("  {new} comes instead of {old}{}", if moves { ", on another address" } else { "" }));
        self.accident(random);
        self.cli(other).ok(&format!("cluster nodes replace {old} --wait --timeout {MOVED} --yes"));
    }

    /// Stops nodes gracefully, because a killed node may forget a recent address change.
    fn relocate(&mut self, load: &Load, random: &mut Random) {
        let running = self.cluster.running();
        let count = random.one_of(&[1, running.len()]);
        let places = random.some_of(&running, count);
        report(&format!("  {places:?} of {running:?} move"));
        if places.len() == running.len() {
            // All known addresses will be stale.
            places.iter().for_each(|place| self.cluster.join_next(*place));
        }
        for place in &places {
            self.cluster.stop(*place);
            self.cluster.relocate(*place);
        }
        self.cluster.restart_at_once(&places);
        load.know(self.doors());
    }

    async fn roll(&mut self, random: &mut Random) {
        let running = self.cluster.running();
        for place in random.some_of(&running, running.len()) {
            let kills = random.below(2) == 0;
            report(&format!("  {place} is {}", if kills { "killed" } else { "stopped" }));
            if kills {
                self.cluster.kill(place);
            } else {
                self.cluster.stop(place);
            }
            self.cluster.restart(place);
            self.cluster.wait_healthy().await;
        }
    }

    async fn crash(&mut self, random: &mut Random) {
        let running = self.cluster.running();
        let count = 1 + usize::try_from(random.below(running.len() as u64)).unwrap();
        let (killed, together) = (random.some_of(&running, count), random.below(2) == 0);
        let how = if together { "together" } else { "one after the other" };
        report(&format!("  {killed:?} of {running:?} are killed, and started {how}"));
        killed.iter().for_each(|place| self.cluster.kill(*place));
        tokio::time::sleep(Duration::from_millis(random.below(3_000))).await;
        if together {
            self.cluster.restart_at_once(&killed);
        } else {
            for place in random.some_of(&killed, killed.len()) {
                self.cluster.restart(place);
            }
        }
    }

    async fn restore(&mut self, load: &Load, random: &mut Random) {
        // The snapshot must be consistent although clients keep running.
        let saved = load.recorder().now();
        let running = self.cluster.running();
        let place = random.one_of(&running);
        self.save(place).await;
        // Writes after the snapshot are lost with the cluster.
        tokio::time::sleep(Duration::from_millis(500 + random.below(1_000))).await;
        let known: Value = self.cluster.node(place).admin.get("/cluster").ok().await;
        running.iter().for_each(|place| self.cluster.kill(*place));
        running.iter().for_each(|place| self.cluster.wipe(*place));
        let (saved_to, data) = (&self.saved, self.cluster.node(place).data().display().to_string());
        let cluster = known["cluster_id"].as_str().unwrap();
        let restore = format!("cluster restore --from {saved_to} --cluster {cluster} --data {data}");
        let restored = self.cli(place).ok(&restore);
        report(&format!("  restored on {place} of {running:?}, made within {} ms", restored["span_ms"]));
        let messages = &restored["messages"];
        assert_eq!((&messages["lost"], &messages["unknown"]), (&json!(0), &json!(0)), "{restored}");
        load.recorder().forget(saved..=load.recorder().now());
        self.cluster.restart(place);
        let others: Vec<_> = running.into_iter().filter(|other| *other != place).collect();
        self.cluster.restart_at_once(&others);
    }

    async fn save(&self, place: usize) {
        wait::until("everything is saved", || async {
            let saved: Value = self.cluster.node(place).admin.json("/cluster/snapshots", json!({})).ok().await;
            if saved["failed"] == json!([]) { Ok(()) } else { Err(saved) }
        })
        .await;
    }

    /// Waits until no node reports a problem. Ignores notes, which are transient.
    async fn is_calm(&self) {
        for place in self.cluster.running() {
            let what = format!("node {place} says that nothing is wrong");
            wait::within(CALM, Duration::from_millis(100), &what, || async {
                let all: Value = self.cluster.node(place).admin.get("/cluster").ok().await;
                let problems = all["problems"].as_array().unwrap().iter();
                let serious: Vec<_> = problems.filter(|problem| problem["severity"] != "note").cloned().collect();
                if serious.is_empty() { Ok(()) } else { Err(serious) }
            })
            .await;
        }
    }

    /// Checks the sampled objects on every node.
    async fn recall(&self) {
        for place in self.cluster.running() {
            for (path, expected) in &self.memory {
                // Read from the local replica if there is one.
                let read = self.cluster.node(place).ingress.get(path).header("x-abide-read", "linear");
                assert_eq!(read.ok::<Value>().await, *expected, "{path} on node {place}");
            }
        }
    }

    /// Adds objects from a finished history to the sample and evicts the excess.
    async fn remember(&mut self, history: &History, random: &mut Random) {
        let unknown = history.operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Unknown(_)));
        // Operations with an unknown outcome may still take effect.
        let unknown: BTreeSet<_> = unknown.map(|operation| &operation.key).collect();
        let known = history.operations.iter().filter(|operation| !unknown.contains(&operation.key));
        let paths: BTreeSet<_> = known.map(|operation| whole(&operation.action, &operation.key)).collect();
        for path in paths {
            let answer = self.doors()[0].get(&path).ok::<Value>().await;
            self.memory.insert(path, answer);
        }
        while self.memory.len() > REMEMBERED {
            let paths: Vec<_> = self.memory.keys().cloned().collect();
            self.memory.remove(&random.one_of(&paths));
        }
    }
}

/// Returns the path that reads an object's full state.
fn whole(action: &Action, key: &str) -> String {
    match action {
        Action::Write(_) | Action::Increment | Action::Read => format!("/Register/{key}/whole"),
        Action::Append(_) | Action::Send(_) => format!("/Ledger/{key}/entries"),
        Action::Record | Action::RecordEagerly | Action::Wait => format!("/Journal/{key}/runs"),
        Action::Transfer { .. } | Action::Balance => format!("/Account/{key}/balance"),
    }
}
