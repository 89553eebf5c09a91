//! The operator's view of a rolling deploy, and the end of a held upgrade.

use abide_model::codec;
use e2e::cluster::Plan;
use e2e::{Cli, Cluster, wait};
use serde_json::{Value, json};

use crate::app;
use crate::ordinary_day::{ABIDE, until_level};

const RELEASE: &str = "E2E_RELEASE";

fn plan() -> Plan {
    Plan::new(app("actors")).env("ABIDE_PARTITIONS", "2")
}

fn cli(cluster: &Cluster, place: usize) -> Cli {
    Cli::at(ABIDE, &cluster.node(place).admin, &cluster.node(place).ingress)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rolling_deploy_is_shown_and_awaited_on_a_node_that_restarts() {
    let mut cluster = plan().env(RELEASE, "1.0").start(3).await;
    let pipeline = cli(&cluster, 0);
    let waiting = tokio::task::spawn_blocking(move || pipeline.run("cluster wait --release 1.1 --timeout 3m"));

    for place in 0..3 {
        assert!(!waiting.is_finished(), "node {place} still runs the old release");
        let observer = (place + 1) % 3;
        cluster.stop(place);
        wait::until("the stop is only a note", || async {
            let all: Value = cluster.node(observer).admin.get("/cluster").ok().await;
            let has_stopped = all["nodes"].as_array().unwrap().iter().any(|node| node["just_stopped"] == true);
            let is_calm = all["problems"].as_array().unwrap().iter().all(|problem| problem["severity"] == "note");
            if has_stopped && is_calm { Ok(()) } else { Err(all) }
        })
        .await;

        cluster.set_env(place, RELEASE, "1.1");
        cluster.restart(place);
        cluster.wait_healthy().await;
        if place == 0 {
            wait::until("the status shows the deploy", || async {
                let rollout = cli(&cluster, observer).ok("status")["now"]["rollout"].clone();
                let expected = json!({ "name": "1.1", "nodes": ["n1"], "leads": [] });
                if rollout["programs"][0] == expected { Ok(()) } else { Err(rollout) }
            })
            .await;
        }
    }

    let waited = waiting.await.unwrap();
    assert!(waited.code == 0 && waited.document["done"] == true, "{waited:?}");
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_feature_level_rises_by_command_without_restarts() {
    let held = codec::features() - 1;
    let mut cluster = plan().env("ABIDE_UPGRADE__HOLD_LEVEL", held.to_string()).start(3).await;
    until_level(&cluster, held).await;

    wait::until("the level has risen", || async {
        let raised = cli(&cluster, 1).run("cluster raise-level --yes");
        if raised.document["features"] == codec::features() { Ok(()) } else { Err(raised) }
    })
    .await;
    until_level(&cluster, codec::features()).await;

    // The node starts with the outdated hold.
    cluster.stop(2);
    cluster.restart(2);
    cluster.wait_healthy().await;
    until_level(&cluster, codec::features()).await;
    cluster.end();
}
