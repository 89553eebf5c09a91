//! Retention by time, with a cut every ten minutes that replaces all parts.

use std::{convert::Infallible, sync::Arc, time::Duration};

use abide_model::codec;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{MemoryStore, Repository, SnapshotMeta, SnapshotRetention};

use crate::common::{meta, rows};

const P0: PartitionId = PartitionId(0);
const INTERVAL_MS: u64 = 600_000;
const DAY: Duration = Duration::from_hours(24);

/// The contents of the store, in intervals.
#[derive(Debug, PartialEq)]
struct Remains {
    cuts: usize,
    parts: usize,
}

/// Saves for 30 hours, and checks that each remaining snapshot has its parts.
async fn remains(age: Duration, clock_lead_ms: u64) -> Remains {
    let memory = MemoryStore::new();
    let repository = Repository::open_or_create(Arc::new(memory.clone()), "c1", 1).await.unwrap().on_calling_thread();
    for round in 1..=180 {
        let cut = u64::from(round);
        let now_ms = cut * INTERVAL_MS;
        memory.set_now(now_ms);
        let created_at = Millis(now_ms + clock_lead_ms);
        let meta = SnapshotMeta { partition: P0, cut, created_at, features: codec::features(), ..meta(cut) };
        repository.create(meta, rows(8, round).into_iter().map(Ok::<_, Infallible>)).await.unwrap();
        let keep = SnapshotRetention { newest: 3, age, log_age: Duration::ZERO };
        repository.collect_with(&repository.cuts().await.unwrap(), P0, keep, DAY, now_ms).await.unwrap();
    }
    let listed = repository.list(P0).await.unwrap();
    for snapshot in &listed {
        assert!(repository.verify(snapshot.id, false).await.unwrap().is_sound(), "{}", snapshot.id);
    }
    Remains { cuts: listed.len(), parts: memory.keys().iter().filter(|key| key.contains("/parts/")).count() }
}

#[tokio::test]
async fn retention_of_a_day_keeps_no_part_longer_than_a_count_does() {
    assert_eq!(remains(Duration::ZERO, 0).await, Remains { cuts: 3, parts: 148 });
    assert_eq!(remains(DAY, 0).await, Remains { cuts: 144, parts: 148 });
}

#[tokio::test]
async fn retention_beyond_the_grace_keeps_marked_parts_despite_a_wrong_clock() {
    assert_eq!(remains(Duration::from_hours(28), 100 * Millis::of(DAY)).await, Remains { cuts: 168, parts: 168 });
}
