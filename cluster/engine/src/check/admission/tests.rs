use abide_sdk::Registry;
use abide_sdk::prelude::*;
use futures_util::FutureExt as _;

use super::*;

#[derive(Serialize, Deserialize)]
#[serde(tag = "type")]
enum Payment {
    Card { cents: u64 },
}

#[object]
struct Wallet {
    last: Option<Payment>,
}

#[handlers]
impl Wallet {
    fn pay(&mut self, _cx: &mut Turn, cents: u64) {
        self.last = Some(Payment::Card { cents });
    }
}

/// A cluster without objects, of which one partition may have no quorum.
struct EmptyCluster {
    unavailable: Option<PartitionId>,
}

impl ObjectSource for EmptyCluster {
    fn partitions(&self) -> u32 {
        2
    }

    fn has_other_writers(&self) -> bool {
        true
    }

    async fn page(&self, partition: PartitionId, _from: Bytes, _to: Bytes) -> Result<ExportPage, CheckError> {
        if self.unavailable == Some(partition) {
            return Err(CheckError::partition(partition, "it has no quorum"));
        }
        Ok(ExportPage::default())
    }
}

#[test]
fn sample_with_an_unavailable_partition_decides_only_after_its_return() {
    let registry = Registry::builder().bind::<Wallet>().build();
    let whole = EmptyCluster { unavailable: None };
    let mut histories = TypeHistories::new();
    BuildTypes::of(&registry, Some(1)).record(&mut histories, &whole).now_or_never().unwrap().unwrap();

    let next = BuildTypes::of(&registry, Some(2));
    let broken = EmptyCluster { unavailable: Some(PartitionId(1)) };
    assert!(next.review(histories.clone(), &broken).now_or_never().unwrap().is_err());
    assert!(matches!(next.review(histories, &whole).now_or_never().unwrap(), Ok(Ok(_))));
}
