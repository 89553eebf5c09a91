//! Clusters in which this build meets the programs of releases.

use abide_storage::DataDir;
use e2e::cluster::Plan;
use e2e::{Cli, Cluster, wait};

use super::{PREVIOUS, released_program};
use crate::app;

const UPGRADE_STEP: &str = "stop all nodes, then start all with the newer release";

async fn deposit(cluster: &Cluster, place: usize) -> i64 {
    cluster.node(place).ingress.json("/Account/gold/deposit", 1).ok().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released programs: see folders/README.md"]
async fn previous_release_partly_upgraded_allows_rollback() {
    let released = released_program(PREVIOUS).expect("E2E_RELEASED has the previous release");
    let mut cluster = Cluster::start(&released, 3).await;
    for (balance, exe) in [(1, app("bank")), (2, released.as_str())] {
        cluster.stop(1);
        cluster.set_exe(1, exe);
        cluster.restart(1);
        cluster.wait_healthy().await;
        assert_eq!(deposit(&cluster, 1).await, balance);
        for node in [cluster.node(0), cluster.node(1)] {
            let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &node.admin, &node.ingress);
            for command in ["status", "cluster status", "services list", "invocations list"] {
                cli.ok(command);
            }
        }
    }
    cluster.end();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released programs: see folders/README.md"]
async fn previous_release_with_tokens_and_plain_peers_upgrades_one_node_at_a_time() {
    let released = released_program(PREVIOUS).expect("E2E_RELEASED has the previous release");
    let certificates = crate::cluster_tls::certificates();
    for mode in ["off", "allow"] {
        let plan = Plan::new(&released).env("ABIDE_AUTH__REQUIRED", "true").env("ABIDE_PARTITIONS", "1");
        let mut cluster = plan.start(3).await;
        let token = std::fs::read_to_string(cluster.node(0).data().join("admin-token")).unwrap();
        for place in 0..3 {
            let id = cluster.id(&cluster.status().await, place).unwrap();
            cluster.stop(place);
            cluster.set_exe(place, app("bank"));
            cluster.set_env(place, "ABIDE_PEER__TLS", mode);
            cluster.set_env(place, "ABIDE_PEER__CERTS", certificates.path().join(id).display().to_string());
            cluster.restart(place);
            cluster.wait_healthy().await;
            let deposit = cluster.node(place).ingress.json("/Account/gold/deposit", 1);
            let balance: usize = deposit.header("authorization", format!("Bearer {}", token.trim())).ok().await;
            assert_eq!(balance, place + 1, "{mode}");
        }
        cluster.end();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs the released programs: see folders/README.md"]
async fn older_release_is_refused_until_all_nodes_stop() {
    let released = released_program("be1b82d6").expect("E2E_RELEASED has be1b82d6");
    let mut cluster = Cluster::start(&released, 3).await;
    assert_eq!(deposit(&cluster, 0).await, 1);
    let identities =
        |cluster: &Cluster| [0, 1, 2].map(|place| DataDir::peek_identity(&cluster.node(place).data()).unwrap());
    let before = identities(&cluster);

    cluster.stop(1);
    cluster.set_exe(1, app("bank"));
    cluster.begin(1);
    wait::until("the new node names the upgrade step", || async {
        let log = cluster.node(1).log();
        let status = cluster.node(1).admin.get("/cluster").answer().await.map(|status| status.text());
        let is_in_status = status.as_ref().is_ok_and(|status| status.contains(UPGRADE_STEP));
        if log.contains(UPGRADE_STEP) && is_in_status { Ok(()) } else { Err((log, status)) }
    })
    .await;
    assert_eq!(deposit(&cluster, 0).await, 2);
    cluster.kill(1);
    assert_eq!(identities(&cluster), before);

    cluster.set_exe(1, &released);
    cluster.restart(1);
    cluster.wait_healthy().await;
    assert_eq!(deposit(&cluster, 1).await, 3);

    for place in 0..3 {
        cluster.stop(place);
        cluster.set_exe(place, app("bank"));
    }
    cluster.restart_at_once(&[0, 1, 2]);
    cluster.wait_healthy().await;
    assert_eq!(deposit(&cluster, 2).await, 4);
    cluster.end();
}
