use serde_json::json;

use super::*;

impl FakeNode {
    fn state(&self, node: u32) -> NodeState {
        self.cluster.wanted().nodes[&NodeId(node)].state()
    }

    fn refuse(&self, status: u32, code: ErrorCode) {
        *self.refusal.lock().unwrap() = Some(Failure::coded(status, code, "no"));
    }
}

#[tokio::test]
async fn node_is_drained_activated_and_removed() {
    let fake = three();
    let (status, drained) = fake.post("/cluster/nodes/n3/drain").await;
    assert_eq!((status, &drained["state"], &drained["left"]), (200, &json!("draining"), &json!(["p0", "p1", "p2"])));
    assert!(
        drained["note"].as_str().unwrap().contains("their groups have 3 votes, and 2 other nodes are"),
        "{drained}"
    );
    let (status, refused) = fake.post("/cluster/nodes/n3/remove").await;
    assert_eq!((status, code(&refused)), (409, "AB0419"));
    assert!(refused["message"].as_str().unwrap().contains("Add a node"), "{refused}");
    assert_eq!(fake.post("/cluster/nodes/n3/remove?force=true").await.0, 409, "it is alive");
    assert_eq!(fake.post("/cluster/nodes/n3/replace").await.0, 409, "it is alive");
    let (status, active) = fake.post("/cluster/nodes/n3/activate").await;
    assert_eq!((status, &active["state"], &active["left"]), (200, &json!("active"), &Value::Null));
    let (_, refused) = fake.post("/cluster/nodes/n3/remove").await;
    assert!(refused["message"].as_str().unwrap().contains("drain it first"), "{refused}");

    // The groups drop the node's replicas.
    fake.want(|wanted| {
        for (_, row) in wanted.placements.iter_mut().filter(|(partition, _)| **partition != PartitionId::META) {
            row.replicas = vec![1, 2];
        }
    });
    fake.report(3, |status| status.replicas.retain(|of| of.partition == PartitionId::META.0));
    for node in [1, 2] {
        fake.report(node, |status| {
            for replica in status.replicas.iter_mut().filter(|of| of.partition < 3) {
                *replica = replica_status(replica.partition, replica.replica, 1, 6);
                replica.members = replica.leads.then(|| Members::of([1, 2]));
            }
        });
    }
    let nodes = fake.get("/cluster/nodes").await;
    assert_eq!((&nodes["nodes"][2]["empty"], &nodes["nodes"][1]["empty"]), (&json!(true), &json!(false)));
    let (status, removed) = fake.post("/cluster/nodes/n3/remove").await;
    assert_eq!((status, &removed["state"]), (200, &json!("removed")));
    assert_eq!(fake.post("/cluster/nodes/n3/remove").await.0, 200);
    assert_eq!(fake.post("/cluster/nodes/n3/replace").await.0, 200);
    assert_eq!(fake.post("/cluster/nodes/n9/remove").await.0, 404);
    assert_eq!(fake.post("/cluster/nodes/n1/remove?force=maybe").await.0, 400);
}

#[tokio::test]
async fn dead_node_is_replaced_or_force_removed() {
    let fake = three();
    fake.die(3);
    let (status, refused) = fake.post("/cluster/nodes/n3/remove").await;
    assert_eq!(status, 409);
    assert!(refused["message"].as_str().unwrap().contains("force=true"), "{refused}");
    let (status, replaced) = fake.post("/cluster/nodes/n3/replace").await;
    assert_eq!((status, &replaced["state"]), (202, &json!("draining")));
    assert_eq!(replaced["left"], json!(["p0", "p1", "p2"]));
    assert_eq!(fake.post("/cluster/nodes/n3/replace").await.0, 202);
    let (status, removed) = fake.post("/cluster/nodes/n3/remove?force=true").await;
    assert_eq!((status, &removed["state"]), (200, &json!("removed")), "{removed}");
    assert_eq!(fake.cluster.wanted().placements[&PartitionId(0)].replicas, [1, 2]);

    // Forced removal is refused while a partition has no leader.
    let fake = three();
    fake.die(2);
    fake.cluster.silent(NodeId(3));
    let (status, refused) = fake.post("/cluster/nodes/n3/remove?force=true").await;
    assert_eq!((status, fake.state(3)), (409, NodeState::Active), "{refused}");
    assert!(refused["message"].as_str().unwrap().contains("partition p2 without a leader"), "{refused}");
}

#[tokio::test]
async fn meta_refusal_keeps_its_status_and_code() {
    let fake = three();
    for (status, code, expected) in [
        (409, error::CONFLICT, (409, "AB0419")),
        (410, error::NODE_REMOVED, (410, "AB0480")),
        (404, error::NOT_FOUND, (404, "AB0404")),
    ] {
        fake.refuse(status, code);
        let (status, refused) = fake.post("/cluster/nodes/n3/drain").await;
        assert_eq!((status, super::code(&refused)), expected);
    }
}

#[tokio::test]
async fn order_refused_after_unknown_outcome_stays_unknown() {
    let fake = three();
    for (errors, status) in [(vec![Refusal::NotLeader], 503), (vec![Refusal::OutcomeUnknown, Refusal::NotLeader], 504)]
    {
        *fake.errors.lock().unwrap() = errors.into();
        assert_eq!(fake.post("/cluster/nodes/n3/drain").await.0, status);
    }
}

#[tokio::test]
async fn leaders_are_transferred_pinned_and_unpinned() {
    let fake = three();
    let to = |node: &str| json!({ "node": node }).to_string();
    let (status, moved) = fake.send(Method::POST, "/cluster/partitions/p0/leader", &to("n2")).await;
    assert_eq!(
        (status, &moved["leader"], &moved["from"], &moved["term"]),
        (200, &json!("n2"), &json!("n1"), &json!(6))
    );
    assert_eq!(fake.group_changes.lock().unwrap()[0].0, NodeId(1));
    // A transfer to the current leader sends nothing.
    assert_eq!(fake.send(Method::POST, "/cluster/partitions/p0/leader", &to("n2")).await.0, 200);
    assert_eq!(fake.group_changes.lock().unwrap().len(), 1);
    let (status, pinned) = fake.send(Method::PUT, "/cluster/partitions/p0/pin", &to("n2")).await;
    assert_eq!((status, &pinned["pinned"]), (200, &json!("n2")));
    let refused = |body: &Value| body["message"].as_str().unwrap_or_default().to_owned();
    let (status, body) = fake.send(Method::POST, "/cluster/partitions/p0/leader", &to("n3")).await;
    assert!(status == 409 && refused(&body).contains("pinned to n2"), "{body}");
    let (status, freed) = fake.send(Method::DELETE, "/cluster/partitions/p0/pin", "").await;
    assert_eq!((status, &freed["pinned"]), (200, &Value::Null));

    // n2 leads p1. The target is a learner, has no replica, or is draining.
    let leader = |change: fn(&mut ReplicaStatus)| {
        move |status: &mut NodeStatus| change(status.replicas.iter_mut().find(|of| of.partition == 1).unwrap())
    };
    fake.report(2, leader(|replica| replica.members = Some(Members { learners: vec![3], ..Members::of([1, 2]) })));
    let (_, body) = fake.send(Method::POST, "/cluster/partitions/p1/leader", &to("n3")).await;
    assert!(refused(&body).contains("no vote yet"), "{body}");
    fake.report(2, leader(|replica| replica.members = Some(Members::of([1, 2]))));
    let (_, body) = fake.send(Method::POST, "/cluster/partitions/p1/leader", &to("n3")).await;
    assert!(refused(&body).contains("no replica of this partition"), "{body}");
    fake.post("/cluster/nodes/n1/drain").await;
    let (_, body) = fake.send(Method::POST, "/cluster/partitions/p1/leader", &to("n1")).await;
    assert!(refused(&body).contains("it is draining"), "{body}");
    for (path, body, expected) in [
        ("p9/leader", to("n1"), 404),
        ("p0/leader", to("n9"), 404),
        ("p0/leader", to("9"), 400),
        ("p0/leader", "{}".into(), 422),
        ("9/leader", to("n1"), 400),
    ] {
        assert_eq!(
            fake.send(Method::POST, &format!("/cluster/partitions/{path}"), &body).await.0,
            expected,
            "{path} {body}"
        );
    }
}

/// Requests a transfer of p0 to n2, whose replica lags for `lags_for` reports.
async fn transfer_to_lagging_replica(lags_for: usize) -> (u16, Value) {
    let fake = three();
    let set_last = |last| fake.report(1, |status| status.replicas[0].last = last);
    set_last(5_000);
    let reports = async {
        for number in 1.. {
            tokio::time::sleep(std::time::Duration::from_millis(200)).await;
            (1..=3).for_each(|node| fake.report(node, |_| {}));
            if number == lags_for {
                assert!(fake.group_changes.lock().unwrap().is_empty(), "a transfer blocks writes until it ends");
                set_last(100);
            }
        }
    };
    tokio::select! {
        answer = fake.send(Method::POST, "/cluster/partitions/p0/leader", r#"{"node": "n2"}"#) => answer,
        () = reports => unreachable!("the reports never end"),
    }
}

#[tokio::test(start_paused = true)]
async fn transfer_to_lagging_replica_waits_until_it_has_caught_up() {
    let (status, moved) = transfer_to_lagging_replica(20).await;
    assert_eq!((status, &moved["leader"], &moved["from"]), (200, &json!("n2"), &json!("n1")), "{moved}");
    let (status, refused) = transfer_to_lagging_replica(usize::MAX).await;
    assert!(status == 409 && refused["message"].as_str().unwrap().contains("not caught up"), "{refused}");
}

#[tokio::test]
async fn transfer_to_another_build_is_refused() {
    let fake = three();
    fake.report(1, |status| status.replicas[0].active_build = 7);
    fake.report(2, |status| status.handlers_build = 8);
    fake.report(3, |status| status.handlers_build = 7);
    let (status, refused) = fake.send(Method::POST, "/cluster/partitions/p0/leader", r#"{"node": "n2"}"#).await;
    assert!(status == 409 && refused["message"].as_str().unwrap().contains("another build"), "{refused}");
    assert!(fake.group_changes.lock().unwrap().is_empty());
    assert_eq!(fake.send(Method::POST, "/cluster/partitions/p0/leader", r#"{"node": "n3"}"#).await.0, 200);
}

#[tokio::test]
async fn balance_transfers_surplus_leaders() {
    let fake = three();
    assert_eq!(fake.post("/cluster/leaders/balance").await, (200, json!({ "transfers": [] })));
    for partition in [1, 2] {
        fake.change_group(NodeId(partition + 1), GroupChange { partition, transfer_to: 1, ..GroupChange::default() });
    }
    fake.group_changes.lock().unwrap().clear();
    let (_, spread) = fake.post("/cluster/leaders/balance").await;
    assert_eq!(spread["transfers"].as_array().unwrap().len(), fake.group_changes.lock().unwrap().len());
    assert_eq!(spread["transfers"][0]["from"], "n1");
    let led: Vec<_> = fake.get("/cluster/nodes").await["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|node| node["leaders"].clone())
        .collect();
    assert!(led.iter().all(|led| led.as_u64() < Some(3)), "{led:?}");
}

#[tokio::test]
async fn settings_are_set_and_reset() {
    let fake = three();
    let list = fake.get("/cluster/settings").await;
    assert_eq!(
        list["settings"][0],
        json!({
            "name": "replication_factor", "value": "3", "default": "3", "set": false, "expected": "a number from 1 to 7",
            "what": "replicas of a partition when there are enough nodes; of an even number one has no vote",
        })
    );
    let put = |name: &str, value: Value| {
        let fake = fake.clone();
        let path = format!("/cluster/settings/{name}");
        async move { fake.send(Method::PUT, &path, &json!({ "value": value }).to_string()).await }
    };
    let (status, set) = put("log_level", json!("debug")).await;
    assert_eq!((status, &set["value"], &set["set"]), (200, &json!("debug"), &json!(true)));
    assert_eq!(put("replication_factor", json!(5)).await.1["value"], "5");
    assert_eq!(fake.get("/cluster").await["settings"]["replication_factor"], "5");
    let (status, unset) = fake.send(Method::DELETE, "/cluster/settings/log_level", "").await;
    assert_eq!((status, &unset["value"], &unset["set"]), (200, &Value::Null, &json!(false)));
    assert_eq!(put("colour", json!("red")).await.0, 404);
    assert_eq!(put("log_level", json!(true)).await.0, 400);
    fake.refuse(400, error::INVALID_REQUEST);
    assert_eq!(put("log_level", json!("loud")).await.0, 400);
    assert_eq!(fake.get("/cluster/settings/snapshot_keep").await["value"], "3");
}

#[tokio::test]
async fn move_to_dead_node_without_a_free_node_asks_for_one() {
    let fake = three();
    fake.want(|wanted| {
        wanted.nodes.insert(NodeId(4), node_row(4));
        wanted.placements.get_mut(&PartitionId(0)).unwrap().replicas = vec![1, 2, 4];
    });
    let asks_for_node = || {
        let problems = problems::rows(&fake.cluster);
        problems.iter().any(|problem| format!("{problem:?}").contains("p0 to n4: restart it, or add a node"))
    };
    assert!(asks_for_node());
    fake.want(|wanted| drop(wanted.nodes.insert(NodeId(5), node_row(5))));
    fake.cluster.record_status(NodeId(5), NodeStatus::default());
    assert!(!asks_for_node());
}

#[tokio::test(start_paused = true)]
async fn removal_of_a_drained_node_waits_for_a_moving_leader() {
    let node = three();
    node.post("/cluster/nodes/n3/drain").await;
    node.want(|wanted| wanted.placements.values_mut().for_each(|row| row.replicas = vec![1, 2]));
    (1..=3).for_each(|number| node.report(number, |status| status.replicas.clear()));
    let elect = async {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
        let led =
            |partition| ReplicaStatus { members: Some(Members::of([1, 2])), ..replica_status(partition, 1, 1, 6) };
        node.report(1, |status| status.replicas = (0..3).map(led).collect());
    };
    let ((status, body), ()) = tokio::join!(node.post("/cluster/nodes/n3/remove"), elect);
    assert_eq!(status, 200, "{body}");
    assert_eq!(body["state"], "removed");
}
