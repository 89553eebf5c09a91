//! Problems of the backups in `/cluster`.

use abide_engine::clock;
use abide_engine::cluster::wire::{BackupStatus, SavedStatus};

use super::{FakeNode, three};

fn hours_ago(hours: u64) -> u64 {
    clock::wall().0 - hours * 3_600_000
}

/// Returns a cluster that has saved for a day. `stale` partitions were last saved two hours ago, the others just now.
fn saving(stale: &[u32], whole_cut_at: Option<u64>) -> FakeNode {
    let fake = three();
    for node in 1..=3 {
        fake.report(node, |status| {
            status.backup =
                Some(BackupStatus { saves_since: Some(hours_ago(24)), whole_cut_at, ..BackupStatus::default() });
            for replica in &mut status.replicas {
                let hours = if stale.contains(&replica.partition) { 2 } else { 0 };
                replica.saved.get_or_insert_with(SavedStatus::default).created_at = hours_ago(hours);
            }
        });
    }
    fake
}

async fn assert_problems(fake: &FakeNode, beginnings: &[&str]) {
    let cluster: abide_api::Cluster = serde_json::from_value(fake.get("/cluster").await).unwrap();
    assert_eq!(cluster.problems.len(), beginnings.len(), "{:?}", cluster.problems);
    for (problem, beginning) in cluster.problems.iter().zip(beginnings) {
        assert!(problem.text.starts_with(beginning), "{problem:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn backups_node_without_location_and_damage_are_reported_at_once() {
    let fake = saving(&[], Some(hours_ago(0)));
    fake.report(1, |status| status.backup = None);
    assert_problems(&fake, &[]).await;
    fake.report(2, |status| status.backup = Some(BackupStatus::default()));
    fake.report(3, |status| status.backup.as_mut().unwrap().damaged = vec![2]);
    assert_problems(&fake, &["n2: `snapshot.to` is not set", "p2: a snapshot in the store is damaged"]).await;
}

#[tokio::test(start_paused = true)]
async fn continuous_backup_whose_nodes_have_all_lost_their_store_is_a_problem() {
    let fake = three();
    (1..=3).for_each(|node| fake.report(node, |status| status.backup = Some(BackupStatus::default())));
    assert_problems(&fake, &[]).await;

    fake.want(|wanted| drop(wanted.settings.insert("snapshot_window_of_nodes".into(), "3600000".into())));
    assert_problems(&fake, &["the continuous backup has stopped, because no node has `snapshot.to`"]).await;
    fake.want(|wanted| drop(wanted.settings.insert("snapshot_window".into(), "0".into())));
    assert_problems(&fake, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn backups_key_on_some_nodes_are_not_encrypted() {
    let fake = saving(&[], Some(hours_ago(0)));
    let set_key = |node| fake.report(node, |status| status.backup.as_mut().unwrap().encrypts = true);
    set_key(1);
    set_key(3);
    assert_problems(&fake, &["n2: `snapshot.key` is not in use"]).await;
    assert_eq!(fake.get("/cluster").await["backups"]["encrypted"], false);
    set_key(2);
    assert_problems(&fake, &[]).await;
    assert_eq!(fake.get("/cluster").await["backups"]["encrypted"], true);
}

#[tokio::test(start_paused = true)]
async fn backups_overdue_name_partitions_and_age_of_the_cut() {
    let fake = saving(&[0, 2], Some(hours_ago(2)));
    assert_problems(&fake, &["p0, p2: no snapshot in the last 30m", "the newest consistent backup is 2h"]).await;
    fake.want(|wanted| drop(wanted.settings.insert("snapshot_interval".into(), "0".into())));
    assert_problems(&fake, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn backups_postponed_by_a_window_are_not_overdue() {
    let fake = saving(&[0], Some(hours_ago(2)));
    fake.want(|wanted| wanted.cluster.features = abide_model::codec::FLOOR.into());
    let has_overdue = async |window_hours: u64| {
        for node in 1..=3 {
            fake.report(node, |status| status.backup.as_mut().unwrap().window_ms = window_hours * 3_600_000);
        }
        fake.get("/cluster").await["problems"].to_string().contains("no snapshot in the last")
    };
    assert!(!has_overdue(24).await);
    assert!(has_overdue(12).await);
}

#[tokio::test(start_paused = true)]
async fn backups_nodes_save_to_different_stores_have_no_cut() {
    assert_problems(&saving(&[], None), &["there is no consistent backup"]).await;
}

#[tokio::test(start_paused = true)]
async fn backups_failing_are_reported_before_they_are_overdue() {
    let fake = saving(&[], Some(hours_ago(0)));
    fake.report(3, |status| status.backup.as_mut().unwrap().failing_since = Some(hours_ago(0)));
    assert_problems(&fake, &["n3 cannot save snapshots"]).await;
}
