//! After an erasure and a compaction, no response and no data folder contains the erased text.

mod search;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use abide_api::Compacted;
use e2e::cluster::{Cluster, Plan};
use e2e::http::call_once;
use e2e::{Cli, Http, wait};
use hyper::Method;
use serde_json::{Value, json};

use self::search::Texts;

const MARKER: &str = "zq7xk4vw9jm2";
/// The suffixes that the application adds to the marker.
const PLACES: [&str; 9] = ["state", "entry", "large", "result", "letter", "delayed", "journal", "workflow", "promise"];
const BYSTANDER: &str = "bystander8h3n5";

/// A table omits the bytes that a key shares with its predecessor. The second marker survives a cut of the first.
fn key(number: usize) -> String {
    format!("cust-{MARKER}-{MARKER}key{number}")
}

/// Stores the marker in every place of a customer, and returns the ids of its invocations.
async fn add_customer(ingress: &Http, key: &str) -> Vec<String> {
    let mut ids = Vec::new();
    for handler in ["open", "review"] {
        let send = ingress.json(&format!("/Customer/{key}/{handler}/send"), MARKER).key(format!("{MARKER}{handler}"));
        let id = send.expect().await.invocation();
        assert_eq!(ingress.get(&format!("/restate/invocation/{id}/attach")).expect().await.status, 200);
        ids.push(id);
    }
    ids
}

async fn add_workflow(ingress: &Http, key: &str) -> String {
    let id = ingress.json(&format!("/Onboarding/{key}/run/send"), MARKER).expect().await.invocation();
    wait::until("the workflow waits", || async {
        let status: String = ingress.get(&format!("/Onboarding/{key}/status")).ok().await;
        if status.is_empty() { Err(status) } else { Ok(()) }
    })
    .await;
    ingress.json(&format!("/Onboarding/{key}/comment"), MARKER).ok::<()>().await;
    id
}

fn cli(cluster: &Cluster, place: usize) -> Cli {
    Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(place).admin, &cluster.node(place).ingress)
}

/// Compacts while a client counts the visits of another key, and checks that none is lost.
async fn compact_under_load(cluster: &Cluster, place: usize) -> Value {
    let is_done = Arc::new(AtomicBool::new(false));
    let doors = cluster.doors();
    let stop = Arc::clone(&is_done);
    let load = tokio::spawn(async move {
        let mut visits = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            visits += 1;
            assert_eq!(call_once::<u64>(&doors, "/Customer/busy/visit", (), &format!("visit-{visits}")).await, visits);
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    });
    let report = cli(cluster, place).ok("cluster compact");
    is_done.store(true, Ordering::Relaxed);
    load.await.unwrap();
    report
}

async fn assert_marker_is_everywhere(cluster: &Cluster, invocations: &[String]) {
    let responses = Texts::of_responses(cluster.node(0), invocations).await;
    for place in PLACES {
        assert!(!responses.find(&format!("{MARKER}{place}")).is_empty(), "no response shows the {place}");
    }
    for source in ["admin /invocations/", "admin /deadletters/", "admin /audit", "ingress ", "sql ", "ui "] {
        responses.assert_has(MARKER, source);
    }
    for node in 0..cluster.len() {
        let files = Texts::of_files(cluster.node(node));
        // The entry's marker is only in the key of a row, so the search sees the keys of tables too.
        for place in ["key", "state", "entry", "letter", "delayed", "workflow", "promise"] {
            files.assert_has(&format!("{MARKER}{place}"), "state/engine/keyspaces/1/tables");
        }
        for place in ["result", "journal"] {
            files.assert_has(&format!("{MARKER}{place}"), "state/engine/keyspaces/2/");
        }
        files.assert_has(&format!("{MARKER}large"), "state/engine/keyspaces/1/blobs");
        files.assert_has(&format!("{MARKER}large"), "file log/");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erasure_with_killed_leader_and_compaction_leaves_no_marker() {
    let app = e2e::program::link(env!("CARGO_BIN_EXE_e2e-sql"), "customers");
    let mut cluster = Plan::new(&app).env("ABIDE_PARTITIONS", "2").bucket().start(3).await;
    let ingress = cluster.node(0).ingress.clone();
    ingress.json("/Customer/other/open", BYSTANDER).ok::<String>().await;
    let mut invocations = add_customer(&ingress, &key(0)).await;
    invocations.push(add_workflow(&ingress, &key(0)).await);
    // An operator's edit puts the key into the audit log.
    let state_path = format!("/services/Customer/state/{}", key(0));
    cluster.node(0).admin.request(Method::PATCH, &state_path).body(r#"{"set":{"visits":1}}"#).ok::<Value>().await;
    // This moves the first customer into tables and blob files. The others stay in the logs and in memory.
    cli(&cluster, 0).ok("cluster compact");
    for number in 1..4 {
        invocations.extend(add_customer(&ingress, &key(number)).await);
    }
    assert_marker_is_everywhere(&cluster, &invocations).await;

    let victim = cluster.leader_of("p0").await;
    let victim_id = cluster.id(&cluster.status().await, victim).unwrap();
    let survivor = (victim + 1) % cluster.len();
    let admin = cluster.node(survivor).admin.clone();
    let erase = admin.json("/erasures", json!({ "service": "Customer", "prefix": format!("cust-{MARKER}") }));
    let erasing = tokio::spawn(wait::until("the erasure is accepted", move || {
        let erase = erase.clone();
        async move {
            let answer = erase.expect().await;
            if answer.status < 300 { Ok(()) } else { Err(answer.text()) }
        }
    }));
    cluster.kill(victim);
    erasing.await.unwrap();
    let command = format!("erase Onboarding {}", key(0));
    assert_eq!(cli(&cluster, survivor).run(&command).code, 2, "the command needs a confirmation");
    let erasure = wait::until("the workflow is erased", || async {
        let told = cli(&cluster, survivor).run(&format!("{command} --yes"));
        if told.code == 0 { Ok(told.document) } else { Err(told) }
    })
    .await;
    assert!(erasure["finished_at"].is_string() && !erasure.to_string().contains(MARKER), "{erasure}");
    // A refused edit puts the key into the audit log again.
    assert_eq!(admin.request(Method::PATCH, &state_path).body("{").expect().await.status, 400);
    let state: Value = admin.get(&state_path).ok().await;
    assert!(!state.to_string().replace(&key(0), "").contains(MARKER), "{state}");

    let partly = admin.post("/cluster/compact").within(wait::PATIENCE).expect().await;
    let report: Compacted = partly.json();
    let failed: Vec<_> = report.failed.iter().map(|failure| failure.node.as_str()).collect();
    assert_eq!((partly.status, report.compacted.len(), failed), (503, 2, vec![victim_id.as_str()]), "{report:?}");
    assert_eq!(Texts::of_files(cluster.node(survivor)).find(MARKER), Vec::<&str>::new());
    Texts::of_files(cluster.node(victim)).assert_has(MARKER, "file state/");

    // The others have trimmed their logs, so this node replaces its rows with snapshots.
    cluster.restart(victim);
    cluster.wait_healthy().await;
    assert_eq!(compact_under_load(&cluster, victim).await["compacted"], json!(["n1", "n2", "n3"]));
    for node in (0..cluster.len()).map(|place| cluster.node(place)) {
        let responses = Texts::of_responses(node, &invocations).await;
        assert_eq!(responses.find(MARKER), Vec::<&str>::new());
        responses.assert_has(&format!("{BYSTANDER}state"), "sql ");
        responses.assert_has("/services/Customer/state/(erased)", "admin /audit");
        let files = Texts::of_files(node);
        assert_eq!(files.find(MARKER), Vec::<&str>::new());
        files.assert_has(&format!("{BYSTANDER}entry"), "state/engine/keyspaces/1/tables");
        files.assert_has(&format!("{BYSTANDER}large"), "state/engine/keyspaces/1/blobs");
    }

    // The compacted folders survive a crash of all nodes, and an old request does not bring the data back.
    (0..cluster.len()).for_each(|place| cluster.kill(place));
    cluster.restart_at_once(&[0, 1, 2]);
    cluster.wait_healthy().await;
    let ingress = &cluster.node(0).ingress;
    let retry = ingress.json(&format!("/Customer/{}/open", key(0)), MARKER).key(format!("{MARKER}open"));
    assert_eq!(retry.expect().await.status, 410);
    assert_eq!(ingress.get(&format!("/Customer/{}/profile", key(0))).ok::<String>().await, "");
    assert_eq!(ingress.get(&format!("/Onboarding/{}/status", key(0))).ok::<String>().await, "");
    assert_eq!(ingress.get("/Customer/other/profile").ok::<String>().await, format!("{BYSTANDER}state"));
    cluster.end();
}
