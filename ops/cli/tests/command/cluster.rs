//! Nodes, partitions, leaders, settings, hashes and certificates; several addresses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::fake::{CommandOutput, FakeServer, bare, refusing_address};

const NODE: &str = r#"{"id":"n1","state":"active","alive":true,"stopping":false,"leaders":1,"leads":["p0"],"replicas":2,
    "empty":false}"#;
const PARTITION: &str = r#"{"id":"p0","leader":"n1","members":{"voters":["n1"],"learners":[],"outgoing":[]},"wanted":["n1"],
    "replicas":[{"node":"n1","replica":"n1","leads":true,"alive":true,"lag":0,"applied":9,"snapshot_in_progress":false}],
    "size":{},"colour":"red"}"#;
const ALL: &str = r#"{"cluster_id":"cl_1","asked":"n1","features":1,"settings":{},"nodes":[],"partitions":[],"problems":[],
    "backups":{"saving_nodes":[],"encrypted":false}}"#;

#[test]
fn cluster_views_print_tables_and_json() {
    let (nodes, partitions) = (format!(r#"{{"nodes":[{NODE}]}}"#), format!(r#"{{"partitions":[{PARTITION}]}}"#));
    let fake = FakeServer::start(&[
        ("GET /cluster/nodes", 200, &nodes),
        ("GET /cluster/partitions", 200, &partitions),
        ("GET /cluster", 200, ALL),
    ]);
    let status = fake.run(&["cluster", "status"]);
    assert!(status.code == 0 && status.out.contains("No problems right now."), "{status:?}");
    assert_eq!(fake.run(&["cluster", "status", "--json"]).json()["cluster_id"], "cl_1");
    assert_eq!(fake.run(&["cluster", "nodes"]).out.lines().count(), 2);
    assert_eq!(fake.run(&["cluster", "nodes", "--json"]).json(), serde_json::from_str::<Value>(&nodes).unwrap());
    assert!(fake.run(&["cluster", "partitions"]).out.contains("p0         n1      n1"));
    assert!(fake.run(&["cluster", "partitions", "p0"]).out.starts_with("partition p0\n"));
    // Fields of later builds are printed too.
    let chosen = fake.run(&["cluster", "partitions", "p0", "--json"]).json();
    assert_eq!(chosen["partitions"][0]["colour"], "red");
    assert_eq!(fake.run(&["cluster", "partitions", "p9"]).code, 3);
}

const DRAINING: &str = r#"{"id":"n2","state":"draining","alive":true,"stopping":false,"leaders":1,"leads":["p0"],"replicas":1,
    "empty":false,"left":["p0"],"note":null}"#;
const EMPTY: &str = r#"{"id":"n2","state":"draining","alive":true,"stopping":false,"leaders":0,"leads":[],"replicas":0,
    "empty":true,"left":[],"note":null}"#;
const REMOVED: &str =
    r#"{"id":"n2","state":"removed","alive":false,"stopping":false,"leaders":0,"leads":[],"replicas":0,"empty":true}"#;

#[test]
fn nodes_are_drained_replaced_and_removed() {
    let fake = FakeServer::start(&[
        ("POST /cluster/nodes/n2/drain", 200, DRAINING),
        ("GET /cluster/nodes/n2", 200, EMPTY),
        ("POST /cluster/nodes/n2/remove", 200, REMOVED),
        ("POST /cluster/nodes/n2/replace", 202, DRAINING),
        ("POST /cluster/nodes/n2/activate", 200, NODE),
        ("POST /cluster/nodes/n1/remove", 409, r#"{"message":"n1 is alive","abide_code":"AB0419"}"#),
    ]);
    let ran = fake.run(&["cluster", "nodes", "drain", "n2"]);
    assert_eq!((ran.code, ran.out.as_str()), (0, "n2 is draining\nn2: 1 partition and 1 leader left\n"));
    let ran = fake.run(&["cluster", "nodes", "drain", "n2", "--wait", "--json"]);
    assert_eq!(
        (ran.code, &ran.json()["empty"], ran.err.as_str()),
        (0, &json!(true), "n2: 1 partition and 1 leader left\n")
    );
    let ran = fake.run(&["cluster", "nodes", "replace", "n2", "--wait", "--timeout", "1ms", "--yes"]);
    assert!(ran.code == 4 && ran.err.contains("continues"), "{ran:?}");
    assert_eq!(fake.run(&["cluster", "nodes", "activate", "n2"]).out, "n2 is active\n");
    let asked = fake.lines().len();
    for verb in ["remove", "replace"] {
        let ran = fake.run(&["cluster", "nodes", verb, "n2"]);
        assert!(ran.code == 2 && ran.err.contains("--yes"), "{ran:?}");
    }
    assert_eq!(fake.lines().len(), asked, "unconfirmed orders are not sent");
    assert_eq!(fake.run(&["cluster", "nodes", "remove", "n2", "--force", "-y"]).out, "n2 is removed\n");
    assert_eq!(fake.lines().pop().unwrap(), "POST /cluster/nodes/n2/remove?force=true");
    let ran = fake.run(&["cluster", "nodes", "remove", "n1", "-y"]);
    assert_eq!((ran.code, ran.err.as_str()), (4, "abide: n1 is alive [AB0419]\n"));
    for args in
        [&["cluster", "nodes", "drain"][..], &["cluster", "nodes", "drain", "n2", "--timeout", "1s"], &["cluster"]]
    {
        assert_eq!(fake.run(args).code, 2, "{args:?}");
    }
}

#[test]
fn leaders_and_settings_are_changed() {
    let partition = |more: &str| {
        let members = r#"{"voters":["n1","n2"],"learners":[],"outgoing":[]}"#;
        format!(r#"{{"id":"p0","members":{members},"replicas":[],"size":{{}},{more}}}"#)
    };
    let moved = partition(r#""leader":"n2","from":"n1","pinned":null"#);
    let pinned = partition(r#""leader":"n1","pinned":"n2""#);
    let setting =
        r#"{"name":"log_level","value":"debug","default":null,"set":true,"expected":"one of","what":"how much"}"#;
    let unset = r#"{"name":"log_level","value":null,"set":false,"expected":"one of","what":"how much"}"#;
    let settings = format!(r#"{{"settings":[{setting}]}}"#);
    let fake = FakeServer::start(&[
        ("POST /cluster/partitions/p0/leader", 200, &moved),
        ("PUT /cluster/partitions/p0/pin", 200, &pinned),
        ("DELETE /cluster/partitions/p0/pin", 200, &moved),
        ("POST /cluster/leaders/balance", 200, r#"{"transfers":[{"partition":"p0","from":"n1","to":"n2"}]}"#),
        ("GET /cluster/settings/log_level", 200, setting),
        ("GET /cluster/settings", 200, &settings),
        ("PUT /cluster/settings/log_level", 200, setting),
        ("DELETE /cluster/settings/log_level", 200, unset),
    ]);
    let ran = fake.run(&["cluster", "leader", "transfer", "p0", "n2"]);
    assert!(
        ran.out.starts_with("p0 is led by n2 (previously n1)\n") && ran.out.contains("leader pin p0 n2"),
        "{ran:?}"
    );
    let ran = fake.run(&["cluster", "leader", "pin", "p0", "n2"]);
    assert!(ran.out.starts_with("p0 is pinned to n2\nn1 leads it now"), "{ran:?}");
    assert_eq!(fake.run(&["cluster", "leader", "unpin", "p0"]).out, "p0 may be led by any node\n");
    assert_eq!(fake.run(&["cluster", "leader", "balance"]).out, "p0 moves from n1 to n2\n");
    assert_eq!(fake.requests()[0].body, json!({"node": "n2"}));
    assert_eq!(fake.run(&["cluster", "config", "get"]).out.lines().count(), 2);
    assert_eq!(fake.run(&["cluster", "config", "get", "log_level", "--json"]).json()["value"], "debug");
    assert_eq!(fake.run(&["cluster", "config", "set", "log_level", "debug"]).out, "log_level is debug on all nodes\n");
    assert_eq!(fake.requests().pop().unwrap().body, json!({"value": "debug"}));
    let ran = fake.run(&["cluster", "config", "unset", "log_level"]);
    assert_eq!(ran.out, "log_level follows the configuration of each node\n");
}

#[test]
fn hash_verdict_selects_the_exit_code() {
    let answer = |verdict: &str, compared: &str| {
        format!(
            r#"{{"verdict":"{verdict}","partitions":[{{"partition":"p0","verdict":"{verdict}","index":64,
               "compared":{compared},"different":["n3"],"waiting":[],"replicas":[]}}]}}"#
        )
    };
    for (verdict, compared, code) in [
        ("equal", r#"["n1","n2"]"#, 0),
        ("different", r#"["n1","n3"]"#, 1),
        ("waiting", "[]", 4),
        ("waiting", r#"["n1","n2"]"#, 0),
        ("alone", "[]", 0),
    ] {
        let fake = FakeServer::start(&[("POST /cluster/hashes/check", 200, &answer(verdict, compared))]);
        let ran = fake.run(&["cluster", "hash", "check"]);
        assert_eq!((ran.code, ran.out.lines().count()), (code, 2), "{verdict}: {ran:?}");
        let ran = fake.run(&["cluster", "hash", "check", "--json"]);
        assert_eq!((ran.code, &ran.json()["verdict"]), (code, &json!(verdict)));
    }
}

#[test]
fn unreachable_address_falls_back_to_the_next() {
    let gone = [refusing_address(), refusing_address()];
    let [one, other] = gone.each_ref().map(|(addr, _)| addr.to_string());
    let fake = FakeServer::start(&[("GET /cluster", 200, ALL), ("POST /cluster/nodes/n2/drain", 200, DRAINING)]);
    let there = fake.command(&[]).get_envs().find(|(name, _)| *name == "ABIDE_ADMIN").unwrap().1.unwrap().to_owned();
    let addresses = format!("{one},{}", there.to_str().unwrap());
    for args in [&["cluster", "status"][..], &["cluster", "nodes", "drain", "n2"]] {
        let ran = CommandOutput::of(bare(args).args(["--admin", &addresses]));
        assert_eq!(ran.code, 0, "{ran:?}");
        let ran = CommandOutput::of(bare(args).env("ABIDE_ADMIN", &addresses));
        assert_eq!(ran.code, 0, "{ran:?}");
    }
    let ran = CommandOutput::of(bare(&["cluster", "status"]).args(["--admin", &one, "--admin", &other]));
    assert!(ran.code == 5 && ran.err.contains(&one) && ran.err.contains(&other), "{ran:?}");
}

#[test]
fn unanswered_order_is_not_sent_again() {
    // The server answers probes, and drops every other request.
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let addresses = format!("{0},{0}", server.local_addr().unwrap());
    let (sender, dropped) = std::sync::mpsc::channel();
    std::thread::spawn(move || {
        for mut stream in server.incoming().map(Result::unwrap) {
            let mut request = [0; 1_000];
            if stream.read(&mut request).unwrap_or(0) == 0 || request.starts_with(b"GET /live") {
                let _ = stream.write_all(b"HTTP/1.1 204 x\r\nconnection: close\r\n\r\n");
            } else {
                sender.send(()).unwrap();
            }
        }
    });
    for (args, attempts) in [(&["cluster", "nodes", "drain", "n2"][..], 1), (&["cluster", "status"], 2)] {
        let ran = CommandOutput::of(bare(args).args(["--admin", &addresses]));
        assert_eq!((ran.code, dropped.try_iter().count()), (5, attempts), "{ran:?}");
    }
}

#[test]
fn frozen_first_address_is_skipped_also_for_orders() {
    let frozen = TcpListener::bind("127.0.0.1:0").unwrap();
    let fake = FakeServer::start(&[("POST /cluster/nodes/n2/drain", 200, DRAINING)]);
    let addresses = format!("{},{}", frozen.local_addr().unwrap(), fake.addr);
    let ran = fake.run(&["cluster", "nodes", "drain", "n2", "--admin", &addresses, "--request-timeout", "1h"]);
    assert_eq!(ran.code, 0, "{ran:?}");
}

#[test]
fn watch_exits_cleanly_on_ctrl_c() {
    let fake = FakeServer::start(&[("GET /cluster/nodes", 200, &format!(r#"{{"nodes":[{NODE}]}}"#))]);
    let mut child = fake.command(&["cluster", "nodes", "--watch=1"]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert!(lines.next().unwrap().unwrap().starts_with("NODE"));
    assert!(Command::new("kill").args(["-INT", &child.id().to_string()]).status().unwrap().success());
    assert!(child.wait().unwrap().success());
}

#[test]
fn certificates_are_replaced_only_with_force() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    let create = |more: &[&str]| CommandOutput::of(bare(&["cluster", "certs", "create", "--dir", dir]).args(more));
    let made = create(&["--node", "n1", "--node", "2", "--host", "localhost", "--json"]).json();
    assert_eq!((&made["authority"]["created"], &made["nodes"][1]["node"]), (&json!(true), &json!("n2")));
    for file in ["ca.pem", "ca-key.pem", "n1/ca.pem", "n1/node.pem", "n1/node-key.pem", "n2/node.pem"] {
        assert!(folder.path().join(file).is_file(), "{file}");
    }
    let read = |file: &str| std::fs::read(folder.path().join(file)).unwrap();
    let authority = read("ca.pem");
    let first = read("n1/node.pem");
    let again = create(&["--node", "n1"]);
    assert!(again.code == 1 && again.err.contains("PE011") && again.err.contains("--force"), "{again:?}");
    assert_eq!(read("n1/node.pem"), first);
    assert_eq!(create(&["--node", "n1", "--force"]).code, 0);
    assert!(read("n1/node.pem") != first && read("ca.pem") == authority);
    let any = create(&[]);
    assert!(
        any.code == 0 && any.out.contains("certificate for any node") && any.out.contains("authority used"),
        "{any:?}"
    );
    assert_eq!(create(&["--node", "0"]).code, 2);
    assert_eq!(create(&["--host", "https://abide.example:8080"]).code, 2);
    for args in [&["cluster", "--json", "certificates"][..], &["cluster", "certs", "--json", "create"]] {
        let ran = CommandOutput::of(bare(args).args(["--dir", dir, "--force"]));
        assert_eq!(ran.json()["authority"]["created"], false, "{ran:?}");
    }
}
