//! The status during a rolling deploy, and the order that ends a held upgrade.

use std::time::Duration;

use abide_model::{codec, level};
use serde_json::json;

use super::*;

const OLD: u64 = 0xaaaa_aaaa_0000_0000;
const NEW: u64 = 0xbbbb_bbbb_0000_0000;
const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

impl FakeNode {
    /// Lets a node report a program whose process has the given age.
    fn run(&self, node: u32, release: &str, fingerprint: u64, age: Duration) {
        self.want(|wanted| {
            let info = wanted.nodes.get_mut(&NodeId(node)).unwrap().info.as_mut().unwrap();
            info.build = format!("0.1.0, release {release}");
        });
        self.report(node, |status| {
            status.handlers_build = fingerprint;
            status.since_restart_ms = Some(age.as_millis().try_into().unwrap());
        });
    }

    /// Lets `leader` lead all partitions, which admit only `active_build`.
    fn lead_all(&self, leader: u64, active_build: u64) {
        for node in 1..=3 {
            self.report(node, |status| {
                for replica in &mut status.replicas {
                    *replica =
                        ReplicaStatus { active_build, ..replica_status(replica.partition, node.into(), leader, 6) };
                }
            });
        }
    }

    fn stop(&self, node: u32) {
        self.report(node, |status| status.stopping = true);
        self.die(node);
    }

    /// Advances the time while only `nodes` keep reporting.
    async fn advance(&self, time: Duration, nodes: &[u32]) {
        tokio::time::advance(time).await;
        for node in nodes {
            self.report(*node, |_| {});
        }
    }

    async fn problems(&self, severity: &str) -> Vec<String> {
        let all = self.get("/cluster").await;
        let problems = all["problems"].as_array().unwrap().iter().filter(|problem| problem["severity"] == severity);
        problems.map(|problem| problem["text"].as_str().unwrap().to_owned()).collect()
    }
}

/// Returns three nodes that have run release 1.0 for an hour.
fn deployed() -> FakeNode {
    let fake = three();
    for node in 1..=3 {
        fake.run(node, "1.0", OLD, 60 * MINUTE);
    }
    fake.lead_all(1, OLD);
    fake
}

#[tokio::test(start_paused = true)]
async fn rollout_during_a_deploy_counts_nodes_and_partitions() {
    let fake = deployed();
    assert_eq!(fake.get("/cluster").await["rollout"], Value::Null);

    fake.run(3, "1.1", NEW, SECOND);
    fake.stop(2);
    let programs = json!([
        { "name": "1.1", "nodes": ["n3"], "leads": [] },
        { "name": "1.0", "nodes": ["n1", "n2"], "leads": ["p0", "p1", "p2"] },
    ]);
    let rollout = fake.get("/cluster").await["rollout"].clone();
    assert_eq!(rollout, json!({ "programs": programs, "restarting": ["n2"], "partitions": 3 }));

    for node in 1..=3 {
        fake.run(node, "1.1", NEW, SECOND);
        fake.report(node, |status| status.stopping = false);
    }
    assert_eq!(fake.get("/cluster").await["rollout"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn programs_with_one_release_name_are_named_by_fingerprint() {
    let fake = deployed();
    fake.run(3, "1.0", NEW, SECOND);
    assert_eq!(fake.get("/cluster").await["rollout"]["programs"][0]["name"], "1.0 (bbbbbbbb)");
}

#[tokio::test(start_paused = true)]
async fn gracefully_stopped_node_is_a_problem_only_if_it_stays_away() {
    let fake = deployed();
    fake.stop(3);
    fake.advance(MINUTE, &[1, 2]).await;
    assert_eq!(problems::serious(&fake.cluster), [""; 0]);
    let all = fake.get("/cluster").await;
    assert!(all["nodes"][2]["just_stopped"] == true && !all["problems"].to_string().contains("replace"), "{all}");

    fake.advance(2 * MINUTE, &[1, 2]).await;
    assert!(fake.problems("bad").await[0].contains("`abide cluster nodes replace n3`"));
    assert!(fake.problems("warning").await[0].contains("2 of 3 voters are reachable"));
    assert_eq!(fake.get("/cluster").await["rollout"], Value::Null);
}

#[tokio::test(start_paused = true)]
async fn gracefully_stopped_nodes_that_a_quorum_needs_are_bad_at_once() {
    let fake = three();
    fake.report(2, |status| status.stopping = true);
    fake.report(3, |status| status.stopping = true);
    fake.advance(10 * SECOND, &[1]).await;
    let bad = fake.problems("bad").await;
    assert!(bad[0].starts_with("n2 has been unreachable for 10s; restart"), "{bad:?}");
}

#[tokio::test(start_paused = true)]
async fn restarted_node_reports_silent_members_only_after_a_moment() {
    let cluster = Cluster::new(NodeId(1));
    cluster.set_wanted(Wanted::clone(&three().cluster.wanted()));
    for (age_ms, is_calm) in [(100, true), (3_000, false)] {
        cluster.record_status(NodeId(1), NodeStatus { since_restart_ms: Some(age_ms), ..NodeStatus::default() });
        assert_eq!(problems::serious(&cluster).is_empty(), is_calm, "after {age_ms} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn node_with_another_file_is_a_problem_only_after_the_deploy() {
    let fake = deployed();
    fake.run(3, "1.1", NEW, 5 * MINUTE);
    assert_eq!(problems::serious(&fake.cluster), [""; 0]);

    fake.run(3, "1.1", NEW, 11 * MINUTE);
    assert!(fake.problems("warning").await[0].starts_with("n3 cannot lead any partition"));

    // Without an active build, every node may lead.
    fake.lead_all(1, 0);
    assert_eq!(problems::serious(&fake.cluster), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn one_file_per_node_is_a_problem_soon_after_the_last_restart() {
    let fake = deployed();
    for (age, is_reported) in [(SECOND, false), (MINUTE, true)] {
        for node in 1..=3 {
            fake.run(node, "1.1", NEW + u64::from(node), age);
        }
        fake.lead_all(1, NEW + 1);
        let warnings = fake.problems("warning").await;
        assert_eq!(warnings.iter().any(|text| text.starts_with("n2, n3 cannot lead")), is_reported, "{warnings:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn unset_partition_builds_is_mixed_until_the_level_rises() {
    let fake = deployed();
    let shown = || settings::values(&fake.cluster().wanted())["partition_builds"].clone().unwrap();
    fake.want(|wanted| wanted.cluster.features = codec::FLOOR.into());
    assert_eq!(shown(), "mixed");

    fake.want(|wanted| wanted.cluster.features = level::ONE_BUILD_BY_DEFAULT.into());
    assert_eq!(shown(), "one");

    fake.send(Method::PUT, "/cluster/settings/partition_builds", r#"{"value":"mixed"}"#).await;
    assert_eq!(shown(), "mixed");
}

#[tokio::test(start_paused = true)]
async fn raise_with_an_older_or_dead_node_is_refused() {
    let fake = three();
    let upgrade = |node| fake.report(node, |status| (status.features, status.held_level) = (codec::features(), 9));
    upgrade(1);
    upgrade(2);
    let (status, body) = fake.post("/cluster/features/raise").await;
    assert!(status == 409 && body["message"].as_str().unwrap().starts_with("the build of n3 has level 1,"), "{body}");

    upgrade(3);
    fake.die(2);
    let (status, body) = fake.post("/cluster/features/raise").await;
    assert!(status == 409 && body["message"].as_str().unwrap().ends_with("start or remove n2"), "{body}");
}
