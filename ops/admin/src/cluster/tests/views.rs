use std::time::Duration;

use abide_host::peer_rules::{CallerRule, CallerRules};
use abide_peer::{Bound, Refusal, RequestClass};
use serde_json::json;

use super::*;
use abide_engine::cluster::wire::FullStatus;
use abide_engine::cluster::{Claim, Unreached};

#[tokio::test]
async fn overview_lists_nodes_partitions_and_settings() {
    let fake = three();
    fake.report(2, |status| (status.disk_free, status.disk_total) = (30, 100));
    let all = fake.get("/cluster").await;
    assert_eq!((&all["cluster_id"], &all["features"], &all["problems"]), (&json!("cl_1"), &json!(1), &json!([])));
    assert_eq!(all["settings"]["replication_factor"], "3");
    assert_eq!(all["settings"]["log_level"], Value::Null);
    assert_eq!(
        all["nodes"][1],
        json!({
            "id": "n2", "address": "10.0.0.2:5122", "ingress": "10.0.0.2:8080", "admin": "10.0.0.2:9070", "zone": "z2",
            "state": "active", "alive": true, "silent_ms": null, "stopping": false, "slow_disk_ms": null,
            "clock_off_ms": null, "logs_ahead_ms": 0, "build": "0.1.0", "release": null,
            "features": 1, "boot": 9, "joined_at": "2026-11-23T06:47:12.191Z", "leaders": 1, "leads": ["p1"], "replicas": 3,
            "empty": false, "disk_free_bytes": 30, "disk_total_bytes": 100, "lag": 2, "certificate_expires_at": null,
            "fingerprint": null, "held_level": null,
        })
    );
    let p1 = &all["partitions"][1];
    assert_eq!((&p1["id"], &p1["leader"], &p1["term"]), (&json!("p1"), &json!("n2"), &json!(5)));
    assert_eq!(p1["members"], json!({ "voters": ["n1", "n2", "n3"], "learners": [], "outgoing": [] }));
    assert_eq!((&p1["wanted"], &p1["pinned"]), (&json!(["n1", "n2", "n3"]), &Value::Null));
    assert_eq!(
        p1["replicas"][0],
        json!({
            "node": "n1", "replica": "n1", "leads": false, "term": 5, "first": 1, "last": 100, "committed": 100,
            "applied": 98, "durable": 90, "lag": 2, "alive": true, "snapshot_in_progress": false,
        })
    );
    assert_eq!(all["partitions"][3]["id"], "meta");
    assert_eq!(fake.get("/cluster/nodes").await["nodes"], all["nodes"]);
    assert_eq!(fake.get("/cluster/partitions").await["partitions"], all["partitions"]);
    assert_eq!(fake.get("/cluster/nodes/n2").await["id"], "n2");
    assert_eq!(fake.send(Method::GET, "/cluster/nodes/n9", "").await.0, 404);
    assert_eq!(fake.send(Method::GET, "/cluster/nodes/9", "").await.0, 400);
}

#[tokio::test]
async fn new_node_reports_its_partial_view() {
    let cluster = Cluster::new(NodeId(4));
    cluster.record_status(NodeId(4), NodeStatus::default());
    let fake = FakeNode { cluster, ..three() };
    let all = fake.get("/cluster").await;
    assert_eq!((&all["cluster_id"], &all["partitions"]), (&Value::Null, &json!([])));
    assert_eq!((&all["nodes"][0]["id"], &all["nodes"][0]["state"]), (&json!("n4"), &Value::Null));
    assert!(all["problems"][0]["text"].as_str().unwrap().contains("does not know the cluster yet"), "{all}");
}

fn texts(all: &Value) -> Vec<String> {
    let problems = all["problems"].as_array().unwrap().iter();
    problems.map(|of| format!("{}: {}", of["severity"].as_str().unwrap(), of["text"].as_str().unwrap())).collect()
}

#[tokio::test(start_paused = true)]
async fn problems_are_described_by_severity() {
    let fake = three();
    fake.die(3);
    let text = texts(&fake.get("/cluster").await);
    assert!(
        text[0].starts_with("bad: n3 has been unreachable for 0s; its replicas are rebuilt on other nodes after 10m"),
        "{text:?}"
    );
    assert_eq!(text[1], "warning: p0, p1, p2, meta: 2 of 3 voters are reachable; another failure stops requests");

    let fake = three();
    tokio::time::advance(Duration::from_secs(12)).await;
    let all = fake.get("/cluster").await;
    assert_eq!((&all["nodes"][0]["alive"], &all["nodes"][2]["alive"]), (&json!(true), &json!(false)));
    assert_eq!(all["nodes"][2]["silent_ms"], 12_000);
    let text = texts(&all);
    assert!(text.iter().any(|text| text.starts_with("bad: n3 has been unreachable for 12s; restart")), "{text:?}");
    assert!(text.contains(&"bad: p1, p2: no leader; unreachable: n2, n3".to_owned()), "{text:?}");

    let fake = three();
    fake.report(3, |status| status.disk_delay_ms = 640);
    let all = fake.get("/cluster").await;
    assert_eq!((&all["nodes"][2]["slow_disk_ms"], &all["nodes"][1]["slow_disk_ms"]), (&json!(640), &Value::Null));
    let text =
        "warning: the disk of n3 is slow (640ms per sync): it still leads 1 of the partitions, and their requests wait";
    assert!(texts(&all)[0].starts_with(text), "{all}");
    fake.die(3);
    assert_eq!(fake.get("/cluster").await["nodes"][2]["slow_disk_ms"], Value::Null, "a dead node reports nothing");

    let fake = three();
    fake.want(|wanted| {
        wanted.placements.get_mut(&PartitionId(0)).unwrap().pinned = 3;
        wanted.nodes.get_mut(&NodeId(2)).unwrap().info.as_mut().unwrap().features = 2;
    });
    fake.report(2, |status| {
        let leader = status.replicas.iter_mut().find(|of| of.partition == 1).unwrap();
        leader.committed = 5_000;
        leader.applied = 5_000;
        leader.members.as_mut().unwrap().voters_outgoing = vec![1, 2];
        status.replicas[2].hashes[0].hash = 8;
    });
    let text = texts(&fake.get("/cluster").await);
    for expected in [
        "bad: p2: the state of n2 differs from the other replicas",
        "warning: p1: n1 is 4902 entries behind",
        "note: p1: its members are changing",
        "note: p0: pinned to n3, led by n1: a transfer is pending",
        "note: feature level 2 needs newer builds on n1, n3; the cluster runs at level 1",
    ] {
        assert!(text.contains(&expected.to_owned()), "{expected}: {text:?}");
    }
    fake.want(|wanted| {
        wanted.nodes.get_mut(&NodeId(3)).unwrap().state = NodeState::Draining as i32;
    });
    let drained = texts(&fake.get("/cluster").await);
    for expected in [
        "warning: 2 nodes are active of the 3 that `replication_factor` requires",
        "note: p0: pinned to n3, led by n1: that node is draining",
    ] {
        assert!(drained.contains(&expected.to_owned()), "{expected}: {drained:?}");
    }
    assert!(text[0].starts_with("bad") && text.last().unwrap().starts_with("note"), "{text:?}");
}

#[tokio::test(start_paused = true)]
async fn unreachable_node_is_reported_with_the_cause() {
    let unreached = |refusal| Unreached { refusal, reason: "connection refused".to_owned() };
    for (refusal, expected) in [
        (
            None,
            "bad: n3 reported recently, but cannot be reached at 10.0.0.3:5122: connection refused; its replicas are",
        ),
        (
            Some(Refusal::OtherCluster),
            "bad: a node of another cluster answers at 10.0.0.3:5122: if the folder of n3 was",
        ),
        (Some(Refusal::WrongNode), "bad: another node answers at 10.0.0.3:5122; its replicas are"),
        (
            Some(Refusal::NoCommonProtocol),
            "bad: the releases of n3 and n1 are too far apart for a rolling upgrade; stop all nodes, then start all",
        ),
    ] {
        let fake = three();
        fake.cluster.not_reached(NodeId(3), unreached(refusal));
        // A report from a node does not prove that the node is reachable.
        fake.report(3, |_| {});
        let all = fake.get("/cluster").await;
        assert_eq!(all["nodes"][2]["alive"], false);
        assert!(texts(&all)[0].starts_with(expected), "{all}");
        fake.cluster.reached(NodeId(3));
        fake.report(3, |_| {});
        assert_eq!(fake.get("/cluster").await["problems"], json!([]));
    }
}

#[tokio::test(start_paused = true)]
async fn claim_by_another_cluster_is_reported() {
    let fake = three();
    let claim = || Claim {
        cluster_id: "cl_0".to_owned(),
        by: NodeId(2),
        address: Some("a:1".to_owned()),
        meant: NodeId(1),
        at: tokio::time::Instant::now(),
    };
    assert!(fake.cluster.claimed(claim()) && !fake.cluster.claimed(claim()), "only the first claim is new");
    let text = &texts(&fake.get("/cluster").await)[0];
    assert!(
        text.starts_with("bad: n2 of cluster cl_0 expects n1 to be n1 of that cluster")
            && text.ends_with("`--join a:1`")
    );
    tokio::time::advance(Duration::from_secs(11)).await;
    for node in 1..=3 {
        fake.report(node, |_| {});
    }
    assert_eq!(fake.get("/cluster").await["problems"], json!([]), "the claim has expired");
}

#[tokio::test(start_paused = true)]
async fn clock_skew_is_reported() {
    const HOUR: u64 = 3_600_000;
    let fake = three();
    let noon = abide_engine::clock::system().0;
    let report = |node, clock| fake.report(node, |status| status.clock = clock);
    let of_clocks = |all: &Value| texts(all).into_iter().filter(|text| text.contains("clock")).collect::<Vec<_>>();
    for node in 1..=3 {
        report(node, noon);
    }
    assert_eq!(of_clocks(&fake.get("/cluster").await), [""; 0]);
    report(1, noon + 2 * HOUR);
    let all = fake.get("/cluster").await;
    let text = "warning: the clock of n1 is 2h ahead; the node follows the other clocks until it is corrected";
    let off = all["nodes"][0]["clock_off_ms"].as_i64().unwrap();
    assert!(of_clocks(&all)[0].starts_with(text) && of_clocks(&all).len() == 1, "{all}");
    assert!(off.abs_diff(2 * HOUR as i64) < 5_000, "{off}");
    fake.die(3);
    let text = "warning: the clock of n2 is 2h behind compared to n1; correct the one that is wrong";
    assert_eq!(of_clocks(&fake.get("/cluster").await), [text]);

    let fake = three();
    fake.report(2, |status| status.logs_ahead_ms = HOUR);
    let all = fake.get("/cluster").await;
    assert_eq!(all["nodes"][1]["logs_ahead_ms"], HOUR);
    let text = &texts(&all)[0];
    assert!(
        text.starts_with("warning: the logs that n2 leads are 1h ahead") && text.ends_with("closes in 2h"),
        "{text}"
    );
}

/// A full queue refuses requests, so `/cluster` must report it.
#[tokio::test(start_paused = true)]
async fn full_peer_queues_are_reported() {
    let fake = three();
    let full = |to, bound| FullStatus::new(NodeId(to), bound);
    fake.report(2, |status| {
        status.full = vec![
            full(1, Bound::Frames),
            full(3, Bound::Requests(RequestClass::Long)),
            FullStatus { node: 3, kind: 99 },
        ];
    });
    let all = fake.get("/cluster").await;
    let text = texts(&all);
    assert_eq!(text.len(), 2, "{text:?}");
    let expected = "bad: n2 has reached its limit of long-running calls and attaches forwarded to n3, and refuses more with 429 (AB0429)";
    assert!(text[0].starts_with(expected), "{text:?}");
    assert!(text[1].starts_with("warning: the send queue from n2 to n1 is full"), "{text:?}");
    assert_eq!(all["problems"][0]["about"], json!(["n2", "n3"]));
    fake.report(2, |status| status.full.clear());
    assert_eq!(fake.get("/cluster").await["problems"], json!([]));
}

/// Even a small lag counts, because a new node may never have received its state.
#[tokio::test(start_paused = true)]
async fn stalled_replica_is_reported() {
    let fake = three();
    let mut problems = Vec::new();
    for _ in 0..12 {
        for node in 1..=3 {
            fake.report(node, |_| {});
        }
        problems = texts(&fake.get("/cluster").await);
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    let text = "warning: p1: n3 has made no progress for 11s and is 2 entries behind; check the logs of n3 and n2";
    assert!(problems.contains(&text.to_owned()), "{problems:?}");
    fake.report(3, |status| status.replicas[1].applied = 99);
    let problems = texts(&fake.get("/cluster").await);
    assert!(!problems.iter().any(|text| text.contains("p1: n3")), "{problems:?}");
}

#[tokio::test(start_paused = true)]
async fn hashes_are_compared_at_shared_indexes() {
    let verdicts = |answer: &Value| -> Vec<String> {
        let partitions = answer["partitions"].as_array().unwrap().iter();
        partitions.map(|of| of["verdict"].as_str().unwrap().to_owned()).collect()
    };
    let fake = three();
    let (status, checked) = fake.post("/cluster/hashes/check").await;
    assert_eq!((status, &checked["verdict"]), (200, &json!("equal")));
    assert_eq!(checked["partitions"][0]["replicas"][0]["points"], json!([{ "index": 64, "hash": "0000000000000007" }]));

    fake.report(3, |status| status.replicas[0].hashes[0].hash = 8);
    fake.report(3, |status| status.replicas[1].hashes[0].index = 128);
    fake.report(3, |status| status.replicas[2].hashes.clear());
    let hashes = fake.get("/cluster/hashes").await;
    assert_eq!(verdicts(&hashes), ["different", "waiting", "waiting", "equal"]);
    let p0 = &hashes["partitions"][0];
    assert_eq!((&p0["index"], &p0["different"], &p0["waiting"]), (&json!(64), &json!(["n3"]), &json!([])));
    assert_eq!(hashes["partitions"][1]["waiting"], json!(["n3"]));
    assert_eq!((&hashes["verdict"], &hashes["partitions"][2]["compared"]), (&json!("different"), &json!(["n1", "n2"])));

    // Two replicas differ, and no third breaks the tie.
    fake.report(1, |status| status.replicas[0].hashes.clear());
    let hashes = fake.get("/cluster/hashes").await;
    assert_eq!(hashes["partitions"][0]["different"], json!(["n2", "n3"]));
}

#[tokio::test(start_paused = true)]
async fn certificates_near_their_expiry_are_problems() {
    let fake = three();
    let now = abide_engine::clock::wall().0;
    let day = 86_400_000;
    let ends = [("admin", now - day), ("ingress", now + 13 * day), ("peer", now + 15 * day)];
    fake.report(2, |status| status.certificates = ends.map(|(name, at)| (name.to_owned(), at)).into());
    let text = texts(&fake.get("/cluster").await);
    assert_eq!(text.len(), 2, "{text:?}");
    assert!(text[0].starts_with("bad: the admin certificate of n2 expired at "), "{text:?}");
    assert!(text[1].starts_with("warning: the ingress certificate of n2 expires at "), "{text:?}");
}

#[tokio::test(start_paused = true)]
async fn access_rules_that_do_not_hold_everywhere_are_problems() {
    let fake = three();
    let guarded = || Some(CallerRules { rules: vec![CallerRule::default()] });
    fake.report(1, |status| status.access_rules = guarded());
    fake.report(2, |status| status.access_rules = guarded());
    assert!(texts(&fake.get("/cluster").await).is_empty());
    fake.report(2, |status| status.access_rules = Some(CallerRules::default()));
    let text = texts(&fake.get("/cluster").await);
    assert_eq!(text.len(), 1, "{text:?}");
    assert!(text[0].starts_with("note: `require` or `authorize` differs between n1 and n2"), "{text:?}");
}

#[tokio::test]
async fn zone_with_a_majority_of_voters_is_named() {
    let fake = three();
    let move_to_first_zone = |node| {
        fake.want(|wanted| wanted.nodes.get_mut(&NodeId(node)).unwrap().info.as_mut().unwrap().zone = "z1".into());
    };
    move_to_first_zone(2);
    let problems = fake.get("/cluster").await["problems"].take();
    assert_eq!(problems.as_array().unwrap().len(), 1, "{problems}");
    assert!(problems[0]["text"].as_str().unwrap().contains("the loss of zone `z1` would stop p0"), "{problems}");
    move_to_first_zone(3);
    assert_eq!(fake.get("/cluster").await["problems"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn node_behind_a_broken_link_needs_no_replacement() {
    use abide_engine::cluster::wire::{LinkReport, LinkStatus};

    let fake = three();
    tokio::time::advance(std::time::Duration::from_secs(5)).await;
    let heard = vec![LinkStatus { node: 2, ..LinkStatus::default() }];
    fake.report(3, |status| status.links = Some(LinkReport { heard: heard.clone(), ..LinkReport::default() }));
    let texts = texts(&fake.get("/cluster").await).join("\n");
    assert!(texts.contains("n3 reaches it") && !texts.contains("replace"), "{texts}");
}

#[tokio::test]
async fn member_without_a_first_report_is_a_problem_only_after_a_while() {
    for (age_ms, expected) in [(0, "note: n4 is joining"), (60_000, "bad: n4 has been unreachable")] {
        let fake = three();
        let row = NodeRow { joined_at: abide_engine::clock::wall().0 - age_ms, ..node_row(4) };
        fake.want(|wanted| drop(wanted.nodes.insert(NodeId(4), row.clone())));
        let texts = texts(&fake.get("/cluster").await);
        assert!(texts[0].starts_with(expected), "{texts:?}");
    }
}
