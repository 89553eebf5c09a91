//! The retention of the continuous log and of the records of erasures.

use std::{convert::Infallible, sync::Arc, time::Duration};

use abide_model::erasure::Erasure;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{
    ErasureBatch, LogGap, LogRun, MemoryStore, Repository, SavedEntry, Segment, SnapshotMeta, SnapshotRetention,
};

use crate::common::{meta, rows};

const P0: PartitionId = PartitionId(0);
const FOUNDED_AT: u64 = 7;
const MINUTE_MS: u64 = 60_000;

struct Backup {
    memory: MemoryStore,
    repository: Repository,
    minute: u64,
}

impl Backup {
    async fn start() -> Self {
        let memory = MemoryStore::new();
        let repository = Repository::open_or_create(Arc::new(memory.clone()), "c1", 1).await.unwrap();
        repository.put_gap(FOUNDED_AT, LogGap { from: Millis(0), until: Millis(1) }).await.unwrap();
        Self { memory, repository: repository.on_calling_thread(), minute: 0 }
    }

    fn now(&self) -> Millis {
        Millis(self.minute * MINUTE_MS)
    }

    /// Saves a cut each minute. With a `log_age`, a segment follows it.
    async fn run(&mut self, minutes: u64, log_age: Duration) {
        for _ in 0..minutes {
            self.minute += 1;
            let (cut, now) = (self.minute, self.now());
            self.memory.set_now(now.0);
            let meta = SnapshotMeta { partition: P0, cut, created_at: now, founded_at: FOUNDED_AT, ..meta(cut) };
            self.repository.create(meta, rows(1, 0).into_iter().map(Ok::<_, Infallible>)).await.unwrap();
            if !log_age.is_zero() {
                let mut segment = Segment::new(FOUNDED_AT);
                segment.runs.push(LogRun::new(P0, cut, vec![SavedEntry::default()]).unwrap());
                segment.runs[0].complete_at = now.0 + 1;
                self.repository.put_segment(&segment, now.plus(1), 0).await.unwrap();
            }
            let cuts = self.repository.cuts().await.unwrap();
            let keep = SnapshotRetention { newest: 1, age: Duration::ZERO, log_age };
            self.repository.collect_with(&cuts, P0, keep, Duration::from_hours(24), now.0).await.unwrap();
            let since = Millis(now.0.saturating_sub(Millis::of(log_age)));
            self.repository.collect_log(&cuts, since, !log_age.is_zero()).await.unwrap();
            self.repository.collect_erasures(&cuts).await.unwrap();
        }
    }

    fn count(&self, folder: &str) -> usize {
        self.memory.keys().iter().filter(|key| key.contains(folder)).count()
    }

    /// Returns the first and the last minute of each range.
    async fn ranges(&self) -> Vec<(u64, u64)> {
        let ranges = self.repository.log_ranges(&self.repository.cuts().await.unwrap()).await.unwrap();
        ranges.iter().map(|range| (range.from.0 / MINUTE_MS, range.until.0 / MINUTE_MS)).collect()
    }
}

#[tokio::test]
async fn log_older_than_its_age_leaves_the_store_with_its_erasures() {
    let mut backup = Backup::start().await;
    backup.run(10, Duration::from_mins(20)).await;
    let batch = ErasureBatch { founded_at: FOUNDED_AT, erasures: vec![Erasure::default()] };
    backup.repository.put_erasures(&batch, backup.now(), 0).await.unwrap();
    assert_eq!(backup.ranges().await, [(1, 10)]);

    backup.run(60, Duration::from_mins(20)).await;
    assert_eq!(backup.ranges().await, [(51, 70)]);
    assert_eq!((backup.count("/log/"), backup.count("/gaps/")), (22, 1));
    assert_eq!(backup.repository.erasures(Millis(0)).await.unwrap(), [batch]);

    backup.run(3, Duration::ZERO).await;
    assert_eq!((backup.ranges().await, backup.count("/log/"), backup.count("/erasures/")), (vec![], 0, 0));
}
