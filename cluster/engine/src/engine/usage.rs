//! Measures stored bytes for quotas, in the partitions that this node leads.
//!
//! A scan keeps counters out of the replicated rules, so clusters without such quotas pay nothing.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use abide_host::Refusal;
use abide_inspect::UsageScan;
use abide_macros::boxed;
use abide_model::id::PartitionId;
use tokio::time::sleep;

use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::cluster::Route;
use crate::cluster::wire::QuotaStatus;
use crate::shutdown::Stop;

/// The pause after all partitions are measured.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The pause after a step, as a multiple of its duration. Measurements thus take at most 5% of the driver's time.
const PAUSE_FACTOR: u32 = 19;

struct PartitionUsage {
    /// The applied index before the scan.
    applied: u64,
    bytes: BTreeMap<u64, u64>,
}

/// Measures the stored bytes that count towards quotas.
#[derive(Clone)]
pub struct QuotaUsage {
    router: RequestRouter,
    reader: PartitionReader,
}

impl QuotaUsage {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader) -> Self {
        Self { router, reader }
    }

    /// Keeps the usage of quotas current until `stop` is requested.
    #[boxed]
    pub async fn measure(self, stop: Stop) {
        let rounds = async {
            let mut measured = BTreeMap::new();
            loop {
                self.measure_round(&mut measured).await;
                sleep(ROUND_PAUSE).await;
            }
        };
        tokio::select! {
            () = stop.requested() => {}
            () = rounds => {}
        }
    }

    async fn measure_round(&self, measured: &mut BTreeMap<PartitionId, PartitionUsage>) {
        let cluster = self.router.cluster();
        let ids = cluster.quotas().with_byte_limits();
        for partition in (0..self.router.partitions()).map(PartitionId) {
            let is_changed = if ids.is_empty() || cluster.route(partition) != Route::Here {
                measured.remove(&partition).is_some()
            } else {
                let applied = cluster.applied(partition);
                if measured.get(&partition).is_some_and(|last| last.applied == applied && last.bytes.keys().eq(&ids)) {
                    continue;
                }
                // The next round retries a partition that cannot be read.
                let Ok(bytes) = self.measure_partition(partition, &ids).await else { continue };
                measured.insert(partition, PartitionUsage { applied, bytes });
                true
            };
            if is_changed {
                let sum = |id: &u64| measured.values().map(|usage| usage.bytes.get(id)).sum::<Option<u64>>();
                let bytes = ids.iter().filter_map(|id| Some((*id, sum(id)?))).collect();
                let partitions = measured.keys().map(|partition| partition.0).collect();
                cluster.quotas().set_measured(QuotaStatus { bytes, partitions, ..QuotaStatus::default() });
            }
        }
    }

    async fn measure_partition(&self, partition: PartitionId, ids: &[u64]) -> Result<BTreeMap<u64, u64>, Refusal> {
        let mut scan = UsageScan::new(ids.iter().copied());
        loop {
            let step = self.reader.read_local(partition, move |view| {
                let begun = Instant::now();
                scan.step(view)?;
                Ok((scan, begun.elapsed()))
            });
            let (advanced, took) = step.await?;
            scan = advanced;
            sleep(took * PAUSE_FACTOR).await;
            if let Some(bytes) = scan.result() {
                return Ok(bytes.clone());
            }
        }
    }
}
