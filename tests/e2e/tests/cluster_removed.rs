//! A running node finishes its requests before its removal. A node that was removed while it was down must not serve
//! again.

use e2e::cluster::{EXIT_REMOVED, Plan};
use e2e::ledger::LedgerGate;
use e2e::{Cli, Cluster, wait};

use crate::app;
use crate::ordinary_day::{ABIDE, POLL_INTERVAL, STOP_WAIT, times_begun, until_begun};

const LEAVER: usize = 1;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_through_another_node_answers_the_open_calls() {
    remove_during_call(0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removal_through_the_node_itself_answers_the_open_calls() {
    remove_during_call(LEAVER).await;
}

/// Removes a drained node through the admin API of the node `operator`, while a caller waits at the drained one.
async fn remove_during_call(operator: usize) {
    let (mut cluster, id) = with_drained_node("0s").await;
    let leaver = cluster.node(LEAVER);
    let gate = LedgerGate::close(&cluster.ledger());
    let call = tokio::spawn(leaver.ingress.json("/Order/open/charge", 0).answer());
    until_begun(&cluster.ledger(), "open", 1).await;

    let removal = tokio::spawn(cluster.node(operator).admin.post(&format!("/cluster/nodes/{id}/remove")).expect());
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the ingress closes", || async {
        leaver.ingress.get("/restate/ready").answer().await.map_or(Ok(()), Err)
    })
    .await;
    drop(gate);

    let answer = call.await.unwrap().unwrap();
    assert_eq!(answer.status, 200, "{}", answer.text());
    let removed = removal.await.unwrap();
    assert_eq!((removed.status, removed.field("state")), (200, "removed".into()), "{}", removed.text());
    assert_eq!(cluster.ended(LEAVER).code, Some(EXIT_REMOVED));
    assert_eq!(times_begun(&cluster.ledger(), "open"), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_before_its_removal_fails_readiness_and_serves_during_the_delay() {
    let (mut cluster, id) = with_drained_node("1h").await;
    let leaver = cluster.node(LEAVER);
    let removal = tokio::spawn(cluster.node(0).admin.post(&format!("/cluster/nodes/{id}/remove")).expect());
    wait::within(wait::PATIENCE, POLL_INTERVAL, "the node fails its health check", || async {
        let answer = leaver.admin.get("/health").expect().await;
        if answer.status == 503 { Ok(()) } else { Err(answer) }
    })
    .await;
    assert_eq!(leaver.admin.get("/ready").expect().await.status, 503);
    assert_eq!(leaver.ingress.get("/restate/ready").expect().await.status, 503);
    assert_eq!(leaver.ingress.json("/Account/ada/deposit", 1).ok::<i64>().await, 1);

    // An active node would lead partitions behind a closed ingress. Its status needs a moment to show the removal.
    tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    let activation = leaver.admin.post(&format!("/cluster/nodes/{id}/activate")).expect().await;
    assert_eq!(activation.status, 409, "{}", activation.text());

    // The removal does not wait for a dead node.
    cluster.kill(LEAVER);
    assert_eq!(removal.await.unwrap().field("state"), "removed");
}

/// Starts two nodes and drains the second one. Returns its name too.
async fn with_drained_node(shutdown_delay: &str) -> (Cluster, String) {
    let plan = Plan::new(app("shop")).env("ABIDE_PARTITIONS", "2").env(STOP_WAIT, "5m");
    let mut cluster = plan.env("ABIDE_INGRESS__SHUTDOWN_DELAY", shutdown_delay).start(1).await;
    // Of two nodes only one votes, so the harness would never call them healthy.
    cluster.grow();
    let id = wait::within(wait::PATIENCE, POLL_INTERVAL, "both nodes know the second one", || async {
        let own_view = cluster.status_of(LEAVER).await?;
        let id = cluster.id(&own_view, LEAVER).and(cluster.id(&cluster.status().await, LEAVER));
        id.ok_or_else(|| format!("{own_view:?}"))
    })
    .await;
    // Each node must see the drain's end, because either may carry out the removal.
    for place in [0, LEAVER] {
        let cli = Cli::at(ABIDE, &cluster.node(place).admin, &cluster.node(place).ingress);
        tokio::task::block_in_place(|| cli.ok(&format!("cluster nodes drain {id} --wait --timeout 2m")));
    }
    (cluster, id)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn removed_node_refuses_requests_and_ends() {
    // Only the removal can end the request, because the wait for a leader outlasts the test.
    let mut cluster = Plan::new(app("register")).env("ABIDE_CLUSTER__LEADER_PATIENCE", "1h").start(3).await;
    let status = cluster.status().await;
    let id = cluster.id(&status, 2).unwrap();
    cluster.pause(2);
    wait::until("the others miss it", || async {
        let status = cluster.status_of(0).await?;
        if cluster.id(&status, 2).is_none() { Ok(()) } else { Err(format!("{:?}", status.nodes)) }
    })
    .await;
    // The removal needs a leader in every partition.
    for partition in cluster.partitions().await.iter().map(String::as_str).chain(["meta"]) {
        assert_ne!(cluster.leader_of(partition).await, 2);
    }
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(0).admin, &cluster.node(0).ingress);
    cli.ok(&format!("cluster nodes remove {id} --force --yes"));
    let asked = cluster.node(2).ingress.json("/Account/alice/deposit", 1).enqueue().await;
    cluster.resume(2);
    let answer = asked.expect().await;
    assert!(answer.status >= 500, "{answer:?}");
    let ended = cluster.ended(2);
    assert_eq!(ended.code, Some(EXIT_REMOVED), "{ended:?}");
    assert!(ended.stderr.contains("was removed from its cluster"), "{ended:?}");
    let ended = cluster.run(2);
    assert_eq!(ended.code, Some(EXIT_REMOVED), "{ended:?}");
    cluster.end();
}
