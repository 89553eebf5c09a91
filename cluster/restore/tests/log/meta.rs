//! The access checks and subscriptions of a restored cluster.

use abide_model::access::{AccessRow, REVOKED_MAX};
use abide_model::codec;
use abide_model::id::{Millis, PartitionId};
use abide_model::subscription::{DEFINITION_BYTES_MAX, KafkaClusterRow, SubscriptionRow, SubscriptionsRow};
use abide_model::table::{AccessPolicy, Subscriptions, Table};
use abide_model::view::View as _;
use abide_restore::{ErasureDecision, RestoreOptions, restore};
use abide_snapshot::{LogGap, LogRun, Repository, Segment, SnapshotMeta};
use bytes::Bytes;

use super::{FOUNDED_AT, logged, record_erasure, refusal_at_startup, report, restore_as, save_all, token, upload};
use crate::{Found, P0, P1, options, repository, row, save_as, snapshot_meta};

fn closed(revoked: &[&str]) -> (Bytes, Bytes) {
    let revoked = revoked.iter().map(|name| name.as_bytes().to_vec()).collect();
    row::<AccessPolicy>(&(), &AccessRow { required: true, revoked, ..AccessRow::default() })
}

async fn restored<T: Table<Key = ()>>(repository: &Repository, change: impl FnOnce(&mut RestoreOptions)) -> T::Value {
    let folder = tempfile::tempdir().unwrap();
    let mut options = options(folder.path());
    change(&mut options);
    restore(repository, &options).await.unwrap();
    Found::open(folder.path()).view(PartitionId::META).get::<T>(&()).unwrap().expect("the row is restored")
}

#[tokio::test]
async fn hole_in_the_log_of_meta_alone_is_reported_and_refused_at_startup() {
    let repository = logged(vec![token("any")]).await;
    upload(&repository, 11..=12).await;
    let mut segment = Segment::new(FOUNDED_AT);
    for (id, last) in [(P0, 12), (P1, 12), (PartitionId::META, 13)] {
        let mut run = LogRun::new(id, last, Vec::new());
        run.complete_at = 14_000;
        segment.runs.push(run);
    }
    repository.put_segment(&segment, Millis(14_000), 0).await.unwrap();
    for as_of in [None, Some(Millis(11_000)), Some(Millis(14_000))] {
        let report = format!("{:?}", report(&repository, |options| options.as_of = as_of).await);
        assert!(report.contains("the log of meta lacks entries"), "{report}");
    }
    assert!(refusal_at_startup(&repository).await.contains("missing or damaged"));
}

#[tokio::test]
async fn moment_before_the_oldest_snapshot_of_meta_restores_that_snapshot() {
    for (has_log, cut_of_meta) in [(true, 1), (true, 2), (false, 1)] {
        let repository = repository().await;
        if has_log {
            repository.put_gap(FOUNDED_AT, LogGap::start(Millis(1))).await.unwrap();
        }
        let groups = [(P0, 10, 1, vec![]), (P1, 10, 1, vec![]), (PartitionId::META, 11, cut_of_meta, vec![token("a")])];
        for (id, index, cut, rows) in groups {
            let meta = SnapshotMeta { founded_at: FOUNDED_AT, ..snapshot_meta(id, index, cut, codec::features()) };
            save_as(&repository, meta, rows).await;
        }
        save_all(&repository, 30, 3, vec![token("a"), token("later")]).await;
        assert_eq!(report(&repository, |options| options.as_of = Some(Millis(10_000))).await.tokens, ["a"]);
    }
}

#[tokio::test]
async fn moment_before_the_cluster_was_closed_restores_a_closed_one() {
    let repository = logged(Vec::new()).await;
    save_all(&repository, 20, 2, vec![closed(&[])]).await;
    assert!(restored::<AccessPolicy>(&repository, |options| options.as_of = Some(Millis(10_000))).await.required);
}

#[tokio::test]
async fn restrictions_of_a_child_hold_for_its_parent_unless_it_was_a_drill() {
    let old = logged(vec![token("kept"), token("leaked"), token("young")]).await;
    let child = restore_as(&old, "child").await;
    save_all(&child, 12, 2, vec![token("kept"), closed(&["leaked"])]).await;
    assert_eq!(report(&old, |_| {}).await.tokens, ["kept", "young"]);
    assert!(restored::<AccessPolicy>(&old, |_| {}).await.required);
    let drill = [("child".to_owned(), ErasureDecision::Ignore)].into();
    assert_eq!(report(&old, |options| options.replay.other_clusters = drill).await.tokens, ["kept", "leaked", "young"]);

    // Later revocations have displaced that of the leaked token.
    save_all(&child, 13, 3, vec![token("kept"), closed(&["other"; REVOKED_MAX])]).await;
    assert_eq!(report(&old, |_| {}).await.tokens, ["kept"]);
}

#[tokio::test]
async fn repeated_erasure_pauses_the_subscriptions_and_gives_them_the_keys_that_fit() {
    let subscription = |service: &str| SubscriptionRow { service: service.into(), ..SubscriptionRow::default() };
    let subscriptions = ["Account", "Other"].map(|service| (service.to_owned(), subscription(service))).into();
    let mut definitions = SubscriptionsRow { subscriptions, ..SubscriptionsRow::default() };
    let repository = logged(vec![row::<Subscriptions>(&(), &definitions)]).await;
    assert!(!restored::<Subscriptions>(&repository, |_| {}).await.subscriptions["Account"].paused);
    let erased_at = record_erasure(&repository, FOUNDED_AT, 1, "ada").await.started_at();
    let found = restored::<Subscriptions>(&repository, |_| {}).await;
    assert!(found.subscriptions.values().all(|subscription| subscription.paused));
    assert_eq!(Vec::from_iter(found.erased.keys()), ["Account"]);
    let erased = &found.erased["Account"];
    assert!(erased.covers("ada", erased_at));
    assert!(!erased.covers("ada", erased_at.plus(1)) && !erased.covers("adam", erased_at));

    definitions.clusters.insert("c".repeat(DEFINITION_BYTES_MAX / 2), KafkaClusterRow::default());
    let repository = logged(vec![row::<Subscriptions>(&(), &definitions)]).await;
    record_erasure(&repository, FOUNDED_AT, 1, "ada").await;
    let found = restored::<Subscriptions>(&repository, |_| {}).await;
    assert!(found.subscriptions["Account"].paused && found.erased.is_empty());
    assert_eq!(report(&repository, |_| {}).await.erasures.keys[0].key, "ada");
    assert!(refusal_at_startup(&repository).await.contains("erased keys"));
}
