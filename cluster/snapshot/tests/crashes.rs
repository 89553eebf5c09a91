//! Interrupts creations and collections at every step, also with concurrent writers. The newest snapshot stays
//! readable, the pointer never moves back, and leftovers are collected later.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use abide_model::id::Millis;
use abide_snapshot::{Collected, MemoryStore, ObjectStore, PointerMove, Repository, SnapshotId};
use futures_util::{FutureExt as _, future::join_all};
use tokio::task::unconstrained;

use crate::common::{Fate, Faulty, P3, create, meta, read, repository, rows};

const LATEST: &str = "c1/p0003/latest";
const GRACE: Duration = Duration::from_hours(12);
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

/// Simulates a crash at the `n`th operation. All later ones are lost.
fn die_at(faulty: &Faulty, n: u64, fate: Fate) {
    let mut number = 0;
    faulty.set_rule(move |_, _| {
        number += 1;
        match number - 1 {
            before if before < n => Fate::Done,
            now if now == n => fate,
            _ => Fate::Lost,
        }
    });
}

/// Asserts that everything in the store belongs to a kept snapshot, once the marked parts have passed all their steps.
async fn is_clean(memory: &MemoryStore, repository: &Repository) {
    for day in 100..103 {
        memory.set_now(day * DAY_MS);
        repository.collect(P3, usize::MAX, GRACE, day * DAY_MS).await.unwrap();
    }
    let mut expected: BTreeSet<String> = ["c1/cluster", "c1/probe", LATEST].map(str::to_owned).into();
    for listed in repository.list(P3).await.unwrap() {
        expected.insert(format!("c1/p0003/snapshots/{}", listed.id));
        let manifest = repository.manifest(listed.id).await.unwrap();
        expected.extend(manifest.parts.iter().map(|part| format!("c1/p0003/parts/{}", part.hash)));
    }
    assert_eq!(memory.keys().into_iter().collect::<BTreeSet<_>>(), expected);
}

#[tokio::test]
async fn creation_survives_crash_at_any_step() {
    for fate in [Fate::Lost, Fate::AnswerLost] {
        let mut steps = 0;
        loop {
            let faulty = Faulty::new(MemoryStore::new());
            let store: Arc<dyn ObjectStore> = Arc::new(faulty.clone());
            let repository = repository(&store).await;
            let first = create(&repository, 10, rows(150, 1)).await.unwrap();
            die_at(&faulty, steps, fate);
            let result = create(&repository, 20, rows(150, 2)).await;
            faulty.set_rule(|_, _| Fate::Done);

            let latest = repository.latest(P3).await.unwrap().unwrap();
            assert!(latest.skipped.is_empty());
            let generation = if latest.id == first.id { 1 } else { 2 };
            assert_eq!(read(&repository, &latest.manifest).await.unwrap(), rows(150, generation), "step {steps}");
            assert!(result.is_err() || generation == 2);

            // Another node goes on from there.
            let collected = repository.collect(P3, 1, Duration::from_secs(1), 10_000_000).await.unwrap();
            assert!(collected.kept.contains(&latest.id));
            let third = create(&repository, 30, rows(150, 3)).await.unwrap();
            assert_eq!(third.pointer, PointerMove::Moved);
            repository.collect(P3, 1, Duration::from_secs(1), 10_000_000).await.unwrap();
            is_clean(&faulty.memory, &repository).await;
            assert_eq!(read(&repository, &third.manifest).await.unwrap(), rows(150, 3));
            if result.is_ok() {
                break;
            }
            steps += 1;
        }
        assert!(steps > 15, "{steps} steps");
    }
}

#[tokio::test]
async fn first_creation_survives_crash_at_any_step() {
    let mut steps = 0;
    loop {
        let faulty = Faulty::new(MemoryStore::new());
        let store: Arc<dyn ObjectStore> = Arc::new(faulty.clone());
        die_at(&faulty, steps, Fate::AnswerLost);
        let result = match Repository::open_or_create(Arc::clone(&store), "c1", 8).await {
            Ok(repository) => create(&repository, 10, rows(150, 1)).await,
            Err(error) => Err(error),
        };
        faulty.set_rule(|_, _| Fate::Done);
        let repository = repository(&store).await;
        repository.collect(P3, 1, Duration::from_secs(1), 10_000_000).await.unwrap();
        if let Some(latest) = repository.latest(P3).await.unwrap() {
            assert_eq!(read(&repository, &latest.manifest).await.unwrap(), rows(150, 1));
        }
        create(&repository, 20, rows(150, 2)).await.unwrap();
        repository.collect(P3, 1, Duration::from_secs(1), 10_000_000).await.unwrap();
        is_clean(&faulty.memory, &repository).await;
        if result.is_ok() {
            break;
        }
        steps += 1;
    }
    assert!(steps > 15, "{steps} steps");
}

#[tokio::test]
async fn collection_survives_crash_at_any_step() {
    for fate in [Fate::Lost, Fate::AnswerLost] {
        let mut steps = 0;
        loop {
            let faulty = Faulty::new(MemoryStore::new());
            let store: Arc<dyn ObjectStore> = Arc::new(faulty.clone());
            let repository = repository(&store).await;
            for index in 1..=4 {
                create(&repository, index * 10, rows(150, u32::try_from(index).unwrap())).await.unwrap();
            }
            die_at(&faulty, steps, fate);
            // The rounds mark the parts, delete them, and remove the marks.
            let mut result = Ok(Collected::default());
            for _ in 0..3 {
                result = repository.collect(P3, 2, Duration::from_secs(1), 10_000_000).await;
            }
            faulty.set_rule(|_, _| Fate::Done);
            for listed in repository.list(P3).await.unwrap() {
                assert!(repository.verify(listed.id, true).await.unwrap().is_sound(), "step {steps}");
            }
            let collected = repository.collect(P3, 2, Duration::from_secs(1), 10_000_000).await.unwrap();
            assert_eq!(collected.kept.iter().map(|id| id.index).collect::<Vec<_>>(), [40, 30]);
            is_clean(&faulty.memory, &repository).await;
            if result.is_ok() {
                break;
            }
            steps += 1;
        }
        assert!(steps > 8, "{steps} steps");
    }
}

#[tokio::test]
async fn young_parts_are_not_collected() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let repository = repository(&store).await;
    memory.set_now(1_000_000);
    create(&repository, 10, rows(150, 1)).await.unwrap();
    let orphan = format!("c1/p0003/parts/{}", abide_snapshot::PartHash::of(b"orphan"));
    memory.overwrite(&orphan, "orphan");
    memory.overwrite("c1/p0003/parts/README", "not a part");
    let collect = async |now_ms| {
        memory.set_now(now_ms);
        repository.collect(P3, 1, Duration::from_secs(60), now_ms).await.unwrap()
    };
    for now_ms in [0, 1_000_000, 1_060_000, 1_060_001, 1_120_001] {
        assert_eq!(collect(now_ms).await.removed_parts, 0, "{now_ms}");
    }
    let collected = collect(1_120_002).await;
    assert_eq!((collected.removed_parts, collected.removed_bytes), (1, 6));
    assert!(memory.content(&orphan).is_none());
    assert!(memory.content("c1/p0003/parts/README").is_some(), "foreign objects stay");
}

#[tokio::test]
async fn parts_of_damaged_snapshot_are_not_collected() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let repository = repository(&store).await;
    let mut created = Vec::new();
    for index in 1..=4 {
        created.push(create(&repository, index * 10, rows(2500, u32::try_from(index).unwrap())).await.unwrap());
    }
    let damaged = format!("c1/p0003/snapshots/{}", created[2].id);
    let content = memory.content(&damaged).unwrap();
    memory.overwrite(&damaged, "damaged");
    let collect = async |keep| repository.collect(P3, keep, Duration::ZERO, 10_000_000).await.unwrap();
    let collected = collect(2).await;
    assert_eq!((collected.kept, collected.damaged), (vec![created[3].id, created[1].id], vec![created[2].id]));
    assert_eq!((collected.removed, collected.removed_parts), (vec![created[0].id], 0));
    // The damage was transient.
    memory.overwrite(&damaged, content);
    let collected = collect(2).await;
    assert_eq!(collected.kept, [created[3].id, created[2].id]);
    assert!(collect(2).await.removed_parts > 0);
    assert!(repository.verify(created[2].id, true).await.unwrap().is_sound());
    // Damage to an obsolete snapshot does not block the collection.
    memory.overwrite(&damaged, "damaged");
    let collected = collect(1).await;
    assert_eq!((collected.removed, collected.damaged), (vec![created[2].id], vec![]));
}

/// A snapshot is finished while another node collects: its parts stay, however old they are.
#[tokio::test]
async fn collection_keeps_parts_of_concurrent_snapshot() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let other = repository(&store).await;
    let old = create(&other, 10, rows(500, 1)).await.unwrap();
    create(&other, 20, rows(20, 0)).await.unwrap();
    // While it lists the parts, a manifest appears that names the old ones.
    let faulty = Faulty::new(memory.clone());
    let mut manifest = old.manifest.clone();
    manifest.meta.index = 30;
    let key = format!("c1/p0003/snapshots/{}", manifest.id());
    let stored = manifest.encode().0;
    faulty.set_rule(move |action, prefix| {
        if action == "list" && prefix.ends_with("/parts/") {
            memory.overwrite(&key, stored.clone());
        }
        Fate::Done
    });
    let collecting = Repository::open(Arc::new(faulty), "c1").await.unwrap();
    let collected = collecting.collect(P3, 1, Duration::ZERO, 10_000_000).await.unwrap();
    assert_eq!(collected.removed, [old.id]);
    assert!(other.verify(manifest.id(), true).await.unwrap().is_sound());
}

#[tokio::test]
async fn snapshot_that_ends_after_the_listing_of_parts_is_not_damaged() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let uploader = repository(&store).await.on_calling_thread();
    create(&uploader, 10, rows(20, 0)).await.unwrap();
    let listings = Arc::new(Mutex::new(Vec::new()));
    let faulty = Faulty::new(memory);
    faulty.set_rule({
        let listings = Arc::clone(&listings);
        move |action, prefix| {
            let mut listings = listings.lock().unwrap();
            if action == "list" && prefix.ends_with("/parts/") {
                listings.push("parts");
            } else if action == "list" && prefix.ends_with("/snapshots/") && *listings == ["parts"] {
                unconstrained(create(&uploader, 20, rows(500, 1))).now_or_never().unwrap().unwrap();
                listings.push("snapshots");
            }
            Fate::Done
        }
    });

    let collector = Repository::open(Arc::new(faulty), "c1").await.unwrap();
    let collected = collector.collect(P3, 1, GRACE, DAY_MS).await.unwrap();
    assert_eq!(*listings.lock().unwrap(), ["parts", "snapshots"]);
    assert_eq!(collected.damaged, []);
}

/// The state returns to an earlier one, and another node saves it just before the collector deletes the old parts.
#[tokio::test]
async fn snapshot_during_deletion_of_equal_parts_stays_sound() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let uploader = repository(&store).await.on_calling_thread();
    create(&uploader, 10, rows(500, 1)).await.unwrap();
    create(&uploader, 20, rows(20, 0)).await.unwrap();
    let created = Arc::new(Mutex::new(None));
    let faulty = Faulty::new(memory.clone());
    faulty.set_rule({
        let created = Arc::clone(&created);
        move |action, key| {
            if action == "delete" && key.contains("/parts/") {
                let upload = || unconstrained(create(&uploader, 30, rows(500, 1))).now_or_never().unwrap().unwrap();
                created.lock().unwrap().get_or_insert_with(upload);
            }
            Fate::Done
        }
    });
    let collector = Repository::open(Arc::new(faulty), "c1").await.unwrap();
    for day in 1..=5 {
        memory.set_now(day * DAY_MS);
        collector.collect(P3, 1, GRACE, day * DAY_MS).await.unwrap();
    }
    let created = created.lock().unwrap().take().expect("the old parts were deleted");
    assert_eq!(read(&collector, &created.manifest).await.unwrap(), rows(500, 1));
    is_clean(&memory, &collector).await;
}

#[tokio::test]
async fn marked_name_is_not_used_until_late_deletions_have_ended() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let repository = repository(&store).await;
    let first = create(&repository, 10, rows(500, 1)).await.unwrap().manifest.parts;
    create(&repository, 20, rows(20, 0)).await.unwrap();
    let collect_and_create = async |day: u64| {
        memory.set_now(day * DAY_MS);
        repository.collect(P3, 1, GRACE, day * DAY_MS).await.unwrap();
        create(&repository, 20 + day, rows(500, 1)).await.unwrap()
    };
    let while_marked = collect_and_create(1).await;
    assert!(while_marked.manifest.parts.iter().all(|part| first.iter().all(|old| old.hash != part.hash)));
    let after_deletion = collect_and_create(2).await;
    assert_eq!((after_deletion.manifest.parts, after_deletion.uploaded_parts), (while_marked.manifest.parts, 0));
    assert_eq!(collect_and_create(3).await.manifest.parts, first);
}

/// A reader or an upload may still rely on an old snapshot when it is removed.
#[tokio::test]
async fn old_part_stays_for_the_grace_after_its_last_reference() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let repository = repository(&store).await;
    let old = create(&repository, 10, rows(500, 1)).await.unwrap();
    create(&repository, 20, rows(20, 0)).await.unwrap();
    let collect = async |now_ms| {
        memory.set_now(now_ms);
        repository.collect(P3, 1, GRACE, now_ms).await.unwrap()
    };
    assert_eq!(collect(30 * DAY_MS).await.removed, [old.id]);
    collect(30 * DAY_MS + Millis::of(GRACE)).await;
    assert_eq!(read(&repository, &old.manifest).await.unwrap(), rows(500, 1));
    assert_eq!(collect(31 * DAY_MS).await.removed_parts, old.manifest.parts.len() as u64);
}

/// Two nodes save the same index. One collects when the other has written its manifest, and moves the pointer next.
#[tokio::test]
async fn collection_keeps_possible_pointer_targets() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let repository = repository(&store).await;
    memory.set_now(1_000_000);
    let collect = async |now_ms| repository.collect(P3, 1, Duration::from_hours(1), now_ms).await.unwrap();
    for node in 1..=20 {
        let created = create(&repository, 10, rows(20, node)).await.unwrap();
        // Whichever of them looks newer by its name.
        assert!(collect(1_000_000).await.removed.is_empty(), "{}", created.id);
    }
    let newer = create(&repository, 20, rows(20, 0)).await.unwrap();
    // It does not go back to a lower index.
    let collected = collect(1_000_000).await;
    assert_eq!((collected.kept, collected.removed.len()), (vec![newer.id], 20));
    // No writer takes that long.
    create(&repository, 20, rows(20, 1)).await.unwrap();
    let last = create(&repository, 20, rows(20, 2)).await.unwrap();
    let collected = collect(3_000_000).await;
    assert!(collected.kept.contains(&last.id));
    assert!(!collected.removed.is_empty());
}

#[tokio::test]
async fn damaged_snapshots_do_not_count_for_retention() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let repository = repository(&store).await;
    let mut created = Vec::new();
    for index in 1..=4 {
        created.push(create(&repository, index * 10, rows(2500, u32::try_from(index).unwrap())).await.unwrap());
    }
    let ids: Vec<_> = created.iter().map(|created| created.id).collect();
    let part_of = |own: usize, other: usize| {
        let others = &created[other].manifest.parts;
        let part = created[own].manifest.parts.iter().find(|part| !others.contains(part)).unwrap();
        format!("c1/p0003/parts/{}", part.hash)
    };
    memory.remove(&part_of(2, 3));
    let collected = repository.collect(P3, 2, Duration::ZERO, 10_000_000).await.unwrap();
    assert_eq!((collected.kept, collected.damaged), (vec![ids[3], ids[1]], vec![ids[2]]));
    assert_eq!(collected.removed, [ids[0]]);
    assert!(repository.collect(P3, 2, Duration::ZERO, 10_000_000).await.unwrap().removed_parts > 0);
    // Nothing is removed while the pointer's target is damaged.
    memory.overwrite(&part_of(3, 2), "short");
    let collected = repository.collect(P3, 1, Duration::ZERO, 10_000_000).await.unwrap();
    assert_eq!((collected.kept, collected.removed), (vec![ids[1]], vec![]));
    let new = create(&repository, 50, rows(2500, 5)).await.unwrap();
    let collected = repository.collect(P3, 1, Duration::ZERO, 10_000_000).await.unwrap();
    assert_eq!((collected.kept, collected.removed), (vec![new.id], vec![ids[3], ids[2], ids[1]]));
    is_clean(&memory, &repository).await;
}

/// The store acknowledges a part without writing it.
#[tokio::test]
async fn lost_upload_is_detected() {
    let faulty = Faulty::new(MemoryStore::new());
    let store: Arc<dyn ObjectStore> = Arc::new(faulty.clone());
    let repository = repository(&store).await;
    let first = create(&repository, 10, rows(500, 1)).await.unwrap();
    let before = faulty.memory.content(LATEST);
    let mut number = 0;
    faulty.set_rule(move |action, _| {
        number += u32::from(action == "swallow");
        if action == "swallow" && number == 1 { Fate::Swallowed } else { Fate::Done }
    });
    assert_eq!(create(&repository, 20, rows(500, 2)).await.unwrap_err().code(), "SN001");
    assert_eq!(faulty.memory.content(LATEST), before);
    let latest = repository.latest(P3).await.unwrap().unwrap();
    assert_eq!((latest.id, latest.skipped.len()), (first.id, 1));
    let third = create(&repository, 30, rows(500, 2)).await.unwrap();
    assert_eq!(third.uploaded_parts, 1, "only that one is missing");
}

fn pointed(memory: &MemoryStore) -> u64 {
    // The index is the pointer's third field.
    memory.content(LATEST).map_or(0, |stored| {
        let index = &stored[33 + 4 + 2 + 1..];
        assert_eq!(stored[33 + 4 + 2], 24);
        index.iter().take_while(|byte| **byte >= 128).count();
        let mut value = 0;
        for (at, byte) in index.iter().enumerate() {
            value |= u64::from(byte & 127) << (7 * at);
            if byte & 128 == 0 {
                break;
            }
        }
        value
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pointer_never_moves_back() {
    for round in 0..10 {
        let memory = MemoryStore::new();
        let faulty = Faulty::new(memory.clone());
        let store: Arc<dyn ObjectStore> = Arc::new(faulty.clone());
        let repository = repository(&store).await;
        let highest = Arc::new(AtomicU64::new(0));
        let seen = Arc::clone(&highest);
        let watched = Mutex::new(memory.clone());
        faulty.set_rule(move |_, _| {
            let index = pointed(&watched.lock().unwrap());
            let before = seen.fetch_max(index, Ordering::SeqCst);
            assert!(before <= index, "from {before} back to {index}");
            Fate::Done
        });
        let writers = (1..=6u64).map(|writer| {
            let repository = repository.clone();
            tokio::spawn(async move {
                let mut results = Vec::new();
                for step in 0..4u64 {
                    let index = step * 7 + (writer * (round + 3)) % 11 + 1;
                    let result = create(&repository, index, rows(100, u32::try_from(writer).unwrap())).await;
                    match result {
                        Ok(created) => results.push((created.id, created.pointer)),
                        Err(error) => assert_eq!(error.code(), "SN021", "{error}"),
                    }
                }
                results
            })
        });
        let results: Vec<(SnapshotId, PointerMove)> =
            join_all(writers).await.into_iter().flat_map(Result::unwrap).collect();
        let most = results.iter().map(|(id, _)| id.index).max().unwrap();
        assert_eq!(pointed(&memory), most);
        assert_eq!(repository.latest(P3).await.unwrap().unwrap().id.index, most);
        for (id, moved) in results {
            if let PointerMove::Kept(newer) = moved {
                assert!(newer.index > id.index);
            }
        }
    }
}

/// A node resumes its upload after a long pause.
#[tokio::test]
async fn stale_writer_does_not_move_pointer() {
    let memory = MemoryStore::new();
    let store: Arc<dyn ObjectStore> = Arc::new(memory.clone());
    let other = repository(&store).await;
    create(&other, 10, rows(100, 1)).await.unwrap();
    let faulty = Faulty::new(memory.clone());
    let zombie = Repository::open(Arc::new(faulty.clone()), "c1").await.unwrap();
    let newer = {
        let ahead = MemoryStore::new();
        let store: Arc<dyn ObjectStore> = Arc::new(ahead.clone());
        let repository = repository(&store).await;
        (create(&repository, 30, rows(100, 3)).await.unwrap(), ahead)
    };
    // The other snapshot finishes between this node's read and write of the pointer.
    let (created, ahead) = newer;
    faulty.set_rule(move |action, _| {
        if action == "put_if_match" {
            for key in ahead.keys() {
                memory.overwrite(&key, ahead.content(&key).unwrap());
            }
        }
        Fate::Done
    });
    let late = create(&zombie, 20, rows(100, 2)).await.unwrap();
    assert_eq!(late.pointer, PointerMove::Kept(created.id));
    assert_eq!(other.latest(P3).await.unwrap().unwrap().id, created.id);
}

#[tokio::test]
async fn replacement_after_a_crash_at_any_step_completes() {
    for step in 0.. {
        let faulty = Faulty::new(MemoryStore::new());
        let store: Arc<dyn ObjectStore> = Arc::new(faulty.clone());
        let repository = repository(&store).await;
        let replaced = [create(&repository, 20, rows(10, 0)).await.unwrap().id];
        let new_rows = || rows(10, 1).into_iter().map(Ok::<_, std::convert::Infallible>);
        die_at(&faulty, step, Fate::AnswerLost);
        let is_done = repository.create_replacing(meta(19), new_rows(), &replaced).await.is_ok();
        faulty.set_rule(|_, _| Fate::Done);
        assert!(repository.latest(P3).await.unwrap().unwrap().skipped.is_empty(), "step {step}");
        if !is_done {
            repository.create_replacing(meta(19), new_rows(), &replaced).await.unwrap();
        }
        let latest = repository.latest(P3).await.unwrap().unwrap();
        assert_eq!(read(&repository, &latest.manifest).await.unwrap(), rows(10, 1), "step {step}");
        if is_done {
            break;
        }
    }
}
