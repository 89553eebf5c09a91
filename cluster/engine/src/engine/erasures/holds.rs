//! Removes erased keys from holds, suspects and slow calls.
//!
//! Every replica of a key's partition does this, so the loss of a node loses no removal. It waits for that partition's
//! share of the erasure, because an earlier release would start the held work.
//! All replicas may stop first, so the partition that started the erasure repeats the removal before its audit entry.
//! A node that was down may never apply an erasure, so it compares its own holds with the records of erasures.

use std::collections::BTreeSet;
use std::time::Duration;

use abide_macros::boxed;
use abide_model::erasure::{ErasureId, KeySelection, UnauditedRow};
use abide_model::hold::{ErasedKeys, HoldScope};
use abide_model::id::{Millis, PartitionId, PartitionKey};
use abide_model::table;
use abide_model::table::Table as _;
use abide_model::view::{RawView, ReadError, View as _};
use futures_util::future::join;
use tokio::time::{sleep, timeout};

use super::Erasures;
use crate::clock;
use crate::request::EngineError;
use crate::shutdown::Stop;

const INTERVAL: Duration = Duration::from_millis(250);
/// Time for the last round of a node that stops.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);
/// Records of erasures that one read returns.
const PAGE_ROWS_MAX: usize = 256;

/// A hold, a suspect or a slow call that names a key.
struct KeyRecord {
    scope: HoldScope,
    /// In ms since the Unix epoch.
    since: u64,
    /// As [`abide_model::hold::Hold::node`].
    node: u32,
}

impl Erasures {
    pub(super) async fn keep_holds_clear(&self, stop: &Stop) {
        let rounds = async {
            loop {
                sleep(INTERVAL).await;
                // The next round repeats a failed one.
                let _ = self.clear_holds().await;
            }
        };
        let missed = async {
            // The report of a death can overtake its removal, so only a round without a find is the last.
            while self.clear_missed_holds().await != Ok(0) {
                sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = stop.requested() => {}
            _ = join(rounds, missed) => {}
        }
        // The last checkpoint keeps the next start from replaying these erasures.
        let _ = timeout(STOP_TIMEOUT, self.clear_holds()).await;
    }

    /// Clears the holds of the keys whose erasure this node has applied. It commits nothing for a key without one.
    #[boxed]
    pub async fn clear_holds(&self) -> Result<(), EngineError> {
        let backlog = self.router.driver().activity().erased();
        let shares = backlog.all();
        if shares.is_empty() {
            return Ok(());
        }
        let records = self.key_records().await?;
        for share in shares {
            // A restart replays erasures, and must keep the later holds of a reused key.
            let at = share.log_time.0.saturating_sub(clock::ahead());
            let is_erased = |KeyRecord { scope, since, .. }: &&KeyRecord| {
                *since <= at
                    && share.keys.contains(&scope.service, &scope.key)
                    && self.router.partition_of(PartitionKey::of(&scope.key)) == share.partition
            };
            let keys: BTreeSet<_> = records.iter().filter(is_erased).map(|record| record.scope.key.clone()).collect();
            for key in keys {
                self.holds.erase(ErasedKeys { keys: KeySelection::key(&share.keys.service, key), at }).await?;
            }
            let stored = self.router.cluster().wanted().holds.holds.clone();
            if stored.iter().any(|hold| hold.since <= at && hold.reason_before(&share.keys).is_some()) {
                // The time 0 ends no hold, because other partitions may still be erasing these keys.
                self.holds.erase(ErasedKeys { keys: KeySelection::clone(&share.keys), at: 0 }).await?;
            }
            backlog.finish(&share);
        }
        Ok(())
    }

    /// Clears the holds that predate these erasures. It waits for the end of an erasure only if a hold names its keys.
    pub(super) async fn clear_holds_of(&self, erasures: &[(ErasureId, UnauditedRow)]) -> Result<(), EngineError> {
        for KeyRecord { scope, since, .. } in self.key_records().await? {
            for (id, row) in erasures {
                let at = id.started_at().0.saturating_sub(clock::ahead());
                if since <= at && row.covers(*id, &scope.service, &scope.key) {
                    self.wait(*id).await?;
                    self.holds.erase(ErasedKeys { keys: KeySelection::key(&scope.service, &scope.key), at }).await?;
                }
            }
        }
        Ok(())
    }

    /// Clears this node's holds whose keys were erased later, and returns the number of those erasures.
    async fn clear_missed_holds(&self) -> Result<usize, EngineError> {
        let mut missed = Vec::new();
        let own = self.router.cluster().node().0;
        for KeyRecord { scope, since, .. } in self.key_records().await?.into_iter().filter(|record| record.node == own)
        {
            let partition = self.router.partition_of(PartitionKey::of(&scope.key));
            let mut next = Some(ErasureId::new(Millis(since).plus(clock::ahead()), 0));
            while let Some(from) = next {
                let page = self.reader.inspect(partition, move |view| erasures_from(view, from)).await?;
                next = page.last().map(|(id, _)| ErasureId(id.0 + 1));
                missed.extend(page.into_iter().find(|(id, facts)| facts.covers(*id, &scope.service, &scope.key)));
            }
        }
        self.clear_holds_of(&missed).await?;
        Ok(missed.len())
    }

    async fn key_records(&self) -> Result<Vec<KeyRecord>, EngineError> {
        let mut holds = self.holds.list();
        holds.extend(self.router.host().containment().crashes().records());
        if self.router.cluster().has_meta_tables() {
            let stored = self.reader.read_local(PartitionId::META, |view| view.get::<table::Holds>(&())).await?;
            let stored = stored.unwrap_or_default();
            holds.extend(stored.holds.into_iter().chain(stored.suspects));
        }
        let holds = holds.into_iter().map(|hold| KeyRecord { scope: hold.scope, since: hold.since, node: hold.node });
        let calls = self.holds.slow_calls().into_iter();
        let calls = calls.map(|slow| KeyRecord { scope: slow.call.site, since: slow.call.since, node: slow.node.0 });
        Ok(holds.chain(calls).filter(|record| !record.scope.key.is_empty()).collect())
    }
}

fn erasures_from(view: &dyn RawView, from: ErasureId) -> Result<Vec<(ErasureId, UnauditedRow)>, ReadError> {
    let key = table::Erasures::encode_key;
    let page = view.page::<table::Erasures>(&key(&from), &key(&ErasureId(u128::MAX)), PAGE_ROWS_MAX)?;
    Ok(page.into_iter().map(|(id, row)| (id, row.facts.unwrap_or_default())).collect())
}
