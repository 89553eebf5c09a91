//! The continuous log under clocks that step. Each segment has one entry, and all times are in seconds.

use abide_model::codec;
use abide_model::command::Entry;
use abide_model::id::Millis;
use abide_restore::{RestoreOptions, restore, verify};
use abide_snapshot::{LogGap, LogRun, Repository, SavedEntry, Segment, SegmentTime, SnapshotMeta};

use super::{FOUNDED_AT, GROUPS, options, repository, save_as, snapshot_meta};

fn at(second: u64) -> Millis {
    Millis(second * 1_000)
}

/// Writes a backup like a node.
struct SteppedLog {
    repository: Repository,
    /// Whether the node is of the previous release, which names segments by their dates and records no steps.
    is_old: bool,
    index: u64,
    cut: u64,
    time: SegmentTime,
}

impl SteppedLog {
    async fn start(second: u64, is_old: bool) -> Self {
        let mut log = Self { repository: repository().await, is_old, index: 0, cut: 0, time: at(second).into() };
        let start = LogGap { cut: (!is_old).then_some(0), ..LogGap::start(at(second)) };
        log.repository.put_gap(FOUNDED_AT, start).await.unwrap();
        log.save_cut().await;
        log
    }

    async fn save_cut(&mut self) {
        self.cut += 1;
        self.index += 1;
        let level = if self.is_old { 16 } else { codec::features() };
        for id in GROUPS {
            let meta = snapshot_meta(id, self.index, self.cut, level);
            let meta = SnapshotMeta { founded_at: FOUNDED_AT, created_at: self.time.date, ..meta };
            save_as(&self.repository, meta, Vec::new()).await;
        }
        self.upload().await;
    }

    async fn upload(&self) {
        let date = self.time.date;
        let data = codec::encode(&Entry { proposed_at: date.0, ..Entry::default() });
        let mut segment = Segment::new(FOUNDED_AT);
        for id in GROUPS {
            let mut run = LogRun::new(id, self.index - 1, vec![SavedEntry { term: 4, data: data.clone() }]);
            run.complete_at = date.0;
            run.read_at = date.0;
            segment.runs.push(run);
        }
        let time = if self.is_old { date.into() } else { self.time };
        self.repository.put_segment(&segment, time, self.index).await.unwrap();
    }

    /// Uploads an entry every 10 s.
    async fn run_until(&mut self, second: u64) {
        while self.time.date < at(second) {
            let date = self.time.date.plus(10_000);
            self.time = SegmentTime { order: self.time.order.plus(5_000).max(date), date };
            self.index += 1;
            self.upload().await;
        }
    }

    async fn step_to(&mut self, second: u64) {
        let (last, date) = (self.time, at(second));
        if !self.is_old && (date < last.date || last.is_repeated()) {
            let step = LogGap::clock_step(date.min(last.date), date.max(last.date)).after_cut(self.cut);
            self.repository.put_gap(FOUNDED_AT, step).await.unwrap();
        }
        self.time = SegmentTime { order: last.order.max(date), date };
    }

    /// Returns the restored index and the second through which the report claims every change, or the error's code.
    async fn restore(&self, second: Option<u64>) -> Result<(u64, u64), &'static str> {
        let folder = tempfile::tempdir().unwrap();
        let options = RestoreOptions { as_of: second.map(at), ..options(folder.path()) };
        let report = restore(&self.repository, &options).await.map_err(|error| error.code())?;
        let replayed = report.replayed.ok_or("the log is unused")?;
        assert_eq!(replayed.hole, None);
        Ok((report.partitions[0].id.index + replayed.entries / GROUPS.len() as u64, replayed.until.0 / 1_000))
    }

    /// Returns the listed ranges after verifying them.
    async fn ranges(&self) -> Vec<(u64, u64)> {
        let cuts = self.repository.cuts().await.unwrap();
        let ranges = self.repository.unexpired_ranges(&cuts).await.unwrap();
        for range in &ranges {
            let periods = verify(&self.repository, &cuts, *range, tempfile::tempdir().unwrap().path()).await.unwrap();
            assert!(periods.iter().all(|period| period.fault.is_none()), "{periods:?}");
        }
        ranges.iter().map(|range| (range.from.0 / 1_000, range.until.0 / 1_000)).collect()
    }
}

#[tokio::test]
async fn newest_restore_after_a_step_back_has_every_entry() {
    // The steps end after the cut, before it with a return, and before it for good.
    for (stepped_to, end) in [(5_140, 5_160), (5_140, 5_300), (3_000, 5_300), (4_700, 4_720)] {
        for is_old in [true, false] {
            let mut log = SteppedLog::start(5_000, is_old).await;
            log.run_until(5_200).await;
            log.step_to(stepped_to).await;
            log.run_until(end).await;
            assert_eq!(log.restore(None).await, Ok((log.index, end)), "{stepped_to}, {is_old}");
        }
    }
}

#[tokio::test]
async fn log_that_began_with_a_clock_ahead_continues_later_cuts() {
    for is_old in [true, false] {
        let mut log = SteppedLog::start(90_000, is_old).await;
        log.step_to(1_000).await;
        log.save_cut().await;
        log.run_until(1_050).await;
        assert_eq!(log.restore(None).await.map(|(index, _)| index), Ok(log.index));
        assert_eq!(log.restore(Some(1_025)).await, Ok((4, 1_025)));
        assert!(is_old || log.ranges().await == [(1_000, 1_050)]);
    }
}

#[tokio::test]
async fn moment_that_a_clock_has_jumped_over_is_refused_until_a_cut_precedes_it() {
    for is_old in [true, false] {
        let mut log = SteppedLog::start(1_000, is_old).await;
        log.run_until(1_020).await;
        log.step_to(1_300).await;
        log.run_until(1_320).await;
        log.step_to(1_040).await;
        log.run_until(1_060).await;
        assert_eq!(log.restore(Some(1_015)).await, Ok((2, 1_015)));
        assert_eq!(log.restore(Some(1_055)).await, Err("RS012"));

        log.save_cut().await;
        log.run_until(1_100).await;
        assert_eq!(log.restore(Some(1_095)).await, Ok((log.index - 1, 1_095)));
        assert!(is_old || log.ranges().await == [(1_000, 1_040), (1_060, 1_100)]);
    }
}

#[tokio::test]
async fn clock_that_was_briefly_far_behind_leaves_the_earlier_moments() {
    let mut log = SteppedLog::start(5_000, false).await;
    log.run_until(5_100).await;
    log.save_cut().await;
    log.step_to(100).await;
    log.save_cut().await;
    log.run_until(120).await;
    log.step_to(5_130).await;
    log.save_cut().await;
    log.run_until(5_150).await;
    assert_eq!(log.ranges().await, [(100, 120), (5_000, 5_070), (5_130, 5_150)]);
    assert_eq!(log.restore(Some(5_055)).await, Ok((6, 5_055)));
}

#[tokio::test]
async fn cut_at_the_index_of_a_run_before_the_step_ignores_its_time() {
    let mut log = SteppedLog::start(1_000, false).await;
    log.run_until(1_300).await;
    log.step_to(1_200).await;
    log.index -= 1;
    log.save_cut().await;
    log.run_until(1_260).await;
    assert_eq!(log.restore(Some(1_255)).await, Ok((log.index - 1, 1_255)));
}

#[tokio::test]
async fn moment_that_occurred_twice_is_restored_from_the_later_cuts() {
    let mut log = SteppedLog::start(1_100, false).await;
    log.run_until(1_200).await;
    log.step_to(1_000).await;
    log.save_cut().await;
    log.run_until(1_160).await;
    assert_eq!(log.restore(Some(1_155)).await, Ok((log.index - 1, 1_155)));
}

#[tokio::test]
async fn moment_that_the_clock_has_not_reached_again_is_restored_from_the_earlier_cuts() {
    let mut log = SteppedLog::start(5_000, false).await;
    log.run_until(5_100).await;
    log.step_to(1_000).await;
    log.save_cut().await;
    log.run_until(1_050).await;
    assert_eq!(log.restore(Some(5_055)).await, Ok((6, 5_055)));
}

#[tokio::test]
async fn idle_moment_before_a_step_far_back_gets_no_entry_from_after_the_step() {
    let mut log = SteppedLog::start(5_000, false).await;
    log.run_until(5_100).await;
    let last_index = log.index;

    // The cluster was idle for ten seconds, so no segment states that time.
    let before_step = Some(abide_snapshot::UploadsBeforeStep { reached: at(5_110), next_order: at(5_112) });
    let step = LogGap { before_step, ..LogGap::clock_step(at(1_000), at(5_112)).after_cut(log.cut) };
    log.repository.put_gap(FOUNDED_AT, step).await.unwrap();
    log.time = SegmentTime { order: at(5_112), date: at(1_000) };
    log.save_cut().await;
    log.run_until(1_050).await;

    assert_eq!(log.restore(Some(5_105)).await, Ok((last_index, 5_105)));
}

#[tokio::test]
async fn moment_before_two_steps_back_and_a_return_is_restored_from_its_own_cut() {
    let mut log = SteppedLog::start(5_000, false).await;
    log.run_until(5_100).await;
    for second in [3_000, 1_000, 6_000] {
        log.step_to(second).await;
        log.save_cut().await;
        log.run_until(second + 20).await;
    }
    assert_eq!(log.restore(Some(5_055)).await, Ok((6, 5_055)));
    assert_eq!(log.ranges().await, [(1_000, 1_020), (6_000, 6_020)]);
}
