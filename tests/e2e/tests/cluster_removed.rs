//! A node that was removed while it was down must not serve again.

use e2e::cluster::{EXIT_REMOVED, Plan};
use e2e::{Cli, wait};

use crate::app;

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
