//! A cluster that runs the drills' program, natively and as a deployment.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};

use abide_api::{Now, ProblemRow};
use e2e::cluster::Plan;
use e2e::{Cli, Cluster, Http, Sent, wait};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::block_in_place;

use super::timeline::PROBLEM_AFTER;
use crate::app;
use crate::deployments::{self, Service};
use crate::ordinary_day::ABIDE;

/// The two services of one kind of code.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Program {
    pub(super) shop: &'static str,
    pub(super) till: &'static str,
}

pub(super) const NATIVE: Program = Program { shop: "Shop", till: "Till" };
pub(super) const DEPLOYED: Program = Program { shop: "RemoteShop", till: "RemoteTill" };

#[derive(Debug)]
pub(super) struct Sample {
    pub(super) name: String,
    pub(super) labels: BTreeMap<String, String>,
    pub(super) value: f64,
}

impl Sample {
    fn parse(line: &str) -> Self {
        let (series, value) = line.rsplit_once(' ').unwrap();
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let pairs =
            labels.strip_suffix("\"}").unwrap_or_default().split("\",").filter_map(|pair| pair.split_once("=\""));
        let labels = pairs.map(|(label, text)| (label.to_owned(), text.to_owned())).collect();
        Self { name: name.to_owned(), labels, value: value.parse().unwrap() }
    }

    /// Returns `Service/handler` if the series belongs to a handler.
    pub(super) fn handler(&self) -> Option<String> {
        Some(format!("{}/{}", self.labels.get("service")?, self.labels.get("handler")?))
    }
}

/// Returns the values of one handler's metric that have all the given labels.
pub(super) fn values(samples: &[Sample], name: &str, handler: &str, labels: &[(&str, &str)]) -> Vec<f64> {
    let matches = |sample: &&Sample| {
        let has = |(label, text): &(&str, &str)| sample.labels.get(*label).is_some_and(|found| found == text);
        sample.name == name && sample.handler().as_deref() == Some(handler) && labels.iter().all(has)
    };
    samples.iter().filter(matches).map(|sample| sample.value).collect()
}

/// Returns the sum of [`values`] that count something.
pub(super) fn total(samples: &[Sample], name: &str, handler: &str, labels: &[(&str, &str)]) -> usize {
    values(samples, name, handler, labels).iter().sum::<f64>() as usize
}

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// Lacks the deployment where its SDK is not installed.
    pub(super) programs: Vec<Program>,
    token: String,
    requests: AtomicUsize,
    gates: TempDir,
    _deployment: Option<Service>,
}

impl Site {
    /// The nodes require tokens. Their retries and judgements are as much faster as the time of the rules.
    pub(super) fn plan() -> Plan {
        Plan::new(app("drills"))
            .env("ABIDE_PARTITIONS", "4")
            .env("ABIDE_AUTH__REQUIRED", "true")
            .env("ABIDE_RETRY__INITIAL_INTERVAL", "17ms")
            .env("ABIDE_RETRY__MAX_INTERVAL", "2s")
            .env("ABIDE_RETRY__MAX_ATTEMPTS", "0")
            .env("ABIDE_HANDLERS__PROBLEM_AFTER", PROBLEM_AFTER)
            .env("RUST_BACKTRACE", "0")
    }

    pub(super) async fn start(plan: Plan, nodes: usize) -> Self {
        let deployment = deployments::drills();
        let cluster = plan.start(nodes).await;
        let token = fs::read_to_string(cluster.node(0).data().join("admin-token")).unwrap().trim().to_owned();
        let uri = deployment.as_ref().map(|service| service.uri.clone());
        let mut site = Self {
            cluster,
            programs: vec![NATIVE],
            token,
            requests: AtomicUsize::new(0),
            gates: tempfile::tempdir().unwrap(),
            _deployment: deployment,
        };

        if let Some(uri) = uri {
            site.accepted(|| site.admin().json("/deployments", json!({ "uri": uri }))).await;
            site.programs.push(DEPLOYED);
        }
        site
    }

    /// Returns the running nodes in turn.
    fn next_place(&self) -> usize {
        let running = self.cluster.running();
        running[self.requests.fetch_add(1, Ordering::Relaxed) % running.len()]
    }

    pub(super) fn ingress(&self) -> &Http {
        &self.cluster.node(self.next_place()).ingress
    }

    pub(super) fn admin(&self) -> &Http {
        &self.cluster.node(self.next_place()).admin
    }

    pub(super) fn with_token(&self, request: Sent) -> Sent {
        request.header("authorization", format!("Bearer {}", self.token))
    }

    /// Builds a request to the ingress. A null argument sends no body.
    fn invocation(&self, path: &str, argument: &Value) -> Sent {
        if argument.is_null() { self.ingress().post(path) } else { self.ingress().json(path, argument) }
    }

    /// Calls a handler once. The drills judge the outcome by the metrics.
    pub(super) async fn call(&self, target: String, argument: Value) {
        self.with_token(self.invocation(&format!("/{target}"), &argument)).expect().await;
    }

    /// Posts to a path that sends a message, and returns the invocation's id.
    pub(super) async fn send(&self, path: &str, argument: Value) -> String {
        let key = format!("unbounded-{}", self.requests.fetch_add(1, Ordering::Relaxed));
        let accepted = self.accepted(|| self.invocation(path, &argument).key(&key)).await;
        accepted["invocationId"].as_str().unwrap().to_owned()
    }

    /// Repeats a request until it succeeds, because a node learns of tokens and deployments with a delay.
    pub(super) async fn accepted(&self, request: impl Fn() -> Sent) -> Value {
        wait::until("the request is accepted", || async {
            let answer = self.with_token(request()).expect().await;
            if answer.status < 300 { Ok(answer.json()) } else { Err(answer.text()) }
        })
        .await
    }

    /// Runs the command `abide`, which must succeed.
    pub(super) fn abide(&self, line: &str) -> Value {
        let node = self.cluster.node(self.next_place());
        let cli = Cli::at(ABIDE, &node.admin, &node.ingress).env("ABIDE_TOKEN", &self.token);
        block_in_place(|| cli.ok(line))
    }

    /// Returns the problems that `abide status` lists.
    pub(super) fn problems(&self) -> Vec<ProblemRow> {
        serde_json::from_value::<Now>(self.abide("status")["now"].take()).unwrap().problems
    }

    pub(super) async fn metrics(&self, place: usize) -> Vec<Sample> {
        let page = wait::until("the node serves its metrics", || async {
            let answer = self.with_token(self.cluster.node(place).admin.get("/metrics")).expect().await;
            if answer.status == 200 { Ok(answer.text()) } else { Err(answer.text()) }
        })
        .await;
        page.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).map(Sample::parse).collect()
    }

    /// Returns the samples of all running nodes.
    pub(super) async fn all_metrics(&self) -> Vec<Sample> {
        let mut samples = Vec::new();
        for place in self.cluster.running() {
            samples.extend(self.metrics(place).await);
        }
        samples
    }

    /// Returns the path of a file that the test shares with handlers.
    pub(super) fn gate(&self, name: &str) -> PathBuf {
        self.gates.path().join(name)
    }

    pub(super) fn open_gate(&self, name: &str) {
        fs::write(self.gate(name), "").unwrap();
    }
}
