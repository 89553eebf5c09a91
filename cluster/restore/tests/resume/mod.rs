//! The restore of a single node at its start.

use std::sync::Arc;

use abide_model::codec;
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{NodeRow, Nodes};
use abide_restore::{ReplayOptions, RestoreOptions, check_founding, restore, resume};
use abide_snapshot::{FolderStore, Repository, Timeline};
use abide_storage::{DataDir, PendingDataDir};

use super::{P0, P1, options, repository, row, save, save_for};

async fn save_cut(repository: &Repository, cut: u64, nodes: u32) {
    let nodes = (1..=nodes).map(|node| row::<Nodes>(&NodeId(node), &NodeRow::default())).collect();
    for (id, rows) in [(P0, vec![]), (P1, vec![]), (PartitionId::META, nodes)] {
        save_for(repository, id, cut * 10, cut, codec::features(), rows).await;
    }
}

/// Returns the id of the restored cluster or the error. A failure must leave a folder that the next start can use.
async fn start(repository: &Repository) -> Result<Option<String>, String> {
    let folder = tempfile::tempdir().unwrap();
    drop(PendingDataDir::reserve(folder.path(), "disk", "address").unwrap());
    let outcome = resume(Arc::clone(repository.store()), folder.path(), "disk", ReplayOptions::default()).await;
    DataDir::discard_unfinished_restore(folder.path()).unwrap();
    let identity = DataDir::peek_identity(folder.path()).unwrap();
    let is_restored = matches!(outcome, Ok(Some(_)));
    assert_eq!([identity.is_some(), folder.path().join("state").exists()], [is_restored; 2]);
    outcome.map(|_| identity.map(|identity| identity.cluster_id)).map_err(|error| error.to_string())
}

#[tokio::test]
async fn resume_follows_restores_unless_the_parent_kept_running() {
    let old = repository().await;
    assert_eq!(start(&old).await, Ok(None));
    save_cut(&old, 5, 1).await;
    let new = Repository::open_or_create(Arc::clone(old.store()), "new", 2).await.unwrap();
    let first = Timeline {
        owner: "first".into(),
        number: 1,
        parent: "old".into(),
        parent_saved_at: 50_000,
        lacks_deployments: false,
        origin: "old".into(),
        restored_at: Vec::new(),
    };
    new.claim(&first).await.unwrap();
    assert!(start(&old).await.unwrap_err().contains("never saved"), "the parent would undo a rollback");
    save_cut(&new, 2, 1).await;
    assert_eq!(start(&old).await, Ok(Some("new".into())));
    new.claim(&first).await.unwrap();
    assert_eq!(new.timeline().await.unwrap(), Some(Timeline { owner: "disk".into(), number: 2, ..first }));
    save_cut(&old, 6, 1).await;
    assert!(start(&old).await.unwrap_err().contains("several clusters"));
}

#[tokio::test]
async fn resume_beside_a_copy_for_tests_is_refused() {
    let old = repository().await;
    save_cut(&old, 5, 1).await;
    let folder = tempfile::tempdir().unwrap();
    restore(&old, &RestoreOptions { without_deployments: true, ..options(folder.path()) }).await.unwrap();
    let note = DataDir::restore_note(folder.path()).unwrap().unwrap();
    let copy = Repository::open_or_create(Arc::clone(old.store()), "new", 2).await.unwrap();
    copy.claim(&Timeline::from_stored(note.into()).unwrap()).await.unwrap();
    save_cut(&copy, 6, 1).await;
    assert!(start(&old).await.unwrap_err().contains("several clusters"));
}

#[tokio::test]
async fn resume_in_doubt_is_refused_without_a_claim() {
    let repository = repository().await;
    save_cut(&repository, 1, 2).await;
    assert!(start(&repository).await.unwrap_err().contains("other nodes"));
    save_cut(&repository, 2, 1).await;
    save(&repository, P0, 30, codec::features(), vec![]).await;
    let id = save(&repository, P1, 30, codec::features(), vec![]).await;
    assert!(start(&repository).await.unwrap_err().contains("later states"));
    repository.store().put(&format!("old/p0001/snapshots/{id}"), "junk".into()).await.unwrap();
    assert!(start(&repository).await.unwrap_err().contains("damaged"));
    assert_eq!(repository.timeline().await.unwrap(), None);
}

#[tokio::test]
async fn saved_folder_with_one_advanced_partition_is_refused_unlike_an_interrupted_cut() {
    let repository = repository().await;
    save_cut(&repository, 1, 1).await;
    save_for(&repository, P0, 20, 2, codec::features(), vec![]).await;
    assert_eq!(start(&repository).await, Ok(Some("old".into())));
    save(&repository, P0, 30, codec::features(), vec![]).await;
    assert!(start(&repository).await.unwrap_err().contains("later states"));
}

#[tokio::test]
async fn cluster_without_its_descriptor_is_restored() {
    let repository = repository().await;
    save_cut(&repository, 1, 1).await;
    repository.store().delete("old/cluster").await.unwrap();
    assert_eq!(start(&repository).await, Ok(Some("old".into())));
}

#[tokio::test]
async fn founding_at_above_or_inside_backups_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let open = async |path: &str| Arc::new(FolderStore::open(&folder.path().join(path)).await.unwrap());
    let found = async |path: &str| check_founding(open(path).await).await.map_err(|error| error.to_string());
    let old = Repository::open_or_create(open("backups").await, "cl_old", 2).await.unwrap();
    assert_eq!(found("backups").await, Ok(()), "a cluster without snapshots has nothing to restore");

    save_cut(&old, 1, 1).await;
    let remedies =
        [("backups", "abide cluster restore"), ("", "subfolder `backups`"), ("backups/cl_old", "parent folder")];
    for (path, remedy) in remedies {
        let refusal = found(path).await.unwrap_err();
        assert!(refusal.contains(remedy), "{refusal}");
    }
    assert_eq!(found("other").await, Ok(()));
}
