//! Copies erasures to the audit log.
//!
//! Partitions send no messages to the meta group. The partition that starts an erasure therefore keeps its facts until
//! its leader has written the entry. A failover between the two commits can repeat an entry, but loses none.

use std::time::Duration;

use abide_macros::boxed;
use abide_model::access::{AUDIT_BATCH_MAX, AccessAction, AuditBatch, AuditClass, AuditRow};
use abide_model::erasure::{ErasureCommand, ErasureId, UnauditedRow};
use abide_model::id::{NodeId, PartitionId};
use abide_model::table::{Table, UnauditedErasures};
use abide_model::view::{RawView, ReadError, View};
use futures_util::future::join;
use tokio::time::timeout;

use super::Erasures;
use crate::clock;
use crate::cluster::Route;
use crate::engine::Access;
use crate::random;
use crate::request::EngineError;
use crate::shutdown::Stop;

const INTERVAL: Duration = Duration::from_millis(500);
/// The sender of the batches. No node has this number, so they do not disturb the deduplication of a node's own.
const SENDER: u32 = 0;

impl Erasures {
    /// Writes the audit entries of the partitions that this node leads, and clears holds, until `stop`.
    #[boxed]
    pub async fn audit(self, stop: Stop) {
        join(self.write_entries(&stop), self.keep_holds_clear(&stop)).await;
    }

    async fn write_entries(&self, stop: &Stop) {
        // The tables are read only after an erasure or a change of leader, because each read needs a quorum.
        let mut done = None;
        while timeout(INTERVAL, stop.requested()).await.is_err() {
            let cluster = self.router.cluster();
            let led: Vec<_> = self.partitions().filter(|partition| cluster.route(*partition) == Route::Here).collect();
            let seen = (self.router.driver().activity().forgettings(), led.clone());
            if done.as_ref() == Some(&seen) {
                continue;
            }
            let mut is_written = true;
            for partition in led {
                tokio::select! {
                    biased;
                    () = stop.requested() => return,
                    written = self.audit_partition(partition) => is_written &= written.is_ok(),
                }
            }
            done = is_written.then_some(seen);
        }
    }

    /// Returns the stored names of the services whose erasures are not in the audit log yet.
    #[boxed]
    pub async fn unaudited_services(&self) -> Result<Vec<String>, EngineError> {
        let rows = self.read_all(unaudited).await?;
        Ok(rows.into_iter().flatten().map(|(_, row)| row.service).collect())
    }

    pub(super) async fn audit_partition(&self, partition: PartitionId) -> Result<(), EngineError> {
        let access = Access::new(self.router.clone(), self.reader.clone());
        let node = self.router.cluster().node();
        loop {
            let rows = self.reader.read_local(partition, unaudited).await?;
            if rows.is_empty() {
                return Ok(());
            }
            self.clear_holds_of(&rows).await?;
            let audited: Vec<_> = rows.iter().map(|(id, _)| id.to_bytes()).collect();
            let entries = rows.iter().map(|(id, row)| entry(*id, row, node)).collect();
            let id = u64::try_from(random::u128() >> 64).expect("64 bits are left");
            let batch = AuditBatch { node: SENDER, id, now: clock::wall().0, entries };
            access.order(AccessAction::Audit(batch)).await?;
            self.propose(partition, ErasureCommand { audited, ..ErasureCommand::default() }).await?;
        }
    }
}

fn unaudited(view: &dyn RawView) -> Result<Vec<(ErasureId, UnauditedRow)>, ReadError> {
    let (from, to) = UnauditedErasures::whole();
    view.page::<UnauditedErasures>(&from, &to, AUDIT_BATCH_MAX)
}

fn entry(id: ErasureId, row: &UnauditedRow, node: NodeId) -> AuditRow {
    let keys = if row.is_prefix { "a key prefix" } else { "a key" };
    let starter = if row.handler.is_empty() { "an operator" } else { &row.handler };
    AuditRow {
        class: AuditClass::Operation.into(),
        time: id.started_at().0,
        node: node.0,
        method: "ERASE".to_owned(),
        path: format!("/services/{}", row.service),
        detail: Some(format!("erasure {id} of {keys}, started by {starter}")),
        status: 200,
        count: 1,
        ..AuditRow::default()
    }
}
