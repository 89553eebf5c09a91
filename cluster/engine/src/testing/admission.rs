//! Compares the stored types of a deploy with the earlier ones, as a starting node does.
//!
//! It takes neither time nor commits, so it leaves the course of a test unchanged.

use abide_model::id::PartitionId;
use abide_sdk::Registry;
use bytes::Bytes;
use futures_util::FutureExt as _;

use super::deploys::Release;
use super::{World, WorldBuilder};
use crate::check::admission::{BuildTypes, IncompatibleTypes, ObjectSource, TypeHistories};
use crate::check::{CheckError, ExportPage, page_between};
use crate::driver::Driver;

impl World {
    /// Returns the error with which [`World::deploy`] would panic now.
    #[doc(hidden)]
    #[must_use]
    pub fn refusal(&self, builder: WorldBuilder) -> Option<IncompatibleTypes> {
        self.inner.machine.borrow().refusal(&Release::from(builder).registry)
    }
}

/// Returns the histories after a deploy of `new` in the place of `old`.
pub(super) fn review_deploy(
    driver: &Driver,
    histories: &TypeHistories,
    old: &Registry,
    new: &Registry,
) -> Result<TypeHistories, IncompatibleTypes> {
    let objects = WorldObjects(driver);
    let review = async {
        let mut histories = histories.clone();
        BuildTypes::of(old, None).record(&mut histories, &objects).await?;
        BuildTypes::of(new, None).review(histories, &objects).await
    };
    let reviewed = review.now_or_never();
    reviewed.expect("the tables of a world need no wait").expect("the model disk can be read")
}

struct WorldObjects<'a>(&'a Driver);

impl ObjectSource for WorldObjects<'_> {
    fn partitions(&self) -> u32 {
        self.0.inspect().partitions().map(|(id, _)| id.0 + 1).max().unwrap_or(0)
    }

    fn has_other_writers(&self) -> bool {
        false
    }

    async fn page(&self, partition: PartitionId, from: Bytes, to: Bytes) -> Result<ExportPage, CheckError> {
        let (_, replica) =
            self.0.inspect().partitions().find(|(id, _)| *id == partition).expect("a world has them all");
        page_between(replica.view(), &from, &to).map_err(|error| CheckError::partition(partition, error.0))
    }
}
