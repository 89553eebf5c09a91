//! A node with an empty folder must not found a cluster if its old cluster still exists.

use e2e::cluster::{EXIT_REMOVED, Plan};
use e2e::{Cluster, Program, wait};
use serde_json::Value;

use crate::app;

async fn deposit(cluster: &Cluster, place: usize) -> i64 {
    cluster.node(place).ingress.json("/Account/alice/deposit", 1).ok().await
}

/// Waits until the node knows its cluster id and returns it.
async fn cluster_of(cluster: &Cluster, place: usize) -> String {
    wait::until("the node knows its cluster", || async {
        let all: Value = cluster.node(place).admin.get("/cluster").ok().await;
        all["cluster_id"].as_str().map(str::to_owned).ok_or(all)
    })
    .await
}

/// Waits until the node reports a problem that contains `text`.
async fn until_told(cluster: &Cluster, place: usize, text: &str) {
    wait::until(&format!("node {place} says: {text}"), || async {
        let all: Value = cluster.node(place).admin.get("/cluster").ok().await;
        let problems = all["problems"].as_array().unwrap().clone();
        let told = problems.iter().any(|problem| problem["text"].as_str().unwrap().contains(text));
        if told { Ok(()) } else { Err(problems) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_founder_rejoins_its_cluster() {
    let mut cluster = Cluster::start(app("register"), 3).await;
    let known = cluster_of(&cluster, 1).await;
    assert_eq!(deposit(&cluster, 0).await, 1);
    cluster.kill(0);
    cluster.empty(0);
    // Restart without a join list, as on the first start.
    cluster.restart(0);
    assert_eq!(deposit(&cluster, 0).await, 2);
    assert_eq!(cluster_of(&cluster, 0).await, known);
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_founder_called_by_its_first_cluster_refuses_from_then_on() {
    let mut cluster = Cluster::start(app("register"), 3).await;
    assert_eq!(deposit(&cluster, 0).await, 1);
    for place in 0..3 {
        cluster.kill(place);
    }
    cluster.empty(0);
    // No peer is running to contact the node.
    cluster.restart(0);
    cluster.restart_at_once(&[1, 2]);
    let ended = cluster.ended(0);
    assert_eq!(ended.code, Some(EXIT_REMOVED), "{ended:?}");
    assert!(ended.stderr.contains("holds a second cluster"), "{ended:?}");
    assert!(!ended.stderr.contains("error: this node was removed"), "{ended:?}");
    assert_eq!(deposit(&cluster, 1).await, 2);
    // The folder stays refused while no other node runs.
    cluster.kill(1);
    cluster.kill(2);
    let ended = cluster.run(0);
    assert!(ended.code == Some(1) && ended.stderr.contains("DD010"), "{ended:?}");
    // A folder that was not founded at this address, such as a restored one, keeps serving. Both sides report the
    // conflict.
    for file in ["SECOND-CLUSTER", "FOUNDED-AT"] {
        std::fs::remove_file(cluster.node(0).data().join(file)).unwrap();
    }
    cluster.restart(0);
    cluster.restart_at_once(&[1, 2]);
    until_told(&cluster, 0, "expects n1 to be n1 of that cluster").await;
    for place in [1, 2] {
        until_told(&cluster, place, "a node of another cluster answers at").await;
    }
    assert_eq!((deposit(&cluster, 0).await, deposit(&cluster, 1).await), (1, 3));
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn join_with_folder_of_other_cluster_is_refused() {
    let cluster = Cluster::start(app("register"), 1).await;
    let mut other = Program::new(app("register"));
    tokio::task::block_in_place(|| other.start().stop());
    other.set_env("ABIDE_JOIN", cluster.node(0).address());
    let ended = tokio::task::block_in_place(|| other.run());
    assert_eq!(ended.code, Some(1), "{ended:?}");
    assert!(ended.stderr.contains("belongs to another cluster") && ended.stderr.contains("DD002"), "{ended:?}");
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_with_one_list_become_one_cluster() {
    let mut cluster = Plan::new(app("register")).start_at_once(3).await;
    assert_eq!(deposit(&cluster, 0).await, 1);
    // The founder must not found a second cluster.
    cluster.kill(0);
    cluster.empty(0);
    cluster.restart(0);
    assert_eq!(deposit(&cluster, 0).await, 2);
    cluster.end();
}
