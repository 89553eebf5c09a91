//! Shows cluster-wide limits to operators, and releases permits for them and after a restore.

mod rules;

use std::collections::BTreeMap;

use abide_api::{LimitDetails, LimitUsage};
use abide_inspect::{self as inspect, LimitCursor, Page};
use abide_macros::boxed;
use abide_model::command::{Body, Control};
use abide_model::effect::Answer;
use abide_model::id::{InvocationId, PartitionId};
use abide_model::permit::{Claimant, LimitSpec, PermitAction, PermitKey, PermitMessage};
use abide_model::view::{RawView, RowKey};
use bytes::Bytes;

use super::Inspection;
use super::inspection::{INVOCATIONS_PER_READ, parse_cursor};
use super::read::PartitionReader;
use super::route::RequestRouter;
use crate::request::EngineError;

fn named(name: &str, tenant: &str) -> LimitSpec {
    LimitSpec { name: name.to_owned(), tenant: tenant.to_owned(), ..LimitSpec::default() }
}

/// Lists the limits that handlers share, and releases their permits.
#[derive(Clone)]
pub struct ClusterLimits {
    router: RequestRouter,
    reader: PartitionReader,
    inspection: Inspection,
}

impl ClusterLimits {
    pub(super) fn new(router: RequestRouter, reader: PartitionReader, inspection: Inspection) -> Self {
        Self { router, reader, inspection }
    }

    /// Returns a page of the limits that are in use, optionally only those called `name`.
    #[boxed]
    pub async fn list(
        &self,
        name: Option<&str>,
        limit: usize,
        after: Option<&str>,
    ) -> Result<Page<LimitUsage, String>, EngineError> {
        let mut at = parse_cursor(after)?.unwrap_or(LimitCursor { partition: PartitionId(0), last: None });
        self.reader.check_partition(at.partition)?;
        let mut items = Vec::new();
        while items.len() < limit.max(1) {
            let name = name.map(str::to_owned);
            let last = at.last.take();
            let left = limit.max(1) - items.len();
            let read = move |view: &dyn RawView| inspect::limits(view, name.as_deref(), last.as_deref(), left);
            let page = self.reader.inspect(at.partition, read).await?;
            items.extend(page.items.iter().map(|(id, row)| inspect::limit_usage(id, row)));
            match (page.next, self.reader.next_partition(at.partition, None)) {
                (Some(last), _) => at.last = Some(last),
                (None, Some(partition)) => at.partition = partition,
                (None, None) => return Ok(Page { items, next: None }),
            }
        }
        Ok(Page { items, next: Some(at.to_string()) })
    }

    /// Describes the limits with one name and tenant, each with up to `max` holders and waiters.
    #[boxed]
    pub async fn details(&self, name: &str, tenant: &str, max: usize) -> Result<Vec<LimitDetails>, EngineError> {
        let named = named(name, tenant);
        let partition = self.router.partition_of(named.partition_key());
        let mut all = self.reader.inspect(partition, move |view| inspect::limit_details(view, &named, max)).await?;
        for details in &mut all {
            self.inspection.add_targets(&mut details.holders).await;
            self.inspection.add_targets(&mut details.queue).await;
        }
        Ok(all)
    }

    /// Releases the permits that `holder` has of the limits with one name and tenant, and returns their number. The
    /// holder is not notified.
    #[boxed]
    pub async fn release_permits(&self, name: &str, tenant: &str, holder: InvocationId) -> Result<usize, EngineError> {
        let named = named(name, tenant);
        let partition = self.router.partition_of(named.partition_key());
        let held = self.reader.inspect(partition, move |view| inspect::held_permits(view, &named, holder)).await?;
        let mut released = 0;
        for permit in held {
            released += usize::from(self.release_permit(permit).await?);
        }
        Ok(released)
    }

    /// Returns whether the partition has applied the release.
    async fn release_permit(&self, permit: PermitKey) -> Result<bool, EngineError> {
        // A release depends on the kind of the limit, but not on its numbers.
        let limit =
            LimitSpec { per_ms: permit.limit.is_rate.into(), ..named(&permit.limit.name, &permit.limit.tenant) };
        let key = limit.partition_key();
        let claimant =
            Claimant { invocation: Bytes::copy_from_slice(&permit.invocation.to_bytes()), ticket: permit.ticket };
        let release = PermitMessage { action: PermitAction::Release.into(), limit, claimant };
        let order = Control { release: Some(Box::new(release)), ..Control::default() };
        Ok(matches!(self.router.propose_at(key, Body::Control(order)).await?, Answer::Done))
    }

    /// Releases the permits of a partition's limits whose holders do not know of them, and returns their number.
    ///
    /// Only a restore from snapshots of different times leaves such permits. A claim exists before its request and
    /// never returns once it has ended, so a release that is still in flight is merely repeated.
    #[boxed]
    pub async fn release_orphaned_permits(&self, partition: PartitionId) -> Result<usize, EngineError> {
        let mut released = 0;
        let mut last = None::<RowKey>;
        loop {
            let page =
                self.reader.inspect(partition, move |view| inspect::permit_holders(view, last.as_deref())).await?;
            for orphan in self.unclaimed(page.items).await? {
                released += usize::from(self.release_permit(orphan).await?);
            }
            last = page.next;
            if last.is_none() {
                return Ok(released);
            }
        }
    }

    async fn unclaimed(&self, permits: Vec<PermitKey>) -> Result<Vec<PermitKey>, EngineError> {
        let mut by_partition: BTreeMap<PartitionId, Vec<PermitKey>> = BTreeMap::new();
        for permit in permits {
            by_partition.entry(self.router.partition(permit.invocation)).or_default().push(permit);
        }
        let mut unclaimed = Vec::new();
        for (partition, permits) in by_partition {
            for some in permits.chunks(INVOCATIONS_PER_READ) {
                let some = some.to_vec();
                let read = move |view: &dyn RawView| {
                    let mut found = Vec::new();
                    for permit in some {
                        if !inspect::has_claim(view, &permit)? {
                            found.push(permit);
                        }
                    }
                    Ok(found)
                };
                unclaimed.extend(self.reader.inspect(partition, read).await?);
            }
        }
        Ok(unclaimed)
    }
}
