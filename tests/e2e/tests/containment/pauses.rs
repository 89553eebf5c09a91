//! Paused work waits in order.

use e2e::cluster::Plan;
use e2e::http::{call_once, outcome_once};
use e2e::load::RegisterDeployment;
use e2e::trap::{Bug, Place, Trap};
use e2e::verdict::Whole;
use e2e::{Cluster, wait};
use serde_json::{Value, json};

use super::client::succeed;
use super::{arm, assert_held, assert_tally_becomes, faulty, holds, lone_node, resume_all, wait_for_hold};

const REASON: &str = "maintenance";
const SENDS_PER_PHASE: u64 = 4;
const DEPLOYED: &str = "DeployedRegister";

/// Sends numbers to the key `alice` of a native and a deployed object, to turns and flows alternately.
async fn send_phase(cluster: &Cluster, phase: u64) {
    for number in phase * SENDS_PER_PHASE..(phase + 1) * SENDS_PER_PHASE {
        let send = async |path: &str, input: Value| {
            outcome_once(&cluster.doors(), &format!("{path}/send"), input, &number.to_string()).await.invocation();
        };
        if number % 2 == 0 {
            send("/Tally/alice/push", json!(number)).await;
            send("/DeployedRegister/alice/increment", json!(number)).await;
        } else {
            send("/Tally/alice/push_in_flow", json!(number)).await;
            send("/DeployedRegister/alice/write", json!({ "value": 0, "operation": number })).await;
        }
    }
}

async fn assert_paused(cluster: &Cluster) {
    for node in cluster.running().into_iter().map(|place| cluster.node(place)) {
        for path in ["/Tally/alice/push", "/DeployedRegister/alice/increment"] {
            assert!(assert_held(node.ingress.json(path, 99)).await.contains(REASON));
        }
        for service in ["Tally", DEPLOYED] {
            let path = format!("/services/{service}/state/alice");
            let state = wait::until("the state is readable", || succeed(node.admin.get(&path))).await;
            assert_eq!(state.field("fields"), json!({}), "{service}");
        }
    }
}

/// `unaffected` lists the paths of reads outside of the scopes.
async fn assert_pause_keeps_order(scopes: [Value; 2], unaffected: &[&str]) {
    let mut cluster = Plan::new(&faulty()).env("ABIDE_PARTITIONS", "1").start_at_once(3).await;
    let _deployment = RegisterDeployment::for_cluster(&cluster).await;
    for mut scope in scopes {
        scope["reason"] = json!(REASON);
        wait::until("the pause is stored", || succeed(cluster.node(0).admin.json("/holds/pause", &scope))).await;
    }
    send_phase(&cluster, 0).await;
    assert_paused(&cluster).await;

    let leader = cluster.leader_of("p0").await;
    cluster.kill(leader);
    send_phase(&cluster, 1).await;
    assert_paused(&cluster).await;

    for place in cluster.running() {
        cluster.kill(place);
    }
    cluster.restart_at_once(&[0, 1, 2]);
    send_phase(&cluster, 2).await;
    for path in unaffected {
        call_once::<Value>(&cluster.doors(), path, (), "unaffected").await;
    }
    assert_paused(&cluster).await;

    resume_all(&cluster.node(0).admin).await;
    assert_both_have_run(&cluster, 3 * SENDS_PER_PHASE).await;
}

async fn assert_both_have_run(cluster: &Cluster, messages: u64) {
    let node = cluster.node(0);
    let expected: Vec<_> = (0..messages).collect();
    assert_tally_becomes(&node.ingress, "alice", &expected).await;
    wait::until("the deployment has run each message in order", || async {
        let whole: Whole = succeed(node.ingress.post("/DeployedRegister/alice/whole")).await?.json();
        if whole.changes == expected { Ok(()) } else { Err(format!("{:?}", whole.changes)) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_service_across_failover_and_restart_keeps_order() {
    let scopes = ["Tally", DEPLOYED].map(|service| json!({ "service": service }));
    assert_pause_keeps_order(scopes, &["/Account/alice/balance"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_handler_across_failover_and_restart_keeps_order() {
    let scopes =
        [json!({ "service": "Tally", "handler": "push" }), json!({ "service": DEPLOYED, "handler": "increment" })];
    assert_pause_keeps_order(scopes, &["/Tally/alice/entries", "/DeployedRegister/alice/read"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_key_across_failover_and_restart_keeps_order() {
    let scopes = ["Tally", DEPLOYED].map(|service| json!({ "service": service, "key": "alice" }));
    assert_pause_keeps_order(scopes, &["/Tally/bob/entries", "/DeployedRegister/bob/read"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn paused_flows_at_head_of_queue_hold_later_turns() {
    let mut cluster = Cluster::start(&faulty(), 1).await;
    let _deployment = RegisterDeployment::for_cluster(&cluster).await;
    for (service, handler) in [("Tally", "push_in_flow"), (DEPLOYED, "write")] {
        cluster
            .node(0)
            .admin
            .json("/holds/pause", json!({ "service": service, "handler": handler }))
            .ok::<Value>()
            .await;
    }
    send_phase(&cluster, 0).await;
    cluster.stop(0);
    cluster.restart(0);
    send_phase(&cluster, 1).await;
    assert_both_have_run(&cluster, 1).await;
    resume_all(&cluster.node(0).admin).await;
    assert_both_have_run(&cluster, 2 * SENDS_PER_PHASE).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_just_before_kill_of_all_nodes_holds_after_restart() {
    const KEYS: usize = 24;
    let mut cluster = Plan::new(&faulty()).env("ABIDE_PARTITIONS", "6").start_at_once(3).await;
    let trap = Trap::new(&cluster.ledger(), Place::Turn, "due");
    let item = |key: usize| json!({ "service": "InTurn", "key": key.to_string(), "handler": "write", "input": "due" });
    let items: Value = (0..KEYS).map(item).collect();
    cluster.node(0).ingress.json("/restate/batch/send?delay=1s", items).ok::<Value>().await;
    cluster.node(0).admin.json("/holds/pause", json!({ "service": "InTurn" })).ok::<Value>().await;
    for place in cluster.running() {
        cluster.kill(place);
    }
    trap.arm(Bug::Slow);
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    cluster.restart_at_once(&[0, 1, 2]);
    for key in 0..KEYS {
        call_once::<()>(&cluster.doors(), &format!("/Tally/{key}/push"), 1, "healthy").await;
    }
    assert!(trap.hits().is_empty());
    trap.disarm();
    resume_all(&cluster.node(0).admin).await;
    assert_tally_becomes(&cluster.node(0).ingress, "due", &[1; KEYS]).await;
}

#[tokio::test]
async fn node_started_with_paused_flag_runs_stored_work_after_resume() {
    let mut program = lone_node();
    let process = program.start();
    let trap = arm(&program, Place::Step, "stored", Bug::Gate);
    process.ingress.json("/InStep/stored/flow/send", "stored").expect().await.invocation();
    trap.wait_for_hits(1).await;
    process.kill();

    program.set_wrapper(["sh", "-c", r#"exec "$0" --handlers.paused '*'"#].map(str::to_owned).to_vec());
    let process = program.start();
    wait_for_hold(&process.admin, "paused *").await;
    assert_held(process.ingress.json("/Tally/other/push", 1)).await;
    process.ingress.json("/Tally/other/push/send", 2).expect().await.invocation();
    assert_eq!(trap.hits().len(), 1);
    trap.disarm();
    resume_all(&process.admin).await;
    assert_tally_becomes(&process.ingress, "stored", &[1]).await;
    assert_tally_becomes(&process.ingress, "other", &[2]).await;
    assert_eq!(holds(&process.admin).await, [""; 0]);
}
