//! Notices that disk space or file descriptors run out, before requests fail.

use std::collections::VecDeque;
use std::time::Duration;

use abide_engine::cluster::{Cluster, DiskSpace, Symptom};
use abide_engine::metrics::open_files_share;
use abide_engine::shutdown::Stop;

const INTERVAL: Duration = Duration::from_secs(20);
/// The measurements of one hour give the disk's trend.
const SAMPLES_MAX: usize = 180;
/// The trend is extended by this many intervals, which are six hours.
const FORECAST_INTERVALS: u64 = 1_080;
const OPEN_FILES_SHARE_MAX: f64 = 0.8;

pub(super) async fn watch(cluster: Cluster, stop: Stop) {
    let mut free_bytes = VecDeque::new();
    loop {
        tokio::select! {
            () = stop.requested() => return,
            () = tokio::time::sleep(INTERVAL) => {}
        }
        let space = cluster.space();
        if free_bytes.len() == SAMPLES_MAX {
            free_bytes.pop_front();
        }
        free_bytes.push_back(space.free);

        let share = tokio::task::spawn_blocking(open_files_share).await.unwrap_or_default();
        for (is_present, symptom) in [
            (space.free / 2 < space.reserve, Symptom::ScarceDisk),
            (is_filling(&free_bytes, space), Symptom::FillingDisk),
            (share.is_some_and(|share| share > OPEN_FILES_SHARE_MAX), Symptom::ManyOpenFiles),
        ] {
            if is_present {
                cluster.observe(symptom);
            }
        }
    }
}

/// Compares the maxima of both halves of `free_bytes`, because a compaction takes space only for a while.
fn is_filling(free_bytes: &VecDeque<u64>, space: DiskSpace) -> bool {
    let half = free_bytes.len() / 2;
    let Some((earlier, later)) = free_bytes.range(..half).max().zip(free_bytes.range(half..).max()) else {
        return false;
    };
    let loss_per_interval = earlier.saturating_sub(*later) / half as u64;
    loss_per_interval.saturating_mul(FORECAST_INTERVALS) > space.free.saturating_sub(space.reserve)
}

#[cfg(test)]
mod tests {
    use super::*;

    const GB: u64 = 1_000_000_000;

    fn fills(used_at: fn(u64) -> u64) -> bool {
        let free_bytes: VecDeque<_> = (0..SAMPLES_MAX as u64).map(|sample| 80 * GB - used_at(sample)).collect();
        is_filling(&free_bytes, DiskSpace { free: *free_bytes.back().unwrap(), reserve: 10 * GB, total: 100 * GB })
    }

    #[test]
    fn disk_is_filling_if_its_trend_reaches_the_reserve_within_six_hours() {
        assert!(fills(|sample| sample * 11 * GB / 180));
        assert!(!fills(|sample| sample * 9 * GB / 180));
        assert!(!fills(|sample| sample % 30 * GB), "compactions free their space again");
    }
}
