//! A service whose steps and flows wait for cluster-wide limits.

use abide::Limit;
use abide::prelude::*;

const OVENS: Limit = Limit::concurrency("ovens", 2);
const ORDERS: Limit = Limit::rate("orders", 3, Duration::from_secs(60));
const VAN: Limit = Limit::concurrency("van", 1);

/// One bakery that supplies all cafés.
#[service]
#[derive(Default)]
pub struct Bakery;

#[handlers]
impl Bakery {
    /// Bakes for one second.
    #[handler(journal_retention = "1d")]
    async fn bake(&self, cx: &mut Flow, cafe: String) -> Result<String, Terminal> {
        let step = cx.run("bake", || async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(format!("bread for {cafe}"))
        });
        step.limit(ORDERS.tenant(&cafe)).limit(OVENS).await
    }

    /// Occupies the van for a trip.
    #[handler(journal_retention = "1d")]
    async fn deliver(&self, cx: &mut Flow, seconds: u64) -> Result<(), Terminal> {
        cx.acquire(VAN).await?;
        cx.sleep(Duration::from_secs(seconds)).await?;
        Ok(())
    }
}
