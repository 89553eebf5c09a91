//! Tokens on real nodes: the first token, lockouts, restores, and revocation in a cluster.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Instant;

use e2e::cluster::{Plan, Status};
use e2e::{Cli, Cluster, Http, Process, Program, Sent, files, report, wait};
use futures_util::future::join_all;
use hyper::Method;
use serde_json::{Value, json};

use crate::app;

const REQUIRED: &str = "ABIDE_AUTH__REQUIRED";

fn node_token(data: &Path) -> String {
    fs::read_to_string(data.join("admin-token")).unwrap().trim().to_owned()
}

fn cli(process: &Process, token: &str) -> Cli {
    Cli::new(env!("CARGO_BIN_EXE_e2e-abide"), process).env("ABIDE_TOKEN", token)
}

fn with(token: &str, request: Sent) -> Sent {
    request.header("authorization", format!("Bearer {token}"))
}

async fn status(http: &Http, path: &str, token: &str) -> u16 {
    with(token, http.get(path)).expect().await.status
}

/// Returns the statuses of a read on the admin port and on the ingress.
async fn statuses(cluster: &Cluster, place: usize, token: &str) -> (u16, u16) {
    let node = cluster.node(place);
    tokio::join!(status(&node.admin, "/services", token), status(&node.ingress, "/Counter/c/get", token))
}

async fn create(admin: &Http, root: &str, name: &str) -> String {
    let created = with(root, admin.json("/tokens", json!({ "name": name, "role": "operate" }))).expect().await;
    created.field("token").as_str().unwrap_or_else(|| panic!("{created:?}")).to_owned()
}

#[tokio::test]
async fn admin_token_file_gives_first_access_and_ends_a_lockout() {
    let mut program = Program::new(app("actors")).env(REQUIRED, "true").env("RUST_LOG", "debug");
    let (process, file) = (program.start(), program.data().join("admin-token"));
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let first = node_token(&program.data());
    let abide = cli(&process, &first);
    let ci = abide.ok("tokens create --name ci --role operate --expires 90d")["token"].as_str().unwrap().to_owned();
    assert!(abide.ok("tokens list")["tokens"][1]["last_used_at"].is_null());
    assert_eq!(status(&process.admin, "/services", &ci).await, 200);
    assert!(abide.ok("tokens list")["tokens"][1]["last_used_at"].is_string());
    assert!(abide.run("tokens stop-requiring -y").stderr.contains("restart n1"));
    abide.ok("tokens rotate-key -y");
    abide.ok("tokens revoke admin-n1 -y");
    assert!(!process.said().contains(&ci) && !process.said().contains(&first));
    process.kill();
    for (path, bytes) in files::snapshot(&program.data()) {
        let content = files::searchable(&bytes.unwrap_or_default());
        assert!(!String::from_utf8_lossy(&content).contains(&ci), "{}", path.display());
    }

    // Neither a restart nor a forgotten setting opens the node.
    program.set_env(REQUIRED, "false");
    let process = program.start();
    for (token, expected) in [("", 401), (&first, 401), (&ci, 200)] {
        assert_eq!(status(&process.admin, "/services", token).await, expected);
    }
    process.stop();

    fs::write(&file, "password").unwrap();
    assert!(program.run().stderr.contains("delete the file"));
    fs::remove_file(&file).unwrap();
    let process = program.start();
    let abide = cli(&process, &node_token(&program.data()));
    let revocation = &abide.ok("audit --name admin-n1")["entries"][0];
    assert_eq!((&revocation["path"], &revocation["address"]), (&json!("/tokens/admin-n1"), &json!("127.0.0.1")));
    abide.ok("tokens stop-requiring -y");
    assert_eq!(status(&process.admin, "/services", "").await, 200);
    process.stop();
}

/// Returns the cookie of a new session of the web UI.
async fn sign_in(admin: &Http, token: &str) -> String {
    let answer = admin.post("/ui/sign-in").body(format!("token={token}")).expect().await;
    answer.header("set-cookie").split(';').next().unwrap().to_owned()
}

async fn sign_out(admin: &Http, cookie: &str) {
    assert_eq!(admin.post("/ui/sign-out").header("cookie", cookie).expect().await.status, 303);
}

#[tokio::test]
async fn restored_cluster_keeps_its_tokens_and_stays_closed() {
    let mut program = Program::new(app("actors")).env(REQUIRED, "true").env("ABIDE_PARTITIONS", "1");
    let store = program.path("snapshots").display().to_string();
    program.set_env("ABIDE_SNAPSHOT__TO", &store);
    let process = program.start();
    let root = node_token(&program.data());
    let (ci, abide) = (create(&process.admin, &root, "ci").await, cli(&process, &root));
    let saved_sign_out = sign_in(&process.admin, &ci).await;
    let lost_sign_out = sign_in(&process.admin, &ci).await;
    sign_out(&process.admin, &saved_sign_out).await;
    abide.ok("snapshot create");
    sign_out(&process.admin, &lost_sign_out).await;
    let open_session = sign_in(&process.admin, &ci).await;
    let query_token = with(&ci, process.ingress.post("/restate/live/token")).expect().await.field("token");
    process.kill();
    fs::remove_dir_all(program.data()).unwrap();
    abide.ok(&format!("cluster restore --from {store} --data {}", program.data().display()));
    program.set_env(REQUIRED, "false");
    let process = program.start();
    for (token, expected) in [("", 401), (&ci, 200), (&node_token(&program.data()), 200)] {
        assert_eq!(status(&process.admin, "/services", token).await, expected);
    }
    assert!(cli(&process, &ci).ok("audit --name admin-n1").to_string().contains("/tokens"));
    // The restored cluster has its own session key.
    let new_session = sign_in(&process.admin, &ci).await;
    for (cookie, expected) in [(&new_session, 200), (&open_session, 401), (&saved_sign_out, 401), (&lost_sign_out, 401)]
    {
        assert_eq!(process.admin.get("/ui/cluster").header("cookie", cookie).expect().await.status, expected);
    }
    let watch = format!("/Counter/c/get?access_token={}", query_token.as_str().unwrap());
    assert_eq!(process.ingress.get(&watch).header("accept", "text/event-stream").expect().await.status, 401);
    process.stop();
}

/// A member could read all data, and its own `admin-token` would work on all nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_credential_cannot_join_a_closed_cluster() {
    let node = || Program::new(app("actors")).env("ABIDE_PARTITIONS", "1");
    let mut founder = node().env(REQUIRED, "true");
    founder.start().stop();
    // Only the stored tables close the cluster now.
    founder.set_env(REQUIRED, "false");
    let first = founder.start();
    let joiner = || node().env("ABIDE_JOIN", first.peer.clone());

    let other_home = founder.path("other-user").display().to_string();
    for stranger in [joiner(), joiner().env(REQUIRED, "true").env("XDG_CONFIG_HOME", other_home)] {
        let process = stranger.begin();
        wait::until("the node names the remedy", || async {
            let said = process.said();
            if said.contains("nodes must authenticate each other") { Ok(()) } else { Err(said) }
        })
        .await;
        assert!(!stranger.data().join("IDENTITY").exists());
        process.kill();
    }

    let mut member = joiner().env(REQUIRED, "true");
    member.start().stop();
    let view: Status = with(&node_token(&founder.data()), first.admin.get("/cluster")).ok().await;
    assert_eq!(view.nodes.len(), 2);

    // Beyond loopback, a member needs a certificate.
    member.set_env("ABIDE_PEER", "0.0.0.0:0");
    member.set_env("ABIDE_PEER__ALLOW_PLAIN_REMOTE", "true");
    let ended = member.run();
    assert!(ended.stderr.contains("PE014"), "{ended:?}");
    first.stop();
}

async fn until_refused(process: &Process, token: &str) {
    wait::until("the token is refused", || async {
        let status = status(&process.admin, "/services", token).await;
        if status == 401 { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn admin_token_of_removed_or_lost_node_is_revoked() {
    let closed = || Program::new(app("actors")).env(REQUIRED, "true").env("ABIDE_PARTITIONS", "1");
    let founder = closed();
    let store = founder.path("snapshots").display().to_string();
    let founder = founder.env("ABIDE_SNAPSHOT__TO", &store);
    let first = founder.start();
    let abide = cli(&first, &node_token(&founder.data()));
    let joiner = closed().env("ABIDE_JOIN", first.peer.clone());
    let second = joiner.start();
    let token = node_token(&joiner.data());
    wait::until("the second node's token works", || async {
        let status = status(&first.admin, "/services", &token).await;
        if status == 200 { Ok(()) } else { Err(status) }
    })
    .await;
    abide.ok("cluster nodes drain n2 --wait");
    abide.ok("snapshot create");
    assert_eq!(status(&first.admin, "/services", &token).await, 200, "a draining node is still a member");
    abide.ok("cluster nodes remove n2 -y");
    until_refused(&first, &token).await;
    wait::until("the audit log has the revocation", || async {
        let entries = abide.ok("audit").to_string();
        if entries.contains("is not a member") { Ok(()) } else { Err(entries) }
    })
    .await;
    drop(second);
    first.kill();

    // The snapshot has the token, but the restored cluster has no second node.
    fs::remove_dir_all(founder.data()).unwrap();
    abide.ok(&format!("cluster restore --from {store} --data {}", founder.data().display()));
    until_refused(&founder.start(), &token).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn revoked_token_is_refused_during_failover_and_without_quorum() {
    let mut cluster = Plan::new(app("actors")).env("ABIDE_PARTITIONS", "1").start(3).await;
    cluster.stop(0);
    cluster.set_env(0, REQUIRED, "true");
    cluster.restart(0);
    let root = node_token(&cluster.node(0).data());
    for place in 0..3 {
        wait::until("one node's setting closes all nodes", || async {
            let seen = (statuses(&cluster, place, "").await, statuses(&cluster, place, &root).await);
            if seen == ((401, 401), (200, 200)) { Ok(()) } else { Err(seen) }
        })
        .await;
    }
    let token = create(&cluster.node(1).admin, &root, "first").await;
    assert_eq!(statuses(&cluster, 2, &token).await, (200, 200), "a new token works at once");

    let leader = wait::until("meta has a leader", || async {
        let view: Status = with(&root, cluster.node(0).admin.get("/cluster")).ok().await;
        let meta = view.partitions.iter().find(|partition| partition.id == "meta").unwrap();
        meta.leader.as_ref().and_then(|id| cluster.place(&view, id)).ok_or("none")
    })
    .await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    let admin = cluster.node(others[0]).admin.clone();
    let revoke = |name: &str| with(&root, admin.request(Method::DELETE, &format!("/tokens/{name}"))).ok::<Value>();
    cluster.kill(leader);
    let begun = Instant::now();
    let refused = join_all(others.map(async |place| {
        wait::until("the token is refused", || async {
            let admin = &cluster.node(place).admin;
            assert_eq!(status(admin, "/services", &root).await, 200, "a failover fails no valid request");
            if status(admin, "/services", &token).await == 401 { Ok(begun.elapsed()) } else { Err(place) }
        })
        .await
    }));
    let revoked = async {
        revoke("first").await;
        for place in others {
            assert_eq!(statuses(&cluster, place, &token).await, (401, 401));
        }
    };
    let (times, ()) = tokio::join!(refused, revoked);
    report(&format!("a token that was revoked as the meta leader died was refused after {times:?}"));
    cluster.restart(leader);
    assert_eq!(statuses(&cluster, leader, &token).await, (401, 401));

    // This node misses the revocation, and then reaches no other node.
    let token = create(&admin, &root, "second").await;
    assert_eq!(statuses(&cluster, leader, &token).await, (200, 200));
    cluster.stop(leader);
    revoke("second").await;
    others.into_iter().for_each(|place| cluster.kill(place));
    cluster.restart(leader);
    let node = cluster.node(leader);
    let abide = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress).env("ABIDE_TOKEN", &root);
    let diagnosis = tokio::task::spawn_blocking(move || abide.run("status"));
    assert_eq!(statuses(&cluster, leader, &token).await, (503, 503));
    let diagnosis = diagnosis.await.unwrap();
    assert!(diagnosis.document["now"]["not_ready"].is_string(), "{diagnosis:?}");
    let health = with(&root, cluster.node(leader).ingress.get("/restate/health")).expect().await;
    assert!(health.text().contains("Counter"), "{health:?}");
    for path in ["/metrics", "/cluster"] {
        let admin = &cluster.node(leader).admin;
        assert_eq!((status(admin, path, &root).await, status(admin, path, "").await), (200, 401));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verified_client_without_quorum_is_unavailable_and_then_works_again() {
    let mut cluster = Plan::new(app("kiosk")).env("ABIDE_PARTITIONS", "1").start(3).await;
    cluster.stop(0);
    cluster.set_env(0, REQUIRED, "true");
    cluster.restart(0);
    let (root, ingress) = (node_token(&cluster.node(0).data()), cluster.node(0).ingress.clone());
    wait::until("the route verifies the token", || async {
        let status = status(&ingress, "/sign-in", &root).await;
        if status == 200 { Ok(()) } else { Err(status) }
    })
    .await;
    let look_until = async |expected: &str| {
        wait::until(&format!("the client's read gives `{expected}`"), || async {
            let text = ingress.get("/look").expect().await.text();
            assert!(!text.contains("authenticate again"), "{text}");
            if text.contains(expected) { Ok(()) } else { Err(text) }
        })
        .await;
    };
    look_until("admin-n1").await;

    cluster.kill(1);
    cluster.kill(2);
    look_until("cannot check the caller's token").await;

    cluster.restart(1);
    look_until("admin-n1").await;
}
