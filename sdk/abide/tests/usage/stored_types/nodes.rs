//! The comparison in real nodes and in a simulated cluster, whose meta group has the histories.

use std::future::ready;

use abide::StartError;
use abide::testing::cluster::ClusterPlan;
use tokio::time::{sleep, timeout};

use super::*;
use crate::SECOND;
use crate::changed_names::nodes::{admin, config, start};
use crate::rolling::{NODES, Trio};

#[tokio::test]
async fn library_node_with_a_renamed_field_returns_the_remedies_and_frees_its_folder() {
    let data = tempfile::tempdir().unwrap();
    let node = start(data.path(), first()).await;
    set(&node.client(), "a", json!({"balance": 100})).await;
    node.stop().await;

    // The first refusal must not have recorded the build.
    for _ in 0..2 {
        let Err(StartError::StoredTypes(refusal)) = renamed().config(config(data.path())).start().await else {
            panic!("the build was not refused");
        };
        let text = refusal.to_string();
        let folder = format!("delete the folder `{}`", data.path().display());
        for remedy in ["#[serde(alias = \"balance\")]", ".accept_loss(\"Wallet.balance\")", &folder] {
            assert!(text.contains(remedy), "{text}");
        }
    }

    for (release, field) in [(aliased(), "cents"), (first(), "balance")] {
        let node = start(data.path(), release).await;
        assert_eq!(get(&node.client(), "a").await[field], 100);
        node.stop().await;
    }
}

#[tokio::test]
async fn folder_of_the_previous_level_is_guarded_once_its_level_has_risen() {
    let data = tempfile::tempdir().unwrap();
    let mut held = config(data.path());
    held.upgrade.hold_level = abide_model::codec::FLOOR.into();
    let node = first().config(held).start().await.unwrap();
    set(&node.client(), "a", json!({"balance": 100})).await;
    node.stop().await;

    // No public signal shows the record, and a start of `renamed` before it would be recorded too. So a copy tries it.
    for attempt in 1.. {
        let node = start(data.path(), first()).await;
        sleep(SECOND * attempt).await;
        node.stop().await;
        let copy = tempfile::tempdir().unwrap();
        copy_folder(data.path(), copy.path());
        match renamed().config(config(copy.path())).start().await {
            Err(StartError::StoredTypes(_)) => return,
            started => started.unwrap().stop().await,
        }
        assert!(attempt < 10, "the node has not recorded its types");
    }
}

#[tokio::test]
async fn alias_or_migrate_from_before_the_record_may_go_only_after_the_last_old_object() {
    for converting in [aliased, migrated] {
        let data = tempfile::tempdir().unwrap();
        let mut held = config(data.path());
        held.upgrade.hold_level = abide_model::codec::FLOOR.into();
        let node = first().config(held).start().await.unwrap();
        set(&node.client(), "a", json!({"balance": 100})).await;
        node.stop().await;

        for attempt in 1.. {
            let node = start(data.path(), converting()).await;
            sleep(SECOND * attempt).await;
            node.stop().await;
            let copy = tempfile::tempdir().unwrap();
            copy_folder(data.path(), copy.path());
            match renamed().config(config(copy.path())).start().await {
                Err(StartError::StoredTypes(refusal)) if refusal.paths().eq(["Wallet.balance"]) => break,
                started => started.unwrap().stop().await,
            }
            assert!(attempt < 10, "the build was not refused");
        }

        let node = start(data.path(), converting()).await;
        set(&node.client(), "a", json!({"cents": 7})).await;
        node.stop().await;
        start(data.path(), renamed()).await.stop().await;
    }
}

fn copy_folder(from: &std::path::Path, to: &std::path::Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_folder(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[tokio::test]
async fn node_that_joins_without_replicas_is_compared_with_the_cluster() {
    let data = tempfile::tempdir().unwrap();
    let founder = start(&data.path().join("founder"), first()).await;
    set(&founder.client(), "a", json!({"balance": 100})).await;
    let address = admin(&founder, "GET /cluster").await.body["nodes"][0]["address"].take();
    let mut joining = config(&data.path().join("joiner"));
    joining.cluster.join = vec![address.as_str().unwrap().to_owned()];

    let Err(StartError::StoredTypes(refusal)) = renamed().config(joining.clone()).start().await else {
        panic!("the build was not refused");
    };
    assert!(!refusal.to_string().contains("delete the folder"), "{refusal}");
    let joiner = aliased().config(joining).start().await.unwrap();
    // Either build may lead.
    let wallet = get(&joiner.client(), "a").await;
    assert!(wallet["balance"] == 100 || wallet["cents"] == 100, "{wallet}");
    tokio::join!(joiner.stop(), founder.stop());
}

/// Runs `test` on three nodes of `release`, after they have stored `state` under the key `a`.
pub(super) fn with_cluster(release: ServerBuilder, state: Value, test: impl AsyncFnOnce(Trio)) {
    let mut plan = ClusterPlan::new(release.into_registry(), 1);
    plan.admits_types = true;
    Trio::run_planned(plan, async |trio| {
        set(&trio.client(0).await, "a", state).await;
        // Each node's replica of the meta group becomes durable.
        trio.advance(SECOND * 6).await;
        test(trio).await;
    });
}

async fn awaits_admission(trio: &Trio, node: usize) -> bool {
    trio.cluster().with_engine(node, |engine| ready(engine.holds().awaits_admission())).await.unwrap()
}

#[test]
fn node_without_a_quorum_runs_a_known_build_and_holds_a_new_one() {
    with_cluster(first(), json!({"balance": 100}), async |trio| {
        (0..NODES).for_each(|node| trio.cluster().kill(node));
        trio.try_deploy(0, first().into_registry()).await.unwrap();

        trio.deploy(0, renamed().into_registry()).await;
        trio.advance(SECOND * 12).await;
        assert!(awaits_admission(&trio, 0).await);
        let client = trio.client(0).await;
        let read =
            timeout(SECOND, client.call_raw("Wallet", Some("a"), "get", &()).header("x-abide-read", "stale").call())
                .await;
        assert!(!matches!(read, Ok(Ok(_))), "{read:?}");

        (1..NODES).for_each(|node| trio.cluster().start(node));
        assert!(trio.admission(0).await.unwrap_err().paths().eq(["Wallet.balance"]));
        assert_eq!(get(&trio.client(1).await, "a").await["balance"], 100);
    });
}

#[test]
fn nodes_that_all_restart_with_a_new_build_are_admitted_together() {
    with_cluster(first(), json!({"balance": 100}), async |trio| {
        (0..NODES).for_each(|node| trio.cluster().deploy(node, aliased().into_registry()));
        for node in 0..NODES {
            trio.admission(node).await.unwrap();
        }
        assert_eq!(get(&trio.client(2).await, "a").await["cents"], 100);
    });
}

#[test]
fn dropped_member_that_no_object_has_yet_is_refused_beside_other_nodes() {
    #[derive(Serialize, Deserialize)]
    struct Line {
        note: Option<String>,
    }

    #[derive(Serialize, Deserialize)]
    struct RenamedLine {
        remark: Option<String>,
    }

    with_cluster(release!(() { lines: Vec<Line> }), json!({"lines": [{}]}), async |trio| {
        let refusal = trio.try_deploy(1, release!(() { lines: Vec<RenamedLine> }).into_registry()).await.unwrap_err();
        assert!(refusal.paths().eq(["Wallet.lines[].note"]), "{refusal}");
    });
}
