//! Probes and `abide status` on a node that loses and regains its quorum.

use e2e::{Cli, Cluster, wait};

use crate::app;

async fn until_probes_return(cluster: &Cluster, ready: u16) {
    let node = cluster.node(0);
    for (http, path) in [(&node.admin, "/ready"), (&node.ingress, "/restate/ready")] {
        wait::until(path, || async {
            let answer = http.get(path).expect().await;
            if answer.status == ready { Ok(()) } else { Err(answer) }
        })
        .await;
    }
    for (http, path) in [(&node.admin, "/live"), (&node.admin, "/health"), (&node.ingress, "/restate/health")] {
        assert_eq!(http.get(path).expect().await.status, 200, "{path}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_quorum_is_live_but_not_ready() {
    let mut cluster = Cluster::start(app("actors"), 3).await;
    let cli = Cli::at(env!("CARGO_BIN_EXE_e2e-abide"), &cluster.node(0).admin, &cluster.node(0).ingress);
    cluster.kill(2);
    let until_status = async |code: i32, missing: &str| {
        wait::until("the status names the missing node", || async {
            let told = cli.run("status");
            let mut problems = told.document["now"]["problems"].as_array().into_iter().flatten();
            let is_named = problems.any(|row| row["name"] == missing && row["severity"] == "bad");
            if is_named && told.code == code && told.document["healthy"] == (code == 0) { Ok(()) } else { Err(told) }
        })
        .await;
    };
    until_status(0, "n3").await;
    until_probes_return(&cluster, 200).await;

    // A frozen node keeps its connections open.
    cluster.pause(1);
    until_probes_return(&cluster, 503).await;
    until_status(1, "n2").await;

    cluster.resume(1);
    until_probes_return(&cluster, 200).await;
    assert_eq!(cluster.node(0).ingress.json("/Counter/c/add", 1).ok::<i64>().await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_of_nodes_is_partially_ready_while_a_partition_lacks_its_quorum() {
    let mut cluster = Cluster::start(app("actors"), 5).await;
    let (status, voters) = wait::until("the replicas are spread over all nodes", || async {
        let status = cluster.status().await;
        let replicas = |node: &str| {
            let groups = status.partitions.iter().map(|partition| &partition.members.voters);
            groups.filter(|voters| voters.iter().any(|voter| voter.split('.').next() == Some(node))).count()
        };
        // Eight partitions have 24 replicas, and each node also votes in meta.
        let is_even = status.nodes.iter().all(|node| (5..=6).contains(&replicas(&node.id)));
        let is_settled =
            status.partitions.iter().all(|it| it.members.learners.is_empty() && it.members.outgoing.is_empty());
        let first = status.partitions.iter().find(|partition| partition.id == "p0").unwrap();
        if is_even && is_settled { Ok((status.clone(), first.members.voters.clone())) } else { Err(status) }
    })
    .await;
    for voter in &voters[..2] {
        cluster.kill(cluster.place(&status, voter.split('.').next().unwrap()).unwrap());
    }
    let restarted = cluster.running()[0];
    cluster.kill(restarted);
    cluster.restart(restarted);
    for place in cluster.running() {
        let node = cluster.node(place);
        for (http, path) in [(&node.admin, "/ready"), (&node.ingress, "/restate/ready")] {
            wait::until(path, || async {
                let whole = http.get(path).expect().await.status;
                let partial = http.get(&format!("{path}?partial=true")).expect().await.status;
                if (whole, partial) == (503, 200) { Ok(()) } else { Err((whole, partial)) }
            })
            .await;
        }
    }
}
