//! The wait for a release, and the status during its deploy.

use serde_json::{Value, json};

use crate::fake::{CommandOutput, FakeServer, bare, refusing_address};

const WAIT: [&str; 5] = ["cluster", "wait", "--json", "--release", "1.1"];

/// Returns a cluster whose nodes run `releases`. The first node leads its only partition.
fn cluster(releases: [&str; 2]) -> Value {
    let node = |id: &str, release: &str| {
        json!({
            "id": id, "state": "active", "alive": true, "stopping": false, "leaders": 0, "leads": [], "replicas": 1,
            "empty": false, "release": release, "fingerprint": release, "features": 16,
        })
    };
    let members = json!({ "voters": [], "learners": [], "outgoing": [] });
    json!({
        "asked": "n1", "features": 16, "settings": { "partition_builds": "one" }, "problems": [],
        "backups": { "saving_nodes": [], "encrypted": false },
        "nodes": [node("n1", releases[0]), node("n2", releases[1])],
        "partitions": [{ "id": "p0", "leader": "n1", "members": members, "replicas": [], "size": {} }],
    })
}

/// Runs the wait with a single poll.
fn poll(cluster: &Value) -> CommandOutput {
    let fake = FakeServer::start(&[("GET /cluster", 200, &cluster.to_string())]);
    fake.run(&[WAIT.as_slice(), &["--timeout", "0s"]].concat())
}

#[test]
fn wait_continues_through_errors_until_the_release_leads() {
    let fake = FakeServer::scripted(&[
        ("GET /cluster", 200, &cluster(["1.0", "1.1"]).to_string()),
        ("GET /cluster", 502, "Bad Gateway"),
        ("GET /cluster", 200, &cluster(["1.1", "1.1"]).to_string()),
    ]);
    let waited = fake.run(&WAIT);
    assert!(waited.code == 0 && waited.json()["done"] == true, "{waited:?}");
    assert!(waited.err.contains("1.1 runs on 1 of 2 nodes and leads 0 of 1 partition; waiting for n1"), "{waited:?}");
}

#[test]
fn wait_after_its_timeout_names_what_is_left() {
    let old_leader = poll(&cluster(["1.0", "1.1"]));
    let left = old_leader.json();
    assert_eq!((old_leader.code, &left["nodes_left"], &left["partitions_left"]), (4, &json!(["n1"]), &json!(["p0"])));

    for (field, value) in [("alive", json!(false)), ("stopping", json!(true)), ("fingerprint", json!("other"))] {
        let mut cluster = cluster(["1.1", "1.1"]);
        cluster["nodes"][1][field] = value;
        assert_eq!(poll(&cluster).code, 4, "{field}");
    }

    let mut joining = cluster(["1.1", "1.1"]);
    joining["partitions"] = json!([]);
    assert_eq!(poll(&joining).code, 4);
}

#[test]
fn wait_ignores_removed_nodes_and_those_without_handlers() {
    let mut removed = cluster(["1.1", "1.0"]);
    removed["nodes"][1]["state"] = json!("removed");
    assert_eq!(poll(&removed).code, 0);

    let mut plain = cluster(["1.1", "1.0"]);
    plain["nodes"][1]["release"] = Value::Null;
    plain["nodes"][1]["fingerprint"] = Value::Null;
    assert_eq!(poll(&plain).code, 0);
}

#[test]
fn wait_without_access_or_a_name_has_its_exit_code() {
    let refusing = FakeServer::start(&[("GET /cluster", 401, r#"{"message":"a token is required"}"#)]);
    assert_eq!((refusing.run(&WAIT).code, refusing.lines().len()), (1, 1));
    assert_eq!(refusing.run(&["cluster", "wait", "--release", ""]).code, 2);

    let (address, _socket) = refusing_address();
    let mut unreachable = bare(&WAIT);
    unreachable.args(["--timeout", "0s"]).env("ABIDE_ADMIN", address.to_string());
    assert_eq!(CommandOutput::of(&mut unreachable).code, 5);
}

#[test]
fn cluster_status_during_a_deploy_shows_its_progress() {
    let mut cluster = cluster(["1.0", "1.1"]);
    let programs = json!([
        { "name": "1.1", "nodes": ["n2"], "leads": [] },
        { "name": "1.0", "nodes": ["n1"], "leads": ["p0"] },
    ]);
    cluster["rollout"] = json!({ "programs": programs, "restarting": ["n1"], "partitions": 1 });

    let status = FakeServer::start(&[("GET /cluster", 200, &cluster.to_string())]).run(&["cluster", "status"]);
    let line = "deploy      in progress: 1.1 runs on 1 of 2 nodes and leads 0 of 1 partitions; n1 is restarting\n";
    assert!(status.out.contains(line), "{status:?}");
}
