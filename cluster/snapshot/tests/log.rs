//! The retention of the continuous log and of the records of erasures.

use std::{convert::Infallible, sync::Arc, time::Duration};

use abide_model::erasure::Erasure;
use abide_model::id::{Millis, PartitionId};
use abide_snapshot::{
    ErasureBatch, LogGap, LogRun, MemoryStore, Repository, SavedEntry, Segment, SegmentTime, SnapshotError,
    SnapshotMeta, SnapshotRetention,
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
        repository.put_gap(FOUNDED_AT, LogGap::start(Millis(1))).await.unwrap();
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
                self.upload(now.plus(1), now.plus(1)).await;
            }
            let cuts = self.repository.cuts().await.unwrap();
            let keep = SnapshotRetention { newest: 1, age: Duration::ZERO, log_age };
            self.repository.collect_with(&cuts, P0, keep, Duration::from_hours(24), now.0).await.unwrap();
            self.repository.collect_log(&cuts, log_age, now).await.unwrap();
            self.repository.collect_erasures(&cuts).await.unwrap();
        }
    }

    async fn upload(&self, time: Millis, complete_at: Millis) {
        let mut segment = Segment::new(FOUNDED_AT);
        segment.runs.push(LogRun::new(P0, self.minute, vec![SavedEntry::default()]));
        segment.runs[0].complete_at = complete_at.0;
        self.repository.put_segment(&segment, time, 0).await.unwrap();
    }

    fn count(&self, folder: &str) -> usize {
        self.memory.keys().iter().filter(|key| key.contains(folder)).count()
    }

    /// Returns the first and the last minute of each range.
    async fn ranges(&self) -> Vec<(u64, u64)> {
        let ranges = self.repository.unexpired_ranges(&self.repository.cuts().await.unwrap()).await.unwrap();
        ranges.iter().map(|range| (range.from.0 / MINUTE_MS, range.until.0 / MINUTE_MS)).collect()
    }
}

#[tokio::test]
async fn log_older_than_its_age_leaves_the_store_with_its_erasures() {
    let mut backup = Backup::start().await;
    backup.run(10, Duration::from_mins(20)).await;
    let batch = ErasureBatch { founded_at: FOUNDED_AT, erasures: vec![Erasure::default()], ..ErasureBatch::default() };
    backup.repository.put_erasures(&batch, backup.now(), 0).await.unwrap();
    assert_eq!(backup.ranges().await, [(1, 10)]);

    backup.run(60, Duration::from_mins(20)).await;
    assert_eq!(backup.ranges().await, [(51, 70)]);
    assert_eq!((backup.count("/log/"), backup.count("/gaps/")), (22, 1));
    let mut kept = Vec::new();
    let keep = |batch| {
        kept.push(batch);
        Ok::<_, SnapshotError>(())
    };
    backup.repository.visit_erasures(Millis(0), keep).await.unwrap();
    assert_eq!(kept, [batch]);

    backup.run(3, Duration::ZERO).await;
    assert_eq!((backup.ranges().await, backup.count("/log/"), backup.count("/erasures/")), (vec![], 0, 0));
}

#[tokio::test]
async fn range_with_expired_segments_begins_at_the_first_cut_that_has_its_log() {
    let mut backup = Backup::start().await;
    backup.run(5, Duration::from_hours(1)).await;
    let segments = Vec::from_iter(backup.memory.keys().into_iter().filter(|key| key.contains("/0000000/")));
    for (expired, first_minute) in [(0, 1), (2, 3), (5, 5)] {
        for key in &segments[..expired] {
            backup.memory.remove(key);
        }
        assert_eq!(backup.ranges().await, [(first_minute, 5)]);
    }
}

#[tokio::test]
async fn uploads_without_a_quorum_keep_the_end_of_the_range() {
    let mut backup = Backup::start().await;
    backup.run(3, Duration::from_hours(1)).await;
    let confirmed = backup.now() + Duration::from_mins(1);
    backup.upload(confirmed, confirmed).await;
    for seconds in [2, 4, 6, 8, 10] {
        backup.upload(confirmed + Duration::from_secs(seconds), Millis(0)).await;
    }
    let ends = backup.repository.log_ends(FOUNDED_AT, &[P0], Duration::MAX).await.unwrap();
    assert_eq!(ends[&P0].complete_at, confirmed);
    assert_eq!(backup.ranges().await, [(1, 4)]);

    backup.upload(confirmed + Duration::from_mins(20), Millis(0)).await;
    assert_eq!(backup.ranges().await, [(1, 3)], "the range includes its newest cut");
}

#[tokio::test]
async fn gap_from_an_unknown_time_leaves_earlier_cuts_their_log() {
    let mut backup = Backup::start().await;
    backup.run(1, Duration::from_hours(1)).await;
    backup.repository.put_gap(FOUNDED_AT, LogGap::lost(Millis(0), backup.now().plus(9))).await.unwrap();
    let gaps = backup.repository.gaps(FOUNDED_AT).await.unwrap();
    assert!(backup.repository.cuts().await.unwrap().whole().unwrap().is_logged(&gaps));
}

#[tokio::test]
async fn log_that_is_off_leaves_the_store_with_all_hours_and_marks() {
    let mut backup = Backup::start().await;
    for hour in 0..3 {
        backup.upload(Millis(hour * 60 * MINUTE_MS), Millis(1)).await;
    }
    backup.minute = 180;
    backup.run(1, Duration::ZERO).await;
    assert_eq!(backup.count("/log/"), 0);

    // An interrupted removal may leave only a mark.
    backup.repository.put_gap(FOUNDED_AT, LogGap::start(Millis(1))).await.unwrap();
    backup.run(1, Duration::ZERO).await;
    assert_eq!(backup.count("/log/"), 0);
}

#[tokio::test]
async fn thinning_keeps_the_cut_on_which_a_range_begins() {
    let window = Duration::from_hours(7 * 24);
    let mut backup = Backup::start().await;
    backup.run(3, window).await;
    backup.repository.put_gap(FOUNDED_AT, LogGap::lost(backup.now(), backup.now().plus(9))).await.unwrap();
    backup.run(205, window).await;
    assert_eq!(backup.ranges().await, [(1, 3), (4, 208)]);
}

#[tokio::test]
async fn clock_that_was_ahead_moves_neither_the_end_of_the_range_nor_retention() {
    let mut backup = Backup::start().await;
    backup.run(3, Duration::from_hours(1)).await;
    let ahead = backup.now() + Duration::from_hours(5);
    backup.upload(ahead, ahead).await;
    let meta = SnapshotMeta { partition: P0, cut: 4, created_at: ahead, founded_at: FOUNDED_AT, ..meta(4) };
    backup.repository.create(meta, rows(1, 0).into_iter().map(Ok::<_, Infallible>)).await.unwrap();
    assert_eq!(backup.repository.cuts().await.unwrap().confirmed_time(ahead), backup.now());
    backup.repository = backup.repository.seen_at(backup.now());
    assert_eq!(backup.ranges().await, [(1, 3)]);
}

#[tokio::test]
async fn date_of_a_wrong_clock_neither_stops_nor_extends_the_removal() {
    let mut backup = Backup::start().await;
    let window = Duration::from_mins(20);
    let ahead = Millis(1_000_000 * MINUTE_MS);
    let upload = async |backup: &Backup, date: Millis| {
        let time = SegmentTime { order: ahead.plus(backup.now().0 / 2), date };
        backup.repository.put_segment(&Segment::new(FOUNDED_AT), time, 0).await.unwrap();
    };
    upload(&backup, ahead).await;
    backup.minute = 100;
    for _ in 0..30 {
        backup.minute += 1;
        upload(&backup, if backup.minute == 125 { Millis(1) } else { backup.now() }).await;
    }
    let meta = SnapshotMeta { partition: P0, cut: 1, created_at: backup.now(), founded_at: FOUNDED_AT, ..meta(1) };
    backup.repository.create(meta, rows(1, 0).into_iter().map(Ok::<_, Infallible>)).await.unwrap();
    backup.repository.collect_log(&backup.repository.cuts().await.unwrap(), window, backup.now()).await.unwrap();
    assert_eq!(backup.count("/log/") - backup.count("/gaps/"), 21);
}
