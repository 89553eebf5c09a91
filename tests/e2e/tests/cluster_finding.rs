//! Every node shows the same lists, recent calls and history, and honours the idempotency keys that another node
//! received.

use abide_api::{History, InvocationDetails, Invocations, Invoked};
use e2e::Cluster;
use e2e::wait::until;
use hyper::Method;
use serde_json::{Value, json};

use crate::app;

const KEYS: u64 = 24;

/// Waits until the last node has its share of the replicas. A node drops the recent calls of a replica that moves away.
async fn wait_balanced(cluster: &Cluster) {
    until("all nodes have equal shares", || async {
        let status = cluster.status().await;
        let groups: Vec<_> = status.partitions.iter().filter(|it| it.id != "meta").map(|it| &it.members).collect();
        let votes_of = |node: &str| groups.iter().filter(|it| it.voters.iter().any(|voter| voter == node)).count();
        let mut shares: Vec<_> = status.nodes.iter().map(|node| votes_of(&node.id)).collect();
        shares.sort_unstable();
        let is_moving = groups.iter().any(|it| !it.learners.is_empty() || !it.outgoing.is_empty());
        if !is_moving && shares[shares.len() - 1] <= shares[0] + 1 { Ok(()) } else { Err(shares) }
    })
    .await;
}

/// With four nodes and three replicas, each node lacks some partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_history_and_idempotency_keys_span_all_nodes() {
    let mut cluster = Cluster::start(app("register"), 4).await;
    wait_balanced(&cluster).await;
    let (admin, ingress) = (&cluster.node(0).admin, &cluster.node(0).ingress);
    for key in 0..KEYS {
        ingress.json(&format!("/Register/{key}/increment"), 1).key("kept").ok::<Value>().await;
        assert_eq!(ingress.json(&format!("/Register/{key}/increment"), "text").expect().await.status, 400);
        assert_eq!(ingress.post(&format!("/Ledger/{key}/entries/send?delay=1h")).expect().await.status, 202);
    }
    let mut pages = Vec::new();
    for place in 0..cluster.len() {
        let admin = &cluster.node(place).admin;
        let (page, history) = until("all nodes respond", || async {
            let page: Invocations = admin.get("/invocations?sort=newest&limit=30").ok().await;
            let history: History = admin.get("/history").ok().await;
            let total = page.matches.as_ref().unwrap().total;
            if total == 3 * KEYS && history.missing.is_empty() { Ok((page, history)) } else { Err(page.matches) }
        })
        .await;
        assert_eq!((history.all.total.ended, history.all.total.failed), (2 * KEYS, KEYS));
        // Accepting a message is no latency of its handler.
        assert!(history.handlers.iter().all(|it| it.handler == "increment" && it.series.total.p50_ms.is_some()));
        let failed = page.invocations.iter().find(|it| it.completion_failure.is_some()).unwrap();
        let call: InvocationDetails = admin.get(&format!("/invocations/{}", failed.id)).ok().await;
        assert_eq!(call.journal[0].value.value.as_deref(), Some("\"text\""));
        pages.push(page.invocations.into_iter().map(|it| it.id).collect::<Vec<_>>());
    }
    assert!(pages.iter().all(|page| page.len() == 30 && *page == pages[0]));

    let schedule = json!({ "every": "1d", "service": "Register", "key": "s", "handler": "increment", "input": 1 });
    admin.request(Method::PUT, "/schedules/s").body(schedule.to_string()).ok::<Value>().await;
    let trigger = async |cluster: &Cluster, place| {
        let admin = &cluster.node(place).admin;
        until("the trigger is accepted", || async {
            let answer = admin.request(Method::PATCH, "/schedules/s/trigger").key("click").expect().await;
            if answer.status == 200 { Ok(answer.json::<Invoked>()) } else { Err(answer.text()) }
        })
        .await
    };
    let (first, second) = tokio::join!(trigger(&cluster, 0), trigger(&cluster, 1));
    cluster.kill(0);
    assert_eq!([second, trigger(&cluster, 2).await], [first.clone(), first]);
    let admin = &cluster.node(2).admin;
    assert_eq!(admin.get("/schedules/s").expect().await.field("runs"), 1);
    assert!(admin.get("/history").ok::<History>().await.missing.contains(&"n1".to_owned()));
    cluster.end();
}
