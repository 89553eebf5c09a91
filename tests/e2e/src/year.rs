//! A year in the life of a cluster: what operators do with it, one step after the other, while clients work.
//!
//! After each step the clients' history is judged ([`verdict`]), every node has to say that nothing is wrong, and a number of
//! objects of earlier steps has to be on every node as it was.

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

/// A cluster does not grow beyond this.
pub const NODES_MAX: usize = 5;
/// So long may nodes say that something is wrong after everything has its replicas.
const CALM: Duration = Duration::from_secs(60);
/// So long may replicas take to be where they are wanted.
const MOVED: &str = "120s";
/// How many objects of earlier steps are looked at after each one.
const REMEMBERED: usize = 60;

/// What an operator does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// One more node.
    Join,
    /// A node is emptied and removed.
    Drain,
    /// A node's disk is lost. It comes back as a new one, and the old one is removed.
    Replace,
    /// Some nodes, or all, come back on other addresses.
    Move,
    /// Every node is stopped or killed and started again, one after the other.
    Roll,
    /// Some nodes, or all, are killed and started again, together or one after the other.
    Crash,
    /// The state is saved, every machine is lost, and the cluster is made anew of what was saved.
    Restore,
}

impl Step {
    /// All of them.
    pub const ALL: [Self; 7] =
        [Self::Join, Self::Drain, Self::Replace, Self::Move, Self::Roll, Self::Crash, Self::Restore];

    /// Its name.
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

    /// Whether a cluster of so many nodes can do with it.
    #[must_use]
    pub fn is_possible(self, nodes: usize) -> bool {
        match self {
            Self::Join => nodes < NODES_MAX,
            Self::Drain => nodes > REPLICAS,
            _ => true,
        }
    }
}

/// A cluster, and what its operators know.
pub struct Year {
    cluster: Cluster,
    /// The command `abide`.
    exe: String,
    /// Where the state is saved.
    saved: String,
    /// The folder for it, when it is one.
    _folder: Option<TempDir>,
    /// What objects of earlier steps answer, by path.
    memory: BTreeMap<String, Value>,
}

impl Year {
    /// Starts so many nodes of the program `node`; `exe` is the command `abide`.
    ///
    /// # Panics
    /// When they do not become a cluster.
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

    /// How many nodes there are.
    #[must_use]
    pub fn nodes(&self) -> usize {
        self.cluster.running().len()
    }

    /// Takes a step while clients work, and looks at everything afterwards.
    ///
    /// # Panics
    /// When something is not as it has to be.
    pub async fn step(&mut self, step: Step, random: &mut Random) {
        // Of the objects of earlier steps nothing is asked any more.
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

    /// Every node ends cleanly.
    ///
    /// # Panics
    /// When one does not.
    pub fn end(self) {
        self.cluster.end();
    }

    fn doors(&self) -> Vec<Http> {
        self.cluster.running().into_iter().map(|place| self.cluster.node(place).ingress.clone()).collect()
    }

    /// The command, asking the node of a place.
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

    /// What operators do is interrupted now and then: a node is killed and comes back at once.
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

    /// Nodes that move end in order, as containers do: one that is killed may have forgotten a move of the last seconds.
    fn relocate(&mut self, load: &Load, random: &mut Random) {
        let running = self.cluster.running();
        let count = random.one_of(&[1, running.len()]);
        let places = random.some_of(&running, count);
        report(&format!("  {places:?} of {running:?} move"));
        if places.len() == running.len() {
            // Nobody will be where anybody looks.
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
        // Clients go on while the state is saved: it is of one moment all the same.
        let saved = load.recorder().now();
        let running = self.cluster.running();
        let place = random.one_of(&running);
        self.save(place).await;
        // What is done from now on, or since the state was looked at, is lost with the cluster.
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

    /// Has all partitions saved, by a node that is asked.
    async fn save(&self, place: usize) {
        wait::until("everything is saved", || async {
            let saved: Value = self.cluster.node(place).admin.json("/cluster/snapshots", json!({})).ok().await;
            if saved["failed"] == json!([]) { Ok(()) } else { Err(saved) }
        })
        .await;
    }

    /// Waits until no node says that something is wrong. Notes are of what passes by itself.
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

    /// Every node has what is remembered.
    async fn recall(&self) {
        for place in self.cluster.running() {
            for (path, expected) in &self.memory {
                // By its own replica, when it has one.
                let read = self.cluster.node(place).ingress.get(path).header("x-abide-read", "linear");
                assert_eq!(read.ok::<Value>().await, *expected, "{path} on node {place}");
            }
        }
    }

    /// Remembers objects of a history that has ended, and forgets as many of earlier ones as are too many.
    async fn remember(&mut self, history: &History, random: &mut Random) {
        let unknown = history.operations.iter().filter(|operation| matches!(operation.outcome, Outcome::Unknown(_)));
        // What nobody knows of may still happen.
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

/// Where to ask for all that there is to know of an object.
fn whole(action: &Action, key: &str) -> String {
    match action {
        Action::Write(_) | Action::Increment | Action::Read => format!("/Register/{key}/whole"),
        Action::Append(_) | Action::Send(_) => format!("/Ledger/{key}/entries"),
        Action::Record | Action::Wait => format!("/Journal/{key}/runs"),
        Action::Transfer { .. } | Action::Balance => format!("/Account/{key}/balance"),
    }
}
