//! The folders of three nodes that were killed under load.
//!
//! The nodes connect to their stored addresses, so each test runs in a network namespace with its own loopback.

use abide_model::codec;
use abide_storage::DataDir;
use e2e::http::call_once;
use e2e::netns::{self, Network, Place};
use e2e::{Http, Process, Program, wait};
use serde_json::Value;

use super::{is_before_20_december_2036, notes, unpack, wait_for_newest_level};
use crate::app;

/// The stored peer ports of the nodes `n0` to `n2`.
const PEER_PORTS: [u16; 3] = [18652, 18655, 18658];
/// The accounts of `be8915ac` between which money moves, and the opening balance of each account.
const SHARED_ACCOUNTS: i64 = 16;
const OPENING: i64 = 100_000;

struct OldCluster {
    archive: Program,
    sample: &'static str,
    _network: Network,
}

impl OldCluster {
    /// Returns `None` outside of the namespace, once `test` has run in it.
    fn unpack(test: &str, commit: &str, sample: &'static str) -> Option<Self> {
        if netns::enter(&format!("released_folders::clusters::{test}")) != Place::Inside {
            return None;
        }
        Some(Self { _network: Network::new(0), archive: unpack(&format!("{commit}-cluster"), app(sample)), sample })
    }

    fn member(&self, node: usize) -> Program {
        let folder = self.archive.path(&format!("data/n{node}")).display().to_string();
        let peer = format!("127.0.0.1:{}", PEER_PORTS[node]);
        Program::new(app(self.sample)).env("ABIDE_DATA", folder).env("ABIDE_PEER", peer)
    }

    fn format(&self, node: usize) -> u32 {
        DataDir::peek_identity(&self.archive.path(&format!("data/n{node}"))).unwrap().unwrap().format
    }

    /// Starts the nodes at once, because a node prints its addresses only once it has a quorum.
    async fn start<const N: usize>(&self, nodes: [usize; N]) -> [Process; N] {
        let members = nodes.map(|node| self.member(node));
        let processes = std::thread::scope(|scope| {
            let starts = members.each_ref().map(|member| scope.spawn(|| member.start()));
            starts.map(|start| start.join().unwrap())
        });
        for process in &processes {
            wait::until("the node is ready", || async {
                let response = process.admin.get("/ready").expect().await;
                if response.status == 200 { Ok(()) } else { Err(response.text()) }
            })
            .await;
        }
        processes
    }
}

async fn check_handover(test: &str, commit: &str) {
    let Some(cluster) = OldCluster::unpack(test, commit, "trouble") else { return };
    let nodes = cluster.start([0, 1, 2]).await;
    wait_for_newest_level(&nodes[0]).await;

    let ingresses = nodes.each_ref().map(|node| node.ingress.clone());
    if is_before_20_december_2036() {
        for number in 0..40 {
            let attach = format!("/restate/invocation/Checkout/pay/pay{number}/attach");
            assert_eq!(until_ok(&ingresses[0], &attach).await, format!("paid {number}"));
        }
    }
    for number in 0..16 {
        let items: u64 = call_once(&ingresses, &format!("/Order/o{number}/add"), "rug", "rug").await;
        assert_eq!(items, 2, "o{number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_be1b82d6_killed_in_a_handover_finishes_its_flows() {
    check_handover("cluster_of_be1b82d6_killed_in_a_handover_finishes_its_flows", "be1b82d6").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_1021b54f_killed_in_a_handover_finishes_its_flows() {
    check_handover("cluster_of_1021b54f_killed_in_a_handover_finishes_its_flows", "1021b54f").await;
}

/// Repeats a read while leaders change.
async fn until_ok(http: &Http, path: &str) -> Value {
    wait::until(path, || async {
        let response = http.get(path).expect().await;
        if response.status == 200 { Ok(response.json()) } else { Err(response.text()) }
    })
    .await
}

async fn balance(ingress: &Http, account: &str) -> i64 {
    until_ok(ingress, &format!("/Account/{account}/balance")).await.as_i64().unwrap()
}

/// Repeats the request that each client had open at the kill. Every request must then have had its effect once.
async fn check_clients(cluster: &OldCluster, ingress: &Http) {
    let nodes = std::slice::from_ref(ingress);
    for client in notes(&cluster.archive)["clients"].as_array().unwrap() {
        let [account, handler] = ["account", "handler"].map(|field| client[field].as_str().unwrap());
        let requests = client["acknowledged"].as_i64().unwrap() + 1;
        let path = format!("/Account/{account}/{handler}");
        call_once::<Value>(nodes, &path, &client["argument"], &requests.to_string()).await;
        if handler != "transfer" {
            let change = if handler == "deposit" { requests } else { -requests };
            assert_eq!(balance(ingress, account).await, OPENING + change, "{client}");
        }
    }
    wait::until("every transfer has arrived once", || async {
        let mut sum = 0;
        for number in 0..SHARED_ACCOUNTS {
            sum += balance(ingress, &format!("shared{number}")).await;
        }
        if sum == SHARED_ACCOUNTS * OPENING { Ok(()) } else { Err(sum) }
    })
    .await;
}

/// `n2` lagged at the kill, so it receives entries of level 12 from a node that proposes at the floor.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_of_be8915ac_killed_under_load_continues_on_two_nodes_and_then_three() {
    let test = "cluster_of_be8915ac_killed_under_load_continues_on_two_nodes_and_then_three";
    let Some(cluster) = OldCluster::unpack(test, "be8915ac", "bank") else { return };
    let [first, lagging] = cluster.start([0, 2]).await;
    if is_before_20_december_2036() {
        check_clients(&cluster, &lagging.ingress).await;
    }
    // Transactions are newer than that release, and need no third node.
    let transfer = e2e::transactions::transfer("shared0", "shared1", 5);
    call_once::<Value>(std::slice::from_ref(&first.ingress), e2e::transactions::RUN, transfer, "two").await;
    assert_eq!([0, 1, 2].map(|node| cluster.format(node)), [codec::FLOOR.into(), 12, codec::FLOOR.into()]);

    let [late] = cluster.start([1]).await;
    wait_for_newest_level(&late).await;
    wait::until("all replicas have applied the same entries, and none was rebuilt", || async {
        let status: Value = first.admin.get("/cluster").ok().await;
        let is_calm = status["problems"].as_array().unwrap().iter().all(|problem| problem["severity"] == "note");
        let is_level = status["partitions"].as_array().unwrap().iter().all(|partition| {
            let replicas = partition["replicas"].as_array().unwrap();
            let is_original = |replica: &Value| !replica["replica"].as_str().unwrap().contains('.');
            replicas.len() == 3 && replicas.iter().all(|it| is_original(it) && it["applied"] == replicas[0]["applied"])
        });
        if is_calm && is_level { Ok(()) } else { Err(status) }
    })
    .await;
    if is_before_20_december_2036() {
        check_clients(&cluster, &late.ingress).await;
    }
    for node in [&first, &lagging, &late] {
        let metrics = node.admin.get("/metrics").expect().await.text();
        let mut findings = metrics.lines().filter(|line| line.starts_with("abide_replica_divergence_total")).peekable();
        assert!(findings.peek().is_some() && findings.all(|line| line.ends_with(" 0")), "{metrics}");
    }
}
