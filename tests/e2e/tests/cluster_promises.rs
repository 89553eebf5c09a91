//! Runs the mixed workload of the crate `promises` on three nodes with kills. `E2E_SECONDS` sets the duration, and
//! `E2E_MIX` the features.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use abide::Client;
use abide::client::HttpTransport;
use e2e::cluster::Plan;
use e2e::random::Random;
use e2e::{Cluster, Http, Sent, report, told, wait};
use promises::history::{BinderUser, ClientReply};
use promises::{BinderSelection, ClientHost, FeatureMix, RoundPlan, SERVICE, TestedCluster, WireRequests};
use serde_json::json;

use crate::app;

const NODES: usize = 3;
const ROUND: Duration = Duration::from_secs(3);
/// Falls into the first round, so that the shortest run has a kill too.
const FIRST_KILL_DELAY: Duration = Duration::from_secs(1);
const KILL_GAP_MS_MAX: u64 = 10_000;
const DOWNTIME_MS_MAX: u64 = 1_500;
/// The nodes read the wall clock, which may be adjusted, and the clients read the monotonic one.
const CLOCK_SKEW: Duration = Duration::from_millis(250);
/// A history without results breaks no promise, so a slow machine runs more rounds.
const RESULTS_MIN: usize = 20;
const SLOW_ROUNDS_MAX: u64 = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

struct NodeClients {
    admin_token: String,
    admins: Vec<Http>,
    /// By user, and then by node.
    transports: Vec<Vec<HttpTransport>>,
}

impl NodeClients {
    /// Makes the cluster require tokens, and creates one for each user.
    async fn connect(cluster: &mut Cluster) -> Self {
        cluster.stop(0);
        cluster.set_env(0, "ABIDE_AUTH__REQUIRED", "true");
        cluster.restart(0);
        let admins: Vec<_> = (0..NODES).map(|place| cluster.node(place).admin.clone()).collect();
        for admin in &admins {
            wait::until("the node requires tokens", || async {
                let status = admin.get("/services").expect().await.status;
                if status == 401 { Ok(()) } else { Err(status) }
            })
            .await;
        }
        let admin_token = std::fs::read_to_string(cluster.node(0).data().join("admin-token")).unwrap();
        let mut clients = Self { admin_token: admin_token.trim().to_owned(), admins, transports: Vec::new() };
        for user in BinderUser::ALL {
            let request = clients.admins[0].json("/tokens", json!({ "name": user.name(), "role": "operate" }));
            let created = clients.authorized(request).expect().await;
            let token = created.field("token");
            let token = token.as_str().unwrap_or_else(|| panic!("{created:?}"));
            let connect = |ingress: &Http| HttpTransport::new(ingress.base()).unwrap().token(token).unwrap();
            clients.transports.push(cluster.doors().iter().map(connect).collect());
        }
        clients
    }

    fn authorized(&self, request: Sent) -> Sent {
        request.header("authorization", format!("Bearer {}", self.admin_token))
    }
}

impl ClientHost for NodeClients {
    async fn ask<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        node: usize,
        request: impl FnOnce(Client) -> F,
    ) -> Option<T> {
        let transport = self.transports[BinderUser::Ada as usize][node % NODES].clone();
        Some(request(Client::new(Arc::new(transport))).await)
    }
}

impl TestedCluster for NodeClients {
    async fn submit(&self, node: usize, user: BinderUser, requests: WireRequests) -> Vec<ClientReply> {
        requests.submit(&self.transports[user as usize][node % NODES]).await
    }

    async fn erase(&self, node: usize, keys: BinderSelection) -> ClientReply {
        let admin = &self.admins[node % NODES];
        let body = match keys {
            BinderSelection::Key(key) => json!({ "service": SERVICE, "key": key }),
            BinderSelection::Prefix(prefix) => json!({ "service": SERVICE, "prefix": prefix }),
        };
        let mut answer = match self.authorized(admin.json("/erasures", body)).answer().await {
            Ok(answer) if matches!(answer.status, 200 | 202) => answer,
            Ok(answer) if answer.status < 429 => {
                return ClientReply::Refused { code: answer.status.into(), message: answer.text() };
            }
            Err(lost) if !lost.connected => return ClientReply::Busy,
            _ => return ClientReply::Unknown,
        };
        let path = format!("/erasures/{}", answer.field("id").as_str().unwrap());
        while answer.field("finished_at").is_null() {
            tokio::time::sleep(POLL_INTERVAL).await;
            answer = self.authorized(admin.get(&path)).answer().await.unwrap_or(answer);
        }
        ClientReply::Done(Vec::new())
    }
}

/// Kills and restarts nodes until the sender of `stop` is dropped. Returns the number of kills.
fn kill_nodes(cluster: &mut Cluster, mut random: Random, stop: &Receiver<()>) -> u32 {
    let mut kills = 0;
    let mut gap = FIRST_KILL_DELAY;
    while stop.recv_timeout(gap) == Err(RecvTimeoutError::Timeout) {
        let victim = random.one_of(&cluster.running());
        cluster.kill(victim);
        kills += 1;
        std::thread::sleep(Duration::from_millis(random.below(DOWNTIME_MS_MAX)));
        cluster.restart(victim);
        gap = Duration::from_millis(random.below(KILL_GAP_MS_MAX));
    }
    kills
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mixed_features_with_kills_keep_all_promises() {
    let duration = told("E2E_SECONDS").map(Duration::from_secs);
    let mix = told("E2E_MIX").unwrap_or(FeatureMix::ALL);
    let mut random = if duration.is_some() { Random::from_environment() } else { Random::from_seed(1) };
    let first_seed = random.below(u32::MAX.into()) * RoundPlan::WHOLE_MIX_PERIOD;
    let mut cluster = Plan::new(app("binders")).env("ABIDE_PARTITIONS", "3").start(NODES).await;
    let clients = NodeClients::connect(&mut cluster).await;
    let (running, stop) = mpsc::channel();
    let killer = tokio::task::spawn_blocking(move || {
        let kills = kill_nodes(&mut cluster, random, &stop);
        report(&format!("cluster_promises: {kills} kills"));
        cluster
    });

    let start = Instant::now();
    let mut operations = 0;
    let mut results = 0;
    let mut breaches = 0;
    for seed in first_seed.. {
        let round = RoundPlan { seed, mix, duration: ROUND, clock_skew: CLOCK_SKEW }.run(&clients, async {}).await;
        operations += round.history.len();
        let trips = round.history.iter().flat_map(|operation| &operation.trips);
        results += trips.filter(|trip| trip.start < ROUND && matches!(trip.reply, ClientReply::Done(_))).count();
        breaches += round.breaches.len();
        for breach in &round.breaches {
            report(&format!("cluster_promises: round {seed}: {breach}"));
        }
        let needs_results = results < RESULTS_MIN && seed - first_seed < SLOW_ROUNDS_MAX;
        if start.elapsed() >= duration.unwrap_or_default() && !needs_results || killer.is_finished() {
            break;
        }
    }
    drop(running);
    let mut cluster = killer.await.unwrap();
    report(&format!("cluster_promises: {operations} operations"));
    cluster.check_alive();
    assert_eq!(breaches, 0, "the features `{mix}` broke promises");
    assert!(results >= RESULTS_MIN, "only {results} requests had a result");
}
