//! Frees the permits that a restore has left without a holder.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_macros::boxed;
use tokio::time::sleep;

use super::Overview;
use crate::shutdown::Stop;

/// Time after the start at which a node first sweeps. By then it usually leads its partitions.
const FIRST_SWEEP_DELAY: Duration = Duration::from_secs(3);
const SWEEP_INTERVAL: Duration = Duration::from_secs(30);

impl Overview {
    /// Checks each partition once when this node leads it, because a restore is always followed by the start of a node.
    #[boxed]
    pub async fn sweep_permits(self, stop: Stop) {
        let rounds = async {
            sleep(FIRST_SWEEP_DELAY).await;
            let mut swept = BTreeSet::new();
            loop {
                for partition in self.led_partitions() {
                    if swept.contains(&partition) {
                        continue;
                    }
                    // The next round retries a partition that cannot be read.
                    let Ok(released) = self.limits.release_orphaned_permits(partition).await else { continue };
                    swept.insert(partition);
                    if released > 0 {
                        tracing::info!(%partition, released, "released permits whose holders have ended");
                    }
                }
                sleep(SWEEP_INTERVAL).await;
            }
        };
        tokio::select! {
            () = stop.requested() => {}
            () = rounds => {}
        }
    }
}
