use std::time::SystemTime;

use abide_api::{Members, Node, NodeState, Partition, PartitionSize, Problem, Replica, Severity};

use super::*;

fn style() -> Style {
    let now = SystemTime::UNIX_EPOCH;
    Style { width: None, colors: false, absolute: false, now }
}

fn texts(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|text| (*text).to_owned()).collect()
}

fn node(id: &str, state: NodeState, alive: bool) -> Node {
    Node {
        id: id.into(),
        state: Some(state),
        alive,
        silent_ms: (!alive).then_some(12_000),
        address: Some("10.0.0.1:5122".into()),
        zone: Some("a".into()),
        build: Some("0.1.0".into()),
        leaders: 2,
        leads: texts(&["p0", "p1"]),
        replicas: 8,
        ..Node::default()
    }
}

fn replica(name: &str, leads: bool, lag: u64) -> Replica {
    Replica {
        node: name[..2].into(),
        replica: name.into(),
        leads,
        term: Some(3),
        first: Some(1),
        last: Some(90),
        committed: Some(90),
        applied: Some(90 - lag.min(90)),
        durable: Some(80),
        lag: Some(lag),
        alive: true,
        snapshot_in_progress: !leads,
    }
}

fn partition() -> Partition {
    Partition {
        id: "p0".into(),
        leader: Some("n1".into()),
        leads_for_ms: Some(61_000),
        term: Some(3),
        pinned: Some("n2".into()),
        members: Members { voters: texts(&["n1", "n2"]), learners: texts(&["n3.1"]), outgoing: texts(&["n4", "n1"]) },
        wanted: Some(texts(&["n1", "n3.1", "n5"])),
        replicas: vec![replica("n1", true, 0), replica("n3.1", false, 2_000), replica("n6", false, 5)],
        size: PartitionSize { log_entries: Some(90), snapshot_bytes: Some(5_000) },
        last_snapshot: None,
    }
}

#[test]
fn status_shows_nodes_and_problems() {
    let led = |id: &str, leader: Option<&str>| Partition {
        id: id.into(),
        leader: leader.map(str::to_owned),
        ..Partition::default()
    };
    let problem = |severity, text: &str| Problem { severity, text: text.into(), ..Problem::default() };
    let mut cluster = Cluster {
        cluster_id: Some("cl_1".into()),
        asked: "n1".into(),
        features: 1,
        settings: [("replication_factor".into(), Some("3".into())), ("log_level".into(), None)].into(),
        nodes: vec![
            node("n1", NodeState::Active, true),
            node("n2", NodeState::Draining, false),
            node("n3", NodeState::Removed, false),
        ],
        partitions: vec![led("p0", Some("n1")), led("p1", None), led("meta", Some("n1"))],
        problems: vec![problem(Severity::Bad, "n2 is\naway"), problem(Severity::Note, "p1 waits")],
        backups: abide_api::Backups::default(),
        rollout: None,
    };
    let shown = |cluster: &Cluster| status::render(cluster, "http://127.0.0.1:9070", &style());
    assert_eq!(
        shown(&cluster),
        "cl_1\n  \
           source      http://127.0.0.1:9070 (n1)\n  \
           nodes       2 nodes, 1 not alive\n  \
           partitions  2 partitions and meta, which n1 leads; 1 without a leader\n  \
           builds      0.1.0\n  \
           features    level 1\n  \
           rollback    not possible to a version of Abide below level 1\n  \
           backup      off: `snapshot.to` is not set\n  \
           settings    replication_factor 3\n\
         \n\
         NODE  STATE     ALIVE        LEADERS  REPLICAS  ZONE  PEER           BUILD  LEADS\n\
         n1    active    yes                2         8  a     10.0.0.1:5122  0.1.0  p0 p1\n\
         n2    draining  no, for 12s        2         8  a     10.0.0.1:5122  0.1.0  p0 p1\n\
         n3    removed                                   a     10.0.0.1:5122  0.1.0  p0 p1\n\
         \n\
         ! n2 is\\naway\n\
         - p1 waits\n"
    );
    cluster.nodes[0].slow_disk_ms = Some(640);
    assert!(shown(&cluster).contains("\nn1    active    slow disk "));
    cluster.backups = abide_api::Backups::new(vec!["n1".into()], Some(abide_api::Time::default()));
    assert!(shown(&cluster).contains("\n  backup      all partitions as of "));
    assert!(shown(&cluster).contains(", not encrypted\n"));
    cluster.backups.encrypted = true;
    assert!(shown(&cluster).contains(", encrypted\n"));
    for (node, release) in cluster.nodes.iter_mut().zip(["1.5", "1.4", "1.3"]) {
        node.release = Some(release.into());
    }
    assert!(shown(&cluster).contains("\n  releases    1.4 on n2, 1.5 on n1\n"));
    assert!(shown(&cluster).contains(" 8  1.5 "));
    cluster.nodes[0].features = Some(2);
    assert!(shown(&cluster).contains("\n  rollback    possible to level 1, until the last node is upgraded\n"));
    cluster.nodes[0].held_level = Some(1);
    assert!(shown(&cluster).contains(" possible to level 1, while `upgrade.hold_level` is set on n1\n"));
    cluster.nodes[0].features = Some(abide_model::codec::features());
    assert!(shown(&cluster).contains(&format!(" possible to level {}, ", abide_model::codec::FLOOR)));
    cluster.problems.clear();
    assert!(shown(&cluster).ends_with("No problems right now.\n"));
    let narrow = Style { width: Some(60), ..style() };
    assert!(nodes::list(&cluster.nodes, &narrow).lines().all(|line| line.chars().count() <= 60));
}

#[test]
fn partition_list_has_one_line_each() {
    let none = Partition { id: "meta".into(), ..Partition::default() };
    let text = partitions::list(&[partition(), none], &style());
    let lines: Vec<_> = text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
    assert_eq!(
        lines,
        [
            "PARTITION LEADER VOTERS OTHERS PINNED LAG COMMITTED APPLIED DURABLE FIRST TERM LOG SAVED LEADS FOR",
            "p0 n1 n1 n2 n3.1 learner, n4 leaving, n5 joining n2 2000 (n3.1) 90 90 80 1 3 90 4.8 KiB 1m 1s",
            "meta none",
        ]
    );
    assert_eq!(partitions::list(&[], &style()), "No partitions are known.\n");
}

#[test]
fn partition_details_list_replicas() {
    let document = serde_json::json!({ "partitions": [partition()] }).to_string();
    let chosen: partitions::SelectedPartitions = serde_json::from_str(&document).unwrap();
    assert_eq!(
        chosen.describe(&style()),
        "partition p0\n  \
           leader        n1, for 1m 1s\n  \
           pinned to     n2\n  \
           term          3\n  \
           wanted        n1 n3.1 n5\n  \
           changing      n3.1 learner, n4 leaving, n5 joining\n  \
           log           90 entries\n  \
           saved         4.8 KiB\n\
         REPLICA  ROLE       ALIVE   LAG  APPLIED  COMMITTED  LAST  DURABLE  FIRST  TERM  NOW\n\
         n1       leader     yes       0       90         90    90       80      1     3\n\
         n3.1     learner    yes    2000        0         90    90       80      1     3  receiving a snapshot\n\
         n6       nonmember  yes       5       85         90    90       80      1     3  receiving a snapshot\n"
    );
}
